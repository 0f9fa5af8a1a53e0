"""Steps of the run itself: pauses, and removing files from hosts."""

from __future__ import annotations

from typing import Any

from orchestrator.cluster.commands import run_command
from orchestrator.cluster.facts import queries
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, RunOnce, StepContext
from orchestrator.engine.host import plan_directory
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import Paused
from orchestrator.messages import suggest
from orchestrator.shell import invocation, script

CLEAR = script(__file__, "remove_plan_files.sh")


def delete_plan_files(writer: ClusterWriter, step: Step[Any]) -> None:
    """Delete that directory on the step's host."""
    run_command(writer, step.node, invocation(CLEAR, directory=plan_directory(step.params.plan)), timeout_s=30.0)


def left_on_host(step: Step[Any], path: str, connection_error: str) -> Done:
    """Return the decision of an undo that cannot reach a host to delete a path. A dead host must not block an undo."""
    why = f"{path} may still be on the host: {connection_error}"
    undo = suggest.orchestrator("undo", step.params.undone_run)
    return Done(why, warning=f"{why}\nIt can contain secrets. To delete it when the host is back: {undo}")


class PauseRun(RunOnce):
    """Stop the run once. `resume` continues it."""

    name = "run.pause"
    label = "pause"

    class Params(StepParams, frozen=True):
        """Why the run stops."""

        why: str

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        """Done when the run has paused here before."""
        if step.id in history:
            return Done("resumed")
        return Needed(f"pause here: {step.params.why}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        raise Paused(f"run {run.run_id}: {step.params.why}", remedy="resume the run when you are ready")


class TidyHost(Converge):
    """Remove the plan's directory from a host, where long-running commands keep their output and exit codes."""

    name = "host.tidy"
    label = "clean up"

    class Params(StepParams, frozen=True):
        """The files of `plan`."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        left: bool  # the host has files of the plan

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        plans_with_files = reader.ask(step.node, queries.JOB_PLANS).split()
        return self.Facts(left=step.params.plan in plans_with_files)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when no files are left. A preview shows the step as needed, because the run will create some."""
        if facts.left or not history.has_started:
            return Needed("temporary files to remove")
        return Done("no temporary files")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        delete_plan_files(writer, step)
