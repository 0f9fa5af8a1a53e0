"""What is kept of earlier upgrades on a control plane, and whom its kubelet asks."""

from dataclasses import replace

import pytest

from orchestrator.cluster.facts.host import HostFacts, parse_connections, parse_running_commands
from orchestrator.cluster.facts.kubeadm import parse_backups
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.packages import Package
from orchestrator.kube.versions import parse
from tests.fakes.static_pods import static_pod

TMP = "/etc/kubernetes/tmp"
SERVER = static_pod("kube-apiserver", "--advertise-address=10.0.0.1")
ANSWER = f"""@@manifest {TMP}/kubeadm-backup-manifests-2026-11-24-10-10-51/etcd.yaml {TMP}/kubeadm-backup-manifests-2026-11-24-10-10-51
 spec:
   containers:
   - image: registry.k8s.io/etcd:3.6.8-0
@@manifest {TMP}/kubeadm-backup-manifests-2026-11-24-10-10-51/kube-apiserver.yaml {TMP}/kubeadm-backup-manifests-2026-11-24-10-10-51
 spec:
   containers:
   - image: registry.k8s.io/kube-apiserver:v1.36.3
@@manifest {TMP}/kubeadm-backup-manifests-2026-05-01-09-00-00/kube-scheduler.yaml {TMP}/kubeadm-backup-manifests-2026-05-01-09-00-00
 spec:
   containers:
   - image: registry.k8s.io/kube-scheduler:v1.35.4
@@manifest {TMP}/kubeadm-backup-manifests-2026-05-01-09-00-00/odd.yaml {TMP}/kubeadm-backup-manifests-2026-05-01-09-00-00
     no picture
@@data {TMP}/kubeadm-backup-etcd-2026-11-24-10-10-51/etcd {TMP}/kubeadm-backup-etcd-2026-11-24-10-10-51
@@end
"""  # noqa: E501


def test_the_latest_upgrade_comes_first_with_its_copy_of_the_data():
    latest, earlier = parse_backups(ANSWER)

    assert str(latest.kubernetes_version) == "v1.36.3"
    assert {name: str(v) for name, v in latest.versions.items()} == {"etcd": "v3.6.8", "kube-apiserver": "v1.36.3"}
    assert latest.data == f"{TMP}/kubeadm-backup-etcd-2026-11-24-10-10-51/etcd"
    assert (str(earlier.kubernetes_version), earlier.data) == ("v1.35.4", "")


@pytest.mark.parametrize(("second", "name"), [(51, "etcd"), (52, "etcd-store"), (53, "etcd"), (54, "")])
def test_data_copy_may_be_a_second_newer_than_its_manifests(second, name):
    copy = f"{TMP}/kubeadm-backup-etcd-2026-11-24-10-10-"

    latest, _ = parse_backups(ANSWER.replace(f"{copy}51/etcd {copy}51", f"{copy}{second}/{name} {copy}{second}"))

    assert latest.data == (f"{copy}{second}/{name}" if name else "")


def test_an_upgrade_that_changed_etcd_only_has_no_version_of_kubernetes():
    [only] = parse_backups(f"@@manifest {TMP}/b-1/etcd.yaml {TMP}/b-1\n spec: {{containers: [image: etcd:3.6.8-0]}}\n")

    assert only.kubernetes_version is None


def test_no_backups_give_an_empty_result():
    assert parse_backups("@@end\n") == ()


@pytest.mark.parametrize(
    ("asks", "itself"),
    [
        ("https://10.0.0.1:6443", True),
        ("https://10.0.0.1", True),
        ("https://lb.example:6443", False),
        ("https://10.0.0.10:6443", False),
        ("", False),
    ],
)
def test_a_kubelet_asks_its_own_api_server_or_the_clusters_endpoint(asks, itself):
    manifest = Manifest("kube-apiserver", SERVER)

    assert HostFacts("cp-1", api_server_url=asks, manifests={"kube-apiserver": manifest}).uses_own_api_server is itself
    assert not HostFacts("worker-1", api_server_url=asks).uses_own_api_server


def test_running_commands_are_listed_with_their_process():
    assert parse_running_commands("@@work kubeadm 812\n@@work upgrade-1/kubelet 9\n@@end\n") == (
        "kubeadm (process 812)", "upgrade-1/kubelet (process 9)",
    )  # fmt: skip


def test_connections_are_reported_with_their_errors():
    answer = "@@connection 10.0.0.1 6443\n@@connection 10.0.0.2 6443\n Connection refused\n@@end\n"

    assert parse_connections(answer) == {("10.0.0.1", 6443): "", ("10.0.0.2", 6443): "Connection refused"}


def test_a_host_has_one_version_if_all_its_packages_agree():
    packages = {name: Package(name, "1.34.3-1.1", held=True, fully_installed=True) for name in ("kubeadm", "kubelet")}
    facts = HostFacts("n1", running_kubelet_version=parse("v1.34.3"), packages=packages)
    mixed = replace(
        facts, packages={**packages, "kubectl": Package("kubectl", "1.33.4-1.1", held=True, fully_installed=True)}
    )

    assert (facts.installed_version, mixed.installed_version) == (parse("v1.34.3"), None)
