"""Which nodes are out of service when, by the plans of the commands."""

from orchestrator.engine.plan import Lane, Plan, Step, Wave
from orchestrator.maintenance.drain import plan as drains
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.drain.forecast import plan
from orchestrator.maintenance.drain.forecast.facts import NodeStage
from orchestrator.maintenance.nodes.membership.add.steps import JoinCluster
from orchestrator.maintenance.nodes.membership.remove import plan as removals
from orchestrator.maintenance.nodes.membership.remove.steps import DeleteNode
from tests.fakes.world import FLAGS


def plan_of(*waves):
    """A plan with one lane in each wave, of a node and kinds of steps."""
    lanes = (Lane(node, tuple(Step("", kind.ACTION, node, kind, None) for kind in kinds)) for node, *kinds in waves)
    return Plan("", "", tuple(Wave((lane,)) for lane in lanes))


def test_forecast_plays_the_stages_of_a_drain_and_of_a_removal():
    waves = [["a", "b"], ["c"]]
    drain = drains.drain("abc", owner="ann", reason="", flags=FLAGS, timeout_s=None, waves=waves)
    targets = [removals.RemoveTarget(name) for name in "ab"]
    removal = removals.remove("p", targets, removals.RemoveRequest("ann", FLAGS, None))

    assert plan.stages_of(drain) == plan.drain_stages(waves)
    assert plan.stages_of(removal) == plan.drain_stages([["a"], ["b"]], removed=True)


def test_a_node_that_returns_in_its_lane_is_back_before_the_next_wave():
    reboots = plan_of(*((node, Cordon.Params, FLAGS, UncordonAfterMaintenance.Params) for node in "ab"))

    assert plan.stages_of(reboots) == plan.reboot_stages(["a"], 2, ["b"])


def test_nodes_that_go_after_others_have_joined_are_replaced():
    stages = plan.stages_of(plan_of(("new", JoinCluster.Params), ("old", Cordon.Params, FLAGS, DeleteNode.Params)))

    assert stages == (NodeStage(replaced=("old",), cordoned=("old",), drained=("old",), removed=("old",)),)


def test_nodes_that_are_not_there_yet_are_left_out():
    assert NodeStage(drained=("a", "new"), uncordoned=("new",)).among({"a"}) == NodeStage(drained=("a",))
