"""Where things are on hosts of kubeadm, Kubespray and minikube."""

import re

import pytest

from orchestrator.cluster.facts.layout import PKI_VARIABLE, HostLayout, parse_layout
from tests.fakes import scripts

KUBEADM_KUBELET = "@@flags kubelet\n kubeconfig=/etc/kubernetes/kubelet.conf\n"


def test_bare_host_has_the_defaults_and_no_binaries():
    assert parse_layout("@@flags kubelet\n@@container\n") == HostLayout()


@pytest.mark.parametrize(
    ("answer", "pki"),
    [
        ("@@flags kube-apiserver\n client-ca-file=/etc/kubernetes/ssl/ca.crt\n", "/etc/kubernetes/ssl"),
        ("@@flags kube-apiserver\n client-ca-file=/etc/company/bundle.pem\n", "/etc/kubernetes/pki"),
        (
            (
                "@@flags kube-apiserver\n client-ca-file=/etc/company/ca.crt\n"
                " kubelet-client-certificate=/srv//pki/apiserver-kubelet-client.crt\n"
            ),
            "/srv/pki",
        ),
        (KUBEADM_KUBELET + "@@kubelet-config\n authentication: {x509: {clientCAFile: '/srv/pki/ca.crt'}}", "/srv/pki"),
        (f"{KUBEADM_KUBELET} client-ca-file=/srv/ssl/ca.crt\n@@default-ca\n /srv/ssl/ca.crt\n", "/srv/ssl"),
        (f"{KUBEADM_KUBELET} client-ca-file=ca.crt\n", "/etc/kubernetes/pki"),
        ("@@flags kubelet\n kubeconfig=/k\n client-ca-file=/var/lib/kubelet/ca.crt\n", "/etc/kubernetes/pki"),
        (f"{KUBEADM_KUBELET} client-ca-file=/srv/ca.crt\n@@default-ca\n /etc/ca.crt\n", "/etc/kubernetes/pki"),
    ],
)
def test_certificate_directory(answer, pki):
    assert parse_layout(answer).pki == pki


def test_only_binaries_off_the_path_extend_it():
    answer = (
        "@@on-path etcdctl\n /usr/local/bin/etcdctl\n"
        "@@next-to-kubelet kubectl\n /binaries/kubectl\n@@next-to-kubelet kubeadm\n /binaries/kubeadm\n"
        "@@container\n docker\n"
    )

    assert parse_layout(answer) == HostLayout(
        kubectl="/binaries/kubectl",
        kubeadm="/binaries/kubeadm",
        etcdctl="/usr/local/bin/etcdctl",
        extra_path=("/binaries",),
        container=True,
    )


def test_environment_has_exactly_the_variables_that_the_script_reads():
    variables = HostLayout(pki="/srv/pki").environment()

    assert variables[PKI_VARIABLE] == "/srv/pki"
    assert set(variables) == set(re.findall(r"ORCHESTRATOR_\w+", scripts.whole("cluster/facts/layout.sh")))
