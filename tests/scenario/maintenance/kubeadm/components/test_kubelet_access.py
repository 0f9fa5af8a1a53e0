"""`kubectl logs` after etcd was taken back to before kubeadm granted the API server its way to kubelets."""

import subprocess

import pytest

from tests.fakes import scripts
from tests.fakes.shellhost import ShellHost


@pytest.fixture
def host(tmp_path):
    """A function that returns what kubectl is asked, for the subject of the API server's certificate."""
    made = ShellHost(tmp_path)
    made.write("/etc/kubernetes/admin.conf")
    certificate = made.write("/etc/kubernetes/pki/apiserver-kubelet-client.crt")

    def called(subject, rc=0):
        made.program("kubectl", f"exit {rc}")
        certificate.unlink()
        if subject:
            argv = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
            argv += ["-subj", subject, "-keyout", "/dev/null", "-out", certificate]
            subprocess.run(argv, check=True, capture_output=True)
        made.do(scripts.using("maintenance/health/gates/kubelet_access.sh", "set -eu; kubelet_access"))
        return "\n".join(made.calls())

    return called


@pytest.mark.parametrize("rc", [0, 1])
def test_certificate_without_a_group_gets_kubeadms_binding_and_an_existing_one_is_accepted(host, rc):
    asked = host("/CN=kube-apiserver-kubelet-client", rc)

    assert "create clusterrolebinding kubeadm:apiserver-kubelet-client" in asked
    assert "--clusterrole=system:kubelet-api-admin --user=kube-apiserver-kubelet-client" in asked


@pytest.mark.parametrize("subject", ["/O=kubeadm:cluster-admins/CN=kube-apiserver-kubelet-client", ""])
def test_a_certificate_with_a_group_needs_no_binding(host, subject):
    assert host(subject) == ""
