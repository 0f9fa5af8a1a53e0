"""Where a plan gets its checks."""

import pytest

from orchestrator.engine.plan import Plan
from orchestrator.features import Verification
from orchestrator.maintenance.verification.notes import RunBaseline
from orchestrator.maintenance.verification.plan import VerificationRequest, with_verification
from orchestrator.maintenance.verification.steps import VerifyCluster
from tests.fakes.site_world import SiteWorld

SHOWN = {"cluster.baseline", "cluster.verify", "cluster.soak", "node.probe", "node.return"}


@pytest.fixture
def plan(tmp_path):
    return SiteWorld(tmp_path, planes=2).upgrade("1.37.2", canary=1, soak_s=60.0)


def verified(plan, mode=Verification.EACH_NODE, **request):
    return with_verification(plan, VerificationRequest(mode=mode, timeout_s=60.0, **request))


def test_each_node_is_probed_before_its_uncordon_and_verified_before_the_next(plan):
    result = verified(plan)

    node, soak = ["probe", "return", "verify"], ["soak", "verify"]
    assert [step.action.partition(".")[2] for step in result.steps() if step.action in SHOWN] == [
        "baseline",
        *node,
        *node,
        *soak,
        *node,
        *soak,
        *node,
    ]
    assert [step.node for step in result.steps_of(VerifyCluster.Params) if step.params.probes_sample] == ["cp-1"]
    assert (result.nodes(), len({step.id for step in result.steps()})) == (plan.nodes(), len(list(result.steps())))


def test_repair_is_only_verified_at_the_end(plan):
    first, *middle, last = verified(plan, Verification.AFTER_A_REPAIR).steps()

    assert (first.params.nodes_to_probe, middle, last.params.probes_sample) == (None, list(plan.steps()), True)


@pytest.mark.parametrize(("changed", "is_checked_first"), [("node-1", True), ("cp-2", False)])
def test_unfinished_run_is_checked_before_another_node_is_touched(plan, changed, is_checked_first):
    steps = list(verified(plan, earlier=RunBaseline(changed_nodes=(changed,))).steps())

    assert (steps[1].action == "cluster.verify") is is_checked_first


def test_empty_plan_stays_empty():
    assert verified(Plan("reboot", "reboot", ())).waves == ()


def test_run_that_stops_the_cluster_only_records_a_baseline_and_probes_the_sample(plan):
    first, *rest = verified(plan, Verification.BY_A_LATER_RUN).steps()

    assert (first.action, rest) == ("cluster.baseline", list(plan.steps()))
    assert (first.params.nodes_to_probe, first.params.probes_sample) == ((), True)


def test_run_that_is_verified_at_the_end_only_probes_the_sample_first(plan):
    first = next(verified(plan, Verification.AT_THE_END).steps())

    assert (first.params.nodes_to_probe, first.params.probes_sample) == ((), True)
