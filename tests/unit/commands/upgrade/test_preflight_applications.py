"""What the forecast of an upgrade's plan says before the first node is touched."""

from dataclasses import replace

import msgspec
import pytest

from orchestrator.commands.upgrade.kubeadm.plan import UpgradeNode
from orchestrator.commands.upgrade.options import UpgradeOptions
from orchestrator.commands.upgrade.preflight import applications
from orchestrator.commands.upgrade.preflight.cluster import pods
from orchestrator.kube.versions import Stage, parse
from orchestrator.maintenance.drain.forecast import drains
from orchestrator.maintenance.drain.forecast.plan import reboot_stages, stages_of
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.nodes.membership.add.plan import WORKER, NewMachine
from orchestrator.maintenance.nodes.membership.replace.plan import Replacement
from orchestrator.maintenance.preflight import Severity
from tests.fakes import manifests as m
from tests.fakes.forecasts import DEFAULTS
from tests.fakes.manifests import budget, control_plane, deployment, job, local_volume, node, stateful_set
from tests.fakes.mentions import Mentions
from tests.fakes.situations import situation
from tests.fakes.upgrade_plans import upgrade

ONE, TWO = ("1.37.2",), ("1.37.2", "1.38.1")
SMALL, THREE = [control_plane("cp"), node("w1")], [control_plane("cp"), node("w1"), node("w2")]
ON_CONTROL_PLANES = [{"key": "node-role.kubernetes.io/control-plane", "operator": "Exists"}]


def findings(*objects, to=ONE, strategy="rolling", unread=(), **flags):
    """The findings about applications, by name, of an upgrade of all nodes."""
    facts, at_once = m.facts(*objects, unread=unread), strategy == "all-at-once"
    workers = [each.name for each in facts.nodes if each.name != "cp"]
    old = workers if strategy == "replace" else []
    options = UpgradeOptions(
        "upgrade-1", "ann", msgspec.structs.replace(DEFAULTS, disable_eviction=at_once, **flags), None,
        max_unavailable=max(1, len(workers) * at_once),
    )  # fmt: skip
    replacements = tuple(Replacement(name, NewMachine(f"{name}b", "", WORKER, f"{name}b")) for name in old)
    nodes = [UpgradeNode(each.name, each.name == "cp", selected=each.name not in old) for each in facts.nodes]
    plan = upgrade(nodes, [Stage(parse(version), workers=True) for version in to], options, replacements=replacements)
    stages = [stage.among({each.name for each in facts.nodes}) for stage in stages_of(plan)]
    forecast = drains.forecast(facts, stages, next(plan.steps_of(DrainParams)).params)
    made = replace(situation(), nodes=facts.nodes, forecast=forecast, strategy=strategy)
    return {finding.check: finding for check in applications.CHECKS for finding in check(made)}


def usual(*on):
    """A service, a database with its data on the first node, and a Job."""
    data = [*stateful_set("db", on[0], claims=True), local_volume("db-0", on[0])]
    return [*deployment("web", *on, *on, cpu="500m"), *data, *job("import", on[0])]


@pytest.mark.parametrize("to", [ONE, TWO])
@pytest.mark.parametrize("strategy", ["rolling", "all-at-once"])
@pytest.mark.parametrize(
    "cluster",
    [
        [node("cp"), usual("cp")],
        [control_plane("cp"), deployment("coredns", "cp", "cp", tolerations=ON_CONTROL_PLANES)],
        [SMALL, usual("w1"), deployment("coredns", "cp", "cp", tolerations=ON_CONTROL_PLANES)],
        [THREE, usual("w1", "w2"), budget("web", 3, of=4)],
    ],
)
def test_downtime_alone_does_not_block_an_upgrade(cluster, strategy, to):
    found = findings(*cluster, strategy=strategy, to=to)

    assert "ApplicationsDown" in found
    assert "ApplicationsAtRisk" not in found


@pytest.mark.parametrize("to", [ONE, TWO])
def test_new_workers_have_room_for_the_pods_of_those_that_they_replace(to):
    large = deployment("large", "w1", "w1", cpu="2")

    assert findings(SMALL, large, budget("large", 1, of=2), strategy="replace", to=to) == {}


def test_local_data_on_a_replaced_worker_blocks_the_upgrade():
    one = findings(SMALL, usual("w1"), strategy="replace")["ApplicationsAtRisk"]

    assert one.severity is Severity.FORBIDDEN
    assert one.detail == Mentions("shop/db", "data loss")


