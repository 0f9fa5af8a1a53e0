"""`kubectl logs` after etcd was taken back to before kubeadm granted the API server its way to kubelets."""

import subprocess

import pytest

from tests.fakes import scripts


@pytest.fixture
def host(tmp_path):
    """A host whose kubectl notes its words; what is called with them."""
    (tmp_path / "pki").mkdir()
    (tmp_path / "admin.conf").touch()

    def called(subject, rc=0):
        program = tmp_path / "kubectl"
        program.write_text(f'#!/bin/sh\necho "$*" >> {tmp_path}/asked\nexit {rc}\n')
        program.chmod(0o755)
        if subject:
            argv = ["openssl", "req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]
            argv += ["-subj", subject, "-keyout", "/dev/null", "-out", f"{tmp_path}/pki/apiserver-kubelet-client.crt"]
            subprocess.run(argv, check=True, capture_output=True)
        script = scripts.whole("maintenance/health/kubelet_access.sh").replace("/etc/kubernetes", str(tmp_path))
        subprocess.run(["sh", "-euc", f"PATH={tmp_path}:$PATH\n{script}kubelet_access"], check=True)
        asked = tmp_path / "asked"
        return asked.read_text() if asked.exists() else ""

    return called


@pytest.mark.parametrize("rc", [0, 1])
def test_certificate_without_a_group_gets_kubeadms_binding_and_an_existing_one_is_accepted(host, rc):
    asked = host("/CN=kube-apiserver-kubelet-client", rc)

    assert "create clusterrolebinding kubeadm:apiserver-kubelet-client" in asked
    assert "--clusterrole=system:kubelet-api-admin --user=kube-apiserver-kubelet-client" in asked


@pytest.mark.parametrize("subject", ["/O=kubeadm:cluster-admins/CN=kube-apiserver-kubelet-client", ""])
def test_a_certificate_with_a_group_needs_no_binding(host, subject):
    assert host(subject) == ""
