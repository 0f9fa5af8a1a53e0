"""etcd as a systemd service: on control plane hosts that are not nodes, and on dedicated hosts with kubeadm."""

import json
import shlex
import shutil
from contextlib import contextmanager

import pytest

from lab import cluster, ssh, state
from lab.cluster import Request
from lab.state import Shape
from tests.api.command import Command
from tests.lab.real import Real, lab, until

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
LONG_S = 900
SERVERS = "kube-apiserver kube-controller-manager kube-scheduler"


class Scratch:
    """A cluster, and what a test looks at on the hosts of its members."""

    def __init__(self, made):
        self.real = Real(made)
        self.hosts = [node.name for node in made.etcd_hosts()]

    def operator(self, home):
        """A machine that has never seen the cluster."""
        (home / ".ssh").mkdir(mode=0o700, parents=True)
        shutil.copy(ssh.config(self.real.cluster), home / ".ssh" / "config")
        return Command(self.real.cluster.kubeconfig, home, {"ORCHESTRATOR_SSH": "true"})

    def go_on_after_backup(self, command, *words):
        """The snapshot has the ConfigMap `kept`, the cluster has `later`."""
        self.real.until_served()
        self.real.attempt("delete", "configmap", "kept", "later")
        self.real.kubectl("create", "configmap", "kept")
        command("etcd", "backup", *words, timeout_s=LONG_S)
        self.real.kubectl("delete", "configmap", "kept")
        self.real.kubectl("create", "configmap", "later")

    def names(self):
        self.real.until_served()
        return {each["metadata"]["name"] for each in self.real.read("configmaps")["items"]} & {"kept", "later"}

    def settings(self):
        """Of each host: its units with their drop-ins, etcd's settings, and who owns anything of the live data."""
        look = (
            f"systemctl cat etcd {SERVERS} 2> /dev/null; cat /etc/etcd.env /etc/etcd/*.yml 2> /dev/null; "
            "ls -d /etc/kubernetes /etc/systemd/system/*.d/*orchestrator* 2> /dev/null; "
            "systemctl show etcd -p NeedDaemonReload,ActiveState; "
            "find /var/lib/etcd -name '*.etcd.*' -prune -o -printf '%u:%g\\n' | sort -u"
        )
        return {name: self.real.ssh(name, look) for name in self.hosts}

    def beside(self):
        look = "ls -d /var/lib/etcd.* /var/lib/etcd/*.etcd.* 2> /dev/null; true"
        return [path for name in self.hosts for path in self.real.ssh(name, look).split()]

    def tidy(self):
        for name in self.hosts:
            self.real.ssh(name, "rm -rf /var/lib/etcd.* /var/lib/etcd/*.etcd.*")


@contextmanager
def from_scratch(name, shape, form, **more):
    with state.lock(f"tests-{name}"):
        if state.load(name):
            cluster.down(name)  # of a run that was killed
        try:
            yield Scratch(cluster.up(Request.from_scratch(name, shape, form, **more)))
        finally:
            cluster.down(name)


def status(command):
    return json.loads(command("etcd", "status", "-o", "json", timeout_s=LONG_S).stdout)


def members(command):
    """Host -> id of its member. All are well, and vote."""
    found = status(command)
    assert found["troubles"] == []
    assert not any(each["health"] or each["learner"] for each in found["members"])
    return {each["node"]: each["id"] for each in found["members"]}


def kill_at(command, action, before, *words):
    """Kill the command when a step of that action begins, after so many of them."""
    process = command.start(*words, "--yes", "--log-format", "json")

    def begun():
        assert process.poll() is None, command.stderr
        lines = command.stderr.splitlines(keepends=True)
        events = [json.loads(line) for line in lines if line.startswith("{") and line.endswith("\n")]
        return sum(e["event"] == "step.started" and e["action"] == action for e in events) > before

    until(f"{action} to begin", begun, LONG_S)
    process.kill()
    process.wait()


def test_the_only_member_is_backed_up_and_restored(tmp_path):
    with from_scratch("es-short", Shape(1, 0), "services") as site:
        command, before = site.operator(tmp_path), site.settings()
        site.go_on_after_backup(command)

        # All is up again by then. The report would wait half a minute for new leaders.
        kill_at(command, "restore.compare", 0, "etcd", "restore", "last")

        assert site.names() == {"kept"}
        assert site.settings() == before


