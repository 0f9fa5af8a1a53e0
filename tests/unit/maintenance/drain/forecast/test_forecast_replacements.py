"""Which pods may not come back with their data if a command replaces them."""

from dataclasses import replace

import pytest

from orchestrator.kube.admission import read_refusal
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast import drains, plan, replacements
from orchestrator.maintenance.drain.forecast.facts import Verdict
from orchestrator.maintenance.drain.forecast.replacements import RiskKind
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from tests.fakes import manifests as m
from tests.fakes.forecasts import DEFAULTS, by_name
from tests.fakes.manifests import HOSTNAME, node, stateful_set

NODES = [node("n1"), node("n2")]
SRV = [{"name": "data", "hostPath": {"path": "/srv"}}]
PROBED = [{"readinessProbe": {"exec": {"command": ["has-quorum"]}}}]
QUOTA = "exceeded quota: all, requested: limits.memory=1Gi,pods=1, used: {}, limited: limits.memory=2Gi,pods=3"
FULL, LOWERED = QUOTA.format("limits.memory=2048Mi,pods=3"), QUOTA.format("limits.memory=2560Mi,pods=3")


def deployment(*on, **of):
    return [*m.deployment("web", *on, **of), m.made("apps/v1", "ReplicaSet", "web-5d9c")]


def mounting(source, *, read_only=False, **of):
    mounts = [{"volumeMounts": [{"name": "data", "readOnly": read_only}]}]
    return deployment("n1", volumes=[{"name": "data", **source}], containers=mounts, **of)


def facts_of(*objects, nodes=NODES, unread=(), refused=""):
    facts = m.facts(nodes, *objects, unread=unread)
    refusals = {workload_key_of(pod): read_refusal(refused) for pod in facts.pods if refused}
    return replace(facts, refused_pods=refusals)


def forecast(*objects, rollout=False, **how):
    return replacements.forecast(facts_of(*objects, **how), rollout=rollout)


def kinds(*objects, **how):
    return {risk.kind for risk in forecast(*objects, **how).risks}


@pytest.mark.parametrize(
    ("objects", "kind"),
    [
        ([mounting({"hostPath": {"path": "/srv"}})], RiskKind.HOST_PATH),
        ([mounting({"hostPath": {"path": "/var/logbook"}})], RiskKind.HOST_PATH),
        ([deployment("n1", claim="data"), m.volume("data", hostPath={"path": "/srv"})], RiskKind.HOST_PATH),
        (
            [deployment("n1", claim="data"), m.volume("data", hostPath={"path": "/a"}, accessModes=["ReadWriteMany"])],
            RiskKind.HOST_PATH,
        ),
        ([mounting({"ephemeral": {}})], RiskKind.EPHEMERAL),
        ([mounting({"emptyDir": {}})], RiskKind.EMPTY_DIR),
        ([m.pod("alone", "n1")], RiskKind.NO_OWNER),
        ([m.pod("orphan", "n1", owner=m.owned_by("ReplicaSet", "gone"))], RiskKind.NO_OWNER),
        ([m.job("import", "n1")], RiskKind.NO_OWNER),
        ([deployment("n1", nodeSelector={"disk": "ssd"})], RiskKind.NO_NODE),
        ([stateful_set("db", "n1", "n2", containers=PROBED)], RiskKind.QUORUM),
        ([stateful_set("db", "n1", "n2", ready=False)], RiskKind.QUORUM),
    ],
)
def test_pod_is_at_risk(objects, kind):
    assert kinds(*objects) == {kind}


