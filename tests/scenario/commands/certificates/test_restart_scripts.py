"""Restarting components with new certificates, and publishing CAs: the real scripts."""

import json

import pytest

from orchestrator.commands.certificates.cluster_steps import cluster_info_patch
from tests.fakes.controlplanehost import ControlPlaneHost
from tests.fakes.static_pods import static_pod

PENDING = "/run/orchestrator-certificates"
ORDER = ["kube-controller-manager", "kube-scheduler", "kube-apiserver", "etcd"]


@pytest.fixture
def host(tmp_path):
    made = ControlPlaneHost(tmp_path)
    made.write("/etc/kubernetes/manifests/kube-apiserver.yaml", static_pod("server", "--advertise-address=198.18.0.1"))
    made.program("kubectl")
    made.write(PENDING)
    return made


def restart(host, *spare):
    return host.invoke("commands/certificates/restart.sh", service="", steady_s="0", spare_etcd=spare)


@pytest.mark.parametrize(("spare", "stopped"), [((), ORDER), (("spare",), ORDER[:-1])])
@pytest.mark.slow
def test_static_pods_restart_once_while_the_kubelet_is_stopped(host, spare, stopped):
    assert [restart(host, *spare).returncode for _ in range(2)] == [0, 0]

    assert host.calls("kill") == [f"kill -TERM {name}" for name in stopped]
    assert (host.told[0], host.told[-1]) == ("stop kubelet", "start kubelet")
    assert not host.path(PENDING).exists()


def test_restart_continues_without_a_detour_if_iptables_rejects_it(host):
    host.program("iptables", "false")
    host.invoke("commands/certificates/note_peer.sh", peer="198.18.0.2:6443", site_pods="")

    done = restart(host)

    assert (done.returncode, len(host.calls("kill"))) == (0, len(ORDER))
    assert "no detour" in done.stdout


def test_site_pod_that_reads_a_certificate_stops_before_the_api_server(host):
    uid = "ab" * 16
    host.write(f"/var/log/pods/kube-system_kube-vip-cp-1_{uid}/kube-vip/0.log")
    host.start("kube-vip", cgroup=f"0::/kubepods/besteffort/pod{uid}/1")
    host.invoke("commands/certificates/note_peer.sh", peer="", site_pods="kube-system_kube-vip")

    assert restart(host).returncode == 0

    assert host.calls("kill") == [f"kill -TERM {name}" for name in ("kube-vip", *ORDER)]


def test_cas_are_published_as_valid_patches(host):
    for name in ("ca", "front-proxy-ca"):
        host.write(f"/etc/kubernetes/pki/{name}.crt", f"{name}\nsecond line\n")
    patch = cluster_info_patch('{"clusters": [{"cluster": {"certificate-authority-data": "old"}}]}', "Y2EK")

    assert host.invoke("commands/certificates/publish.sh", stdin=f"{patch}\n").returncode == 0

    patches = [json.loads(call.partition(" -p ")[2]) for call in host.calls("kubectl") if " patch " in call]
    assert [patch["data"] for patch in patches] == [
        {"kubeconfig": "clusters:\n- cluster:\n    certificate-authority-data: Y2EK\n"},
        {"client-ca-file": "ca\nsecond line\n"},
        {"requestheader-client-ca-file": "front-proxy-ca\nsecond line\n"},
    ]


def test_workload_is_patched_through_the_hosts_api_server(host):
    host.invoke("commands/certificates/patch.sh", namespace="shop", name="deployment/web", patch='{"a": 1}')

    assert host.calls("kubectl")[-1].endswith(' patch -n shop deployment/web --type=merge -p {"a": 1}')
