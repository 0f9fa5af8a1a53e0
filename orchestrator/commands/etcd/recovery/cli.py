"""`etcd restore`, `etcd replace-member` and `etcd cleanup`."""

from __future__ import annotations

from collections.abc import Callable, Collection
from dataclasses import replace
from enum import StrEnum
from functools import partial
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli import perform
from orchestrator.cli.completion import complete_checks
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import (
    READ_ONLY_RETRY_TIMEOUT_S,
    Common,
    DryRunChoice,
    From,
    HashCheck,
    Identity,
    Output,
    RunId,
    Snapshot,
)
from orchestrator.cli.output import discard, say, warn
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.etcd.rebuild import command as rebuilds
from orchestrator.commands.etcd.recovery import cleanup as cleanups
from orchestrator.commands.etcd.replace_member import command as replacements
from orchestrator.commands.etcd.replace_member import plan as member_planner
from orchestrator.commands.etcd.replace_member.output import result_text
from orchestrator.commands.etcd.restore import command as restores
from orchestrator.commands.etcd.restore import output as report
from orchestrator.commands.etcd.restore import plan as planner
from orchestrator.commands.etcd.restore import staging, verify
from orchestrator.commands.etcd.restore.options import DEFAULT_NEW_DATA_DIR, RestoreOptions
from orchestrator.engine import runs
from orchestrator.errors import BadUsage, GoalNotReached, Interrupted, Locked, OrchestratorError
from orchestrator.maintenance.backups.repository import Repository
from orchestrator.messages import suggest
from orchestrator.messages.text import bare_node_name, elapsed
from orchestrator.operations import WORK_NEEDED, App, RunOutcome
from orchestrator.output import bodies

#: Released values of `outcome`, which scripts may depend on.
_CLEANED_UP_IN_JSON = "confirmed"
_REPAIRED_IN_JSON = "cared for"
_REBUILD = "Rebuild on new machines"
_ADVANCED = "Advanced"


class DataDirMode(StrEnum):
    """Where the restored data goes."""

    SWAP = "swap"
    NEW_PATH = "new-path"


