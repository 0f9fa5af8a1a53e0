"""A journey: stages that follow each other on one real cluster, under traffic, with the same checks after each.

Its directory in the lab's cache has the operator's home, the screens and logs of each stage, and the state that a
later process needs to continue.
"""

import os
import shlex
import shutil
import time
import traceback
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field

import msgspec

from lab import cache, cluster, keepalived, programs, ssh, state
from lab.errors import LabError
from lab.processes import attempt
from lab.request import Request
from lab.state import Shape
from lab.suites.catalog import JOURNEY_CLUSTER
from lab.upgrades import application
from lab.upgrades.access import Access
from lab.upgrades.application import Application
from lab.upgrades.askers import ApiClient, ServiceClient
from lab.upgrades.budgets import BudgetWatch
from tests.api.command import Command
from tests.journeys import customized, outcome, writes
from tests.journeys.outcome import Observations, Problem
from tests.journeys.terminal import Terminal
from tests.journeys.writes import Write
from tests.lab.imitating import docker_host
from tests.lab.real import Real, lab
from tests.lab.upgrading import NEW, OLD, Site

_HOST_LOGS = (
    "journalctl --no-pager -u kubelet -u containerd; tail -n 300 /var/log/pods/*/*/*.log /etc/kubernetes/manifests/*"
)


@dataclass(frozen=True)
class Setup:
    """The cluster on which a journey starts."""

    shape: Shape
    customized: bool = False  # it has the edits of `customized.py`
    version: str = OLD
    offered: tuple[str, ...] = (OLD, NEW)
    form: dict = field(default_factory=dict)  # further fields of `Request`


@dataclass
class State:
    """What later stages need from earlier ones."""

    journey: str
    applications: list[Application]
    dns_server: str
    control_plane_nodes: list[str]
    workers: list[str]
    own_etcd_hosts: list[str]
    login: str
    writes: list[Write] = field(default_factory=list)
    backup: tuple[float, float] | None = None  # when the command ran that took the snapshot to restore
    next_commands: dict[str, str] = field(default_factory=dict)  # label -> the text that a screen printed after it


