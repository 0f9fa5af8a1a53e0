"""Helpers for upgrades of dedicated lab clusters: the command, its events, and the state of the hosts."""

import json
import shutil
from contextlib import contextmanager
from dataclasses import dataclass

from lab import cluster, progress, ssh, state
from lab.request import Request
from lab.state import Shape
from lab.upgrades.access import Access
from tests.api.command import Command
from tests.lab.real import Real, lab, until

OLD, NEW = "1.33.4", "1.34.3"
ONE_AND_TWO = Shape(1, 2)
APPLY = ("upgrade", "apply", "--to", "1.34", "--yes", "--ssh", "--log-format", "json")
RESUME = ("resume", "last", "--log-format", "json")
COMPONENTS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
#: Only ends a command that hangs. On a busy machine, replacing the CAs of an HA cluster takes over 15 minutes.
RETRY_TIMEOUT_S = 1800
#: How long a network is cut.
CUT_S = 60

_LOOK = r"""
dpkg-query -W -f 'package ${Package} ${Version}\n' kubeadm kubectl kubelet
apt-mark showhold | sed 's/^/held /'
sed -n 's#^deb .*/v\([0-9.]*\)/deb.*#minor \1#p' /etc/apt/sources.list.d/kubernetes.list
ls /etc/apt/sources.list.d | sed 's/^/file /'
{ ls -d /var/lib/orchestrator /var/lib/orchestrator/* 2> /dev/null || true; } | sed 's/^/left /'
echo "kubelet $(/proc/$(pidof -s kubelet)/exe --version | cut -d' ' -f2)"
"""

LIST = "/etc/apt/sources.list.d/kubernetes.list"


@dataclass
class Site:
    """A test's own cluster, and the command that upgrades it."""

    real: Real
    access: Access
    command: Command

    @property
    def plane(self):
        return self.planes[0]

    @property
    def planes(self):
        return [node.name for node in self.access.control_planes()]

    @property
    def workers(self):
        return [node.name for node in self.access.workers()]

    @property
    def nodes(self):
        return [self.plane, *self.workers]

    def operator(self, home):
        """Return a second user with the same permissions and a separate state directory."""
        (home / ".ssh").mkdir(mode=0o700, parents=True)
        shutil.copy(ssh.config(self.real.cluster), home / ".ssh" / "config")
        return Command(self.real.cluster.kubeconfig, home)

    def host(self, node):
        """What is on a host: `package`, `held`, `minor` and `file` of its sources, `left` by commands, `kubelet`."""
        found = {kind: [] for kind in ("package", "held", "minor", "file", "left", "kubelet")}
        for line in self.access.ssh(node, _LOOK).splitlines():
            kind, _, rest = line.partition(" ")
            found[kind].append(rest)
        return found

    def running(self):
        """Control plane component -> running version. Waits for the API, which may be restarting."""
        said = []

        def told():
            done = self.real.attempt("get", "-n", "kube-system", "pods", "-l", "tier=control-plane", "-o", "json")
            said.append(done.stdout)
            return done.returncode == 0

        until("the API to tell what runs", told, 300)
        pods = json.loads(said[-1])["items"]
        return {
            pod["metadata"]["labels"]["component"]: pod["spec"]["containers"][0]["image"].rpartition(":")[2]
            for pod in pods
        }

    def kubelets(self):
        """Node -> version, and whether it is cordoned, by the API."""
        found = self.real.read("nodes")["items"]
        return {
            node["metadata"]["name"]: (
                node["status"]["nodeInfo"]["kubeletVersion"],
                bool(node["spec"].get("unschedulable")),
            )
            for node in found
        }

    def remove_control_plane_taints(self):
        """Let the first control plane node run workloads. Its taint is `master` before 1.24, which has both."""
        self.real.kubectl("patch", "node", self.plane, "-p", '{"spec": {"taints": null}}')

    def installs(self, node, package):
        """How often apt moved a package to another version."""
        log = self.access.ssh(node, "cat /var/log/apt/history.log 2> /dev/null || true")
        moves = [line for line in log.splitlines() if line.startswith(("Upgrade:", "Downgrade:"))]
        return sum(f" {package}:" in line for line in moves)