@command(
    "orchestrator etcd restore last --dry-run",
    "orchestrator etcd restore last --from s3://backups/prod -i key.txt",
    "orchestrator etcd restore cp-1:/opt/snapshot.db",
    "orchestrator etcd restore last -i key.txt --onto cp-1 --onto cp-2 --onto cp-3",
    ssh=True,
    makes_changes=True,
    exits={40: "The snapshot is missing, damaged, or cannot be decrypted"},
)
def restore(
    snapshot: Snapshot = "",
    source: From = None,
    identity: Identity = None,
    skip_nodes: Annotated[
        list[str] | None,
        typer.Option(
            "--skip-node",
            "--dead",
            metavar="NODE",
            help="Restore without this control plane node, which is permanently gone. Can be repeated.",
        ),
    ] = None,
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            autocompletion=complete_checks,
            help="Override a safety check: OtherCluster, OneMemberLost, UndecryptableData or FailedPreflight. Can be "
            "repeated.",
        ),
    ] = None,
    onto: Annotated[
        list[str] | None,
        typer.Option(
            "--onto",
            metavar="NODE",
            rich_help_panel=_REBUILD,
            help="Rebuild this control plane node on a new machine. Can be repeated.",
        ),
    ] = None,
    recovery_set: Annotated[
        Path | None,
        typer.Option(
            "--recovery-set",
            metavar="FILE",
            rich_help_panel=_REBUILD,
            show_default="the one next to the snapshot",
            help="The recovery set for --onto.",
        ),
    ] = None,
    check_hash: HashCheck = True,
    mode: Annotated[
        DataDirMode,
        typer.Option(
            "--data-dir-mode",
            metavar="MODE",
            rich_help_panel=_ADVANCED,
            help="swap: replace the data directory, and keep the old one. new-path: restore into a new directory.",
        ),
    ] = DataDirMode.SWAP,
    data_dir: Annotated[
        str,
        typer.Option(
            "--data-dir",
            metavar="PATH",
            rich_help_panel=_ADVANCED,
            show_default=DEFAULT_NEW_DATA_DIR,
            help="The directory for --data-dir-mode new-path.",
        ),
    ] = "",
    cleanup_run: Annotated[
        str, typer.Option("--confirm", metavar="RUN", hidden=True, help="The old name of `etcd cleanup RUN`.")
    ] = "",
    *,
    common: Common,
) -> None:
    """Restore etcd from a snapshot, on all control plane nodes at once.

    Everything written after the snapshot is lost. The API is down during the restore, usually less than a minute. Pods
    that are newer than the snapshot are replaced. The restore also works while the API server is down.

    The snapshot is verified and tested before anything stops. If a step fails before etcd has started again, the
    restore is undone automatically. The old data is kept, so `orchestrator undo RUN` works until you run
    `orchestrator etcd cleanup RUN`.

    If all control plane nodes are gone, --onto rebuilds them from the recovery set, on new machines with the same names
    and addresses.
    """
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    hint = f"pass `last`, a file, or a name from `{suggest.orchestrator('etcd list')}`"
    if cleanup_run:
        if snapshot:
            raise BadUsage("a snapshot cannot be combined with --confirm", remedy=hint)
        _delete_old_data(app, cleanup_run, common.output, kinds=[planner.KIND])
        return
    if not snapshot:
        raise BadUsage("no snapshot was given", remedy=hint)
    _check_data_dir_flags(mode, data_dir, onto)
    repository = Repository(app, source or (), identities=identity or (), expects_checksum_trailer=check_hash)
    _check_rebuild_flags(onto, recovery_set, skip_nodes)

    if onto:
        prepared = rebuilds.prepare(app, repository, snapshot, onto, recovery_set, say, accept=accept or ())
        _rebuild(app, prepared, common.output)
    else:
        new_data_dir = data_dir or DEFAULT_NEW_DATA_DIR
        is_dry_run = common.dry_run is not DryRunChoice.NONE
        options = RestoreOptions(
            snapshot=snapshot,
            skipped_nodes=tuple(skip_nodes or ()),
            accept=tuple(accept or ()),
            target=new_data_dir if mode is DataDirMode.NEW_PATH else "",
        )
        prepared = restores.prepare(app, repository, options, say, drill=not is_dry_run)
        _restore_in_place(app, prepared, common.output)


def _check_data_dir_flags(mode: DataDirMode, data_dir: str, onto: list[str] | None) -> None:
    if onto and (data_dir or mode is not DataDirMode.SWAP):
        raise BadUsage(
            "--onto cannot be combined with --data-dir or --data-dir-mode new-path",
            remedy="remove --data-dir and --data-dir-mode: a new machine has no old data to keep",
        )
    if data_dir and mode is DataDirMode.SWAP:
        raise BadUsage(
            "--data-dir needs --data-dir-mode new-path", remedy="add that flag", with_flags=["--data-dir-mode new-path"]
        )


def _check_rebuild_flags(onto: list[str] | None, recovery_set: Path | None, skip_nodes: list[str] | None) -> None:
    if recovery_set and not onto:
        raise BadUsage("--recovery-set needs --onto", remedy="add --onto NODE for each new machine")
    if onto and skip_nodes:
        raise BadUsage(
            "--onto cannot be combined with --skip-node",
            remedy="remove --skip-node: only the nodes that you pass with --onto are rebuilt",
        )


def _restore_in_place(app: App, prepared: restores.PreparedPlan, output: Output) -> None:
    _announce(app, prepared)
    outcome = perform.run_plan_or_clean_up(
        app,
        prepared.plan,
        summary=prepared.summary_for(app.cluster_label),
        on_not_started=partial(staging.clear, prepared.name),
        on_failure=partial(undo_failed_restore, app),
    )
    details = _inspect_restored_cluster(app, outcome, took_s=outcome.took_s)
    perform.finish(
        app, outcome, output, json_outcome="restored", json_fields=details.json_fields, result_text=details.text
    )


