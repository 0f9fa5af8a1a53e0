"""The conditions `DrainInProgress` and `Drained`, which drains set for other tools if asked to."""

import pytest

from orchestrator.engine.stopping import Stop
from orchestrator.errors import GoalNotReached, Interrupted
from orchestrator.kube.model import NodeCondition
from orchestrator.maintenance.drain import plan as planners
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.world import World, cordon, drain

STARTED = ("True", "False", "KubectlDrainStarted")
COMPLETED = ("False", "True", "KubectlDrainCompleted")
FAILED = ("False", "False", "KubectlDrainFailed")
UNCORDONED = ("False", "False", "KubectlUncordoned")


@pytest.fixture
def world(tmp_path):
    world = World(tmp_path)
    for node in ("node-1", "node-2", "node-3"):
        world.cluster.add_node(node)
    world.cluster.add_controller("ReplicaSet", "default", "web", 2, on=("node-1",), stops_after_s=20.0)
    return world


def told(world, node="node-1"):
    """The status of both conditions, and their reason; None if the node has none."""
    conditions = world.cluster.nodes[node].conditions
    if not conditions:
        return None
    in_progress, drained = conditions["DrainInProgress"], conditions["Drained"]
    assert in_progress.reason == drained.reason
    return in_progress.status, drained.status, drained.reason


def tell(world, in_progress, drained, reason, node="node-1"):
    """As kubectl or another tool does."""
    conditions = {"DrainInProgress": NodeCondition(in_progress, reason), "Drained": NodeCondition(drained, reason)}
    world.cluster.change_node(node, conditions=conditions)


def uncordon(*nodes):
    return planners.uncordon(nodes, owner="ann@laptop", force_owner=False)


def test_conditions_report_a_drain_in_progress_and_then_completed(world):
    meanwhile = []
    world.cluster.after(10, lambda: meanwhile.append((told(world), told(world, "node-2"))))

    world.start(drain("node-1", "node-2", node_conditions=True))

    assert meanwhile == [(STARTED, None)]
    assert (told(world), told(world, "node-2")) == (COMPLETED, COMPLETED)


def test_conditions_that_are_already_set_are_not_patched(world):
    world.start(drain("node-1", node_conditions=True))

    world.start(drain("node-1", node_conditions=True), run="run-2")

    assert [effect for effect in world.effects if effect[0] == "set_conditions"] == [("set_conditions", "node-1")] * 2


def test_without_being_asked_drains_set_no_conditions(world):
    world.start(drain("node-1"))

    assert told(world) is None


def test_a_drain_that_fails_reports_it_until_it_is_resumed(world):
    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", node_conditions=True, timeout_s=5.0))
    failed = told(world)

    world.cluster.pass_time(30)
    world.resume()

    assert (failed, told(world)) == (FAILED, COMPLETED)


@pytest.mark.parametrize(("requests", "left"), [(1, FAILED), (2, STARTED)])
def test_a_drain_that_is_stopped_reports_it_unless_it_has_to_stop_immediately(world, requests, left):
    stop = Stop()
    world.cluster.after(5, lambda: [stop.request() for _ in range(requests)])

    with pytest.raises(Interrupted):
        world.start(drain("node-1", node_conditions=True), stop=stop)

    assert told(world) == left


def test_without_the_permission_drains_continue_and_report_it_once(world):
    world.cluster.forbidden.add("set_conditions")

    world.start(drain("node-1", "node-2", node_conditions=True))

    assert {pod.node for pod in world.cluster.pods.values()} == {"node-3"}
    (warning,) = world.sink.named("drain.degraded")
    assert "DrainInProgress" in warning.fields["what"]
    assert warning.fields["why"] == "no permission for set_conditions"


@pytest.mark.parametrize("before", [STARTED, COMPLETED, FAILED, ("False", "True", "OtherTool")])
@pytest.mark.parametrize("cordoned", [True, False])
def test_an_uncordon_clears_them_whoever_set_them(world, before, cordoned):
    if cordoned:
        world.start(cordon("node-1"), run="run-0")
    tell(world, *before)

    world.start(uncordon("node-1"))

    assert told(world) == UNCORDONED
    assert world.cluster.cordons()["node-1"] is None


@pytest.mark.parametrize("before", [UNCORDONED, ("False", "False", "OtherTool")])
def test_an_uncordon_leaves_conditions_that_report_no_drain(world, before):
    world.start(cordon("node-1"), run="run-0")
    tell(world, *before)

    world.start(uncordon("node-1"))

    assert told(world) == before


def test_without_the_permission_an_uncordon_works_and_reports_it_once(world):
    world.start(cordon("node-1", "node-2"), run="run-0")
    for node in ("node-1", "node-2", "node-3"):
        tell(world, *COMPLETED, node=node)
    world.cluster.forbidden.add("set_conditions")

    world.start(uncordon("node-1", "node-2", "node-3"))

    assert set(world.cluster.cordons().values()) == {None}
    assert len(world.sink.named("drain.degraded")) == 1


def test_undo_clears_the_conditions(world):
    world.start(drain("node-1", node_conditions=True))

    world.undo()

    assert told(world) == UNCORDONED


@pytest.mark.parametrize("number", [1, 2])
@pytest.mark.parametrize("how", ["before", "after"])
def test_an_uncordon_that_was_killed_clears_them_when_it_is_resumed(world, number, how):
    world.start(cordon("node-1"), run="run-0")
    tell(world, *COMPLETED)

    with pytest.raises(Crash):
        world.start(uncordon("node-1"), life=Life(Death("effect", number, how)))
    world.clock.sleep(60)  # the lease of the dead process ends
    world.resume()

    assert (told(world), world.cluster.cordons()["node-1"]) == (UNCORDONED, None)
