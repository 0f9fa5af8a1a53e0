"""What a recorder reports about applications and PDBs, whatever happens to the API server."""

import queue

import pytest
from urllib3.exceptions import ReadTimeoutError

from orchestrator.errors import ApiUnreachable
from orchestrator.kube import replicas, watch
from orchestrator.kube.wire import NodeObject
from orchestrator.maintenance.runs.reports.recorder import AvailabilityRecorder
from tests.fakes import wire
from tests.fakes.server import RETRY_TIMEOUT_S, HangUp, Stream, ok, page, said

BUDGETS, DEPLOYMENTS, STATEFUL_SETS, REPLICA_SETS = (path for path, _ in replicas.PATHS.values())

#: Source: API concepts, "Watch bookmarks": an object of the kind with empty fields.
BOOKMARK = {
    "kind": "Deployment",
    "metadata": {"resourceVersion": "140", "creationTimestamp": None},
    "spec": {
        "selector": None,
        "template": {"metadata": {"creationTimestamp": None}, "spec": {"containers": None}},
        "strategy": {},
    },
    "status": {},
}


class Told:
    """A sink whose events are taken one after the other, as text, when they come."""

    def __init__(self):
        self._events = queue.Queue()

    def emit(self, event):
        self._events.put(event)

    def next(self, about="Deployment"):
        """The next event about a kind, or about all."""
        while True:
            event = self._events.get(timeout=RETRY_TIMEOUT_S)
            name, fields = event.name.removeprefix("availability."), event.fields
            if name in ("started", "ended"):
                return name
            if fields["kind"] == about:
                below = [numbers(each) for each in fields.get("below", ())]
                return " ".join([name, *below, *([numbers(fields)] if "ready" in fields else [])])


def numbers(fields):
    budget = f" ({fields['budget']})" if fields["budget"] else ""
    return f"{fields['name']} {fields['ready']}/{fields['wanted']}{budget}"


def application(name="web", ready=3, wanted=3, *, version="20", **meta):
    template = {"metadata": {"labels": {"app": name}}}
    return {
        "metadata": {"namespace": "shop", "name": name, "resourceVersion": version, **meta},
        "spec": {"replicas": wanted, "template": template},
        "status": {"readyReplicas": ready} if ready else {},
    }


@pytest.fixture
def told():
    return Told()


@pytest.fixture
def api(server):
    """A server with all kinds, and nothing of them."""
    server.on("GET", "/readyz", page(200, "ok", "text/plain"))
    for path in (BUDGETS, DEPLOYMENTS, STATEFUL_SETS, REPLICA_SETS):
        server.on("GET", path, ok(wire.listed()))
        server.on("WATCH", path, lambda _: Stream())
    return server


@pytest.fixture
def recorder(api, told, tmp_path):
    return AvailabilityRecorder(api.session(tmp_path), told)


def test_workload_is_reported_when_it_drops_changes_and_recovers(api, told, recorder):
    api.on("GET", DEPLOYMENTS, ok(wire.listed(application(), application("old", 0, 1))))
    api.on("GET", BUDGETS, ok(wire.listed(wire.budget())))
    changes = [application(ready=2), application(ready=2), application(ready=1), application(), application()]
    api.on("WATCH", DEPLOYMENTS, Stream(*(("MODIFIED", each) for each in changes)))

    with recorder:
        seen = [told.next() for _ in range(5)]

    assert seen == ["started", "watched shop/old 0/1", "below shop/web 2/3 (web)", "below shop/web 1/3 (web)", "back"]
    assert told.next() == "ended"


def test_each_kind_is_listed_and_watched_once_without_the_replica_sets_of_deployments(api, told, recorder):
    with recorder:
        for path in (BUDGETS, DEPLOYMENTS, STATEFUL_SETS, REPLICA_SETS):
            api.wait_for("WATCH", path)

    assert len(api.requests) == 8
    assert {r.query.get("labelSelector") for r in api.asked(path=REPLICA_SETS)} == {"!pod-template-hash"}


