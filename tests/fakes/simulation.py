"""Whole command lines on the simulated cluster: the real command, plan, runner and journal, in a mortal process."""

import io
import json
import shlex
import subprocess
from contextlib import ExitStack, nullcontext, redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from functools import cached_property, partial

import pytest

from orchestrator.cli.main import main
from orchestrator.cluster.client import NodeHosts
from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.cluster.node_lock import NodeLock
from orchestrator.commands.certificates.facts import ADMIN_CONF
from orchestrator.engine import runs
from orchestrator.engine.actions import Actions, Tools
from orchestrator.engine.journal import Journal
from orchestrator.kube.objects import ApiObjects
from orchestrator.local.child_process import ChildProcess, own_command
from orchestrator.maintenance.automation.playbooks.lock import ChildCommandLeaseStore
from orchestrator.operations import App
from tests.fakes.crash import Crash, Life
from tests.fakes.lease import FakeLeases, unkept
from tests.fakes.server import RETRY_TIMEOUT_S
from tests.fakes.site import FakeSite
from tests.fakes.site_server_info import SiteServerInfo
from tests.fakes.site_world import At
from tests.fakes.step_rules import CheckedActions
from tests.fakes.time import FakeClock, FakeWorkers


def kubeadm_cluster(planes=1, workers=1, version="1.36.3", **certificates):
    """Return a cluster without applications, for a `Simulation`. `certificates` is passed to `ClusterPki.create`."""
    site = FakeSite(FakeClock(), None, planes=planes, workers=workers, version=version)
    site.pki.create(**certificates)
    site.revision, site.backs_up_configuration = 100, True
    return site


@dataclass(frozen=True)
class Output:
    code: int
    out: str
    err: str


class Simulation:
    """An operator who has a copy of a simulated cluster's admin.conf. Close it after `serve_objects`."""

    def __init__(self, site, home, monkeypatch):
        self.site, self.home, self._monkeypatch = site, home, monkeypatch
        self.host_lock, self.object_server = FakeLeases(site.clock), None
        self._servers, self.records = ExitStack(), site.records
        self.stalled_steps = set()  # see `CheckedActions`
        self.confirm = None  # set it to answer confirmations, as on a terminal
        self.kept_runs = runs.KEPT
        self.last_screen = ""  # also of a process that was killed
        home.mkdir(exist_ok=True)
        self.kubeconfig = home / "config"
        self.kubeconfig.write_bytes(site.planes()[0].files[ADMIN_CONF])
        monkeypatch.setenv("HOME", str(home))
        monkeypatch.setenv("KUBECONFIG", str(self.kubeconfig))
        monkeypatch.chdir(home)
        self.use_machine("state")

    def close(self):
        self._servers.close()

    def use_machine(self, name):
        """Continue on the machine with this name, which has its own runs and saved node list."""
        self._monkeypatch.setenv("XDG_STATE_HOME", str(self.home / name))
        self.site.kept = runs.snapshots()

    def use_settings(self, text):
        """Give the operator a settings file."""
        (self.home / "settings.yaml").write_text(text)
        self._monkeypatch.setenv("ORCHESTRATOR_CONFIG", str(self.home / "settings.yaml"))

    def serve_objects(self, server):
        """Keep arbitrary objects on a `WritableApi`, because `resources` makes its own requests."""
        self.object_server = self._servers.enter_context(server)
        self._monkeypatch.setenv("KUBECONFIG", str(server.kubeconfig(self.home)))

    def app(self, life=None):
        """Return the `make_app` of `main`."""
        return partial(SimulatedApp, self, life or Life())

    def run(self, *words, life=None, code=0):
        """Run a command line, which must exit with `code` unless that is None. A killed process raises `Crash`."""
        argv = shlex.split(words[0]) if len(words) == 1 else [str(word) for word in words]
        life, out, err = life or Life(), io.StringIO(), io.StringIO()
        try:
            with redirect_stdout(out), redirect_stderr(err), pytest.raises(SystemExit) as end:
                main(argv, make_app=self.app(life))
        finally:
            self.site.changes += life.effects
            self.last_screen = err.getvalue() + out.getvalue()
            if _hidden(self.site.kept).exists():
                _hidden(self.site.kept).rename(self.site.kept)
        output = Output(end.value.code, out.getvalue(), err.getvalue())
        if code is not None:
            assert output.code == code, f"`{shlex.join(argv)}` exited with {output.code}:\n{output.out}{output.err}"
        return output

    __call__ = run

    def kill(self, *words, after, time=1):
        """Run a command line, and kill it right after an effect that begins with the words of `after`."""
        with pytest.raises(Crash):
            self.run(*words, life=At(tuple(after.split()), time=time))

    def start_components_late(self):
        """Make each component slower than the one on the node before, so that no first probe sees all of them."""
        for number, machine in enumerate(self.site.machines.values()):
            machine.start_delay_s = dict.fromkeys(STATIC_PODS, 1.0 + 7.0 * number)

    def provide_machines(self):
        """Give the operator the commands `create-machine` and `destroy-machine`."""

        def create(request):
            name = json.loads(request)["name"]
            machine = self.site.spares.get(name) or self.site.add_spare(name)
            machine.system.offered = {"curl": "8.1"}
            return json.dumps({"address": machine.address}).encode()

        def destroy(request):
            self.site.spares[json.loads(request)["name"]].on = False

        self.site.operator_commands |= {"create-machine": create, "destroy-machine": destroy}


