"""The scripts that join a host and undo that: what they leave, and who can read it."""

import pytest

from orchestrator.maintenance.node_membership.add.steps import JOIN, UNDO
from tests.fakes.shellhost import ShellHost

PROGRAMS = ("kubeadm", "systemctl", "dpkg", "dpkg-query", "apt-mark", "apt-get", "swapon", "sync")


@pytest.fixture
def host(tmp_path):
    """A prepared host, with fake binaries that do nothing."""
    made = ShellHost(tmp_path / "host")
    for name in PROGRAMS:
        made.program(name)
    for name in ("own", "files", "packages", "settings", "there", "held"):
        made.write(f"/var/lib/orchestrator/add-1/added/{name}")
    made.write("/etc/os-release", "ID=debian\n")
    made.write("/run/orchestrator-add-1/join.yaml")
    return made


def test_undo_removes_copied_secrets_and_restores_the_files_they_replaced(host):
    new, replaced = (
        host.write("/etc/encryption/the keys.yaml", "secret"),
        host.write("/etc/audit.yaml", "of the cluster"),
    )
    members = {file.relative_to(host.root): file for file in (new, replaced)}
    host.pack("/run/orchestrator-add-1/certificates.tar", members)
    new.unlink()
    replaced.write_text("of the host")

    host.do(JOIN, "add-1")
    assert (new.read_text(), replaced.read_text()) == ("secret", "of the cluster")
    host.do(UNDO, "add-1")

    assert not new.exists()
    assert replaced.read_text() == "of the host"


def test_undo_keeps_a_network_that_podman_has_created_since(host):
    host.write("/var/lib/orchestrator/add-1/added/joining")
    for name in ("10-calico.conflist", "87-podman-bridge.conflist"):
        host.write(f"/etc/cni/net.d/{name}", "{}")

    host.do(UNDO, "add-1")

    assert [path.name for path in host.path("/etc/cni/net.d").iterdir()] == ["87-podman-bridge.conflist"]


def test_kubeadm_reset_gets_the_cri_socket(host):
    host.write("/var/lib/orchestrator/add-1/added/joining")

    host.do(JOIN, "add-1")
    host.write("/run/orchestrator-add-1/join.yaml")
    host.do(UNDO, "add-1")

    resets = [line for line in host.calls() if line.startswith("kubeadm reset")]
    assert len(resets) == 2
    assert all(" --cri-socket unix:///run/containerd/containerd.sock " in line for line in resets)


def test_the_sites_static_pods_appear_only_after_kubeadm_has_finished(host):
    manifest = "/etc/kubernetes/manifests/kube-vip.yaml"
    host.write("/run/orchestrator-add-1/pods/kube-vip.yaml", "kind: Pod")
    host.program("kubeadm", f"[ ! -e {manifest} ]")

    host.do(JOIN, "add-1")

    assert host.read(manifest) == "kind: Pod"


def test_the_kubelet_never_sees_a_temporary_copy_of_a_manifest(host):
    host.write("/run/orchestrator-add-1/pods/kube-vip.yaml", "kind: Pod")
    host.write("/var/lib/orchestrator/add-1/added/there", "/etc/kubernetes\n")
    host.fail("mv", "*/kube-vip.yaml")

    assert host.run(JOIN, "add-1").returncode != 0
    (temporary,) = host.path("/etc/kubernetes/manifests").iterdir()
    assert temporary.name.startswith(".")

    host.do(UNDO, "add-1")
    assert not temporary.exists()
