"""One command that meets a fault, and what the operator does about it."""

from collections.abc import Callable
from dataclasses import dataclass

from lab import progress
from tests.journeys import faults, journals, outcome
from tests.journeys.interruptions import disturb
from tests.journeys.journals import Trigger
from tests.journeys.terminal import KILLED
from tests.lab.real import until

#: The exit codes for an unreachable host or API, a refusal, a lost lock, a timeout and a failed backup.
_FAILURES = (11, 12, 20, 21, 30, 40)
#: A host that has just returned needs this long until a safety check may no longer refuse because of it.
_RETURN_S = 240


@dataclass(frozen=True)
class Incident:
    fault: Callable  # from `faults`
    trigger: Trigger
    host_number: int | None  # the host that fails, in `Journey.hosts`; None for the host of the triggering step
    prefers_undo: bool

    @property
    def takes_a_host_down(self):
        return self.fault in (faults.power_cut, faults.network_cut)

    def interrupt(self, journey, command):
        """Run the command with the fault, and repair the fault. Return the run, which may have finished anyway."""
        codes = (0, KILLED) if self.fault is faults.kill else (0, *_FAILURES)
        earlier_runs = journals.runs_in(journey.site.command.runs)

        def own_run():
            """A restore that fails starts a second run, which undoes it."""
            new_runs = journals.runs_in(journey.site.command.runs) - earlier_runs
            return next((run for run in new_runs if not run.id.startswith("undo-")), None)

        def triggering_step():
            run = own_run()
            return run and self.trigger.reached_step(run.records())

        with self.fault(journey) as cause:

            def strike(step):
                host = self._failing_host(journey, step)
                progress.say(f"{self.fault.__name__} ({host}) when {step['id']} has {self.trigger.kind}")
                cause(host)

            disturb(journey, command, triggering_step, strike, codes=codes)
        return own_run()

    def resume(self, journey, run):
        self.recover_with(journey, f"orchestrator resume {run.id}")
        assert run.is_closed, "the run is still open"

    def resume_or_undo(self, journey, run):
        """Close the run. Return whether it ran to its end."""
        if run.is_undone:  # a restore that fails early undoes itself
            return False
        if run.is_closed or not self.prefers_undo:
            self.resume(journey, run)
            return True
        self.undo(journey, run)
        return False

    def undo(self, journey, run):
        self.recover_with(journey, f"orchestrator undo {run.id}")
        if not run.is_closed:  # it had nothing to revert
            journey.run(f"orchestrator undo {run.id} --abandon")
        assert run.is_closed, "the run is still open"

    def recover_with(self, journey, command):
        """Run a command, which must succeed at once, unless a host is still returning."""
        if self.takes_a_host_down:
            until(f"`{command}` to succeed", lambda: journey.run(command, codes=(0, *_FAILURES)).code == 0, _RETURN_S)
        else:
            journey.run(command)

    def wait_for_the_host(self, journey):
        """The command need not have waited for a host that it does not work on."""
        if self.takes_a_host_down:
            outcome.wait_for_hosts(journey)

    def _failing_host(self, journey, step):
        if self.host_number is None and step["node"] in journey.hosts:
            return step["node"]
        return journey.hosts[self.host_number or 0]
