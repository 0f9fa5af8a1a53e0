"""What would make a restore or a member replacement fail after it has stopped etcd."""

import time
from dataclasses import replace

import pytest

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.etcd.preflight.facts import api_check_obstacles, host_obstacles
from orchestrator.maintenance.etcd.hosts import EtcdHost
from tests.fakes.certificates import DAY_S, Certificates
from tests.fakes.prerequisites import prerequisites
from tests.fakes.services import section

STATIC = EtcdHost("cp-1", "stopped", manifest=Manifest("etcd", ""), api_server_etcd_urls="https://127.0.0.1:2379")
REFUSED = "readyz: The connection to the server 198.18.0.11:6443 was refused"


def of_host(answer, host=STATIC, members=3):
    return [
        obstacle.text.partition(":")[0] for obstacle in host_obstacles(host, answer, member_count=members, now=1000.0)
    ]


def of_api_check(answer, error=REFUSED, now=0.0):
    return [obstacle.text.partition(":")[0] for obstacle in api_check_obstacles("cp-1", answer, error, now=now)]


@pytest.mark.parametrize(
    ("answer", "expected"),
    [
        (prerequisites(), []),
        (prerequisites(missing=["kubectl", "curl"]), []),
        (prerequisites(kubelet="LoadState=loaded\nSubState=dead"), []),
        (prerequisites(missing=["flock"]), ["MissingBinary"]),
        (prerequisites(kubelet="LoadState=masked\nSubState=dead"), ["KubeletDown"]),
        (prerequisites(kubelet="LoadState=loaded\nSubState=auto-restart", runtimes=""), ["KubeletDown", "RuntimeDown"]),
    ],
)
def test_static_pods_need_binaries_a_kubelet_and_a_runtime(answer, expected):
    assert of_host(answer) == expected


def test_services_need_no_kubelet():
    host = replace(STATIC, manifest=None, units={"etcd": "etcd.service", "kube-apiserver": "api.service"})

    assert of_host(prerequisites(kubelet="LoadState=not-found", runtimes=""), host) == []


def test_expired_certificate_of_etcd_is_an_obstacle():
    assert of_host(prerequisites(), replace(STATIC, certificate_expires=999.0)) == ["ExpiredCertificate"]


@pytest.mark.parametrize(("members", "expected"), [(1, []), (3, ["CertificateAddress"])])
def test_certificate_for_an_old_address_matters_only_with_other_members(members, expected):
    flags = {"advertise-client-urls": "https://198.18.0.7:2379"}
    host = replace(STATIC, flags=flags, certificate_names=("cp-1", "198.18.0.11"))

    assert of_host(prerequisites(), host, members) == expected


@pytest.mark.parametrize(
    "error", ["", REFUSED, "not ready (failing: etcd)", "read: Error from server (Forbidden)", "curl: (7) Failed"]
)
def test_api_server_that_is_down_or_has_bad_data_does_not_block(error):
    assert of_api_check(prerequisites(missing=["kubectl"]), error) == []


@pytest.mark.parametrize(
    ("answer", "error", "name"),
    [
        (prerequisites(missing=["kubectl", "curl"]), "readyz: sh: curl: not found", "MissingBinary"),
        (prerequisites(section("no-kubeconfig", "/etc/kubernetes/admin.conf")), REFUSED, "NoKubeconfig"),
        (prerequisites(), "readyz: x509: certificate is valid for 198.18.0.11, not 198.18.0.7", "ApiCheck"),
        (prerequisites(), "read: error: You must be logged in to the server (Unauthorized)", "ApiCheck"),
        (prerequisites(), "readyz: curl: (60) SSL certificate problem", "ApiCheck"),
    ],
)
def test_health_check_that_can_never_pass_is_an_obstacle(answer, error, name):
    assert of_api_check(answer, error) == [name]


def test_expired_certificate_is_found_while_the_api_server_is_down(tmp_path):
    pem = Certificates(tmp_path).issue("admin")[0].read_text()
    answer = prerequisites(section("certificate", "/etc/kubernetes/admin.conf", text=pem), section("certificate", "/x"))

    assert of_api_check(answer, now=time.time()) == []
    assert of_api_check(answer, now=time.time() + 2 * DAY_S) == ["ExpiredCertificate"]
