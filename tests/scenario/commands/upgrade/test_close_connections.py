"""The helper that runs alongside kubeadm on a control plane node: which connections it closes, and which not."""

import os
import time

import pytest

from orchestrator.commands.upgrade.steps import RUN_KUBEADM
from tests.fakes import scripts
from tests.fakes.apt_scripts import INSTALL_KUBELET, host_with_fake_apt
from tests.fakes.shellhost import PID_MAX, real
from tests.fakes.static_pods import static_pod

#: How long `kubeadm` waits here for the rounds that are wanted, and where none may come.
LONG_S, SHORT_S = 30, 0.5
#: The process IDs of the first two static pods.
SERVER, ETCD = PID_MAX + 1, PID_MAX + 2
MANIFESTS = "/etc/kubernetes/manifests"


@pytest.fixture
def host(tmp_path):
    """A host whose API server has closed its port."""
    made = host_with_fake_apt(tmp_path)
    made.program("ss")
    made.start_static_pod("kube-apiserver")
    return made


def close_connections(host, rounds):
    """Run as many rounds of half a second, which take no time here."""
    host.program("sleep", f"[ $(grep -c ^sleep /calls) -le {rounds} ]")
    host.do(scripts.using("commands/upgrade/close_connections.sh", "set -u; port=6443; close_connections; exit 0"))


@pytest.mark.parametrize(("ports", "closes"), [((), True), ((6443,), False)])
@pytest.mark.slow
def test_only_connections_to_a_stopping_api_server_are_closed(host, ports, closes):
    host.listen(*ports)

    close_connections(host, rounds=7)

    assert any("established" in line for line in host.calls("ss")) is closes


@pytest.mark.parametrize(("written_ago_s", "closes"), [(100, True), (900, False)])
@pytest.mark.slow
def test_etcd_clients_are_disconnected_once_after_its_manifest_changes(host, written_ago_s, closes):
    written = time.time() - written_ago_s
    os.utime(host.write(f"{MANIFESTS}/etcd.yaml"), (written, written))
    etcd = host.start_static_pod("etcd")
    host.write("/proc/uptime", "500.00 0.00\n")
    host.write(f"/proc/{etcd}/stat", f"{etcd} (etcd) S{' 0' * 19}\n")  # it started at boot
    host.listen(6443)

    close_connections(host, rounds=6)

    assert sum("sport = :2379" in line for line in host.calls("ss")) == int(closes)


@pytest.mark.parametrize(
    ("ports", "reconnected", "stops"), [((), False, True), ((), True, False), ((6443,), False, False)]
)
@pytest.mark.slow
def test_controller_manager_is_stopped_only_if_it_has_lost_its_api_server(host, ports, reconnected, stops):
    manager = host.start_static_pod("kube-controller-manager")
    host.listen(*ports)
    if reconnected:
        host.write("/etc/kubernetes/controller-manager.conf", "    server: 'https://198.18.0.2:8443/'\n")
        host.program("kubectl", "exit 1")
        connection = f'0 0 198.18.0.2:40000 198.18.0.2:8443 users:(("kube-controller",pid={manager},fd=7))'
        host.program("ss", f"""case $* in *"dport = :8443"*) echo '{connection}' ;; esac""")

    close_connections(host, rounds=12)

    assert host.calls("kill") == (["kill -TERM kube-controller-manager"] if stops else [])


def test_in_flight_requests_get_time_after_the_port_closes(host):
    close_connections(host, rounds=3)

    assert host.calls("ss") == []


@pytest.mark.parametrize(("word", "closes"), [("yes", True), ("no", False)])
def test_connections_are_closed_during_kubeadm_only_if_enabled(host, word, closes):
    os.mkfifo(host.path("/enough"))
    host.program("kubectl")
    host.write(f"{MANIFESTS}/kube-apiserver.yaml", static_pod("kube-apiserver", "--secure-port=7443"))
    host.program("sleep", "[ $(grep -c ^sleep /calls) != 7 ] || echo > /enough")
    host.program("kubeadm", f'[ "$1" != upgrade ] || timeout {LONG_S if closes else SHORT_S} cat /enough; exit 0')

    host.do(RUN_KUBEADM, word, "kubeadm", "upgrade", "node")

    assert any("established ( sport = :7443 )" in line for line in host.calls("ss")) is closes


def upgrade_kubelet(host, *, in_fourth_pause, rc=0):
    """Run the script with a kubelet whose restart exits with `rc`. Return the script's exit code."""
    host.write(f"{MANIFESTS}/kube-apiserver.yaml")
    host.listen(6443, process=SERVER)
    host.program("systemctl", f'[ "$1" != restart ] || {{ echo $PPID > /script; exit {rc}; }}')
    # The script's background job pauses, too.
    host.program(
        "sleep",
        f"""[ $PPID = "$(cat /script)" ] || exec {real("sleep")} 0.05
        echo pause >> /calls
        [ $(grep -c ^pause /calls) != 4 ] || {{ {in_fourth_pause}; }}""",
    )
    return host.run(INSTALL_KUBELET, "kubelet", "/etc/apt/a.list", "kubelet=1.37.2-*").returncode


@pytest.mark.parametrize(("rc", "pauses"), [(0, 4), (5, 0)])
def test_kubelet_restart_waits_only_until_the_new_api_server_is_up(host, rc, pauses):
    code = upgrade_kubelet(host, in_fourth_pause="mv /proc/4* /proc/5000000", rc=rc)

    assert (code, len(host.calls("pause"))) == (rc, pauses)


@pytest.mark.parametrize(
    ("change", "backs_off", "restarts"),
    [
        ("true", "etcd", 1),
        (f"mv /proc/{SERVER} /proc/5000000 && mv /proc/{ETCD} /proc/5000001", "etcd", 1),
        (f"rm -r /proc/{SERVER}", "kube-apiserver", 1),
        (f"rm -r /proc/{SERVER} /proc/{ETCD}", "coredns", 1),
        (f"rm -r /proc/{SERVER} /proc/{ETCD}", "kube-apiserver", 2),
        (f"mv /proc/{SERVER} /proc/5000000 && rm -r /proc/{ETCD}", "etcd", 2),
    ],
    ids=["pods stay", "new pods run", "old etcd still runs", "new pods are starting", "both crashed", "etcd crashed"],
)
@pytest.mark.slow
def test_kubelet_is_restarted_again_only_if_a_new_pod_waits_for_its_backoff(host, change, backs_off, restarts):
    host.start_static_pod("etcd")
    host.program("journalctl", f"echo 'back-off 10s restarting failed container={backs_off} pod=x'")

    assert upgrade_kubelet(host, in_fourth_pause=change) == 0

    assert host.calls("systemctl").count("systemctl restart kubelet") == restarts
