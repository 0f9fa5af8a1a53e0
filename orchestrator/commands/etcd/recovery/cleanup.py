"""Prepare `etcd cleanup`: delete the old data that a restore or a member replacement kept."""

from __future__ import annotations

from collections.abc import Collection, Iterator

from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd.replace_member import plan as replacements
from orchestrator.commands.etcd.restore import plan as restores
from orchestrator.commands.etcd.restore.steps import DeleteOldData
from orchestrator.engine import journal, runs
from orchestrator.engine.plan import Plan, StepFacts
from orchestrator.errors import BadUsage
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity, refuse_unaccepted
from orchestrator.messages import suggest

OLD_DATA_NEEDED = Check(
    "OldDataNeeded", Severity.FORBIDDEN, "the run has not finished or was undone, so its old etcd data is needed"
)

_CLEANUP_PLANNERS = {restores.KIND: restores.cleanup, replacements.KIND: replacements.cleanup}
#: The kinds of runs that keep old data.
KINDS = tuple(_CLEANUP_PLANNERS)
_CLEANED_UP = "cleaned up"


def cleanup_plan(app: Connection, name: str, kinds: Collection[str] = KINDS) -> Plan:
    """Return the plan that deletes a run's old data, and switch to its cluster. Refuse a run that has not succeeded."""
    run_journal = journal.read(runs.directory(runs.resolve(name)))
    run_id = run_journal.run
    if run_journal.plan.kind not in kinds:
        commands = " or ".join(f"`etcd {kind}`" for kind in kinds)
        raise BadUsage(
            f"{run_id} is not a run of {commands}", remedy=f"to find the run: {suggest.orchestrator('runs')}"
        )
    refuse_unaccepted(_findings(run_journal), (), "the cleanup")
    app.use_cluster_of_run(run_journal)
    return _CLEANUP_PLANNERS[run_journal.plan.kind](run_id, run_journal.plan)


def _findings(run: journal.Contents) -> Iterator[Finding]:
    if run.superseded:  # it was only closed, and keeps its old data
        return
    if run.last == "released":  # the last entry of an undone run
        yield OLD_DATA_NEEDED.finding(
            CLUSTER,
            f"{run.run} was undone, so its old data is in use again",
            f"to see which directories are left: {suggest.orchestrator('help disaster-recovery')}",
        )
    elif not run.ended:
        yield OLD_DATA_NEEDED.finding(
            CLUSTER,
            f"{run.run} has not finished, so its old data is still needed",
            f"finish it first: {suggest.orchestrator('resume', run.run)}",
        )


def record_cleanup(app: Connection, run: str) -> None:
    """Note in a run's journal that its old data is gone."""
    with runs.open_journal(run, app.clock.wall) as run_journal:
        run_journal.note(_CLEANED_UP, StepFacts())


def keeps_old_data(run: journal.Contents) -> bool:
    """Return whether `etcd cleanup` still needs the journal of a completed run."""
    was_undone = run.last == "released" and not run.superseded
    return run.history.has_started and not was_undone and _CLEANED_UP not in run.history


def summary(plan: Plan, cluster: str) -> str:
    """Return the text above the confirmation."""
    lines = [f"Cluster {cluster}: {plan.title}", f"  Nodes: {', '.join(plan.nodes()) or 'none'}"]
    if any(plan.steps_of(DeleteOldData.Params)):
        lines.append("Afterwards, the restore can no longer be undone.")
    return "\n".join([*lines, ""])


def result_text(plan: Plan, *, has_run: bool) -> str:
    """Return the last line of a cleanup. `has_run` is false if no step had anything to do."""
    if not has_run:
        return "There is no old etcd data to delete."
    return f"Deleted the old etcd data on {', '.join(plan.nodes())}."
