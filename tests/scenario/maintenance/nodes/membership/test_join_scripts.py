"""The scripts that join a host and undo that: what they leave, and who can read it."""

import pytest

from orchestrator.maintenance.nodes.membership.add.steps import JOIN, UNDO
from tests.fakes.shellhost import ShellHost

ADDED = "/var/lib/orchestrator/add-1/added"
MEMBER = "/var/lib/etcd/member/snap/db"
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


@pytest.mark.parametrize(
    ("script", "missing", "code"),
    [(JOIN, f"{ADDED}/own", 7), (JOIN, "/run/orchestrator-add-1/join.yaml", 6), (UNDO, f"{ADDED}/own", 0)],
    ids=["join without a claim", "join without a configuration", "undo without a claim"],
)
def test_host_is_not_reset_unless_the_plan_can_continue_there(host, script, missing, code):
    host.write(f"{ADDED}/joining")
    host.write(MEMBER)
    host.path(missing).unlink()
    before = host.tree()

    done = host.run(script, "add-1")

    assert (done.returncode, host.tree(), host.calls("kubeadm", "systemctl")) == (code, before, [])


@pytest.mark.parametrize("script", [JOIN, UNDO], ids=["join", "undo"])
def test_host_is_not_reset_if_it_never_began_to_join(host, script):
    data = host.write(MEMBER)

    host.do(script, "add-1")

    assert data.exists()
    assert [call for call in host.calls("kubeadm") if " reset " in call] == []


@pytest.mark.parametrize("script", [JOIN, UNDO], ids=["join", "undo"])
def test_kubeadm_reset_does_not_remove_an_etcd_member(host, script):
    host.write(f"{ADDED}/joining")

    host.do(script, "add-1")

    assert "--skip-phases=remove-etcd-member" in host.calls("kubeadm")[0].split()


def test_undo_deletes_only_what_was_not_there_before(host):
    own = ["/etc/cni/net.d/10-own.conf", "/var/lib/containerd/image", "/etc/containerd/certs.d/hosts.toml"]
    new = ["/etc/cni/net.d/20-cluster.conf", "/var/lib/kubelet/config.yaml"]
    for path in (*own, *new, f"{ADDED}/joining"):
        host.write(path)
    host.write(f"{ADDED}/there", "/etc/cni/net.d/10-own.conf\n/var/lib/containerd\n")

    host.do(UNDO, "add-1")

    assert [path for path in (*own, *new) if host.path(path).exists()] == own


def test_undo_does_not_delete_the_files_of_a_mounted_volume(host):
    volume = "/var/lib/kubelet/pods/1/volumes/data"
    host.path(volume).mkdir(parents=True)
    host.add_tools("mount")
    undo_with_a_volume = f'mount -t tmpfs tmpfs {volume}; : > {volume}/table; "$@"; ls {volume}; exit'

    assert host.do(UNDO, "add-1", before=undo_with_a_volume) == "table\n"


def test_repeated_join_keeps_the_original_of_a_file_that_it_replaced(host):
    manifest = "/etc/kubernetes/manifests/kube-vip.yaml"
    host.write("/run/orchestrator-add-1/pods/kube-vip.yaml", "of the cluster")
    host.write(manifest, "of the cluster")
    host.write(f"{ADDED}/files", f"{manifest}\n")
    original = host.write(f"{ADDED}/before{manifest}", "of the host")

    host.do(JOIN, "add-1")

    assert original.read_text() == "of the host"
