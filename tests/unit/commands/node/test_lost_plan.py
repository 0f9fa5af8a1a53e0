"""The plans of `node lost` and `node found`."""

from orchestrator.commands.node.lost.plan import mark_lost, return_to_service, undo
from orchestrator.kube.model import Node


def actions(plan):
    return [(step.node, step.action) for step in plan.steps()]


def test_taint_is_set_before_waiting_for_the_pods():
    plan = mark_lost("n1", fenced=True, applications=("shop/web",), timeout_s=60.0)

    assert actions(plan) == [("n1", "lost.out"), ("n1", "lost.follow")]


def test_undo_only_removes_a_taint_that_the_run_set():
    plan = mark_lost("n1", fenced=False, applications=(), timeout_s=None)
    first = next(plan.steps())

    assert actions(undo("r-1", plan, {first.id: {"out": False}})) == actions(return_to_service("n1"))
    assert actions(undo("r-1", plan, {first.id: {"out": True}})) == []
    assert actions(undo("r-1", plan, {})) == []


def test_a_node_whose_address_alone_is_known_has_no_other_facts():
    assert [address.address for address in Node.at("n1", "10.0.0.1").addresses] == ["10.0.0.1"]
    assert Node.at("n1", "").addresses == ()
