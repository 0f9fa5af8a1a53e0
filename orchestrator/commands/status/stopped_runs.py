"""Find the runs that were left unfinished, for the metrics of `status`.

The metrics let Prometheus alert on a run that nobody has resumed or undone. Runs and locks that no longer need any
action are left out, so that they do not keep an alert firing.
"""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import is_of_cluster
from orchestrator.commands.status.overview import StatusReport
from orchestrator.engine import journal, runs


def stopped_since(app: Connection) -> dict[str, float]:
    """Return when each of this user's unfinished runs on the cluster last did something.

    Playbooks are listed, not their steps. A run no longer counts once the same command has succeeded later, such as
    the next night's backup.
    """
    summaries = {run.id: run for run in runs.listing() if not run.playbook and run.state != "running"}
    succeeded_later: set[tuple[str, ...]] = set()
    stopped = {}
    for contents in runs.journals(summaries.values()):  # newest first
        if not is_of_cluster(contents, app.session):
            continue
        run_id = contents.run
        command_key = _command_key(contents)
        if contents.state == "finished":
            succeeded_later.add(command_key)
            continue
        can_be_resumed = summaries[run_id].open
        if can_be_resumed and command_key not in succeeded_later:
            last_record = journal.records(runs.directory(run_id))[-1]
            stopped[run_id] = last_record["at"]
    return stopped


def _command_key(contents: journal.Contents) -> tuple[str, ...]:
    """Return a key that is equal for runs that do the same work."""
    command = contents.meta.get("command") or [contents.run]  # the oldest journals have none, and match no other run
    undone_run = contents.plan.undone_run  # `undo last` means a different run each time; "" for other commands
    return (undone_run, *command)


def without_leftover_lock(status: StatusReport) -> StatusReport:
    """Leave out the expired lock of a killed run that has nothing left to resume. Only the next run removes it."""
    holder = status.lock_holder
    if holder and not holder.active and any(run.id == holder.id and run.nothing_to_resume for run in runs.listing()):
        return replace(status, lock_holder=None)
    return status
