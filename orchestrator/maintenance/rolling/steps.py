"""Steps of the run itself: pauses, the user's own commands, and removing files from hosts."""

from __future__ import annotations

import shlex

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, RunOnce, StepContext
from orchestrator.engine.host import STATE, check_result
from orchestrator.engine.plan import Decision, Done, Needed, Previous, Step, StepFacts, StepParams
from orchestrator.errors import Paused
from orchestrator.maintenance.packages.steps import host_facts
from orchestrator.shell import invocation, script

CLEAR = script(__file__, "remove_plan_files.sh")


class PauseRun(RunOnce):
    """Stop the run once. `resume` continues it."""

    name = "run.pause"
    label = "pause"

    class Params(StepParams, frozen=True):
        """Why the run stops."""

        why: str

    def decide(self, facts: StepFacts, step: Step[Params], previous: Previous) -> Decision:
        """Done when the run has paused here before."""
        if step.id in previous:
            return Done("resumed")
        return Needed(f"pause here: {step.params.why}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        raise Paused(f"run {run.run}: {step.params.why}", remedy="resume the run when you are ready")


def hook_command(text: str) -> tuple[str, ...]:
    """Return the command line of a hook. Several lines run in a shell, which exits at the first failure.

    Raise ValueError if a quote is not closed.
    """
    words = shlex.shlex(text.strip(), posix=True, punctuation_chars="\n")
    words.whitespace, words.whitespace_split, words.commenters = " \t\r", True, ""
    return ("sh", "-ec", text) if any(not word.strip("\n") for word in words if word) else tuple(shlex.split(text))


class RunHook(RunOnce):
    """Run the user's command. After a crash in the middle of the command, it runs again."""

    name = "hook.run"
    label = "run hook"

    class Params(StepParams, frozen=True):
        """A command that the user gave."""

        argv: tuple[str, ...]
        run_timeout_s: float
        on_node: bool  # run the command on the node, as root, instead of on this machine

    def decide(self, facts: StepFacts, step: Step[Params], previous: Previous) -> Decision:
        return Needed(" ".join(step.params.argv)[:120])

    def result(self, facts: StepFacts, step: Step[Params]) -> str:
        return "ran"

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        run.guard()
        variables = [f"ORCHESTRATOR_NODE={step.node}", f"ORCHESTRATOR_RUN={run.run}"]
        on_node = step.params.on_node
        host = writer.host(step.node) if on_node else writer.this_machine()
        argv = ["env", *variables, *step.params.argv]
        done = host.run(argv, timeout_s=step.params.run_timeout_s, sudo=on_node)
        check_result(host, done, remedy="fix the hook, then resume the run")


class TidyHost(Converge):
    """Remove the files that this plan's commands left on a host."""

    name = "host.tidy"
    label = "clean up"

    class Params(StepParams, frozen=True):
        """The files of `plan`."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        left: bool  # the host has files of the plan

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(left=step.params.plan in host_facts(reader, step.node).job_plans)

    def decide(self, facts: Facts, step: Step[Params], previous: Previous) -> Decision:
        """Done when there are none. Before the run's first step there are none yet."""
        return Needed("temporary files to remove") if facts.left or not previous else Done("no temporary files")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        run_command(writer, step.node, invocation(CLEAR, directory=f"{STATE}/{step.params.plan}"), timeout_s=30.0)
