"""A year on one simulated cluster: runs are left open, others keep working, and anything is resumed or undone later."""

import json
import random
import re
from collections import Counter
from contextlib import closing, contextmanager
from dataclasses import replace

import pytest

from tests.fakes.crash import Crash, Life
from tests.fakes.pki import DAY_S
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.random_journey import year_events
from tests.scenario.random_journey.faults import KILL, Fault, FaultyLife
from tests.scenario.random_journey.journey import SHAPES
from tests.scenario.random_journey.year_model import REFUSED, Call, Model, observe

#: Each has a machine of their own. The CI runner gets a new one for each job.
OPERATORS = ("ann@laptop", "bob@desk", "ci@runner")
#: Finished runs that are kept. With the real number, a year would need thousands of backups to prune any.
KEPT_RUNS = 3
#: How long the cluster gets to settle after a command.
SETTLE_S = 120.0
YEAR_DAYS = 365


@contextmanager
def year_of(seed, home):
    """Yield the year of a seed. An error gets a note with the seed, the steps and the last screens."""
    site = kubeadm_cluster(*SHAPES[seed % len(SHAPES)], days=(-10, 500))
    site.stored += "controlPlaneEndpoint: api.example.org:6443\n"
    site.rules.max_unavailable = 9  # open runs keep their cordons
    site.add_applications()
    with pytest.MonkeyPatch.context() as environment, closing(Simulation(site, home, environment)) as simulation:
        simulation.kept_runs = KEPT_RUNS
        year = Year(simulation, random.Random(seed))
        try:
            yield year
        except Exception as error:
            error.add_note("\n".join([*year.screens[-2:], f"The steps of seed {seed}:", *year.steps]))
            raise


class _Undisturbed(Life):
    """A process without a fault. `run` is the ID of the last run that it has begun."""

    run = ""

    def write(self, fd, line):
        self.run = json.loads(line).get("run", self.run)
        super().write(fd, line)


class Year:
    """`stages` counts the events so far, and `outcomes` the exit codes of `resume` and `undo`."""

    def __init__(self, simulation, rng):
        self.simulation, self.site, self.rng = simulation, simulation.site, rng
        self.model = Model(self.site)
        self.steps, self.screens = [], []
        self.stages, self.outcomes = 0, Counter()
        self.operator = ""
        self.act_as(OPERATORS[0])

    def travel(self, events):
        """Let this many events happen, within a year."""
        end = self.site.wall() + YEAR_DAYS * DAY_S
        for self.stages in range(1, events + 1):
            self.act_as(self.rng.choices(OPERATORS, (7, 2, 1))[0])
            self.rng.choices(list(year_events.WEIGHTS), year_events.WEIGHTS.values())[0](self)
            days_per_event = max(0.0, end - self.site.wall()) / DAY_S / (events + 1 - self.stages)
            self.pass_days(self.rng.choice((0.01, 0.5, min(3, events + 1 - self.stages) * days_per_event)))

    def act_as(self, operator):
        self.operator = self.site.rules.owner = operator
        if operator == OPERATORS[-1]:
            self.operator = f"{operator}-{self.stages}"
        self.simulation.use_machine(self.operator)

    def pass_days(self, days):
        """Let time pass, while applications write to etcd."""
        self.log(f"{days:.2f} days pass")
        self.site.pass_days(days)
        self.write(revisions=int(days * 300_000))

    def write(self, revisions=0):
        """Write to kubeadm's ConfigMap, the object that simulated snapshots restore."""
        if self.site.serves():
            self.site.revision += revisions + 1
            self.site.stored += f"write{self.site.revision}: acknowledged\n"

    def log(self, text):
        self.steps.append(f"  {text}")

    def run(self, line, *, killed=False, answer=None):
        """Run a command line, and check it against the model. `answer` is what somebody at a terminal would say."""
        self.steps.append(
            f"{self.operator} $ orchestrator {line}" + ("" if answer is None else f"  # answers {answer}")
        )
        self.write()
        before, questions = observe(self.site), []
        self.simulation.confirm = None if answer is None else lambda plan: questions.append(plan) or answer
        life = FaultyLife(self.site, self._kill(), self.log) if killed else _Undisturbed()
        try:
            output = self.simulation.run(line, life=life, code=None)
            code, screen = output.code, output.err + output.out
        except Crash:
            code, screen = None, self.simulation.last_screen
        self.screens.append(f"$ {line}\n{screen}")
        self.log(f"exit code {code} {life.run}")
        self.site.pass_time(SETTLE_S)

        call = Call(self.operator, line, code, screen, life.run, confirmed=bool(questions and answer))
        if call.verb in ("resume", "undo"):
            self.outcomes[call.verb, code] += 1
        found = self.model.problems(call, before)
        assert not found, "; ".join(found)
        return call

    def _kill(self):
        """Return a `kill -9`, more often early in a run than late."""
        fault = Fault.pick(self.rng, self.site)
        return replace(fault, kind=KILL, record=self.rng.choice(("started", "finished")), position=fault.position**2)

    def start(self, line):
        """Run a command that may be killed. Somebody only comes back to it soon if it keeps components stopped."""
        call = self.run(line, killed=self.rng.random() < 0.6)
        self.end_outage(call)
        return call

    def end_outage(self, call):
        if not any(host.etcd.aside or not host.units.runs("kubelet") for host in self.site.machines.values()):
            return
        self.pass_days(self.rng.choice((0.01, 0.2)))
        run = call.started or call.target
        assert self.run(f"resume {run} --yes").code == 0, f"{run} keeps components stopped, and cannot be resumed"

    def follow_refusal(self, call):
        """Clean up after a superseded run, as its refusal says."""
        hint = re.search(r"orchestrator (undo (\S+) --abandon)", call.screen)
        if call.code != REFUSED or "superseded" not in call.screen or not hint:
            return
        assert self.run(f"{hint[1]} --yes").code == 0, "the hint of the refusal failed"
        cordons = [node.name for node in self.site.nodes.values() if node.cordon and node.cordon.run == hint[2]]
        assert not cordons, f"the hint has left {cordons} cordoned"
        for host in self.site.planes():
            host.etcd.use_copies_of(hint[2])
            assert not host.etcd.staged, f"the hint has left a copy of the snapshot on {host.name}"
