"""Whole command lines on the simulated cluster: the real command, plan, runner and journal, in a mortal process."""

import io
from contextlib import redirect_stderr, redirect_stdout
from dataclasses import dataclass, replace
from functools import partial
from types import SimpleNamespace

import pytest

from orchestrator.cli.main import main
from orchestrator.engine import runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.runner import with_typed_params
from orchestrator.kube.model import NodeAddress
from orchestrator.operations import _lock_place
from tests.fakes.application import SiteApp
from tests.fakes.crash import Crash, Life
from tests.fakes.lease import FakeLeases
from tests.fakes.site_world import SiteWorld


@dataclass(frozen=True)
class Output:
    code: int
    stdout: str
    stderr: str


def _hidden(directory):
    return directory.with_suffix(".hidden")


class SimulatedApp(SiteApp):
    """Carries out its plans on the world's cluster."""

    def __init__(self, world, life, *args, **kwargs):
        super().__init__(world.site, *args, asks=True, **kwargs)
        self._world, self._life = world, life
        self.settings = replace(self.settings, owner=world.site.rules.owner, yes=True)
        self.writer = world.site.writer(life)
        self.machines = self.read_only.machines = self.writer.machines
        self.session.choice = SimpleNamespace(context="prod", files=())

    def _start(self, plan, metadata):
        try:
            return super(SiteApp, self)._start(plan, metadata)
        except Crash:
            # A killed process cleans nothing up, so its files are hidden from the handlers that still run here.
            if self._world.site.kept.exists():
                self._world.site.kept.rename(_hidden(self._world.site.kept))
            raise

    def _create_journal(self, run, plan, meta):
        return Journal.create(runs.directory(run), run, plan, meta=meta, wall=self.clock.wall, write=self._life.write)

    def _execute(self, journal, *, resumed):
        self.begun = self.begun or journal
        on_host = _lock_place(with_typed_params(journal.plan, self.actions)) != "api"
        leases = FakeLeases(self.clock) if on_host else self._world.leases  # only the Lease needs the API
        self._world.execute(journal, self._life, resumed=resumed, leases=leases, writer=self.writer)


class Simulation:
    """A simulated cluster, and an operator's machine whose state is in `root`. `site` is passed to `FakeSite`."""

    def __init__(self, root, monkeypatch, **site):
        monkeypatch.setenv("XDG_STATE_HOME", str(root))
        self.world = SiteWorld(root / "orchestrator", **site)
        self.site = self.world.site
        for name, machine in self.site.machines.items():  # a run stores them, to reach the hosts without the API
            self.site.change_node(name, addresses=(NodeAddress("InternalIP", machine.address),))

    def run(self, line, *, life=None, code=0):
        """Run a command line, which must exit with `code`. If its process is killed, this raises `Crash`."""
        stdout, stderr = io.StringIO(), io.StringIO()
        try:
            with redirect_stdout(stdout), redirect_stderr(stderr), pytest.raises(SystemExit) as end:
                main(line.split(), make_app=partial(SimulatedApp, self.world, life or Life()))
        finally:
            if _hidden(self.site.kept).exists():
                _hidden(self.site.kept).rename(self.site.kept)
        output = Output(end.value.code, stdout.getvalue(), stderr.getvalue())
        assert output.code == code, f"`{line}` exited with {output.code}:\n{output.stdout}{output.stderr}"
        self.site.pass_time(60)
        return output

    def start_components_late(self):
        """Make each component slower than the one on the node before, so that no first probe sees all of them."""
        for number, machine in enumerate(self.site.planes()):
            machine.etcd.start_delay_s = dict.fromkeys(machine.manifests, 1.0 + 7.0 * number)

    def executed_actions(self):
        """Return the kinds of steps that were applied, or waited for. A step that was already done does not count."""
        return {event.fields["action"] for event in self.world.sink.named("step.started")}
