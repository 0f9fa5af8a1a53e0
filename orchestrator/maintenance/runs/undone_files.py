"""Delete the files that an undone run has left on hosts, such as the output of its detached commands.

This is not part of the undo's plan: the files are no reason to ask for confirmation, or to close a run that has
nothing else to undo. `resume` needs them, so they are only deleted after the run is closed.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from orchestrator.cluster.facts import queries
from orchestrator.cluster.protocols import ClusterWriter, JobId
from orchestrator.engine.events import Event, Sink
from orchestrator.engine.host import plan_directory
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Plan, Step, StepParams
from orchestrator.errors import Refused
from orchestrator.maintenance.run_steps import TidyHost, delete_plan_files

#: Steps of an undo that decide for themselves which of the run's files on their host can go.
_OWN_CLEANUP = frozenset({"command.remove", "machine.undo", "rebuild.undo"})


def delete_files_of(undone: Contents, undo_plan: Plan, writer: ClusterWriter, sink: Sink) -> None:
    """Delete the files on all hosts. A host where that fails only causes a warning."""
    for outcome in attempt_all(_missed_cleanups(undone, undo_plan), partial(_delete, undone, writer)):
        if outcome.error:
            step = outcome.item
            removal = f"rm -rf {plan_directory(step.params.plan)}"
            why = f"temporary files may be left: {outcome.error}\nTo delete them later, run there: {removal}"
            fields = {"node": step.node, "step": step.id, "action": step.action, "why": why}
            sink.emit(Event("step.warning", fields, "warning"))


def _missed_cleanups(undone: Contents, undo_plan: Plan) -> list[Step[Any]]:
    """Return a cleanup step for each host where the run has begun its work, unless the undo has cleaned up there."""
    with_own_cleanup = {step.node for step in undo_plan.steps() if step.action in _OWN_CLEANUP}
    cleaned = {_location(step) for step in undo_plan.steps_of(TidyHost.Params)}
    begun = {_location(step) for step in _started_steps(undone)}
    unfinished = {_location(step): step for step in undone.plan.steps_of(TidyHost.Params) if step.id not in undone.done}
    return [step for at, step in unfinished.items() if at in begun - cleaned and step.node not in with_own_cleanup]


def _delete(undone: Contents, writer: ClusterWriter, cleanup: Step[Any]) -> None:
    node, plan = cleanup.node, cleanup.params.plan
    if plan not in writer.ask(node, queries.JOB_PLANS).split():
        return
    unfinished = [step for step in _started_steps(undone) if step.node == node and step.id not in undone.done]
    if any(writer.job_status(node, JobId(plan, step.id)).state == "running" for step in unfinished):
        raise Refused("a command of the run is still running", remedy="wait for it")
    delete_plan_files(writer, cleanup)


def _started_steps(run: Contents) -> list[Step[Any]]:
    return [step for step in run.plan.steps() if step.id in run.history]


def _location(step: Step[Any]) -> tuple[str, str]:
    """Return the host and the plan whose files a step uses. A rollback also has steps for the files of its upgrade."""
    return step.node, step.with_typed_params(StepParams).params.plan
