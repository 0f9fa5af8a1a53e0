"""The file with which a kind node renews its certificate when its address changes: real scripts, and real kubeadm."""

import pytest

from lab import programs, versions
from orchestrator.maintenance.kubeadm.packages.sources import FILES, INSTALL_AND_RESTART
from tests.fakes.shellhost import ShellHost

pytestmark = pytest.mark.slow
OLD, NEW = versions.USUAL
FILE = "/kind/kubeadm.conf"
#: That of a cluster that was created one minor version before OLD.
CONFIGURATION = """\
apiVersion: kubeadm.k8s.io/v1beta3
kind: ClusterConfiguration
kubernetesVersion: v1.32.3
apiServer: {certSANs: [api.example.org]}
---
apiVersion: kubeadm.k8s.io/v1beta3
kind: InitConfiguration
localAPIEndpoint: {advertiseAddress: 198.18.0.2}
nodeRegistration: {criSocket: "unix:///run/containerd/containerd.sock"}
---
apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
"""
#: Like kubeadm 1.37.
REJECT_V1BETA3 = 'for word; do ! grep -q -s v1beta3 -- "$word" || exit 1; done'


def kind_node(directory, new_kubeadm_code=""):
    host = ShellHost(directory, "systemctl")
    old, new = programs.node(OLD), programs.node(NEW)
    host.shared_directories = (old, new)
    host.program("kubeadm", f'exec {old}/kubeadm "$@"')
    host.program(f".orchestrator/v{NEW}/kubeadm", f'{new_kubeadm_code}\nexec {new}/kubeadm "$@"')
    host.write(FILE, CONFIGURATION, 0o600)
    return host


def install_kubeadm(host):
    return host.run(FILES.install_script(INSTALL_AND_RESTART), "", "", f"kubeadm={NEW}-*")


@pytest.mark.parametrize("code", ["", REJECT_V1BETA3], ids=["old version", "old format"])
def test_new_kubeadm_can_issue_the_certificate(tmp_path, code):
    host = kind_node(tmp_path, code)

    assert install_kubeadm(host).returncode == 0

    issued = host.do(f"for name in ca apiserver; do kubeadm init phase certs $name --config {FILE} || exit; done")
    assert "api.example.org" in issued
    assert "198.18.0.2" in issued
    assert ("KubeletConfiguration" in host.read(FILE)) == (not code)
    assert host.path(FILE).stat().st_mode & 0o777 == 0o600


def test_file_that_no_kubeadm_can_read_stays_and_does_not_stop_the_upgrade(tmp_path):
    host = kind_node(tmp_path)
    host.write(FILE, "kind: [")

    result = install_kubeadm(host)

    assert (result.returncode, FILE in result.stderr) == (0, True)
    assert [file.read_text() for file in host.path("/kind").iterdir()] == ["kind: ["]