# ---- three control plane nodes, whose members are set up in three ways --------------------------------------------

BY_FILE = "/usr/local/bin/etcd --config-file /etc/etcd/etcd.conf.yml"
#: For each host, a drop-in as people have it. The API server depends on etcd. `systemctl start` waits for a quorum for
#: ever (puppetlabs-kubernetes #138). A shell starts etcd (etcd #13526).
ODDITIES = [
    ("kube-apiserver", "[Unit]\nRequires=etcd.service\n"),
    ("etcd", "[Service]\nTimeoutStartSec=0\nRestart=no\n"),
    ("etcd", f"[Service]\nNotifyAccess=all\nExecStart=\nExecStart=/bin/sh -c '{BY_FILE}; exit $$?'\n"),
]


@pytest.fixture(scope="class")
def site():
    with from_scratch("es-three", Shape(3, 1), "hard-way") as made:
        for name, (unit, text) in zip(made.hosts, ODDITIES, strict=True):
            place = f"/etc/systemd/system/{unit}.service.d"
            write = f"mkdir -p {place}; printf %s {shlex.quote(text)} > {place}/site.conf"
            made.real.ssh(name, f"{write}; systemctl daemon-reload; systemctl restart etcd")
        yield made


@pytest.fixture
def command(site, tmp_path):
    """The cluster has changed since a snapshot. Afterwards, units, settings and owners must be as before."""
    made, before = site.operator(tmp_path / "operator"), site.settings()
    site.go_on_after_backup(made)
    yield made
    made.end()
    assert site.settings() == before
    site.tidy()


