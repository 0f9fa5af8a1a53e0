"""Whose process is whose on a control plane: the real script, on process tables of each runtime and driver."""

import subprocess

import pytest

from tests.fakes import scripts
from tests.fakes.processes import HASH, UUID, ProcessTable

OTHER = HASH[::-1]
#: Where a container of the pod is; `{0}` is the pod's UID. Seen, or as the sources of each have it.
GROUPS = {
    "v2, systemd, containerd": "0::/kubelet.slice/kubelet-kubepods.slice/kubelet-kubepods-burstable.slice/"
    "kubelet-kubepods-burstable-pod{0}.slice/cri-containerd-5f1a.scope",
    "v2, systemd, CRI-O": "0::/kubepods.slice/kubepods-burstable.slice/kubepods-burstable-pod{0}.slice/"
    "crio-5f1a.scope/container",
    "v2, cgroupfs": "0::/kubepods/burstable/pod{0}/5f1a",
    "v2, no runtime's group": "0::/kubepods/pod{0}",
    "v1": "12:pids:/kubepods/burstable/pod{0}/5f1a\n3:cpuset:/kubepods/burstable/pod{0}/5f1a\n1:name=systemd:/x",
}  # fmt: skip


class Host:
    """A control plane with processes, manifests and the kubelet's directories of logs."""

    def __init__(self, directory):
        self.directory = directory
        self.processes = ProcessTable(directory / "proc")
        self.logs, self.manifests = directory / "pods", directory / "manifests"
        self.logs.mkdir()
        self.manifests.mkdir()

    def pod(self, program, uid, name="", **how):
        """A container's process; `name` is the pod's, with its namespace."""
        if name:
            (self.logs / f"{name}_{uid}").mkdir()
        group = how.pop("group", GROUPS["v2, cgroupfs"])
        return self.processes.start(program, cgroup=group.format(uid), **how)

    def run(self, command):
        script = self.processes.within(scripts.whole("cluster/facts/processes.sh"))
        script = script.replace("/var/log/pods", str(self.logs))
        script = script.replace("/etc/kubernetes/manifests", str(self.manifests))
        script = script.replace("/etc/kubernetes", str(self.directory))
        done = subprocess.run(["sh", "-c", f"set -eu\n{script}{command}"], capture_output=True, text=True, check=False)
        assert not done.stderr
        return [int(word) for word in done.stdout.split()]


@pytest.fixture
def host(tmp_path):
    return Host(tmp_path)


@pytest.mark.parametrize("group", GROUPS.values(), ids=GROUPS)
def test_static_pod_is_found_by_its_cgroup_and_an_application_pod_is_not(host, group):
    own = host.pod("etcd", HASH, "kube-system_etcd-cp-1", group=group)
    uid = UUID.replace("-", "_") if "slice" in group else UUID
    host.pod("etcd", uid, "default_app-etcd", group=group)

    assert host.run("pids_of etcd") == [own]
    assert host.run("services etcd") == []


def test_services_and_other_static_pods_are_not_attributed_to_kubeadm(host):
    service = host.processes.start("etcd")
    host.pod("etcd", HASH, "default_etcd-cp-1")
    host.pod("etcd", OTHER, "kube-system_etcd-events-cp-1")
    (host.manifests / "etcd-events.yaml").write_text("metadata:\n  name: etcd-events\n")

    assert host.run("pids_of etcd; ! runs etcd") == []
    assert host.run("services etcd") == [service]


@pytest.mark.parametrize("group", [GROUPS["v2, cgroupfs"], GROUPS["v2, systemd, CRI-O"]])
def test_static_pod_uses_the_uid_from_its_manifest(host, group):
    """As if the manifest was created from the output of `kubectl get pod -o yaml`."""
    (host.manifests / "etcd.yaml").write_text(f"metadata:\n  name: etcd\n  uid: {UUID}\n")
    own = host.pod("etcd", UUID.replace("-", "_") if "slice" in group else UUID, group=group)
    host.pod("etcd", f"{UUID[:-1]}2")

    assert host.run("pids_of etcd") == [own]


def test_process_with_deleted_logs_or_a_replaced_binary_still_counts(host):
    """Else its data would be moved while it runs."""
    old = host.pod("etcd", HASH, suffix=" (deleted)")
    new = host.pod("etcd", OTHER, "kube-system_etcd-cp-1")
    host.pod("etcdctl", HASH)

    assert host.run("pids_of etcd; runs etcd") == [old, new]