def _hidden(directory):
    return directory.with_suffix(".hidden")


class SimulatedApp(App):
    """Differs from `App` only at its ports: the API, hosts, locks, time, threads, child processes and the disk."""

    _start_thread = staticmethod(unkept)

    def __init__(self, simulation, life, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self._simulation, self._site, self._life = simulation, simulation.site, life
        self.clock, self.records = self._site.clock, simulation.records
        self._confirm, self.kept_runs = simulation.confirm or self._confirm, simulation.kept_runs
        self.settings = replace(self.settings, owner=self.settings.owner or self._site.rules.owner)
        self._site.leases.life = simulation.host_lock.life = life

    @cached_property
    def machines(self):
        site = self._site
        return NodeHosts(lambda node: site.host_of(site.machine_of(node), self._life), self.clock, site.kept)

    @cached_property
    def read_client(self):
        return self._connected(self._site.reader())

    @cached_property
    def writer(self):
        writer = self._connected(self._site.writer(self._life))
        if self._simulation.object_server:
            writer.objects = partial(ApiObjects, self.session, self.clock, self.sink, retry_timeout_s=RETRY_TIMEOUT_S)
        return writer

    def _connected(self, client):
        client.session, client.machines = self.session, self.machines
        return client

    @cached_property
    def actions(self):
        def make_workers(_size):
            return FakeWorkers(self.clock, self._site.next_at)

        quiet, recipients = self.settings.quiet, self.settings.backup_recipients
        tools = Tools(self.clock, make_workers, self.start_process, quiet=quiet, backup_recipients=recipients)
        return CheckedActions(Actions(tools), self._life, self._simulation.stalled_steps)

    def start_process(self, argv, **how):
        if list(argv[: len(own_command())]) != own_command():
            return ChildProcess(argv, env=how["env"], stdout=subprocess.DEVNULL)
        return nullcontext(_OwnCommand(argv[len(own_command()) :], how["env"], self._simulation.app(self._life)))

    def server_info(self):
        return SiteServerInfo(self._site)

    def read_lease(self):
        self._site.wait_for_api()
        return self._site.leases.read()

    def _api_lock(self, plan):
        playbook, _ = runs.playbook_step()
        return ChildCommandLeaseStore(self._site.leases, playbook) if playbook else self._site.leases

    def _lock(self, plan):
        store = super()._lock(plan)
        return self._simulation.host_lock if isinstance(store, NodeLock) else store

    def _record_availability(self, plan, sink):
        return nullcontext()

    def _create_journal(self, run, plan, meta):
        return Journal.create(runs.directory(run), run, plan, meta=meta, wall=self.clock.wall, write=self._life.write)

    def _start(self, plan, metadata):
        try:
            return super()._start(plan, metadata)
        except Crash:
            # A killed process cleans nothing up, so its files are hidden from the handlers that still run here.
            if self._site.kept.exists():
                self._site.kept.rename(_hidden(self._site.kept))
            raise


class _OwnCommand:
    """A command of a playbook. It runs in this process as soon as it is started, and dies with the playbook."""

    def __init__(self, words, variables, make_app):
        with pytest.MonkeyPatch.context() as environment:
            for name, value in variables.items():
                environment.setenv(name, value)
            with pytest.raises(SystemExit) as end:
                main(words, make_app=make_app)
        self.returncode = end.value.code

    def wait(self, _timeout_s):
        return self.returncode

    def communicate(self, _input, _timeout_s):
        return None, None
