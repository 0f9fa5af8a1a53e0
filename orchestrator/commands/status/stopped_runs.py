"""Find the runs that were left unfinished, for the metrics of `status`.

The metrics let Prometheus alert on a run that nobody has resumed or undone. Runs and locks that no longer need any
action are left out, so that they do not keep an alert firing.
"""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import is_of_cluster
from orchestrator.commands.status.overview import StatusReport
from orchestrator.engine import runs
from orchestrator.maintenance.runs.stored.later_runs import why_repeated


def stopped_since(app: Connection) -> dict[str, float]:
    """Return when each of this user's unfinished runs on the cluster last did something.

    Playbooks are listed, not their steps. A run no longer counts once it is superseded, as by the next night's backup.
    """
    summaries = {run.id: run for run in runs.listing() if not run.playbook and run.state != "running"}
    journals = [contents for contents in runs.journals(summaries.values()) if is_of_cluster(contents, app.session)]
    stopped = {}
    for run in journals:
        same_kind = (other for other in journals if other.plan.kind == run.plan.kind)
        if summaries[run.run].open and not (run.superseded or run.abandoned) and not why_repeated(run, same_kind):
            stopped[run.run] = run.active_at
    return stopped


def without_leftover_lock(status: StatusReport) -> StatusReport:
    """Leave out the expired lock of a killed run that has nothing left to resume. Only the next run removes it."""
    holder = status.lock_holder
    if holder and not holder.active and any(run.id == holder.id and run.nothing_to_resume for run in runs.listing()):
        return replace(status, lock_holder=None)
    return status