class TestOnControlPlanes:
    def test_members_are_listed_drilled_and_checked_for_unused_space(self, site, command):
        found = status(command)
        drill = json.loads(command("etcd", "drill", "last", "--api-server", "-o", "json", timeout_s=LONG_S).stdout)
        unused = command("etcd", "defrag", "--dry-run", timeout_s=LONG_S).stdout

        assert [(each["node"], each["how"], each["unit"]) for each in found["hosts"]] == [
            (name, "service", "etcd.service") for name in site.hosts
        ]
        assert [(each["node"], each["health"]) for each in found["members"]] == [(name, "") for name in site.hosts]
        assert "Nothing to do" in unused
        assert drill["ok"]
        assert drill["apiServer"]["counts"]["configmaps"]

    def test_a_restore_can_be_undone(self, site, command):
        command("etcd", "restore", "last", "--yes", timeout_s=LONG_S)
        assert site.names() == {"kept"}

        command("release", "last", "--yes", timeout_s=LONG_S)

        assert site.names() == {"later"}
        assert list(members(command)) == site.hosts

    def test_a_restore_that_fails_on_one_host_is_undone_on_all(self, site, command):
        fails = 'case "$*" in *.restore-*) echo "mv: not today" >&2; exit 1;; esac'
        with site.real.ahead_of(site.hosts[1], "mv", fails):
            done = command("etcd", "restore", "last", "--yes", code=11, timeout_s=LONG_S)

        assert "the restore was undone" in done.stderr
        assert site.names() == {"later"}
        assert site.beside() == []

    def test_a_restore_that_is_killed_while_api_servers_start_is_resumed(self, site, command):
        kill_at(command, "restore.start", 3, "etcd", "restore", "last")

        run = json.loads(command("resume", "last", "-o", "json", timeout_s=LONG_S).stdout)["run"]
        command("etcd", "restore", "--confirm", run, "--yes", timeout_s=LONG_S)

        assert site.names() == {"kept"}
        assert site.beside() == []

    def test_while_a_restore_is_stopped_neither_a_boot_nor_systemctl_starts_anything(self, site, command):
        kill_at(command, "restore.swap", 0, "etcd", "restore", "last")
        lab("power", site.hosts[0], "cycle")
        look = f"systemctl start etcd {SERVERS}; pidof etcd {SERVERS}; true"
        until("SSH to answer", lambda: len(status(command)["hosts"]) == 3, LONG_S)

        assert [site.real.ssh(name, look) for name in site.hosts] == [""] * 3
        assert "unfinished run" in status(command)["troubles"][0]
        command("resume", "last", timeout_s=LONG_S)
        assert site.names() == {"kept"}

    def test_restore_from_another_machine_works_without_data_api_or_etcdutl(self, site, command, tmp_path):
        for name in site.hosts:
            site.real.ssh(name, f"systemctl kill -s KILL {SERVERS}; systemctl stop {SERVERS} etcd")
            site.real.ssh(name, "rm -rf /var/lib/etcd/*; mv /usr/local/bin/etcdutl /root/")
        site.real.ssh(site.hosts[0], "rmdir /var/lib/etcd; mv /usr/local/bin/etcdctl /root/")
        # As a restore by hand leaves it (Kubespray #980, k0s #891).
        site.real.ssh(site.hosts[2], "mkdir -m 700 /var/lib/etcd/default.etcd")
        other, source = site.operator(tmp_path / "other"), ("--from", f"{command.home}/state/orchestrator/snapshots")

        found = json.loads(other("etcd", "status", *source, "-o", "json", timeout_s=LONG_S).stdout)
        refused = other("etcd", "restore", "last", *source, "--yes", code=20, timeout_s=LONG_S)
        site.real.ssh(site.hosts[0], "mv /root/etcdctl /usr/local/bin/")
        other("etcd", "restore", "last", *source, "--yes", timeout_s=LONG_S)
        for name in site.hosts:
            site.real.ssh(name, "mv /root/etcdutl /usr/local/bin/")

        assert [(each["node"], each["how"]) for each in found["hosts"]] == [(name, "stopped") for name in site.hosts]
        assert f"linux-*.tar.gz to /usr/local/bin on {site.hosts[0]}" in " ".join(refused.stderr.split())
        assert site.names() == {"kept"}

    @pytest.mark.parametrize(("place", "killed"), [(0, ""), (1, "member.start"), (2, "member.add")])
    def test_a_member_without_data_is_replaced_and_survives_a_restart(self, site, command, place, killed):
        host, before = site.hosts[place], members(command)
        site.real.ssh(host, "systemctl stop etcd; rm -rf /var/lib/etcd/member /var/lib/etcd/*/member")
        site.real.ssh(host, "systemctl start --no-block etcd")  # it fails again and again

        if killed:
            kill_at(command, killed, 0, "etcd", "replace-member", host)
        command(*(("resume", "last") if killed else ("etcd", "replace-member", host, "--yes")), timeout_s=LONG_S)
        site.real.ssh(host, "systemctl restart etcd")

        assert [name for name, member in members(command).items() if member != before[name]] == [host]
        assert site.names() == {"later"}


# ---- as Kubespray has it, on hosts of its own ---------------------------------------------------------------------


def test_etcd_on_dedicated_hosts_with_kubeadm(tmp_path):
    with from_scratch("es-own", Shape(1, 0), "mixed", own_etcd_hosts=3) as site:
        command, before = site.operator(tmp_path), site.settings()
        site.go_on_after_backup(command)
        snapshot = json.loads(command("etcd", "drill", "last", "-o", "json", timeout_s=LONG_S).stdout)["snapshot"]

        kill_at(command, "restore.swap", 0, "etcd", "restore", "last")
        run = json.loads(command("resume", "last", "-o", "json", timeout_s=LONG_S).stdout)["run"]
        assert site.names() == {"kept"}
        command("release", run, "--yes", timeout_s=LONG_S)
        assert site.names() == {"later"}

        old = members(command)
        command("etcd", "replace-member", "etcd2", "--accept", "healthy-member", "--yes", timeout_s=LONG_S)
        assert [name for name, member in members(command).items() if member != old[name]] == [site.hosts[1]]
        assert site.settings() == before

        lab("power", site.hosts[2], "off")
        lost = ("etcd", "restore", snapshot, "--accept", "one-member-lost", "--yes")
        assert f"--skip-node {site.hosts[2]}" in command(*lost, code=11, timeout_s=LONG_S).stderr
        command(*lost, "--skip-node", site.hosts[2], timeout_s=LONG_S)
        assert site.names() == {"kept"}
