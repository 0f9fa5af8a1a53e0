"""Where a plan gets its checks."""

from dataclasses import replace
from itertools import pairwise

import pytest

from orchestrator.engine.plan import Plan
from orchestrator.features import Verification
from orchestrator.maintenance.health.verification.notes import RunBaseline
from orchestrator.maintenance.health.verification.plan import VerificationRequest, with_verification
from orchestrator.maintenance.health.verification.real_pod_steps import AwaitMovedPods
from orchestrator.maintenance.health.verification.steps import VerifyCluster
from orchestrator.maintenance.nodes.updates.options import SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask, build_plan
from tests.fakes.site_world import SiteWorld
from tests.fakes.world import FLAGS

OPTIONS = SystemOptions(name="update", owner="jo", drain_params=FLAGS, drain_timeout_s=None)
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


def test_moved_pods_are_checked_between_each_drain_and_its_work(plan):
    steps = list(verified(plan).steps())

    checks = [(before.action, step.params.changed) for before, step in pairwise(steps) if step.action == "pods.moved"]

    nodes = [step.node for step in steps if step.action == "node.drain"]
    assert checks == [("node.drain", tuple(nodes[:number])) for number in range(len(nodes))]


def test_each_minor_version_needs_its_own_real_pods(plan):
    twice = replace(plan, waves=plan.waves * 2)

    checks = [step.params for step in verified(twice).steps_of(AwaitMovedPods.Params)]

    assert [check.stage for check in checks if not check.changed] == [0, 1]


@pytest.mark.parametrize(("earlier", "changed"), [((), []), (("node-9",), [("node-9",)])])
def test_single_node_only_waits_for_pods_on_the_nodes_of_an_unfinished_run(earlier, changed):
    plan = build_plan([HostTask("node-1", reboot=True)], ["cp-1"], OPTIONS)

    result = verified(plan, earlier=RunBaseline(changed_nodes=earlier))

    assert [step.params.changed for step in result.steps_of(AwaitMovedPods.Params)] == changed


@pytest.mark.parametrize("probes_enabled", [True, False])
def test_no_replica_is_restarted_if_probes_are_off(probes_enabled):
    hosts = [HostTask(name, reboot=False, updates=("curl=8.1",)) for name in ("node-1", "node-2")]

    result = verified(build_plan(hosts, ["cp-1"], OPTIONS), probes_enabled=probes_enabled)

    assert any(step.action == "pods.restart" for step in result.steps()) is probes_enabled
    assert all(wave.lanes for wave in result.waves)
