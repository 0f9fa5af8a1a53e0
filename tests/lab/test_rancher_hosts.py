"""The real scripts on hosts that are laid out like those of k3s and RKE2, with real components and a real etcd."""

import shutil
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import pytest

from lab import cluster, ssh, state, versions
from lab.request import Request
from lab.state import Shape
from orchestrator.cluster.recognition import ASK_IDENTITY
from tests.api.command import Command
from tests.fakes import scripts
from tests.lab.real import Real, lab, until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
RETRY_TIMEOUT_S = 1200


@contextmanager
def laid_out(request, program, home):
    """A cluster whose hosts look like those of `program`, and the command for it."""
    if state.load(request.name):
        cluster.down(request.name)  # of a run that was killed
    try:
        real = Real(cluster.up(request))
        names = [node["metadata"]["name"] for node in real.read("nodes")["items"]]
        real.kubectl(
            "label", "nodes", "-l", "node-role.kubernetes.io/control-plane", "node-role.kubernetes.io/etcd=true"
        )
        script = scripts.using(
            "cluster/facts/services_unit.sh", Path(__file__).with_name(f"as_{program}.sh").read_text()
        )
        with ThreadPoolExecutor() as pool:
            list(pool.map(lambda name: lab("ssh", name, "--", "sh -eu", stdin=script.encode()), names))
        versions_of = ("get", "nodes", "-o", "jsonpath={..kubeletVersion}")
        until(program, lambda: real.attempt(*versions_of).stdout.count(f"+{program}") == len(names), 300)
        (home / ".ssh").mkdir(mode=0o700)
        shutil.copy(ssh.config(real.cluster), home / ".ssh" / "config")
        command = Command(real.cluster.kubeconfig, home, {"ORCHESTRATOR_SSH": "1"})
        until("a healthy cluster", lambda: real.attempt("get", "--raw", "/readyz").returncode == 0, 300)
        real.until_ready(*names)
        yield real, command, names
    finally:
        cluster.down(request.name)


def boots(real, names):
    return {name: real.ssh(name, "cat /proc/sys/kernel/random/boot_id") for name in names}


def refusal(command, *words):
    return " ".join(command(*words, code=20).stderr.split())


def test_three_servers_of_k3s_keep_their_quorum(tmp_path):
    request = Request.from_scratch("as-k3s", Shape(3, 0), "services", own_etcd_hosts=0)
    with laid_out(request, "k3s", tmp_path) as (real, orchestrator, names):
        first, second, third = names
        before = boots(real, names)
        digests = lab("ssh", first, "--", "sh", stdin=ASK_IDENTITY[-1].encode(), code=None).stdout.decode()
        real.ssh(first, "systemctl disable k3s; cp /etc/hostname /root/name; echo other > /etc/hostname")
        would_not_return = refusal(orchestrator, "reboot", first, "--yes")
        real.ssh(first, "systemctl enable k3s; cat /root/name > /etc/hostname")
        real.ssh(third, "systemctl stop k3s; true")
        until("a leader", lambda: real.attempt("get", "nodes").returncode == 0)
        no_quorum = refusal(orchestrator, "reboot", second, "--yes")
        untouched = boots(real, names)
        real.ssh(third, "systemctl start k3s")
        until("its member", lambda: "true" in real.ssh(third, "curl -s 127.0.0.1:2381/health; true"))
        real.until_ready(*names)

        orchestrator("reboot", "--all", "--yes", timeout_s=RETRY_TIMEOUT_S)

        assert "/srv/k3s/agent/server-ca.crt" in digests
        assert f"NotEnabled ({first})" in would_not_return
        assert f"Hostname ({first})" in would_not_return
        assert all(part in no_quorum for part in ("EtcdQuorum", third, "1 of 3"))
        assert untouched == before
        assert not set(boots(real, names).values()) & set(before.values())
        assert "k3s etcd-snapshot save" in refusal(orchestrator, "etcd", "status")


def test_a_server_and_an_agent_of_rke2_are_updated_and_reboot(tmp_path):
    request = Request("as-rke2", Shape(1, 1), versions.DEFAULT, versions.USUAL)
    with laid_out(request, "rke2", tmp_path) as (real, orchestrator, names):
        before = boots(real, names)
        for name in names:
            lab("packages", name, "older")

        said = orchestrator("os-upgrade", "--all", "--yes", timeout_s=RETRY_TIMEOUT_S).stderr

        assert "API downtime: " in said
        assert not set(boots(real, names).values()) & set(before.values())
        assert not any(node["spec"].get("unschedulable") for node in real.read("nodes")["items"])