def test_unsatisfiable_pdb_blocks_the_upgrade_until_accepted():
    cluster = (THREE, stateful_set("db", "w1"), budget("db", 1, of=1))

    one, accepted = findings(*cluster)["ApplicationsAtRisk"], findings(*cluster, accepted_risks=("shop/db",))

    assert (one.severity, one.where) == (Severity.FORBIDDEN, "cluster")
    assert one.workloads == ("shop/db",)
    assert one.detail == Mentions("shop/db", "PDB db")
    assert "--accept ApplicationsAtRisk=shop/db" in one.remedy
    assert accepted["ApplicationsAtRisk"].severity is Severity.WARNING
    assert "ApplicationsAtRisk" not in findings(*cluster, strategy="all-at-once")


def test_delayed_and_unknown_workloads_are_warnings():
    found = findings(THREE, job("import", "w1"), deployment("batch", "w1", schedulerName="other"), wait_for_jobs_s=60.0)

    assert {name: (each.severity, each.text.rpartition(": ")[2]) for name, each in found.items()} == {
        "ApplicationsWait": (Severity.WARNING, "shop/import"),
        "ApplicationsUnknown": (Severity.WARNING, "shop/batch"),
    }


def test_pods_that_a_drain_refuses_are_left_to_their_own_finding():
    assert findings(THREE, m.pod("bare", "w1"), force=False) == {}


def test_what_could_not_be_read_is_a_note():
    assert (
        findings(THREE, m.daemon_set("logs", "w1"), unread=["webhooks"])["ForecastIncomplete"].severity is Severity.NOTE
    )


def test_pods_of_the_only_worker_have_nowhere_to_go():
    one = findings(SMALL, deployment("web", "w1", "w1"), m.daemon_set("logs", "w1"))["NowhereToGo"]

    assert (one.severity, one.where) == (Severity.WARNING, "w1")
    assert one.text == Mentions("shop/web-0, shop/web-1")
    assert "uncordon" not in one.remedy


def test_hint_names_the_cordoned_worker_that_could_take_the_pods():
    one = findings(SMALL, node("w2", unschedulable=True), deployment("web", "w1", "w1"))["NowhereToGo"]

    assert one.remedy.startswith("uncordon w2, ")


def test_pods_without_room_are_named_with_what_they_lack():
    nodes = [control_plane("cp"), node("w1"), node("w2", room={"cpu": "1", "memory": "2Gi"})]

    found = findings(nodes, deployment("a", "w1", requests={"memory": "3Gi"}), deployment("b", "w1", cpu="2"))

    one = found["NoRoom"]
    assert (one.severity, one.where) == (Severity.WARNING, "w1")
    assert one.text == Mentions("shop/a-0", "memory", "shop/b-0", "cpu")
    assert "NowhereToGo" not in found


def test_room_for_only_one_pod_is_reported_as_an_upper_bound():
    nodes = [control_plane("cp"), node("w1"), node("w2", room={"cpu": "2"})]

    found = findings(nodes, deployment("a", "w1", cpu="2"), deployment("b", "w1", cpu="2"))

    assert found["NoRoom"].text.startswith("up to 2")


def test_all_at_once_names_applications_and_not_the_pods_of_each_node():
    assert [*findings(THREE, deployment("web", "w1", "w2"), strategy="all-at-once")] == ["ApplicationsDown"]


@pytest.mark.parametrize(("spec", "warnings"), [({"affinity": m.away_from("web")}, []), ({"cpu": "3"}, ["NoRoom"])])
def test_fewer_replicas_are_not_downtime(spec, warnings):
    cluster = THREE, deployment("web", "w1", "w2", **spec), budget("web", 1, of=2)

    assert list(findings(*cluster)) == warnings
    assert "ApplicationsDown" in findings(*cluster, strategy="all-at-once")


@pytest.mark.parametrize("has_flag", [False, True])
def test_downtime_data_and_revision_are_reported_whatever_the_flag(has_flag):
    controller, pod = stateful_set("db", "w1", labels={"controller-revision-hash": "1"}, **m.empty_dir("data", "/data"))
    controller["status"] = {"updateRevision": "2"}

    found = findings(THREE, controller, pod, delete_emptydir_data=has_flag)

    assert set(found) == {"ApplicationsDown", "EmptyDirData", "PendingRevision"}


def test_manual_step_is_reported_although_other_replicas_keep_serving():
    vault = stateful_set("vault", "w1", "w2", annotations={"kube-orchestrator.io/manual-step": "unseal it"})

    assert list(findings(THREE, vault)) == ["ManualStep"]


@pytest.mark.parametrize(("workload", "blocks"), [(deployment, False), (stateful_set, True)])
def test_closed_pdb_is_no_warning_if_the_replacement_starts_first(workload, blocks):
    facts = m.facts(THREE, workload("web", "w1"), budget("web", 1, of=1))
    forecast = drains.forecast(facts, reboot_stages(["w1"]), DEFAULTS)

    found = pods(replace(situation(), forecast=forecast, pods=facts.pods, budgets=facts.budgets, upgrading=("w1",)))

    assert any(each.check == "NoDisruptionAllowed" for each in found) is blocks
