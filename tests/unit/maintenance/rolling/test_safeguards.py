"""The steps and findings of health checks, load balancers, `--interrupt` and `node run`."""

from dataclasses import replace

import msgspec
import pytest

from orchestrator.engine.plan import Plan, PlanBuilder
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import parse
from orchestrator.maintenance.drain import plan as drains
from orchestrator.maintenance.drain.rules import interrupts
from orchestrator.maintenance.health.custom import preflight
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck, old_problems
from orchestrator.maintenance.nodes.updates.host_command import HostCommand, has_version, skew_findings
from orchestrator.maintenance.nodes.updates.options import SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask, build_plan, undo_command
from orchestrator.maintenance.preflight import refuse_unaccepted
from orchestrator.maintenance.rolling.safeguards import Safeguards, describe
from tests.fakes import manifests as m
from tests.fakes.forecasts import drain
from tests.fakes.world import FLAGS

CEPH, ALERTS = HealthCheck("ceph", storage=True), HealthCheck("alerts")
INTERRUPTING = msgspec.structs.replace(FLAGS, interrupt=("shop/db",))
RESULTS = (
    CheckResult(CEPH, {"PG_DEGRADED": "degraded"}),
    CheckResult(ALERTS, {"Broken": "firing"}),
    CheckResult(HealthCheck("denied"), error="forbidden"),
    CheckResult(HealthCheck("fine")),
)
SAFEGUARDS = Safeguards((CEPH,), 60.0, 30.0, detach=True, findings=tuple(preflight.findings(RESULTS)))
COMMAND = HostTask(
    "n1", reboot=False, restarts_node_services=True, command=HostCommand(("go",), 60.0, (), parse("1.37.2"))
)


def roll(task):
    return build_plan([task], ("cp",), SystemOptions("run-1", "ann", INTERRUPTING, None, safeguards=SAFEGUARDS))


def actions(plan):
    return [step.id.rpartition("/")[2] for step in plan.steps()]


def test_order_of_the_steps_around_a_command():
    plan = roll(COMMAND)

    assert actions(plan)[2:] == [
        "cluster.gate:checks-before", "node.cordon", "balancer.leave", "node.drain", "balancer.leave:drained",
        "node.detach", "command.run", "kubelet.await", "cluster.gate:back", "balancer.rejoin", "node.return",
        "workload.await", "cluster.gate:settled", "cluster.gate:checks-after", "host.tidy",
    ]  # fmt: skip
    assert list(describe(plan)) == ["Health checks", "Load balancers", "Interrupted"]


def test_undo_removes_the_files_of_a_command_only_where_it_has_sent_them():
    plan = roll(COMMAND)

    assert actions(undo_command("run", plan, {next(plan.steps()).id: {}})) == ["command.remove"]
    assert actions(undo_command("run", plan, {})) == []


def test_failing_checks_only_block_a_plan_that_drains():
    update = roll(HostTask("n1", reboot=False, updates=("curl=8",)))

    assert [each.severity for each in SAFEGUARDS.findings_for(roll(COMMAND))] == ["error", "warning", "error"]
    assert {each.severity for each in SAFEGUARDS.findings_for(update)} == {"warning"}
    assert SAFEGUARDS.findings_for(Plan("reboot", "", ())) == ()


def test_each_error_is_accepted_by_its_name():
    with pytest.raises(Refused) as refused:
        refuse_unaccepted(SAFEGUARDS.findings, ["StorageDegraded"], "the reboot")

    assert refused.value.with_flags == ("--accept HealthCheckUnavailable",)
    refuse_unaccepted(SAFEGUARDS.findings, ["StorageDegraded", "HealthCheckUnavailable"], "the reboot")


def test_problems_from_before_the_run_are_followed_until_they_are_resolved():
    ceph, alerts, fine = preflight.required_checks(RESULTS)

    old = old_problems([CheckResult(ceph), CheckResult(alerts, {"Broken": "firing", "New": "new"}), CheckResult(fine)])

    assert (old.resolved, old.remaining) == (("ceph: PG_DEGRADED",), {"alerts: Broken": "alerts: firing"})
    assert old_problems([CheckResult(ceph, error="forbidden")]).resolved == ()


def test_with_a_descheduler_each_node_is_cordoned_in_its_turn():
    plan = drains.drain(["n1", "n2"], owner="ann", reason="", flags=FLAGS, timeout_s=None, cordon_first=False)

    assert actions(plan) == ["node.cordon", "node.drain"] * 2


def test_node_returns_to_the_balancers_under_the_run_that_removed_it():
    build = PlanBuilder()

    drains.rejoin_balancers(build, {"n1": "reboot-1"})

    assert [(step.node, step.params.plan) for step in build.plan("", "").steps()] == [("n1", "reboot-1")]


def test_interrupted_workload_passes_its_closed_pdb():
    cluster = [m.node("n1"), m.node("n2")], m.stateful_set("db", "n1"), m.budget("db", 1, of=1)

    assert (drain(*cluster)["db"].blocks_command, drain(*cluster, interrupt=("shop/db",))["db"].blocks_command) == (
        True,
        False,
    )


def test_pdb_is_shared_even_if_the_other_workload_is_down():
    other = m.pod("other", "n2", labels={"app": "db"}, ready=False)
    facts = m.facts(m.node("n1"), m.stateful_set("db", "n1"), m.budget("db", 1, of=1), other)
    [own] = (pod for pod in facts.pods if pod.node == "n1")

    assert interrupts.shared_budget(own, facts.budgets, facts.pods) == facts.budgets[0]
    assert interrupts.shared_budget(own, facts.budgets, [own]) is None
    assert not interrupts.serves_volumes(own)


def test_interrupt_needs_a_namespace():
    with pytest.raises(BadUsage, match='"db"'):
        interrupts.parse_workloads(["shop/web", "db"])


@pytest.mark.parametrize(("wanted", "matches"), [("1.37.2", True), ("1.37.2+k3s1", True), ("1.37.2+k3s2", False)])
def test_suffix_of_a_version_only_counts_if_it_is_wanted(wanted, matches):
    assert has_version("v1.37.2+k3s1", parse(wanted)) is matches


WORKER = Node("n1", "", "", unschedulable=False, ready=True, kubelet_version="v1.36.3")
PLANE = replace(WORKER, name="cp", roles=("control-plane",))


@pytest.mark.parametrize(
    ("wanted", "changed", "others", "refused"),
    [
        ("1.37.2", [PLANE], [], []),
        ("1.38.0", [PLANE], [], ["cp"]),
        ("1.36.4", [WORKER], [PLANE], []),
        ("1.37.2", [WORKER], [PLANE], ["cp"]),
    ],
)
def test_command_keeps_to_the_version_skew_policy(wanted, changed, others, refused):
    assert [each.where for each in skew_findings(parse(wanted), changed, others)] == refused
