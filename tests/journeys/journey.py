"""A journey: stages that follow each other on one real cluster, under traffic, with the same checks after each.

Its directory in the lab's cache has the operator's home, the screens and logs of each stage, and the state that a
later process needs to continue.
"""

import os
import shutil
from contextlib import ExitStack
from dataclasses import dataclass, field

import msgspec

from lab import cache, cluster, keepalived, programs, ssh, state
from lab.cluster import Request
from lab.errors import LabError
from lab.processes import attempt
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
from tests.lab.real import Real
from tests.lab.upgrading import NEW, OLD, Site

_HOST_LOGS = (
    "journalctl --no-pager -u kubelet -u containerd; tail -n 300 /var/log/pods/*/*/*.log /etc/kubernetes/manifests/*"
)


@dataclass
class State:
    """What later stages need from earlier ones."""

    journey: str
    applications: list[Application]
    dns_server: str
    writes: list[Write] = field(default_factory=list)
    backup: tuple[float, float] | None = None  # when the command ran that took the snapshot to restore
    next_commands: dict[str, str] = field(default_factory=dict)  # label -> the text that a screen printed after it
    added_control_plane_nodes: list[str] = field(default_factory=list)


class Journey:
    """The cluster, the operator, and the clients. A stage is a function that takes this object."""

    def __init__(self, name, binaries, shape):
        self._shape = shape
        self.name = name
        self.directory = cache.root() / "journeys" / name
        self.home = self.directory / "home"
        self._binaries = binaries
        self.finished = False  # its last stage has passed
        self._observed = None
        self._reported = set()

    # ---- the cluster ------------------------------------------------------------------------------------------------

    def start(self):
        """Create a customized cluster, in place of one that a journey has left."""
        if state.load(JOURNEY_CLUSTER):
            cluster.down(JOURNEY_CLUSTER)
        shutil.rmtree(self.directory, ignore_errors=True)
        (self.home / ".config/orchestrator").mkdir(parents=True)
        (self.home / ".config/orchestrator/orchestrator.yaml").write_text("ssh: true\n")
        self._connect()
        shutil.copy(self.site.real.cluster.kubeconfig, self.home / "kubeconfig")
        customized.customize(self.site)

        real, access = self.site.real, self.site.access
        real.kubectl("create", "namespace", writes.NAMESPACE)
        real.kubectl("create", "secret", "generic", outcome.SECRET_NAME, f"--from-literal=value={outcome.SECRET_VALUE}")
        applications = [
            application.deploy(access, replicas=2, needed=1, anywhere=True),
            application.deploy(access, namespace="single", replicas=1, needed=0, anywhere=True, hook=False),
        ]
        dns_server = real.read("-n", "kube-system", "service/kube-dns")["spec"]["clusterIP"]
        self.state = State(self.name, applications, dns_server)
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
        if len(self.site.planes) > 1:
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
        real = Real(cluster.up(Request(JOURNEY_CLUSTER, self._shape, OLD, (OLD, NEW))))
        command = Command(self.home / "kubeconfig", self.home)
        self.site = Site(real, Access(real.cluster), command)
        path = os.pathsep.join([str(self._binaries), str(programs.kubectl(OLD).parent), os.environ["PATH"]])
        self.terminal = Terminal(self.home, {**command.environ, "PATH": path, "LANG": "C.UTF-8"})
        self.update_ssh_config()

    def update_ssh_config(self):
        """Give the operator the lab's hosts, with a login that is not root."""
        (self.home / ".ssh").mkdir(mode=0o700, exist_ok=True)
        as_root = ssh.config(self.site.real.cluster).read_text()
        (self.home / ".ssh/config").write_text(as_root.replace("User root", f"User {customized.LOGIN}"))

    @property
    def control_plane_nodes(self):
        return self.site.planes + self.state.added_control_plane_nodes

    @property
    def hosts(self):
        return self.control_plane_nodes + self.site.workers

    # ---- for stages -------------------------------------------------------------------------------------------------

    def run(self, command, **options):
        """Type a command line, confirm it, and return its screen."""
        return self.terminal.run(command, **options)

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
        screen = self.run(command)
        self.expect_rewind(to=self.state.backup, during=screen.period)
        return screen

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
                problems.append(Problem("command", str(error)))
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
        access = self.site.access
        stack.enter_context(writes.Writer(access.api(), self.state.writes))
        services = {
            f"{app.namespace}/{application.NAME}": stack.enter_context(ServiceClient(access, app, every_s=0.5))
            for app in self.state.applications
        }
        api = stack.enter_context(ApiClient(access, every_s=1.0))
        return Observations(self.terminal.screens, services, api, stack.enter_context(BudgetWatch(access)))

    def _save_logs(self, directory):
        for host in self.hosts:
            logs = attempt(ssh.command(self.site.real.cluster, host, (_HOST_LOGS,)))
            (directory / f"{host}.log").write_text(logs.stdout + logs.stderr)
        objects = self.site.real.attempt("get", "nodes,pods,endpointslices,leases,events", "-A", "-o", "wide")
        (directory / "objects.txt").write_text(objects.stdout + objects.stderr)