def _rebuild(app: App, prepared: restores.PreparedPlan, output: Output) -> None:
    """Rebuild lost control plane nodes on new machines."""
    _announce(app, prepared)

    def add_progress(err: OrchestratorError) -> None:
        for line in rebuilds.describe_progress(app, prepared.plan):
            err.add_note(line)

    outcome = perform.run_plan_or_clean_up(
        app,
        prepared.plan,
        summary=prepared.summary_for(app.cluster_label),
        on_not_started=partial(staging.clear, prepared.name),
        on_failure=add_progress,
    )
    lines = [
        f"Rebuilt {', '.join(prepared.plan.nodes())} in {elapsed(outcome.took_s)}. The API is up.",
        f"To check etcd: {suggest.orchestrator('etcd status')}",
        f"To erase these machines again: {suggest.orchestrator('undo', outcome.run)}",
    ]
    perform.finish(app, outcome, output, json_outcome="rebuilt", result_text="\n".join(lines) if outcome.run else "")


def _announce(app: App, prepared: restores.PreparedPlan) -> None:
    """Print the warnings. A dry run, which asks for no confirmation, also gets the summary here."""
    for warning in prepared.warnings:
        warn(f"warning: {warning}")
    if app.settings.dry_run is not DryRun.NONE:
        say(prepared.summary_for(app.cluster_label))


@command(
    "orchestrator etcd cleanup last --dry-run",
    "orchestrator etcd cleanup restore-20270115-1000-7f3a",
    ssh=True,
    makes_changes=True,
)
def cleanup(run: RunId, *, common: Common) -> None:
    """Delete the old etcd data that `etcd restore` or `etcd replace-member` kept.

    Run this once you have checked the cluster. Afterwards, the restore can no longer be undone. Snapshots are not
    deleted.
    """
    _delete_old_data(
        create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S), run, common.output, kinds=cleanups.KINDS
    )


def _delete_old_data(app: App, run: str, output: Output, *, kinds: Collection[str]) -> None:
    """Delete the old data of a run of one of these kinds, and show the result."""
    run = runs.resolve(run)  # once: the cleanup becomes the newest run
    plan = cleanups.cleanup_plan(app, run, kinds)
    outcome = perform.run_plan(app, plan, summary=cleanups.summary(plan, app.cluster_label))
    if app.settings.dry_run is DryRun.NONE:
        verify.delete_comparison(app, plan)  # the local file that lists what the restore changed
        cleanups.record_cleanup(app, run)
    is_preview = outcome.exit_code == WORK_NEEDED
    text = "" if is_preview else cleanups.result_text(plan, has_run=bool(outcome.run))
    perform.finish(app, outcome, output, json_outcome=_CLEANED_UP_IN_JSON, node_verb="cleaned up", result_text=text)


def _inspect_restored_cluster(app: App, outcome: RunOutcome, *, took_s: float | None = None) -> ResultDetails:
    if not outcome.run:  # none was started, as in a dry run
        return ResultDetails(json_fields={}, text="")
    cluster = verify.inspect_cluster(app, outcome.run, outcome.plan, discard if app.settings.quiet else say)
    return ResultDetails({"restore": bodies.body(cluster)}, report.text(cluster, took_s=took_s))


def undo_failed_restore(app: App, err: OrchestratorError) -> None:
    """Undo a new or resumed restore that failed before etcd started on the restored data, and note that in the error.

    A restore that the user stopped, or that another process is running, is left alone. If the undo fails, the error
    still offers the commands to resume and undo the run.
    """
    if not err.run or isinstance(err, Interrupted | Locked):
        return
    try:
        if restores.failed_early(err.run):
            say("The restore failed before etcd started on the restored data. Undoing it.")
            app.settings = replace(app.settings, yes=True)  # do not ask for a confirmation again
            app.undo(err.run, on_preview=lambda _: None)
            err.run = ""  # so that the error no longer offers to resume or undo the run
            err.add_note("the restore was undone: the cluster has its old data")
            if err.fix:
                err.remedy = f"{err.fix}, then restore again"
    except OrchestratorError as other:
        err.add_note(f"the restore could not be undone: {other}")


