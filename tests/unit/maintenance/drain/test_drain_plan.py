"""The plan of a drain of several nodes."""

from orchestrator.cli.drain_flags import DrainFlags, drain_params
from orchestrator.maintenance.drain.plan import drain
from orchestrator.maintenance.drain.rules.params import DrainParams


def test_nodes_are_drained_in_the_order_of_their_waves():
    flags = drain_params(DrainFlags())

    plan = drain(["a", "b", "c"], owner="ann", reason="", flags=flags, timeout_s=None, waves=[["a", "c"], ["b"]])

    assert [step.node for step in plan.steps_of(DrainParams)] == ["a", "c", "b"]