def join_again(access, node, through):
    """Rejoin a machine as a control plane node, as in docs/how-to/disaster-recovery.md."""
    key = access.ssh(through, "kubeadm init phase upload-certs --upload-certs").split()[-1]
    join = access.ssh(through, f"kubeadm token create --print-join-command --certificate-key {key}").strip()
    access.ssh(node, "kubeadm reset --force", timeout_s=300)
    # A lab machine shares this machine's kernel and swap.
    access.ssh(node, f"{join} --ignore-preflight-errors=all", timeout_s=600)


@contextmanager
def own_cluster(name, home, *, shape=ONE_AND_TWO, version=OLD, offered=(OLD, NEW), **form):
    """A cluster at the old version, always removed after the test. `form` has more fields of `Request`."""
    with state.lock(f"tests-{name}"):
        if state.load(name):
            cluster.down(name)  # left by a killed run
        try:
            real = Real(cluster.up(Request(name, shape, version, offered, **form)))
            site = Site(real, Access(real.cluster), Command(real.cluster.kubeconfig, home))
            site.command = site.operator(home / "operator")
            yield site
            site.command.end()
        finally:
            cluster.down(name)


@contextmanager
def powered_off_cluster(name, home):
    """A cluster that takes no CPU time, and keeps the lab's Docker daemon and sealed network in place."""
    with own_cluster(name, home, shape=Shape(1, 0)) as site:
        lab("power", site.plane, "off")
        yield site


@contextmanager
def machine(name, cluster, command):
    """A bare machine, which the command reaches by its name."""
    lab("machine", "add", name, "--cluster", cluster.name)
    try:
        (command.home / ".ssh").mkdir(mode=0o700, exist_ok=True)
        shutil.copy(ssh.config(cluster), command.home / ".ssh" / "config")
        command.extra["ORCHESTRATOR_SSH"] = "true"
        yield name
    finally:
        lab("machine", "remove", name)


def as_wanted(version=NEW, *, moved=True):
    """Check that a host is as it should be at a version, whether it was upgraded or created that way."""
    minor = version.rpartition(".")[0]
    copy = ["kubernetes.list.v1.33.bak"] if moved else []
    return {
        "package": [f"{name} {version}-1.1" for name in ("kubeadm", "kubectl", "kubelet")],
        "held": ["kubeadm", "kubectl", "kubelet"],
        "minor": [minor],
        "file": ["kubernetes.list", *copy],
        "left": [],
        "kubelet": [f"v{version}"],
    }


def events(command):
    """Return the events of the background command so far."""
    return events_in(command.stderr)


def events_in(stderr):
    """Return the events in a command's stderr."""
    lines = stderr.splitlines(keepends=True)
    return [json.loads(line) for line in lines if line.startswith("{") and line.endswith("\n")]


def until_reported(command, process, action, *, event="step.started", node="", but=(), timeout_s=300):
    """Wait for an event of an action, on `node` or on any node except `but`. Return its node."""
    nodes = []

    def told():
        found = [e["node"] for e in events(command) if e["event"] == event and e.get("action") == action]
        nodes[:] = [each for each in found if node in (each, "") and each not in but]
        if nodes:
            return True
        assert process.poll() is None, f"it ended with {process.returncode} before {action}:\n{command.stderr}"
        return False

    until(f"{event} of {action}", told, timeout_s)
    return nodes[0]


def ended(command, process, *, code=0, timeout_s=RETRY_TIMEOUT_S):
    """Wait for the background command to exit with `code`, and return its output."""
    try:
        process.wait(timeout_s)
    finally:  # after a timeout, it would keep changing the cluster during the next test
        process.kill()
        process.wait()
    said = (command.home / "stdout").read_text() + command.stderr
    assert process.returncode == code, f"exit code {process.returncode}\n{said}"
    return said


def seen(command, *actions):
    """A readable summary of what happened to those actions."""
    for each in events(command):
        if each["event"] in {"step.finished", "step.failed", "retry.scheduled"} and (
            not actions or each.get("action") in actions
        ):
            progress.say(f"{each['event']} {each.get('action')} {each.get('took_s', '')} {each.get('why', '')[:200]}")
