"""What is concluded from the nodes, the objects and the hosts' answers of k3s, RKE2 and clusters from scratch."""

import pytest

from orchestrator.cluster.facts.units import parse_units
from orchestrator.commands.status.overview import EtcdHealth, overview
from orchestrator.kube import rancher
from orchestrator.kube.manifests import is_recreated_by_kubernetes
from orchestrator.kube.model import NodeCondition, Pod
from orchestrator.kube.versions import parse
from orchestrator.maintenance.drain.forecast import node_loss
from orchestrator.maintenance.nodes.updates.readiness import host_findings
from orchestrator.maintenance.preflight import Severity
from tests.fakes import manifests as m
from tests.fakes.situations import node

K3S, RKE2 = "v1.34.3+k3s1", "v1.34.3+rke2r1"
DISABLED = "@@services\n Id={}.service\n WantedBy=\n UnitFileState=disabled\n"


def server(name, *roles, version=K3S, voter="", **facts):
    conditions = {"EtcdIsVoter": NodeCondition(voter, "")} if voter else {}
    return node(name, roles=roles, kubelet_version=version, conditions=conditions, **facts)


@pytest.mark.parametrize(
    ("nodes", "advice"),
    [
        ([server("a", "etcd")], "k3s etcd-snapshot save"),
        ([node("w"), server("a", "etcd", version=RKE2)], "rke2 server --cluster-reset"),
        ([server("a", "control-plane")], "With SQLite, copy /var/lib/rancher/k3s/server/db"),
    ],
)
def test_the_advice_is_for_the_datastore_that_the_roles_show(nodes, advice):
    assert advice in rancher.datastore_advice(nodes)


def test_hints_for_certificates_and_nodes_fit_the_distribution():
    assert "k3s's uninstall script" in rancher.of_version(K3S).joining_and_leaving
    assert "systemctl restart rke2-server" in rancher.of_version(RKE2).renewal
    assert rancher.distribution([node("w")]) is None


@pytest.mark.parametrize(
    ("other", "health"),
    [
        (server("b", "etcd", voter="True"), EtcdHealth.HEALTHY),
        (server("b", "control-plane"), EtcdHealth.HEALTHY),
        (server("b", "etcd", voter="False"), EtcdHealth.DEGRADED),
        (server("b", "etcd", ready=False), EtcdHealth.DEGRADED),
        (server("b", "etcd", voter="True", ready=False, ready_reason="NodeStatusUnknown"), EtcdHealth.DEGRADED),
    ],
    ids=["a voter", "a server without etcd", "a learner", "an old release", "lost, and not yet noted"],
)
def test_members_are_the_nodes_with_the_role_etcd(other, health):
    pod = Pod("kube-system", "etcd-a", "u", "a", "Running", ready=True, mirror=True, labels={"component": "etcd"})
    nodes = [server("a", "control-plane", "etcd", version=RKE2), other]

    etcd = overview(nodes, [pod], (), (), server_version=RKE2, etcd_check_passes=True).etcd

    assert (etcd.health, etcd.members[0].pod) == (health, "kube-system/etcd-a")


@pytest.mark.parametrize(
    ("lost", "notes"),
    [
        (["e1"], []),
        (["api1"], []),
        (["e1", "e2"], ["1 of 3 etcd"]),
        (["api1", "api2"], ["0 of 2 control"]),
    ],
)
def test_the_api_needs_a_majority_of_members_and_one_api_server(lost, notes):
    nodes = [m.node(name, labels={"node-role.kubernetes.io/etcd": "true"}) for name in ("e1", "e2", "e3")]
    facts = m.facts(nodes, m.control_plane("api1"), m.control_plane("api2"), m.deployment("app", "e3"))

    forecast = node_loss.forecast(facts, lost, fenced=False)

    assert [" ".join(note.split()[:4]) for note in forecast.notes] == notes


@pytest.mark.parametrize(
    ("version", "kind", "namespace", "name", "left_out"),
    [
        ("v1", "Secret", "kube-system", "n1.node-password.rke2", True),
        ("v1", "Secret", "kube-system", "k3s-serving", True),
        ("v1", "Secret", "shop", "k3s-serving", False),
        ("k3s.cattle.io/v1", "Addon", "kube-system", "coredns", True),
        ("helm.cattle.io/v1", "HelmChart", "kube-system", "mine", False),
        ("apps/v1", "DaemonSet", "kube-system", "svclb-like", False),
    ],
)
def test_what_describes_the_machines_is_not_exported(version, kind, namespace, name, left_out):
    stored = {"apiVersion": version, "kind": kind, "metadata": {"namespace": namespace, "name": name}}

    assert is_recreated_by_kubernetes(stored) is left_out


def findings(answer, *, reboots=True):
    found = host_findings(node("w1", container_runtime="containerd://2.1.5-k3s1"), answer, reboots=reboots)
    return [(finding.check, finding.severity) for finding in found]


def test_the_unit_of_k3s_has_to_be_enabled_and_the_hosts_own_containerd_need_not():
    needed = "@@needed\n k3s-agent\n"

    assert findings(DISABLED.format("k3s-agent") + needed) == [("NotEnabled", Severity.ERROR)]
    assert findings(DISABLED.format("containerd") + needed) == [("NotEnabled", Severity.WARNING)]


@pytest.mark.parametrize(("named", "found"), [("@@named\n W1\n", True), ("@@named\n else\n", False), ("", False)])
def test_a_node_that_is_named_like_its_host_would_be_another_node_after_the_boot(named, found):
    """rancher/rke2#3857, k3s-io/k3s#6335."""
    assert findings(f"@@hostname\n bigbilly\n{named}") == [("Hostname", Severity.ERROR)] * found


def test_a_host_with_openrc_is_not_rebooted():
    assert findings("@@openrc\n") == [("NoSystemd", Severity.FORBIDDEN)]
    assert findings("@@openrc\n", reboots=False) == []


def test_services_that_do_not_run_or_have_another_version_are_problems():
    units = parse_units(
        "@@unit kube-apiserver api active\n Kubernetes v1.33.4\n@@unit kubelet kubelet active\n Kubernetes v1.33.4\n"
        "@@unit etcd etcd failed\n@@stopped kube-scheduler\n"
    )

    assert units.has_services_instead_of_static_pods
    assert units.problems("a", parse("1.34.3")) == [
        "etcd of a is failed",
        "api of a is v1.33.4, not v1.34.3",
        "kube-scheduler of a is not running",
    ]


@pytest.mark.parametrize(("program", "replace"), [("kubelet", False), ("k3s", True)])
def test_kubelet_alone_is_not_a_control_plane(program, replace):
    units = parse_units(f"@@unit {program} {program} active\n")

    assert (units.control_plane, units.has_services_instead_of_static_pods) == (False, replace)