@command(
    "orchestrator etcd replace-member cp-2 --dry-run",
    "orchestrator etcd replace-member cp-2",
    ssh=True,
    makes_changes=True,
)
def replace_member(
    node: Annotated[str, typer.Argument(metavar="NODE", help="The node whose etcd member is lost or damaged.")] = "",
    accept: Annotated[
        list[str] | None,
        typer.Option(
            "--accept",
            metavar="NAME",
            autocompletion=complete_checks,
            help="Override a safety check: HealthyMember, NoSpare or FailedPreflight. Can be repeated.",
        ),
    ] = None,
    cleanup_run: Annotated[
        str, typer.Option("--confirm", metavar="RUN", hidden=True, help="The old name of `etcd cleanup RUN`.")
    ] = "",
    *,
    common: Common,
) -> None:
    """Replace a lost or damaged etcd member while the other members keep serving.

    The command backs up a healthy member, stops etcd on the node, and moves its data aside. Then it removes the old
    member, and adds a new one as a learner, which is promoted once it is in sync.

    `orchestrator undo RUN` works until the old member is removed. After that, only `orchestrator resume RUN` does.
    `orchestrator etcd cleanup RUN` deletes the old data.
    """
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    hint = f"pass the node of the lost member. To find it: {suggest.orchestrator('etcd status')}"
    if cleanup_run:
        if node:
            raise BadUsage("a node cannot be combined with --confirm", remedy=hint)
        _delete_old_data(app, cleanup_run, common.output, kinds=[member_planner.KIND])
        return
    if not node:
        raise BadUsage("no node was given", remedy=hint)
    prepared = replacements.prepare(app, bare_node_name(node), tuple(accept or ()), say)
    _announce(app, prepared)
    outcome = perform.run_plan(app, prepared.plan, summary=prepared.summary_for(app.cluster_label))
    exit_code = _wait_for_pods(app, outcome) if outcome.run else 0
    text = result_text(prepared.plan, outcome.run, outcome.took_s) if outcome.run else ""
    perform.finish(app, outcome, common.output, json_outcome=_REPAIRED_IN_JSON, node_verb="repaired", result_text=text)
    if exit_code:
        raise typer.Exit(exit_code)


def _wait_for_pods(app: App, outcome: RunOutcome) -> int:
    """Wait for the pods on the node of a replaced member, and return the exit code."""
    problem = replacements.wait_for_node_pods(app, outcome.plan, discard if app.settings.quiet else say)
    if problem is None:
        return 0
    warn(f"error: the member was replaced, but {problem}")
    warn(f"hint: to see why: {suggest.orchestrator('status')}")
    warn(f"hint: to wait again: {suggest.orchestrator('resume', outcome.run)}")
    return GoalNotReached.exit_code


# ---- hooks for `orchestrator resume`, registered in feature.py ---------------------------------------------------


def resume_restore(app: App, run: str, continue_run: Callable[[str], RunOutcome]) -> RunOutcome:
    """Resume a restore with `continue_run`. If it fails early, undo it."""
    try:
        return continue_run(run)
    except OrchestratorError as err:
        undo_failed_restore(app, err)
        raise


def resumed_restore_result(app: App, outcome: RunOutcome, *, shown: bool = True) -> ResultDetails:
    """Inspect the cluster after a resumed restore, if its result will be `shown`."""
    return _inspect_restored_cluster(app, outcome) if shown else ResultDetails(json_fields={}, text="")


def resumed_replacement_result(app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Wait for the node's pods after a resumed replacement, even if its result will not be `shown`."""
    has_resumed_work = app.started_journal is not None
    text = result_text(outcome.plan, outcome.run, outcome.took_s) if shown and has_resumed_work else ""
    exit_code = _wait_for_pods(app, outcome)
    return ResultDetails(json_fields={}, text=text, exit_code=exit_code)
