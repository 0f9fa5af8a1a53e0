"""Whose process is whose on a control plane: the real script, on process tables of each runtime and driver."""

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost

UUID = "3f2504e0-4f89-11d3-9a0c-0305e82c3301"
HASH = "0123456789abcdef0123456789abcdef"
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


class Host(ShellHost):
    def pod(self, program, uid, name="", group=GROUPS["v2, cgroupfs"]):
        """A container's process; `name` is the pod's, with its namespace."""
        if name:
            self.path(f"/var/log/pods/{name}_{uid}").mkdir(parents=True)
        return self.start(program, cgroup=group.format(uid))

    def found(self, command):
        done = self.run(scripts.using("cluster/facts/processes.sh", f"set -eu\n{command}"))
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

    assert host.found("pids_of etcd") == [own]
    assert host.found("services etcd") == []


def test_services_and_other_static_pods_are_not_attributed_to_kubeadm(host):
    service = host.start("etcd")
    host.pod("etcd", HASH, "default_etcd-cp-1")
    host.pod("etcd", OTHER, "kube-system_etcd-events-cp-1")
    host.write("/etc/kubernetes/manifests/etcd-events.yaml", "metadata:\n  name: etcd-events\n")

    assert host.found("pids_of etcd; ! runs etcd") == []
    assert host.found("services etcd") == [service]


@pytest.mark.parametrize("group", [GROUPS["v2, cgroupfs"], GROUPS["v2, systemd, CRI-O"]])
def test_static_pod_uses_the_uid_from_its_manifest(host, group):
    """As if the manifest was created from the output of `kubectl get pod -o yaml`."""
    host.write("/etc/kubernetes/manifests/etcd.yaml", f"metadata:\n  name: etcd\n  uid: {UUID}\n")
    own = host.pod("etcd", UUID.replace("-", "_") if "slice" in group else UUID, group=group)
    host.pod("etcd", f"{UUID[:-1]}2")

    assert host.found("pids_of etcd") == [own]


def test_process_with_deleted_logs_or_a_replaced_binary_still_counts(host):
    """Else its data would be moved while it runs."""
    old = host.pod("etcd (deleted)", HASH)
    new = host.pod("etcd", OTHER, "kube-system_etcd-cp-1")
    host.pod("etcdctl", HASH)

    assert host.found("pids_of etcd; runs etcd") == [old, new]
