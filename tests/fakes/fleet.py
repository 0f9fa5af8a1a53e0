"""`play --fleet` with real files and records, on clusters whose runs and health are scripted."""

import io
import json
from collections import defaultdict
from contextlib import contextmanager, redirect_stderr, redirect_stdout
from dataclasses import dataclass, field, replace
from functools import partial

import pytest
import yaml

from orchestrator.cli import command_line, main
from orchestrator.cli.options import Common, Output
from orchestrator.commands.play.rollout.command import RolloutRequest, roll_out
from orchestrator.commands.play.rollout.health import build_sample
from orchestrator.commands.play.rollout.model import ClusterRun, RunState
from orchestrator.commands.play.rollout.ports import RolloutPorts
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.health.custom.model import CheckResult, HealthCheck
from orchestrator.maintenance.health.verification.facts import ClusterHealth, WorkloadHealth
from orchestrator.maintenance.runs.holds.model import HoldState, OperatorDecision, with_decision
from tests.fakes.records import FakeRecords
from tests.fakes.time import FakeClock

HOUR_S = 3600.0


@dataclass
class Member:
    """A cluster of the fleet."""

    entry: dict = field(default_factory=dict)  # in the fleet file
    outcomes: list = field(default_factory=list)  # how its next runs end: states, or functions that return one
    is_failing: bool = False  # its check `shop`
    alerts: CheckResult | None = None
    ready_pods: int = 2
    version: str = "v1.34.3"
    kubelet: str = ""  # if it differs
    identity: str = ""  # if it is not its name
    run: str = ""  # its latest
    records: FakeRecords = field(default_factory=FakeRecords)


def stage(*names, **more):
    return {"name": names[0], "clusters": list(names), **more}


class FakeFleet(defaultdict):
    """Name -> `Member`. It is also the executor. Each operator has a checkout and a state directory."""

    def __init__(self, directory):
        super().__init__(Member)
        self.directory, self.clock = directory, FakeClock(wall=1_795_003_200.0)  # a Wednesday, 12:00 UTC
        self.playbook = {"vars": {"release": "1"}, "steps": [{"run": "install $release"}]}
        self.journals, self.started = defaultdict(dict), []
        self.newest_patch = 1

    def on_sample(self, name):
        """For tests to replace."""

    def on_run(self, cluster, run):
        """For tests to replace."""

    def call(self, *stages, by="ann", retry=(), approve=(), accept=(), label="", output=Output.JSON, **variables):
        """Return the exit code of one call. Without `stages`, the fleet file stays as it was."""
        self.stages, home = stages or self.stages, self.directory / by
        home.mkdir(exist_ok=True)
        clusters = {name: self[name].entry or None for each in self.stages for name in each["clusters"]}
        (home / "fleet.yaml").write_text(yaml.safe_dump({"clusters": clusters, "stages": list(self.stages)}))
        (home / "book.yaml").write_text(yaml.safe_dump(self.playbook))
        request = RolloutRequest(
            str(home / "book.yaml"), variables, home / "fleet.yaml", approve, retry, label, "", 0.0,
            quiet=False, accept=accept, metrics_file=home / "rollout.prom",
        )  # fmt: skip
        ports = RolloutPorts(partial(self._executor, by), self._sample, self._open, self.clock)
        out, log = io.StringIO(), home / "stderr"  # a hook needs a real file
        with (
            log.open("w") as err,
            pytest.MonkeyPatch.context() as environment,
            redirect_stdout(out),
            redirect_stderr(err),
        ):
            environment.setenv("XDG_STATE_HOME", str(home))
            command_line.process.use(command_line.CommandLine("orchestrator", main._command_tree()))
            try:
                code = roll_out(request, Common(owner=by, yes=True, output=output), ports)
            except OrchestratorError as error:
                self.said = str(error)
                return error.exit_code
            finally:
                command_line.process.use(None)
        self.said = out.getvalue() + log.read_text()
        if output is Output.JSON:
            self.result = json.loads(out.getvalue())
            self.rows = {row["name"]: row for row in self.result["clusters"]}
        return code

    def decide(self, name, state, subject=None):
        """Store a colleague's decision in one cluster. By default, it is about the rollout."""
        self.clock.sleep(1)
        self[name].records.update(
            partial(with_decision, OperatorDecision(subject or self.key, state, "bob", self.clock.wall()))
        )

    def undo(self, name):
        self.decide(name, HoldState.UNDONE, self[name].run)

    def _executor(self, operator, rollout, *_, quiet):
        self.key = rollout.key
        return _Executor(self, self.journals[operator, rollout.key])

    @contextmanager
    def _open(self, entry):
        yield self[entry.name].identity or entry.name, self[entry.name].records

    def _sample(self, cluster, _baseline):
        self.on_sample(cluster.name)
        member = self[cluster.name]
        shop = CheckResult(HealthCheck("shop", command="check"), {"": "down"} if member.is_failing else {})
        health = ClusterHealth(workloads={"Deployment shop/web": WorkloadHealth(member.ready_pods, 2)})
        return replace(
            build_sample({}, [shop, *filter(None, [member.alerts])], health),
            identity=member.identity or cluster.name,
            version=member.version,
            kubelets={member.kubelet or member.version: 0.0},
        )


@dataclass
class _Executor:
    fleet: FakeFleet
    journals: dict

    def states(self):
        return dict(self.journals)

    def dry_run(self, *_):
        return 3

    def run(self, cluster, identity, show, stop):
        fleet, member, earlier = self.fleet, self.fleet[cluster.name], self.journals.get(cluster.run_name)
        fleet.started.append(cluster.name)
        fleet.stop, run = stop, earlier.id if earlier else f"play-{cluster.name}-{len(fleet.started)}"
        if member.outcomes[:1] == [RunState.REFUSED]:
            return ClusterRun(member.outcomes.pop(0))
        member.run, self.journals[cluster.run_name] = run, ClusterRun(RunState.STOPPED, run)
        fleet.on_run(cluster, run)
        outcome = (member.outcomes or [RunState.FINISHED]).pop(0)
        ended = self.journals[cluster.run_name] = ClusterRun(outcome() if callable(outcome) else outcome, run)
        if ended.state is RunState.FINISHED:
            for step, requested in cluster.upgrade_to_by_step.items():
                next_minor = f"1.{int(member.version.split('.')[1]) + 1}"
                to = cluster.variables.get(f"step{step}.to") or requested or next_minor
                member.version = f"v{to}" if to.count(".") == 2 else f"v{to}.{fleet.newest_patch}"
        return ended
