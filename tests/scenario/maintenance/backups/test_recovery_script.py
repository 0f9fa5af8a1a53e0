"""The files that a recovery set collects."""

import io
import tarfile

from orchestrator.maintenance.backups.steps import _COLLECT
from orchestrator.shell import command_line
from tests.fakes.shellhost import ShellHost
from tests.lab import disks


def open_set(host, *files, before=""):
    packed = host.execute(command_line(_COLLECT, files), before=before).stdout
    return tarfile.open(fileobj=io.BytesIO(packed))


def collect(host, *files):
    with open_set(host, *files) as collected:
        return {f"/{name}" for name in collected.getnames()}


def test_named_files_are_in_the_set_if_they_exist(tmp_path):
    host = ShellHost(tmp_path / "host")
    settings = "/etc/kubernetes/kubelet.env"
    host.write(settings, "KUBELET_ADDRESS=--node-ip=10.0.0.5\n")

    assert collect(host, settings, "/nowhere/kubelet") == {settings, "/tools"}


def test_certificates_and_kubectl_are_taken_from_where_the_host_has_them(tmp_path):
    host = ShellHost(tmp_path / "host")
    key = "/var/lib/minikube/certs/etcd/ca.key"
    host.write(key)
    host.program("/var/lib/minikube/binaries/kubectl", "echo 'items: []'")
    host.program("systemctl", "echo '[Service]'")
    host.environment["ORCHESTRATOR_HOST_PKI"] = "/var/lib/minikube/certs"
    host.environment["ORCHESTRATOR_HOST_PATH"] = "/var/lib/minikube/binaries"

    assert collect(host) >= {key, "/configmaps.yaml", "/tools/kubelet-unit.txt"}


def test_tools_are_complete_even_if_the_disk_has_no_room_for_a_copy(tmp_path):
    host = ShellHost(tmp_path / "host")
    host.add_tools("mount")
    padding = "#" * 2**20
    for name in ("etcdctl", "etcdutl"):
        host.program(name, padding)

    with open_set(host, before="mount -t tmpfs -o size=512k small /var/lib") as collected:
        for name in ("etcdctl", "etcdutl"):
            assert padding.encode() in collected.extractfile(f"tools/{name}").read()


def test_files_are_collected_from_a_full_disk(tmp_path):
    host = ShellHost(tmp_path / "host")
    host.add_tools("mount")
    host.write("/etc/kubernetes/pki/ca.key")

    with open_set(host, before=disks.mount_full("/var/lib")) as collected:
        assert "etc/kubernetes/pki/ca.key" in collected.getnames()


def test_either_tool_can_be_extracted_alone_if_both_are_etcdctl(tmp_path):
    host = ShellHost(tmp_path / "host")
    host.program("etcdctl", "echo --data-dir")

    with open_set(host) as collected:
        assert collected.getmember("tools/etcdctl").isfile()
        assert collected.getmember("tools/etcdutl").isfile()
