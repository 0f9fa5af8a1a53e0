"""The files that a recovery set collects."""

import io
import tarfile

from orchestrator.maintenance.backups.steps import _COLLECT
from orchestrator.shell import command_line
from tests.fakes.shellhost import ShellHost


def collect(host, *files, before=""):
    packed = host.execute(command_line(_COLLECT, files), before=before).stdout
    with tarfile.open(fileobj=io.BytesIO(packed)) as collected:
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


def test_tools_that_do_not_fit_on_the_disk_are_left_out_instead_of_truncated(tmp_path):
    host = ShellHost(tmp_path / "host")
    key = "/etc/kubernetes/pki/ca.key"
    host.write(key)
    host.add_tools("mount")
    for name in ("etcdctl", "etcdutl"):
        host.program(name, "#" * 2**20)
    assert collect(host) >= {"/tools/etcdctl", "/tools/etcdutl"}

    assert collect(host, before="mount -t tmpfs -o size=512k small /var/lib") == {key, "/tools"}
