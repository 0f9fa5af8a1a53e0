"""`undo`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import create_app
from orchestrator.cli.decisions import decide
from orchestrator.cli.declare import command
from orchestrator.cli.exit_codes import MEANINGS
from orchestrator.cli.fleet import FleetFlags
from orchestrator.cli.options import Common, DryRunChoice, RunId
from orchestrator.cli.run_selection import resolve_last
from orchestrator.engine import runs as engine_runs
from orchestrator.engine.journal import OLD_AFTER_S
from orchestrator.errors import Refused
from orchestrator.features import run_kind
from orchestrator.maintenance.runs.holds.model import HoldState
from orchestrator.messages import suggest


@command(
    "orchestrator undo last --dry-run",
    "orchestrator undo drain-20261124-0159-7f3a",
    "orchestrator undo upgrade-20261124-0210-91c2 --abandon",
    makes_changes=True,
    exits={11: MEANINGS[11], 20: "The run cannot be undone"},
)
def undo(
    run: RunId,
    abandon: Annotated[
        bool,
        typer.Option("--abandon", help="Close the run even if nothing can be undone. It can no longer be resumed."),
    ] = False,
    *,
    common: Common,
) -> None:
    """Undo the changes of a stopped or finished run. What that does depends on the run's command.

    After cordon or drain, it uncordons the nodes that the run cordoned. Evicted pods are not moved back.

    After upgrade apply, os-upgrade or reboot, it uncordons the nodes, and they keep their current versions. To go back
    to an earlier Kubernetes version, use upgrade rollback.

    After etcd restore, it swaps etcd's old data back in. The API is down while it does, and all changes made since the
    restore are lost.

    After an unfinished node add, node remove, etcd replace-member or upgrade rollback, it reverts the steps so far, if
    that is still possible. After cluster stop, it starts the cluster. After resources restore, the restored objects
    stay. After play, it undoes the command that was running. Certificate changes cannot be undone.

    If the cluster or a later run has overtaken the run, it is only cleaned up. If its undo would do more than that,
    pass --abandon.

    If none of the run's changes can be undone, the run stays open so that you can resume it. Use --dry-run to see
    the exact steps first.
    """
    name, _ = resolve_last(run, include_undos=False)  # `last` never means an earlier undo
    if run == "last":
        _require_id_of_old_restore(name)
    run = engine_runs.resolve(name)
    if abandon and engine_runs.kind_of(run) == engine_runs.ROLLOUT_KIND and common.dry_run is DryRunChoice.NONE:
        # A rollout spans several clusters, so the decision is recorded in them, as by the `abandon` command.
        decide(HoldState.ABANDONED, name, reason="", fleet_flags=FleetFlags(), common=common)
        return
    app = create_app(common, live=run_kind(engine_runs.kind_of(run)).shows_progress)
    perform.undo_run(app, run, common.output, abandon=abandon)


def _require_id_of_old_restore(run: str) -> None:
    """`last` skips scheduled backups. That must not lead a script to a restore whose undo discards later writes."""
    if not run_kind(engine_runs.kind_of(run)).undo_restores_data:
        return
    listed = engine_runs.listing()
    restore = next(summary for summary in listed if summary.id == run)
    if any(summary.scheduled and summary.started - restore.active_at > OLD_AFTER_S for summary in listed):
        raise Refused(
            "`last` would undo an old restore, and discard everything written since",
            remedy=f"if you mean that, name the run: {suggest.orchestrator('undo', run)}",
        )
