"""What the remaining steps of an old run discard."""

from orchestrator.commands.etcd.restore.steps import SwapData
from orchestrator.engine.plan import PlanBuilder
from orchestrator.maintenance.drain.cordon_steps import Cordon
from orchestrator.maintenance.runs.stored.old_runs import data_losses


def test_each_loss_is_named_once_until_its_steps_are_done():
    build = PlanBuilder()
    swaps = [build.add(node, SwapData.Params(stop_step_id=""), None) for node in ("cp-1", "cp-2")]
    build.add("node-1", Cordon.Params(owner="ann", reason=""), None)
    plan = build.plan("", "")

    assert data_losses(plan) == ["everything written to the cluster after the snapshot"]
    assert data_losses(plan, done=frozenset(swaps)) == []
