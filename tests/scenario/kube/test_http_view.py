"""The run's view of a large cluster never returns stale objects."""

import pytest

from orchestrator.engine.events import NullSink
from orchestrator.errors import ApiForbidden
from orchestrator.kube.causes import pods_in
from orchestrator.kube.change_feed import BOOKMARK_S
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.indexes import grouped
from orchestrator.kube.view import MAX_FAILURES, WatchThresholds
from tests.fakes import wire
from tests.fakes.server import ApiServer, HangUp, Stream, ok, said
from tests.fakes.time import FakeClock

PODS = "/api/v1/pods"


class Cluster:
    """Its background watches stay silent, like half-open connections. `barrier` answers the short ones."""

    def __init__(self, server, directory):
        self.server, self.clock = server, FakeClock()
        self.names, self.version = ["old"], "100"
        self.barrier = self.background = Stream
        server.on("GET", PODS, lambda _: ok(wire.listed(*map(wire.pod, self.names), version=self.version)))
        server.on("WATCH", PODS, self._watch)
        self.reader = ApiReader(server.session(directory), self.clock, NullSink())

    def _watch(self, request):
        return self.barrier() if request.query["timeoutSeconds"] == str(BOOKMARK_S) else self.background()

    def without_bookmark(self):
        self.clock.sleep(BOOKMARK_S)
        return Stream().end()

    def read(self):
        return [pod.name for pod in self.reader.pods()]

    @property
    def lists(self):
        return sum(request.query["limit"] != "1" for request in self.server.asked("GET", PODS))


@pytest.fixture
def cluster(tmp_path):
    with ApiServer() as server:
        yield Cluster(server, tmp_path)


@pytest.fixture
def watched(cluster):
    with cluster.reader.viewing(WatchThresholds(0, 0, 0)):
        cluster.read()
        cluster.server.wait_for("WATCH", PODS)
        yield cluster


def bookmark(version):
    return "BOOKMARK", {"metadata": {"resourceVersion": version}}


def test_small_cluster_is_only_listed(cluster):
    with cluster.reader.viewing(WatchThresholds()):
        cluster.read()
        cluster.reader.as_of_now().pods()

    assert len(cluster.server.asked()) == cluster.lists == 2


def test_long_list_before_the_run_turns_the_view_on(cluster):
    cluster.read()

    with cluster.reader.viewing(WatchThresholds(1, 1, 1)):
        reads = [cluster.read() for _ in range(3)]

    assert (reads, cluster.lists) == ([["old"]] * 3, 2)


def test_changes_arrive_although_the_background_watch_is_silent(watched):
    watched.version = "110"
    events = ("ADDED", wire.pod("new", version="101")), ("DELETED", wire.pod("old", version="102"))
    watched.barrier = lambda: Stream(*events, bookmark("110"))

    assert [pod.name for pod in pods_in(watched.reader, "shop")] == ["new"]
    assert watched.lists == 1


def test_lists_are_never_served_from_a_stale_cache(watched):
    """Source: kubernetes/kubernetes#59848. With resourceVersion=0, a list can return pods that were deleted."""
    watched.read()

    assert {request.query.get("resourceVersion") for request in watched.server.asked("GET", PODS)} == {None}


def test_old_bookmark_does_not_end_the_wait(watched):
    watched.version = "110"
    watched.barrier = lambda: Stream(bookmark("105"), ("ADDED", wire.pod("new", version="110")))

    assert watched.read() == ["old", "new"]


@pytest.mark.parametrize(
    "barrier",
    [
        pytest.param(lambda: said(410), id="expired"),
        pytest.param(lambda: Stream(("ERROR", {"kind": "Status", "code": 410})), id="expired in the stream"),
        # Source: kubernetes/kubernetes#91073, "Too large resource version" from an API server that lags behind.
        pytest.param(lambda: said(504), id="version too large"),
        pytest.param(lambda: Stream(("ERROR", {"kind": "Status", "code": 504})), id="version too large in the stream"),
        pytest.param(lambda: said(403), id="forbidden"),
        pytest.param(HangUp, id="no response"),
        pytest.param(lambda: Stream().cut(), id="broken"),
        pytest.param(lambda: Stream().end(), id="shutdown"),
        pytest.param(lambda: Stream().push_raw(b"<html>\n"), id="not an event"),
    ],
)
def test_failed_watch_is_followed_by_a_list(watched, barrier):
    watched.names, watched.version, watched.barrier = ["new"], "110", barrier

    assert watched.read() == ["new"]


@pytest.mark.parametrize("version", ["90", "opaque", ""])
def test_version_that_goes_back_or_is_not_a_number_is_followed_by_a_list(watched, version):
    watched.names, watched.version = ["restored"], version

    assert watched.read() == ["restored"]


def test_restore_during_a_silence_is_noticed_even_at_the_same_version(watched):
    watched.clock.step_wall(60)
    watched.names = ["restored"]

    assert watched.read() == ["restored"]


def test_silence_is_noticed_although_the_wall_clock_was_set_back(watched):
    watched.clock.sleep(60)
    watched.clock.step_wall(-60)
    watched.names = ["restored"]

    assert watched.read() == ["restored"]


def test_read_that_fails_halfway_loses_no_changes(watched):
    groups = {"old": 1}
    grouped(watched.reader.pods(), lambda pod: groups[pod.name])
    watched.names, watched.version = ["new"], "102"
    events = ("ADDED", wire.pod("new", version="101")), ("DELETED", wire.pod("old", version="102"))
    watched.barrier = lambda: Stream(*events)

    with pytest.raises(KeyError):
        watched.read()
    groups["new"] = 2

    assert watched.read() == ["new"]


def test_server_without_bookmarks_is_listed_and_soon_no_longer_awaited(watched):
    watched.barrier = watched.without_bookmark

    for number in range(MAX_FAILURES + 2):
        watched.names, watched.version = [f"pod-{number}"], str(110 + number)
        assert watched.read() == watched.names

    assert watched.clock.now() == MAX_FAILURES * BOOKMARK_S


def test_failed_list_raises_instead_of_returning_the_view(watched):
    watched.server.on("GET", PODS, said(403, "forbidden")).on("GET", "/readyz*", ok())

    for _ in range(2):
        with pytest.raises(ApiForbidden):
            watched.reader.as_of_now().pods()


def test_reads_of_one_look_share_a_barrier(watched):
    current = watched.reader.as_of_now()
    requests = len(watched.server.asked())

    assert current.pods() is current.pods()
    assert len(watched.server.asked()) == requests