def test_a_pdb_is_below_when_fewer_pods_are_healthy_than_it_asks_for(api, told, recorder):
    failed = wire.budget("failed", healthy=0)
    failed["status"]["conditions"] = [{"type": "DisruptionAllowed", "status": "False", "reason": "SyncFailed"}]
    api.on("GET", BUDGETS, ok(wire.listed(wire.budget(healthy=1), wire.budget("met"), failed)))
    api.on("WATCH", BUDGETS, Stream(("DELETED", wire.budget(healthy=1))))

    with recorder:
        assert [told.next("PodDisruptionBudget") for _ in range(3)] == ["started", "watched shop/web 1/2", "back"]


def test_what_is_deleted_or_scaled_to_nothing_is_not_below(api, told, recorder):
    deleting = application("going", 1, 3, deletionTimestamp="2027-01-15T10:00:00Z")
    api.on("GET", DEPLOYMENTS, ok(wire.listed(application(ready=1), application("off", 0, 0), deleting)))
    api.on("WATCH", DEPLOYMENTS, Stream(("MODIFIED", application(ready=0, wanted=0)), ("ADDED", application("x", 0))))

    with recorder:
        seen = [told.next() for _ in range(4)]

    assert seen == ["started", "watched shop/web 1/3", "back", "below shop/x 0/3"]


@pytest.mark.parametrize(
    "end", [lambda: Stream().cut(), lambda: said(410, "too old"), lambda: said(503, "starting"), HangUp]
)
def test_a_watch_that_breaks_is_reported_as_a_gap_and_begins_again_with_a_list(api, told, recorder, end):
    api.on("GET", DEPLOYMENTS, ok(wire.listed()), ok(wire.listed(application(ready=1))))
    api.on("WATCH", DEPLOYMENTS, end(), Stream(("MODIFIED", application())))

    with recorder:
        seen = [told.next() for _ in range(5)]

    assert seen == ["started", "watched", "unwatched", "watched shop/web 1/3", "back"]


def test_a_watch_that_ends_as_it_should_continues_without_a_gap(api, told, recorder):
    api.on("WATCH", DEPLOYMENTS, Stream(("BOOKMARK", BOOKMARK)).end(), Stream(("ADDED", application("x", 0))))

    with recorder:
        assert [told.next() for _ in range(3)] == ["started", "watched", "below shop/x 0/3"]

    assert [r.query["resourceVersion"] for r in api.asked("WATCH", DEPLOYMENTS)] == ["100", "140"]


def test_an_api_server_that_restarts_is_watched_again(api, told, recorder):
    with recorder:
        assert [told.next() for _ in range(2)] == ["started", "watched"]
        api.wait_for("WATCH", DEPLOYMENTS)
        api.down()
        assert told.next() == "unwatched"
        api.up()

        assert told.next() == "watched"


def test_a_kind_that_may_not_be_read_leaves_the_others_alone(api, told, recorder):
    api.on("GET", BUDGETS, said(403, "poddisruptionbudgets is forbidden"))
    api.on("GET", DEPLOYMENTS, ok(wire.listed(application(ready=1))))

    with recorder:
        assert [told.next() for _ in range(2)] == ["started", "watched shop/web 1/3"]


def test_an_answer_that_is_not_from_an_api_server_is_reported_and_raises_nothing(api, told, recorder):
    api.on("GET", DEPLOYMENTS, ok({"items": 7}))

    with recorder:
        assert [told.next() for _ in range(2)] == ["started", "unwatched"]


def test_exit_does_not_wait_and_emits_nothing_later(api, told, recorder):
    answers = queue.Queue()
    api.on("GET", DEPLOYMENTS, lambda _: answers.get(timeout=RETRY_TIMEOUT_S))

    with recorder:
        api.wait_for("GET", DEPLOYMENTS)
    answers.put(ok(wire.listed(application(ready=1))))

    assert [told.next() for _ in range(2)] == ["started", "ended"]
    assert told._events.empty()


def test_a_gap_reports_how_long_a_dead_connection_had_been_silent():
    class DeadConnection:
        def stream(self, path, *, query, read_timeout_s):
            raise ApiUnreachable("no answer", remedy="") from ReadTimeoutError(None, path, "")

    with watch.objects(DeadConnection(), DEPLOYMENTS, {}, NodeObject, lambda: ([], "100")) as changes:
        assert [next(changes), next(changes)] == [watch.Listed(()), watch.Gap("no answer", 75.0, api_down=True)]
