"""`orchestrator etcd restore`."""

from __future__ import annotations

import re
from collections.abc import Callable
from dataclasses import replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated, Any

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import PATIENCE_S, Common, DryRunChoice, From, Identity, Output, Snapshot, Trailer
from orchestrator.cli.output import discard, say, warn
from orchestrator.errors import BadUsage, Interrupted, Locked, OrchestratorError
from orchestrator.etcd.backup.repository import Repository
from orchestrator.etcd.rebuild import command as rebuilds
from orchestrator.etcd.restore import command as restores
from orchestrator.etcd.restore import output as report
from orchestrator.etcd.restore import plan as planner
from orchestrator.etcd.restore import verify
from orchestrator.operations import App, RunOutcome
from orchestrator.output import bodies

#: The end of a remedy that resumes the run.
_RESUME = re.compile(r"[,;]?\s*(?:then\s+|or\s+|go on:\s+)*`?(?:orchestrator )?resume\b.*", re.DOTALL)


class DataDirMode(StrEnum):
    """Where the restored data go."""

    SWAP = "swap"
    NEW_PATH = "new-path"


@command("orchestrator etcd restore last --dry-run", ssh=True, changes=True)
def restore(
    snapshot: Snapshot = "",
    source: From = None,
    identity: Identity = None,
    dead: Annotated[
        list[str] | None, typer.Option("--dead", metavar="NODE", help="A control plane that is gone for good.")
    ] = None,
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="WHAT",
            help="Do not refuse: other-cluster, one-member-lost, undecryptable-data, failed-preflight.",
        ),
    ] = None,
    onto: Annotated[
        list[str] | None,
        typer.Option(
            "--onto", metavar="NODE", help="Rebuild a lost control plane on this new machine. Can be repeated."
        ),
    ] = None,
    recovery_set: Annotated[
        Path | None, typer.Option("--recovery-set", metavar="FILE", help="With --onto: use this recovery set.")
    ] = None,
    trailer: Trailer = True,
    mode: Annotated[
        DataDirMode,
        typer.Option(
            "--data-dir-mode",
            help="`swap`: replace the data directory and keep the old one. `new-path`: restore into a new directory.",
        ),
    ] = DataDirMode.SWAP,
    data_dir: Annotated[
        str,
        typer.Option(
            "--data-dir", metavar="PATH", help="The new directory, with `--data-dir-mode new-path`.", show_default=False
        ),
    ] = "",
    confirm: Annotated[
        str, typer.Option("--confirm", metavar="RUN", help="Delete the old data of a successful restore.")
    ] = "",
    *,
    common: Common,
) -> None:
    """Restore etcd from a snapshot, on all control planes at once, and keep the old data.

    The API is down for about half a minute. Pods keep running.

    First the snapshot is verified, rehearsed, and restored beside the live data, while the cluster serves. Then the API
    servers stop on all control planes, then etcd; the data are swapped, and everything starts again. If a step fails
    before etcd has started, the restore is undone at once. Later, `orchestrator release RUN` undoes it, until
    --confirm RUN deletes the old data.

    If all control planes are gone, --onto rebuilds them on new machines with the same names and addresses, from the
    recovery set that is stored beside the snapshot.
    """
    app = application(common, patience_s=PATIENCE_S)
    if bool(snapshot) == bool(confirm):
        raise BadUsage("name a snapshot, or a run with --confirm", remedy="orchestrator etcd list; orchestrator runs")
    if confirm:
        plan = restores.cleanup_plan(app, confirm, planner.KIND, planner.confirm)
        outcome = perform.run_plan(app, plan)
        if common.dry_run is DryRunChoice.NONE:
            verify.forget(app, plan)
        perform.finish(app, outcome, common.output, "confirmed")
        return
    if data_dir and mode is DataDirMode.SWAP:
        raise BadUsage("--data-dir needs --data-dir-mode new-path", remedy="add --data-dir-mode new-path")
    library = Repository(app, source or (), identities=identity or (), trailer=trailer)
    if onto or recovery_set:
        if not onto or dead:
            raise BadUsage(
                "--recovery-set needs --onto, and neither can be used with --dead",
                remedy="name the new machines: --onto NODE; leave out those that are gone for good",
            )
        rebuild = rebuilds.prepare(app, library, snapshot, onto, recovery_set, say, accept=accept or ())
        _rebuild(app, rebuild, common.output)
        return
    options = restores.RestoreOptions(
        name=snapshot,
        dead=tuple(dead or ()),
        accept=tuple(accept or ()),
        target=(data_dir or restores.NEW_PATH) if mode is DataDirMode.NEW_PATH else "",
    )
    prepared = restores.prepare(app, library, options, say, rehearse=common.dry_run is DryRunChoice.NONE)
    for warning in prepared.warnings:
        warn(warning)
    outcome = perform.run_plan_or_clean_up(
        app, prepared.plan, clear=partial(restores.clear, prepared.name), failed=partial(undo_failed_restore, app)
    )
    more, text, _ = result(app, outcome)
    perform.finish(app, outcome, common.output, "restored", more=more, text=text and f"\n{text}")


def _rebuild(app: App, prepared: restores.PreparedPlan, output: Output) -> None:
    """Rebuild lost control planes on new machines."""
    for warning in prepared.warnings:
        warn(warning)

    def add_progress(err: OrchestratorError) -> None:
        for line in rebuilds.describe_progress(app, prepared.plan):
            err.add_note(line)

    clear = partial(restores.clear, prepared.name)
    outcome = perform.run_plan_or_clean_up(app, prepared.plan, clear=clear, failed=add_progress)
    perform.finish(app, outcome, output, "rebuilt")


def result(app: App, outcome: RunOutcome, *, shown: bool = True) -> tuple[dict[str, Any], str, int]:
    """Return what a completed restore adds to its result: as JSON, as text, and the exit code. Empty without a run."""
    if not outcome.run or not shown:
        return {}, "", 0
    cluster = verify.inspect_cluster(app, outcome.run, outcome.plan, discard if app.settings.quiet else say)
    return {"restore": bodies.body(cluster)}, report.text(cluster), 0


def resume(app: App, run: str, go_on: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume a restore with `go_on`. If it fails early, undo it."""
    try:
        return go_on(run)
    except OrchestratorError as err:
        undo_failed_restore(app, err)
        raise


def undo_failed_restore(app: App, err: OrchestratorError) -> None:
    """Undo a restore, new or resumed, that failed before etcd was started on the restored data. Add that to the error.

    A restore that the user stopped, or that another process runs, stays as it is. If it cannot be undone, the error
    keeps the commands that continue and undo the run.
    """
    if not err.run or isinstance(err, Interrupted | Locked):
        return
    try:
        if restores.failed_early(err.run):
            say("the restore failed before etcd was started on the restored data: undoing it")
            app.settings = replace(app.settings, yes=True)
            app.release(err.run, on_preview=lambda _: None)
            err.run = ""
            err.add_note("the restore was undone: the cluster has its old data")
            if (resume := _RESUME.search(err.remedy)) is not None:
                err.remedy = f"{err.remedy[: resume.start()] or 'correct that'}, then restore again"
    except OrchestratorError as other:
        err.add_note(f"the restore could not be undone: {other}")
