"""Pods whose template names their node come back to it in spite of the cordon."""

from tests.fakes.world import drain


def test_a_pinned_pod_is_evicted_once_and_never_moved_first(world, cluster):
    cluster.add_deployment("shop", "agent", 1, on=("node-1",), pinned=True)
    plan = drain("node-1", move_first="auto", replacement_timeout_s=300.0)

    _, planned = world.preview(plan)
    world.start(plan)

    assert world.effects == [("cordon", "node-1"), ("evict", "shop/agent-5d9c-1")]
    assert all(part in planned.decision.why for part in ("1 pod", "nodeName", "shop/agent-5d9c-1"))
    finished = world.sink.named("step.finished")[-1].fields["why"]
    assert all(part in finished for part in ("0 pods", "nodeName", "shop/agent-5d9c-2"))


def test_a_pinned_pod_that_came_back_does_not_go_again_with_a_later_group(world, cluster):
    cluster.add_controller("ReplicaSet", "shop", "agent", 1, on=("node-1",), pinned=True)
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))

    world.start(drain("node-1", evict_last=("app=db",)))

    assert world.effects[1:] == [("evict", "shop/agent-1"), ("evict", "shop/db-0")]