@pytest.mark.parametrize(
    "objects",
    [
        [mounting({"hostPath": {"path": "/srv"}}, read_only=True)],
        [mounting({"hostPath": {"path": "/opt/agent.sock", "type": "Socket"}})],
        [mounting({"hostPath": {"path": "/var/log/shop"}})],
        [mounting({"hostPath": {"path": "/etc/localtime"}})],
        [deployment("n1", volumes=SRV, nodeSelector={HOSTNAME: "n1"})],
        [deployment("n1", volumes=SRV, template={"nodeName": "n1"})],
        [m.daemon_set("agent", "n1", volumes=SRV), m.made("apps/v1", "DaemonSet", "agent")],
        [deployment("n1", claim="data"), m.local_volume("data", "n1")],
        [deployment("n1", claim="data"), m.volume("data", csi={"driver": "disks", "volumeHandle": "one"})],
        [deployment("n1", nodeSelector={HOSTNAME: "n2"})],
        [deployment("", volumes=[{"name": "tmp", "emptyDir": {}}])],
        [stateful_set("db", "n1", containers=PROBED)],
        [stateful_set("db", "n1", "n2")],
    ],
)
def test_pod_comes_back_with_its_data(objects):
    assert kinds(*objects) == set()


def test_host_path_is_safe_on_a_cluster_of_one_node():
    assert kinds(deployment("n1", volumes=SRV), nodes=NODES[:1]) == set()


def test_parallel_stateful_set_and_rollout_need_no_quorum():
    ordered, parallel = (stateful_set("db", "n1", "n2", containers=PROBED) for _ in range(2))
    parallel[0]["spec"]["podManagementPolicy"] = "Parallel"

    assert kinds(parallel) == kinds(ordered, rollout=True) == set()


def test_unreadable_facts_leave_data_at_risk_but_not_owners():
    assert kinds(deployment("n1", claim="data"), m.local_volume("data", "n1"), unread=["volumes"]) == {
        RiskKind.HOST_PATH
    }
    assert kinds(deployment("n1"), unread=["workloads"]) == set()


def test_host_path_is_at_risk_if_nodes_are_unreadable():
    facts = replace(facts_of(deployment("n1", volumes=SRV)), nodes=(), unread=frozenset({"nodes"}))

    assert [risk.kind for risk in replacements.forecast(facts, rollout=False).risks] == [RiskKind.HOST_PATH]


@pytest.mark.parametrize(
    ("message", "when_deleted", "in_rollout"),
    [
        ('violates PodSecurity "restricted:latest"', True, True),
        ('admission webhook "a" denied the request', True, True),
        ('failed calling webhook "a"', True, True),
        (LOWERED, True, True),
        (FULL, False, True),
        ("exceeded quota: all", False, True),
        ('User "jo" cannot create resource "pods"', False, False),
    ],
)
def test_refusal_counts_if_the_controller_would_get_it_too(message, when_deleted, in_rollout):
    found = [bool(kinds(deployment("n1"), refused=message, rollout=rollout)) for rollout in (False, True)]

    assert found == [when_deleted, in_rollout]


def test_full_quota_does_not_block_a_rollout_that_deletes_first():
    assert kinds(deployment("n1", strategy="Recreate"), refused=FULL, rollout=True) == set()


def test_missing_permission_for_dry_runs_is_noted():
    [note] = forecast(deployment("n1"), refused='User "jo" cannot create resource "pods"').notes

    assert "shop" in note


def test_accepted_risk_leaves_the_others():
    web = ApplicationKey("shop", "Deployment", "web")
    found = forecast(deployment("n1", volumes=[{"name": "tmp", "emptyDir": {}}]), refused="violates PodSecurity")

    assert found.by_application()[web].kind is RiskKind.NOT_ADMITTED
    assert found.accepting(RiskKind.NOT_ADMITTED).by_pod()["shop/web-0"].kind is RiskKind.EMPTY_DIR


def test_drain_warns_of_a_lowered_quota_and_continues():
    facts = facts_of(stateful_set("db", "n1"), refused=LOWERED)

    found = by_name(drains.forecast(facts, plan.drain_stages([["n1"]]), DEFAULTS))["db"]

    assert (found.worst_impact.verdict, found.blocks_command) == (Verdict.UNKNOWN, False)


def test_csi_volume_has_the_name_under_which_a_node_reports_it():
    facts = facts_of(deployment("n1"), m.volume("data", csi={"driver": "disks", "volumeHandle": "one"}))

    assert {volume.attached_as for volume in facts.volumes} == {"kubernetes.io/csi/disks^one", ""}
