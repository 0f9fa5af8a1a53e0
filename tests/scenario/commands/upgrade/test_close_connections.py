"""The helper that runs alongside kubeadm on a control plane node: which connections it closes, and which not."""

import os
import subprocess
import time

import pytest

from orchestrator.commands.upgrade.steps import RUN_KUBEADM
from tests.fakes import scripts
from tests.fakes.apt_scripts import INSTALL_KUBELET
from tests.fakes.processes import told_by_pidof
from tests.fakes.scripthost import ScriptHost

#: How long `kubeadm` waits here for the rounds that are wanted, and where none may come.
LONG_S, SHORT_S = 30, 0.5
LISTENS = 'case "$*" in *" -l "*) echo LISTEN ;; esac'


@pytest.fixture
def host(tmp_path):
    made = ScriptHost(tmp_path)
    for name in ("ss", "pidof"):
        made.program(name)
    return made


@pytest.fixture
def process():
    """A process that has just begun."""
    with subprocess.Popen(["sleep", "60"]) as begun:
        yield begun.pid
        begun.kill()


def close_connections(host, rounds):
    """As many rounds of half a second, which take no time here."""
    host.program("sleep", f"[ $(grep -c ^sleep {host.log}) -le {rounds} ]")
    functions = told_by_pidof(scripts.whole("commands/upgrade/close_connections.sh"))
    script = f"set -u\n{functions}\nport=6443\nclose_connections\nexit 0"
    assert host.run(script.replace("/etc/kubernetes/manifests", str(host.directory / "manifests"))) == 0


@pytest.mark.parametrize(("listens", "closes"), [("", True), (LISTENS, False)])
def test_only_connections_to_a_stopping_api_server_are_closed(host, listens, closes):
    host.program("pidof", "echo 7")
    host.program("ss", listens)

    close_connections(host, rounds=7)

    assert any("established" in line for line in host.did("ss")) is closes


@pytest.mark.parametrize(("written_ago_s", "closes"), [(-5.0, True), (100.0, False)])
def test_etcd_clients_are_disconnected_once_after_its_manifest_changes(host, process, written_ago_s, closes):
    manifests = host.directory / "manifests"
    manifests.mkdir()
    (manifests / "etcd.yaml").touch()
    written = time.time() - written_ago_s
    os.utime(manifests / "etcd.yaml", (written, written))
    host.program("pidof", f"echo {process}")
    host.program("ss", LISTENS)

    close_connections(host, rounds=6)

    assert sum("sport = :2379" in line for line in host.did("ss")) == int(closes)


def test_in_flight_requests_get_time_after_the_port_closes(host):
    host.program("pidof", "echo 7")

    close_connections(host, rounds=3)

    assert host.did("ss")
    assert not any("established" in line for line in host.did("ss"))


@pytest.mark.parametrize(("word", "closes"), [("yes", True), ("no", False)])
def test_connections_are_closed_during_kubeadm_only_if_enabled(host, word, closes):
    manifests, enough = host.directory / "manifests", host.directory / "enough"
    os.mkfifo(enough)
    manifests.mkdir()
    (manifests / "kube-apiserver.yaml").write_text("    - --secure-port=7443\n")
    host.program("pidof", "echo 7")
    host.program("sleep", f"[ $(grep -c ^sleep {host.log}) != 7 ] || echo > {enough}")
    host.program("kubeadm", f'[ "$1" != upgrade ] || timeout {LONG_S if closes else SHORT_S} cat {enough}; exit 0')

    script = told_by_pidof(RUN_KUBEADM).replace("/etc/kubernetes/manifests", str(manifests))
    assert host.run(script, word, "kubeadm", "upgrade", "node") == 0

    assert any("established ( sport = :7443 )" in line for line in host.did("ss")) is closes


@pytest.mark.parametrize("rc", [0, 5])
def test_kubelet_restart_waits_only_until_the_new_api_server_is_up(host, rc):
    manifests = host.directory / "manifests"
    manifests.mkdir()
    (manifests / "kube-apiserver.yaml").touch()
    host.program("sleep", "exec /bin/sleep 0.05")
    host.program("pidof", f"[ $(grep -c ^sleep {host.log}) -ge 4 ] && echo 8 || echo 7")
    host.program("ss", LISTENS)
    host.program("systemctl", f'[ "$1" != restart ] || exit {rc}')

    script = told_by_pidof(INSTALL_KUBELET).replace("/etc/kubernetes/manifests", str(manifests))
    assert host.run(script, "kubelet", "/etc/apt/a.list", "kubelet=1.37.2-*") == rc

    assert len(host.did("sleep")) >= 4 or rc
    asked = [line for line in host.did("pidof") if "kube-apiserver" in line]
    assert len(asked) < 16  # without a new one there are more
