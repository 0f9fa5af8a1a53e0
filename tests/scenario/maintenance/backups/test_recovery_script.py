"""The files that a recovery set collects, on a host that is a directory."""

import io
import tarfile

from orchestrator.maintenance.backups.steps import _COLLECT
from tests.fakes.processes import told_by_pidof
from tests.fakes.rootedhost import RootedHost


def collect(host, *files):
    host.program("pidof", "exit 1")  # other tests run etcd on this machine
    packed = host.run(told_by_pidof(_COLLECT), *map(str, files)).stdout
    with tarfile.open(fileobj=io.BytesIO(packed)) as collected:
        return {f"/{name}" for name in collected.getnames()}


def test_named_files_are_in_the_set_if_they_exist(tmp_path):
    host = RootedHost(tmp_path / "host")
    settings = host.write("/etc/kubernetes/kubelet.env", "KUBELET_ADDRESS=--node-ip=10.0.0.5\n")

    assert collect(host, settings, "/nowhere/kubelet") == {str(settings), "/tools"}


def test_certificates_and_kubectl_are_taken_from_where_the_host_has_them(tmp_path, monkeypatch):
    host = RootedHost(tmp_path / "host")
    key = host.write("/var/lib/minikube/certs/etcd/ca.key")
    kubectl = host.write("/var/lib/minikube/binaries/kubectl", "#!/bin/sh\necho 'items: []'\n")
    kubectl.chmod(0o755)
    host.program("systemctl", "echo '[Service]'")
    monkeypatch.setenv("ORCHESTRATOR_HOST_PKI", str(key.parent.parent))
    monkeypatch.setenv("ORCHESTRATOR_HOST_PATH", str(kubectl.parent))

    assert collect(host) >= {str(key), "/configmaps.yaml", "/tools/kubelet-unit.txt"}