class Journey:
    """The cluster, the operator, and the clients. A stage is a function that takes this object."""

    def __init__(self, name, binaries, setup):
        self.setup = setup
        self.name = name
        self.directory = cache.root() / "journeys" / name
        self.home = self.directory / "home"
        self._binaries = binaries
        self.finished = False  # its last stage has passed
        self._observed = None
        self._reported = set()

    # ---- the cluster ------------------------------------------------------------------------------------------------

    def start(self):
        """Create the cluster, in place of one that a journey has left."""
        if state.load(JOURNEY_CLUSTER):
            cluster.down(JOURNEY_CLUSTER)
        shutil.rmtree(self.directory, ignore_errors=True)
        (self.home / ".config/orchestrator").mkdir(parents=True)
        (self.home / ".config/orchestrator/orchestrator.yaml").write_text("ssh: true\n")
        self._connect()
        shutil.copy(self.site.real.cluster.kubeconfig, self.home / "kubeconfig")
        if self.setup.customized:
            customized.customize(self.site)

        real, access = self.site.real, self.site.access
        real.kubectl("create", "namespace", writes.NAMESPACE)
        real.kubectl("create", "secret", "generic", outcome.SECRET_NAME, f"--from-literal=value={outcome.SECRET_VALUE}")
        applications = [
            application.deploy(access, replicas=2, needed=1, anywhere=True),
            application.deploy(access, namespace="single", replicas=1, needed=0, anywhere=True, hook=False),
        ]
        dns_server = real.read("-n", "kube-system", "service/kube-dns")["spec"]["clusterIP"]
        etcd_hosts = [host.name for host in real.cluster.nodes() if host.role == "etcd"]
        login = customized.LOGIN if self.setup.customized else "root"
        self.state = State(self.name, applications, dns_server, self.site.planes, self.site.workers, etcd_hosts, login)
        self.update_ssh_config()
        outcome.wait_for_services(self)
        self._save()

    def resume(self):
        """Continue on the cluster that this journey has left. Nodes that are off are started."""
        if not self._state_file.exists():
            raise LabError(f"no journey has left a cluster for {self.name}", remedy="start over, without --from-stage")
        self.state = msgspec.json.decode(self._state_file.read_bytes(), type=State)
        if self.state.journey != self.name:
            raise LabError(f"the cluster belongs to {self.state.journey}", remedy="start over, without --from-stage")
        self._connect()
        self.update_ssh_config()
        if self.setup.customized and len(self.site.planes) > 1:
            keepalived.unplug_load_balancer(self.site.real.cluster)  # if it was off, it has its address again

    def remove_cluster(self):
        cluster.down(JOURNEY_CLUSTER)

    @property
    def _state_file(self):
        """In the cluster's directory, so that it is deleted with the cluster."""
        known = state.load(JOURNEY_CLUSTER)
        return (known.directory if known else self.directory) / "journey.json"

    def _save(self):
        self._state_file.write_bytes(msgspec.json.encode(self.state))

    def _connect(self):
        setup = self.setup
        real = Real(cluster.up(Request(JOURNEY_CLUSTER, setup.shape, setup.version, setup.offered, **setup.form)))
        program = str(self._binaries / "orchestrator")
        command = Command(self.home / "kubeconfig", self.home, docker_host(cluster.daemon()), program)
        self.site = Site(real, Access(real.cluster), command)
        path = os.pathsep.join([str(self._binaries), str(programs.kubectl(setup.version).parent), os.environ["PATH"]])
        self.terminal = Terminal(self.home, {**command.environ, "PATH": path, "LANG": "C.UTF-8"})

    def update_ssh_config(self):
        """Give the operator the lab's hosts."""
        (self.home / ".ssh").mkdir(mode=0o700, exist_ok=True)
        as_root = ssh.config(self.site.real.cluster).read_text()
        (self.home / ".ssh/config").write_text(as_root.replace("User root", f"User {self.state.login}"))

    @property
    def control_plane_nodes(self):
        return self.state.control_plane_nodes

    @property
    def etcd_hosts(self):
        return self.state.own_etcd_hosts or self.control_plane_nodes

    @property
    def nodes(self):
        """The hosts that have a kubelet."""
        if self.site.real.cluster.scratch == "hard-way":
            return self.state.workers
        return self.control_plane_nodes + self.state.workers

    @property
    def hosts(self):
        return list(dict.fromkeys(self.control_plane_nodes + self.state.workers + self.etcd_hosts))

    # ---- for stages -------------------------------------------------------------------------------------------------

    def run(self, command, **options):
        """Type a command line, confirm it, and return its screen."""
        return self.terminal.run(command, **options)

    def read(self, command, code=0):
        """Return the JSON result of a command line."""
        return self.site.command.json(*shlex.split(command)[1:], code=code)

    def ssh(self, host, script):
        return self.site.access.ssh(host, script)

    def add_machine(self, name):
        """Start a bare machine that the operator can log in to."""
        lab("machine", "add", name, "--cluster", JOURNEY_CLUSTER)
        if self.setup.customized:
            customized.add_login(self.site, name)
        self.update_ssh_config()

    def refused(self, command):
        """Run a command that must refuse. Nothing may change for the rest of the stage."""
        self._observed.before_refusal = outcome.fingerprint(self)
        return self.run(command, codes=(20,))

    def remember(self, screen, label):
        """Keep the command that a screen printed after a label, for `follow` in a later stage."""
        self.state.next_commands[label] = screen.command_after(label)

    def follow(self, label, **options):
        return self.run(self.state.next_commands[label], **options)

    def back_up(self, command):
        """Take the snapshot that `restore` will use."""
        self.state.backup = self.run(command).period

    def restore(self, command):
        with self.restoring():
            return self.run(command)

    @contextmanager
    def restoring(self):
        """The commands of the block restore the snapshot of `back_up`."""
        started = time.time()
        yield
        self.expect_rewind(to=self.state.backup, during=(started, time.time()))

    @contextmanager
    def discarding_writes(self):
        """The block returns to data from an earlier moment within it, as an undone restore does."""
        started = time.time()
        yield
        self.expect_rewind(to=(started, time.time()), during=(started, time.time()))

    @property
    def cordons(self):
        """Those of this stage so far, in order."""
        return self._observed.budgets.so_far().cordons

    def expect_rewind(self, *, to, during):
        """At some moment in the period `during`, the data went back to a moment in the period `to`."""
        self._observed.rewind = writes.Rewind(to, during)

    def expect_downtime(self):
        """The stage itself takes a host down, so outages and PDB violations cannot be blamed on the program."""
        self._observed.lost_a_host = True

    # ---- running a stage --------------------------------------------------------------------------------------------

    def perform(self, stage):
        """Run a stage under traffic, and return its problems, except those that an earlier stage has reported."""
        directory = self.logs_of(stage)
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir(parents=True)
        self.terminal.start_stage(directory)
        problems = []
        with ExitStack() as stack:
            stack.callback(self._save)
            self._observed = self._start_clients(stack)
            try:
                stage(self)
            except (AssertionError, LabError) as error:
                problems.append(Problem("command", f"{error}\n{_place_in_stage(error)}"))
            problems += outcome.check_outcome(self, self._observed)

        new_problems = [problem for problem in problems if problem not in self._reported]
        self._reported = set(problems)
        if new_problems:
            (directory / "problems.txt").write_text("".join(f"{each.check}: {each.text}\n" for each in new_problems))
            self._save_logs(directory)
        return new_problems

    def logs_of(self, stage):
        return self.directory / "stages" / stage.__name__

    def _start_clients(self, stack):
        access, node = self.site.access, self.nodes[0]
        stack.enter_context(writes.Writer(access.api(), self.state.writes))
        services = {
            f"{app.namespace}/{application.NAME}": stack.enter_context(
                ServiceClient(access, app, node=node, every_s=0.5)
            )
            for app in self.state.applications
        }
        api = stack.enter_context(ApiClient(access, every_s=1.0))
        budgets = stack.enter_context(BudgetWatch(access))
        return Observations(self.terminal.screens, services, api, budgets, node, outcome.boot_id(self, node))

    def _save_logs(self, directory):
        for host in self.hosts:
            logs = attempt(ssh.command(self.site.real.cluster, host, (_HOST_LOGS,)))
            (directory / f"{host}.log").write_text(logs.stdout + logs.stderr)
        objects = self.site.real.attempt("get", "nodes,pods,endpointslices,leases,events", "-A", "-o", "wide")
        (directory / "objects.txt").write_text(objects.stdout + objects.stderr)


def _place_in_stage(error):
    frames = traceback.extract_tb(error.__traceback__)[1:3]
    return "".join(traceback.format_list(frames)).rstrip()
