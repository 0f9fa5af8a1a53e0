"""The plan of `node remove`, and what its undo can still do."""

from orchestrator.engine.plan import PlanBuilder
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks
from orchestrator.maintenance.nodes.membership.remove.plan import (
    RemoveRequest,
    RemoveTarget,
    remove,
    remove_steps,
    undo,
)

FLAGS = DrainParams(
    force=False,
    ignore_daemonsets=True,
    delete_emptydir_data=False,
    disable_eviction=False,
    grace_period_s=None,
    parallel=16,
    pod_selector="",
    skip_wait_for_delete_timeout_s=0,
)
REQUEST = RemoveRequest("ann@pc", FLAGS, 600.0)
WORKER = RemoveTarget("worker-1")
PLANE = RemoveTarget("cp-3", member="cp-3", peers=("https://198.18.0.13:2380",), member_ids=("3",))


def order(steps):
    return [f"{s.node} {s.action}" for s in steps]


def found(*, unschedulable=False):
    return {"unschedulable": unschedulable, "owner": None, "reason": None, "run": None}


def test_a_control_plane_is_drained_before_its_member_leaves_and_its_host_is_reset_before_its_node_is_deleted():
    steps = tuple(remove_steps(PlanBuilder(plan="p"), PLANE, REQUEST))

    assert order(steps) == [
        "cp-3 node.cordon",
        "cp-3 node.drain",
        "cp-3 remove.detach",
        "cp-3 remove.member",
        "cp-3 remove.reset",
        "cp-3 host.tidy",
        "cp-3 remove.node",
    ]
    assert steps[1].params.cordon == steps[0].id
    assert steps[3].params.old_ids == ("3",)
    assert steps[4].params.drain_step_id == steps[1].id


def test_several_nodes_are_cordoned_together_and_then_removed_one_after_another():
    plan = remove("p", [WORKER, PLANE], REQUEST)

    assert [len(wave.lanes) for wave in plan.waves] == [2, 1, 1]
    assert order(plan.waves[1].lanes[0].steps) == [
        "worker-1 node.drain",
        "worker-1 remove.detach",
        "worker-1 remove.reset",
        "worker-1 host.tidy",
        "worker-1 remove.node",
    ]
    assert {s.params.cordon for s in plan.steps() if s.action == "node.drain"} == {
        "0/worker-1/node.cordon",
        "0/cp-3/node.cordon",
    }
    assert plan.title == "remove 2 nodes"


def test_unreachable_host_only_has_its_member_and_node_removed():
    plan = remove("p", [RemoveTarget("cp-3", "cp-3", PLANE.peers, PLANE.member_ids, reachable=False)], REQUEST)

    assert order(plan.steps()) == ["cp-3 remove.member", "cp-3 remove.node"]
    assert plan.title == "remove cp-3"


def test_undo_covers_each_touched_node_and_knows_what_cannot_be_undone():
    plan = remove("p", [WORKER, PLANE, RemoveTarget("worker-2")], REQUEST)
    previous = {
        "0/worker-1/node.cordon": found(),
        "0/cp-3/node.cordon": found(unschedulable=True),
        "1/worker-1/remove.reset": {},
        "2/cp-3/remove.member": {},
    }

    back = {step.node: step.params for step in undo("run-7", plan, previous).steps()}

    assert set(back) == {"worker-1", "cp-3"}
    assert (back["worker-1"].found_unschedulable, back["worker-1"].reset_step_id) == (False, "1/worker-1/remove.reset")
    assert (back["cp-3"].found_unschedulable, back["cp-3"].member_ids, back["cp-3"].reset_step_id) == (True, ("3",), "")
    assert {(params.undone_run, params.plan) for params in back.values()} == {("run-7", "p")}


def test_undo_first_ends_the_pod_moves_that_the_drain_started():
    previous = {"0/worker-1/node.cordon": found(), "1/worker-1/node.drain": {"moves": 2}}

    assert order(undo("run-7", remove("p", [WORKER], REQUEST), previous).steps()) == [
        "worker-1 node.end_moves",
        "worker-1 remove.return",
    ]


def test_undo_of_a_run_that_did_not_start_is_empty():
    assert undo("run-7", remove("p", [WORKER], REQUEST), {}).waves == ()


def test_the_sites_files_are_deleted_after_the_reset():
    target = RemoveTarget("cp-1", files=("/etc/kubernetes/enc/enc.yaml",))

    actions = [step.action for step in remove("removal", [target], RemoveRequest("ann", FLAGS, None)).steps()]

    assert actions[actions.index("remove.reset") + 1] == "remove.files"


def test_after_hook_on_the_node_runs_before_the_node_is_deleted():
    hooks = NodeHooks(after=HookCommand(("wipe",), 30.0, on_node=True))
    request = RemoveRequest("ann@pc", FLAGS, 600.0, hooks)

    *_, hook, delete = remove_steps(PlanBuilder(plan="p"), WORKER, request)

    assert hook.params.argv == ("wipe",)
    assert delete.action == "remove.node"
