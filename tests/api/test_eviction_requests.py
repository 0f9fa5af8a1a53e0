"""`--eviction-requests auto` with the feature gate on: with the controllers of Kubernetes 1.38, and without in 1.37."""

import signal
from datetime import UTC, datetime

import pytest

from lab.api import objects
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import NullSink
from orchestrator.kube.cluster import ApiWriter
from orchestrator.kube.session import connect
from orchestrator.maintenance.drain.eviction_requests import EVICTOR
from tests.conftest import control_plane
from tests.fakes.cluster import FakeCluster
from tests.fakes.time import FakeClock

pytestmark = [pytest.mark.api, pytest.mark.lab_full]

API = "lifecycle.k8s.io/v1alpha1"
HERE = f"/apis/{API}/namespaces/default"
OPERATOR = "example.com/db"
RESPONDS = {"evictionResponders": [{"name": OPERATOR, "priority": 10000}]}
DRAIN = ("drain", "n1", "--eviction-requests", "auto")
CONTROLLED, UNCONTROLLED = "1.38.0-rc.0", "1.37.2"
with_controllers = pytest.mark.parametrize("plane", [CONTROLLED], indirect=True)


@pytest.fixture(scope="module")
def plane(request, tmp_path_factory):
    scratch = tmp_path_factory.mktemp("plane")
    with control_plane(scratch, request.param, ready_made=False, gates=["EvictionRequestAPI"], apis=[API]) as made:
        yield made


def requests_in(world):
    return world.client.get(f"{HERE}/evictionrequests")["items"]


def evictions_for_operator(world):
    """Those in which it is the operator's turn."""
    found = world.client.get(f"{HERE}/evictions")["items"]
    turn = {"name": OPERATOR, "priority": 10000, "state": "Active"}
    return [each for each in found if turn in each.get("status", {}).get("targetResponders", ())]


