"""An operator who runs random operations on one simulated cluster, and recovers from a fault in each."""

import random
import re
from contextlib import closing, contextmanager
from dataclasses import replace

import pytest

from orchestrator.engine import runs
from orchestrator.errors import BadUsage, Refused
from tests.fakes.crash import Crash
from tests.fakes.simulation import Simulation, kubeadm_cluster
from tests.scenario.random_journey.checks import Expected, problems, write_to_etcd
from tests.scenario.random_journey.faults import Fault, FaultyLife
from tests.scenario.random_journey.stages import OPERATIONS

#: Control plane nodes and workers.
SHAPES = ((1, 2), (3, 1))
#: The exit codes for a bug and for an invalid argument. No fault explains them.
NEVER = (1, 2)
#: How long a repaired host may take to be healthy.
RECOVERY_S = 60.0


@contextmanager
def journey_of(seed, home):
    """Yield the journey of a seed. An error gets a note with the seed, the steps and the last stage's screens."""
    site = kubeadm_cluster(*SHAPES[seed % len(SHAPES)])
    site.stored += "controlPlaneEndpoint: api.example.org:6443\n"
    site.add_applications()
    with pytest.MonkeyPatch.context() as environment, closing(Simulation(site, home, environment)) as simulation:
        simulation.start_components_late()
        journey = Journey(simulation, random.Random(seed))
        try:
            yield journey
        except Exception as error:
            error.add_note("\n".join([*journey.screens, f"The steps of seed {seed}:", *journey.steps]))
            raise


class Journey:
    """`stages` counts the stages so far, and `faults` those in which the fault began before the command exited."""

    def __init__(self, simulation, rng):
        self.simulation, self.site, self.rng = simulation, simulation.site, rng
        self.expected = Expected(self.site.kubernetes, frozenset(self.site.nodes))
        self.steps, self.screens = [], []
        self.stages = self.faults = 0
        #: Held by a run that succeeded in spite of its fault, and may not have reached the API to release it.
        self._excused_lock = None

    def travel(self, faults):
        """Run random operations until this many have met their fault."""
        while self.faults < faults:
            for stage in self.rng.choice(OPERATIONS)(self):
                self.run_stage(stage, Fault.pick(self.rng, self.site), prefers_undo=self.rng.random() < 0.5)

    def run_stage(self, stage, fault, *, prefers_undo):
        self.stages += 1
        self.steps.append(f"stage {self.stages}")
        self.screens.clear()
        if not self.expected.stopped:
            self.expected = write_to_etcd(self.site, self.expected)

        succeeded, life = self._run_with_fault(stage.line, fault)
        assert succeeded or life.has_struck, f"`{stage.line}` failed without a fault"
        self.faults += life.has_struck
        finished = succeeded or self._recover(stage.line, prefers_undo=prefers_undo)
        self._delete_files_as_warned()
        if stage.must_finish and not finished:
            if not stage.has_effect():
                self._run_again(stage.line)
            finished = True

        if finished:
            self.expected = replace(self.expected, **stage.changes)
        found = problems(self.site, self.expected) + [f"run {run.id} is open" for run in runs.listing() if run.open]
        if (lock := self.site.leases.record) and lock != self._excused_lock and not self.expected.stopped:
            found.append(f"run {lock.run} has left the cluster's lock")
        if finished and not stage.has_effect():
            found.append("the operation did not have its effect")
        assert not found, "; ".join(found)

    def run(self, line, *, life=None, code=None):
        """Run a command line, and keep its screen."""
        self.steps.append(f"  $ orchestrator {line}")
        output = self.simulation.run(line, life=life, code=None)
        self.screens.append(f"$ {line}\n{output.err}{output.out}")
        self._log(f"exit code {output.code}")
        is_expected = output.code not in NEVER if code is None else output.code == code
        assert is_expected, f"`{line}` exited with {output.code}"
        return output

    def printed_command(self, words):
        """Return the last command on the last screen that begins with these words, or ""."""
        found = re.findall(rf"(?m)orchestrator ({words} [^`\n]*)$", self.screens[-1])
        return found[-1] if found else ""

    def _run_again(self, line):
        """Repeat a command that was undone. An undo does not finish what dpkg began, so the preflight must refuse."""
        if any(host.unfinished for host in self.site.machines.values()):
            self.run(line, code=Refused.exit_code)
            line += " --accept UnfinishedPackages"
        self.run(line, code=0)

    def _delete_output_of_commands(self):
        """An undo keeps the output of commands on hosts (docs/reference/files.md). Any other file is a leftover."""
        for host in self.site.machines.values():
            host.left.clear()

    def _let_lost_command_run_again(self):
        """Follow the hint of `node run` about a command whose host went down. Return whether there is one."""
        hint = re.search(r"to run it again: rm -r \S+/(\S+)/(\d+)_([^_]+)_(\S+)", self.screens[-1])
        if hint:
            plan, wave, node, action = hint.groups()
            self._log(hint[0])
            del self.site.machines[node].errands[plan, f"{wave}/{node}/{action}"]
        return bool(hint)

    def _log(self, text):
        self.steps.append(f"      {text}")

    def _run_with_fault(self, line, fault):
        """Return whether the command succeeded regardless, and its process. Afterwards, the fault is over."""
        life = FaultyLife(self.site, fault, self._log)
        pause_s = self.rng.choice((0.0, 7.0, 1000.0))
        try:
            succeeded = self.run(line, life=life).code == 0
        except Crash:
            has_plan = fault.record != "plan" or fault.written == 1
            report = self.run(f"runs show {life.run}", code=0 if has_plan else BadUsage.exit_code)
            succeeded = bool(re.search(r"state +finished", report.out))
        else:
            pause_s += RECOVERY_S
        if succeeded and life.has_struck:
            self._excused_lock = self.site.leases.record
        life.end_fault()
        self.site.pass_time(pause_s)
        return succeeded, life

    def _recover(self, line, *, prefers_undo):
        """Follow the last screen. Return whether the operation is finished, rather than undone."""
        undo = self.printed_command("undo")
        if prefers_undo and undo and self._undo(f"{undo} --yes"):
            self._delete_output_of_commands()
            return False
        resume = self.printed_command("resume")
        if self.run(resume or line).code:
            assert self._let_lost_command_run_again(), f"`{resume or line}` failed after the fault was over"
            self.run(self.printed_command("resume"), code=0)
        return not resume.startswith("resume undo-")  # a restore that fails early starts its own undo

    def _undo(self, line):
        """Undo a run, with another fault. Return False if `undo` changes nothing, and points to `resume` instead."""
        succeeded, life = self._run_with_fault(line, Fault.pick(self.rng, self.site))
        if not life.run and self.printed_command("resume"):
            assert not life.effects, f"`{line}` made changes without a journal"
            return False
        if not succeeded:
            assert life.has_struck, f"`{line}` failed without a fault"
            self.run(self.printed_command("resume") or line, code=0)
        return True

    def _delete_files_as_warned(self):
        """Follow the warning of an undo that could not reach a host."""
        if hint := re.search(r"when the host is back: orchestrator (undo .*)", "".join(self.screens)):
            self.run(f"{hint[1]} --yes", code=0)