def respond(world, message, *, complete=False):
    """Report as the operator, once it is asked."""
    world.until("the operator's turn", lambda: evictions_for_operator(world))
    (eviction,) = evictions_for_operator(world)
    now = datetime.now(UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    report = {
        "name": OPERATOR,
        "message": message,
        "heartbeatTime": now,
        **({"completionTime": now} if complete else {}),
    }
    name = eviction["metadata"]["name"]
    applied = {"apiVersion": API, "kind": "Eviction", "metadata": {"name": name}, "status": {"responders": [report]}}
    path = f"{HERE}/evictions/{name}/status?fieldManager=operator"
    world.client.ask("PATCH", path, applied, content_type="application/apply-patch+yaml")


def asked(world, orchestrator, *words):
    """A drain that waits for the operator, and has quoted it."""
    process = orchestrator.start(*words)
    respond(world, "promoting db-1")
    world.until("the quote", lambda: "responder example.com/db: promoting db-1" in orchestrator.stderr)
    return process


class RealSide:
    def __init__(self, world, plane):
        world.put("db", "n1", spec=RESPONDS)
        self.writer = ApiWriter(connect(str(plane.kubeconfig), None), SystemClock(), NullSink())
        self.until = world.until
        self.report = lambda says: respond(world, says)
        self.complete = lambda: respond(world, "done", complete=True)


class FakeSide:
    def __init__(self, _, plane):
        self._cluster = FakeCluster(FakeClock())
        self._cluster.add_pod("default", "db", "n1", responders=(OPERATOR,))
        lifecycle = self._cluster.lifecycle
        lifecycle.served, lifecycle.controlled = True, plane.version == CONTROLLED
        self.writer = self._cluster.writer()
        self.report = lambda says: lifecycle.report("default/db", says)
        self.complete = lambda: lifecycle.complete("default/db")

    def until(self, what, ready):
        self._cluster.pass_time(2)
        assert ready(), what


@with_controllers
@pytest.mark.parametrize("kind", [FakeSide, RealSide])
def test_a_request_goes_from_responder_to_responder_until_the_pod_is_gone(world, plane, kind):
    side = kind(world, plane)
    (pod,) = side.writer.pods_on("n1").pods

    def request():
        (only,) = side.writer.eviction_requests("n1")
        return only

    side.writer.request_eviction(pod)
    side.writer.request_eviction(pod)
    side.until("the operator's turn", lambda: request().responder == OPERATOR)
    assert (pod.responders, request().pod_uid, request().responder_message) == ((OPERATOR,), pod.uid, "")
    assert request().last_heartbeat > 0
    assert side.writer.eviction_requests("n2") == ()
    side.report("promoting db-1")
    assert request().responder_message == "promoting db-1"
    side.complete()
    side.until("the eviction", lambda: request().evicted and not side.writer.pods_on("n1").pods)
    fulfilled = request()
    side.writer.withdraw(fulfilled)
    side.writer.withdraw(fulfilled)
    assert side.writer.eviction_requests("n1") == ()


@with_controllers
def test_a_drain_waits_for_a_responder_moves_other_pods_and_respects_a_pdb(world, orchestrator, requests):
    world.deploy("db", 1, spec=RESPONDS)
    world.deploy("web", 3, budget={"maxUnavailable": 1})
    world.deploy("api", 1, moves=True)

    process = asked(world, orchestrator, *DRAIN)
    assert world.ready("n1", "db") == 1
    respond(world, "promoted", complete=True)

    assert process.wait(300) == 0, orchestrator.stderr
    assert "continuing without" not in orchestrator.stderr
    assert (world.names("n1"), requests_in(world)) == (set(), [])
    assert sum(verb == "create" and "/evictionrequests" in path for verb, path, _ in requests()) == 5


@with_controllers
def test_ctrl_c_withdraws_the_request_and_a_resume_asks_again(world, orchestrator):
    world.deploy("db", 1, spec=RESPONDS)
    process = asked(world, orchestrator, *DRAIN)

    process.send_signal(signal.SIGINT)

    assert process.wait(300) != 0
    assert requests_in(world) == []
    world.until("the operator to be notified", lambda: not evictions_for_operator(world))
    resumed = asked(world, orchestrator, "resume", "last")
    respond(world, "promoted", complete=True)
    assert resumed.wait(300) == 0, orchestrator.stderr
    assert "continuing without" not in orchestrator.stderr


@with_controllers
def test_undo_withdraws_the_request_of_a_killed_drain(world, orchestrator):
    world.deploy("db", 1, spec=RESPONDS)
    process = asked(world, orchestrator, *DRAIN)
    process.kill()
    process.wait()
    assert len(requests_in(world)) == 1

    orchestrator("release", "last", "--yes")

    world.until("the operator to be notified", lambda: not evictions_for_operator(world))
    assert (requests_in(world), world.ready("n1", "db"), world.cordoned("n1")) == ([], 1, False)


@with_controllers
def test_a_drain_that_runs_out_of_time_quotes_the_evictor_and_withdraws_its_request(world, orchestrator):
    world.deploy("db", 1, spec=RESPONDS)
    process = asked(world, orchestrator, *DRAIN, "--timeout", "15s")
    world.client.create(objects.budget("db", {"minAvailable": 1}))
    world.until("the PDB", lambda: world.healthy("db") == 1)

    respond(world, "promoted", complete=True)

    assert process.wait(300) == 30
    assert f"responder {EVICTOR}: " in orchestrator.stderr
    assert "disruption budget" in orchestrator.stderr
    assert (requests_in(world), world.ready("n1", "db")) == ([], 1)


@pytest.mark.parametrize("plane", [UNCONTROLLED], indirect=True)
def test_without_controllers_the_drain_reports_it_and_evicts(world, orchestrator):
    world.deploy("db", 1, spec=RESPONDS)

    done = orchestrator(*DRAIN)

    assert "without EvictionRequests" in done.stderr
    assert (world.names("n1"), requests_in(world)) == (set(), [])
