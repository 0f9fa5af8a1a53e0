"""`etcd backup`, `list`, `verify`, `prune` and `pin`."""

from __future__ import annotations

import shlex
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Annotated

import typer

from orchestrator.cli import command_line, perform, run_metrics
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.lock_wait import when_unlocked
from orchestrator.cli.metrics_file import MetricsFile as RunMetricsFile
from orchestrator.cli.options import (
    READ_ONLY_RETRY_TIMEOUT_S,
    Common,
    DryRunChoice,
    From,
    HashCheck,
    Identity,
    Keep,
    MetricsFile,
    Quiet,
    Recipient,
    Snapshot,
)
from orchestrator.cli.output import discard, release_output, say, show, warn
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.etcd.backup import monitoring
from orchestrator.commands.etcd.backup import output as report
from orchestrator.commands.etcd.contents import output as contents_output
from orchestrator.engine import runs
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import BackupError, OrchestratorError
from orchestrator.kube.durations import duration
from orchestrator.maintenance.backups import command as backups
from orchestrator.maintenance.backups.backup_warnings import replaced_file_warnings
from orchestrator.maintenance.backups.format import contents
from orchestrator.maintenance.backups.max_age import AgeCheck, check_age
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.repository import Repository, reopen
from orchestrator.maintenance.backups.store import retention
from orchestrator.maintenance.backups.store.catalogue import all_copies
from orchestrator.maintenance.backups.store.clusters import ClusterKey
from orchestrator.maintenance.backups.verify import verify as verify_copies
from orchestrator.messages import suggest
from orchestrator.messages.text import bare_node_name, elapsed
from orchestrator.operations import WORK_NEEDED, App, RunOutcome

#: The exit code of `BackupError`.
_FAILED = BackupError.exit_code
_ZSTD_LEVEL = 3
_STORAGE = "Storage"

To = Annotated[
    list[str] | None,
    typer.Option(
        "--to", metavar="DEST", envvar="ORCHESTRATOR_BACKUP_TO", show_default="your state directory",
        help="Where to store the snapshot: DIR or FILE.db on this machine, NODE:/DIR, NODE:/FILE.db, sftp://HOST/DIR, "
        "s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Can be repeated.",
    ),
]  # fmt: skip
RecoverySet = Annotated[
    bool,
    typer.Option(
        "--recovery-set/--no-recovery-set", envvar="ORCHESTRATOR_BACKUP_RECOVERY_SET", rich_help_panel=_STORAGE,
        help="With --recipient, also store the cluster's certificates, keys and configuration.",
    ),
]  # fmt: skip
Wait = Annotated[
    float | None,
    typer.Option(
        "--wait", metavar="DURATION", parser=lambda text: duration(text, "--wait"),
        help="Wait this long if another run holds the cluster's lock.",
    ),
]  # fmt: skip
Compress = Annotated[
    bool,
    typer.Option(
        "--compress/--no-compress", envvar="ORCHESTRATOR_BACKUP_COMPRESS", rich_help_panel=_STORAGE,
        help="Compress the snapshot with zstd.",
    ),
]  # fmt: skip


@command(
    "orchestrator etcd backup",
    "orchestrator etcd backup --to cp-1:/opt/snapshot.db",
    "orchestrator etcd backup --to s3://backups/prod --keep daily=7,weekly=4",
    "orchestrator etcd backup --recipient @recipients.txt --drill",
    ssh=True,
    makes_changes=True,
    exits={_FAILED: "The snapshot is invalid or incomplete, or a destination failed"},
)
def backup(
    to: To = None,
    recipient: Recipient = None,
    keep: Keep = "",
    node: Annotated[
        str,
        typer.Option(
            "--via", "--node", metavar="HOST", show_default="a healthy follower",
            help="Take the snapshot from the etcd member on this host.",
        ),
    ] = "",
    recovery_set: RecoverySet = True,
    compress: Compress = True,
    pin: Annotated[
        str,
        typer.Option("--pin", metavar="REASON", rich_help_panel=_STORAGE, help="Protect the snapshot from --keep."),
    ] = "",
    drill: Annotated[
        bool, typer.Option("--drill", help="Test the snapshot by restoring it into a temporary etcd on the node.")
    ] = False,
    scheduled: Annotated[
        bool,
        typer.Option("--scheduled", help="Mark the backup as scheduled, and clean up after failed scheduled ones."),
    ] = False,
    wait: Wait = None,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    *,
    common: Common,
) -> None:  # fmt: skip
    """Take a snapshot of etcd, verify it, and store it at each destination.

    A destination that ends in .db gets one plain file that etcdutl can restore. Other destinations get a compressed
    snapshot, which is encrypted if you pass --recipient.
    """
    app = create_app(common, quiet=quiet)
    urls = backups.destinations(to or ())
    request = BackupRequest(
        destinations=urls,
        recipients=tuple(recipient or ()),
        node=bare_node_name(node),
        reason="scheduled" if scheduled else "manual",
        compression_level=_ZSTD_LEVEL if compress else None,
        with_recovery_set=recovery_set,
        keep=keep,
        pin=pin,
        drill=drill,
    )
    is_dry_run = common.dry_run is not DryRunChoice.NONE
    metrics_attempt: monitoring.Attempt | None = None
    if metrics_file and not is_dry_run:
        metrics_attempt = monitoring.Attempt(metrics_file.absolute(), urls, app.clock.wall())
    outcome = _run_backup(app, request, metrics_attempt, lock_wait_s=None if is_dry_run else wait, quiet=quiet)
    if outcome.exit_code == WORK_NEEDED or not outcome.run:
        _finish_without_snapshot(app, outcome, urls, common)
        return
    snapshot_node = outcome.plan.nodes()[0]
    result = backups.result_of_run(app, urls, outcome.run, snapshot_node)
    if metrics_attempt:
        monitoring.write_metrics(app, metrics_attempt, outcome.run)
    if quiet and common.output.for_people:
        return
    document = report.list_document(result.catalogues, failed=(), now=app.clock.wall())
    show(common.output, document, report.format_backup(result.record, result.copies, elapsed(outcome.took_s)))


def _finish_without_snapshot(app: App, outcome: RunOutcome, urls: Sequence[str], common: Common) -> None:
    """Report what a dry run would do, or that no step had anything to do."""
    if outcome.exit_code == WORK_NEEDED:
        snapshot_node = outcome.plan.nodes()[0]
        summary = f"Would back up etcd from {snapshot_node} to {', '.join(urls)}{perform.result_suffix(app)}."
        perform.finish(app, outcome, common.output, "backed up", result_text=summary)
    else:
        perform.finish(app, outcome, common.output, "backed up")


def _run_backup(
    app: App,
    request: BackupRequest,
    metrics_attempt: monitoring.Attempt | None,
    *,
    lock_wait_s: float | None,
    quiet: bool,
) -> RunOutcome:
    """Plan and run the backup. With a `metrics_attempt`, record a failure in its metrics file."""

    def plan_and_run() -> RunOutcome:
        began = app.clock.wall()
        plan = backups.prepare(app, request, discard if quiet else say)
        if metrics_attempt:
            metrics_attempt.record_start(plan.nodes()[0], began)
        # The journal keeps the path, so that `resume` updates the same metrics file.
        metadata = {runs.METRICS: str(metrics_attempt.path)} if metrics_attempt else {}
        replaced = [] if quiet else list(replaced_file_warnings(app, request.destinations, plan.nodes()[0]))
        for text in replaced:
            warn(text)
        return perform.run_plan(app, plan, metadata=metadata, terminal_asks=bool(replaced))

    try:
        with interrupted_by_sigterm():  # so that the metrics record the failure
            return when_unlocked(app, lock_wait_s, plan_and_run, needs_api=False)
    except (OrchestratorError, KeyboardInterrupt) as err:
        if metrics_attempt:
            monitoring.write_failure(app, metrics_attempt, err)
        raise


@command(
    "orchestrator etcd list",
    "orchestrator etcd list --from cp-1:/opt -o wide",
    "orchestrator etcd list --from s3://backups/prod --max-age 26h",
    ssh=True,
    exits={_FAILED: "A destination is unreadable, or has no good snapshot within --max-age"},
)
def listing(
    source: From = None,
    max_age: Annotated[
        str,
        typer.Option("--max-age", metavar="DURATION", help="Exit with 40 if a destination has no newer good snapshot."),
    ] = "",
    cluster: Annotated[
        str,
        typer.Option("--cluster", metavar="NAME[/CA]", help="List only this cluster. CA is as shown by -o wide."),
    ] = "",
    download: Annotated[
        bool, typer.Option("--download/--no-download", help="With --max-age, check the newest copy's checksum.")
    ] = True,
    metrics_file: RunMetricsFile = None,
    *,
    common: Common,
) -> None:
    """List the snapshots at all destinations, newest first, and report missing or truncated files.

    With --max-age, this is the monitoring check. It checks the kubeconfig's cluster, or else every cluster that has
    snapshots. It downloads the newest one, and needs no private key.
    """
    run_metrics.write_on_exit(metrics_file, common, command="etcd list", **({"cluster": cluster} if cluster else {}))
    max_age_s = duration(max_age, "--max-age") if max_age else None
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    repository = Repository(app, source or ())
    catalogues, failed = repository.catalogues(cluster)
    checked = None
    if max_age_s is not None:
        checked = check_age(app, repository, catalogues, max_age_s, selector=cluster, download=download)
        catalogues = checked.catalogues
        if checked.has_ignored_kubeconfig:
            flags = _cluster_flags(checked.clusters)
            _warn_even_if_quiet(f"no snapshot matches the kubeconfig's cluster; if you expect that, add {flags}")
    now = repository.now()
    errors = tuple((url, str(err)) for url, err in failed)
    document = report.list_document(catalogues, errors, now)
    show(common.output, document, report.format_list(catalogues, errors, now, wide=common.wide))
    if checked and checked.problems:
        unreadable = [f"cannot read {url}: {why}" for url, why in errors]
        raise BackupError("\n".join([*checked.problems, *unreadable]), remedy="\n".join(_hints(checked, source)))
    if failed:
        raise failed[0].error


def _hints(failed: AgeCheck, sources: list[str] | None) -> Iterator[str]:
    yield f"take a snapshot: {suggest.orchestrator('etcd backup', *_to_flags(sources))}"
    yield f"look for failed backups: {suggest.orchestrator('runs')}"
    if len(failed.clusters) > 1:
        yield f"to check only one cluster, add {_cluster_flags(failed.clusters)}"
    if failed.possible_aliases:
        yield f"if the kubeconfig has a proxy's CA, or an old one, add {_cluster_flags(failed.possible_aliases)}"
    if any(copy.download_error for copy in all_copies(failed.catalogues)):
        yield "to check only the age and the size, add --no-download"


def _cluster_flags(keys: Sequence[ClusterKey]) -> str:
    return " or ".join(f"--cluster {shlex.quote(str(key))}" for key in keys)


def _warn_even_if_quiet(text: str) -> None:
    warn(f"warning: {text}")
    release_output()


def _to_flags(sources: list[str] | None) -> list[str]:
    flags = []
    for source in sources or ():
        flags += ["--to", source]
    return flags


@command(
    "orchestrator etcd verify last",
    "orchestrator etcd verify cp-1:/opt/snapshot.db --deep",
    "orchestrator etcd verify last --from s3://backups/prod -i key.txt",
    ssh=True,
    exits={_FAILED: "A copy is damaged, or a destination is unreadable"},
)
def verify(
    snapshot: Snapshot,
    source: From = None,
    identity: Identity = None,
    check_hash: HashCheck = True,
    deep: Annotated[bool, typer.Option("--deep", help="Also show the contents by kind.")] = False,
    *,
    common: Common,
) -> None:
    """Verify a snapshot's checksum, and read every page and key in it.

    The command checks the copy and the recovery set at every destination. It also accepts snapshots from other tools.
    """
    repository = _repository(source, common, identities=identity or (), check_hash=check_hash)
    result = verify_copies(repository, snapshot)
    for url, err in result.failed_updates:
        say(f"{url}: the copy is intact, but its record could not be updated: {err}")
    intact = result.first_intact
    if deep:
        for problem in report.copy_problems(result.copies):
            say(problem)
        with reopen(repository, intact) as verified:
            counted = contents.count_objects(verified.path, has_checksum=verified.has_checksum)
        counts_document = contents_output.contents_document(intact.where, verified.snapshot, counted)
        show(common.output, counts_document, contents_output.format_contents(counts_document, wide=common.wide))
    else:
        document = report.verified_document(intact.where, intact.snapshot, result.copies)
        show(common.output, document, report.format_verified(document))
    if result.failures:
        raise result.failures[0]


@command(
    "orchestrator etcd prune --keep daily=7,weekly=4 --dry-run",
    "orchestrator etcd prune --keep last=10 --from s3://backups/prod",
    ssh=True,
    exits={_FAILED: "A destination could not be read or written"},
)
def prune(
    keep: Annotated[
        str,
        typer.Option(
            "--keep", metavar="POLICY", envvar="ORCHESTRATOR_BACKUP_KEEP",
            help="Retention policy. Rules: last, hourly, daily, weekly, monthly, yearly, min, max-age, max-size.",
        ),
    ],
    source: From = None,
    dry_run: Annotated[
        DryRunChoice,
        typer.Option("--dry-run", metavar="[=server]", show_default=False, help="Only show what would be deleted."),
    ] = DryRunChoice.NONE,
    _yes: Annotated[bool, typer.Option("--yes", "-y", hidden=True, help="Has no effect: prune never asks.")] = False,
    *,
    common: Common,
) -> None:  # fmt: skip
    """Delete the snapshots that a retention policy does not keep.

    Without --from, this includes the snapshots that were taken on this machine before upgrades and restores. Pinned
    snapshots, those of unfinished runs and open trials, and each cluster's last good snapshot are never deleted.
    """
    policy = retention.parse(keep)
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S, dry_run=DryRun(dry_run.value))
    repository = Repository(app, source or ())
    now = repository.now()
    is_dry_run = dry_run is not DryRunChoice.NONE
    include_automatic = not _is_on_command_line("--from")  # the snapshots from before upgrades and restores

    def show_all(results: tuple[backups.PruneResult, ...]) -> None:
        tables = (report.format_pruned(url, each, now, dry_run=is_dry_run, wide=common.wide) for url, each in results)
        show(common.output, report.pruned_document(results, dry_run=is_dry_run), "\n\n".join(tables))

    results = backups.prune(
        repository,
        policy,
        now,
        dry_run=is_dry_run,
        include_pre_change=include_automatic,
        on_partial_result=show_all,
        warn=_warn_even_if_quiet,
    )
    show_all(results)


def _is_on_command_line(flag: str) -> bool:
    """Return whether the user typed a flag. Its value may also come from the environment or the settings."""
    line = command_line.process.line
    return line is not None and any(arg.partition("=")[0] == flag for arg in line.args)


@command(
    "orchestrator etcd pin last --reason 'before the migration'",
    "orchestrator etcd pin prod-20261218T015824Z --reason ''",
    output=False,
    ssh=True,
    exits={_FAILED: "A destination could not be read or written"},
)
def pin(
    snapshot: Annotated[str, typer.Argument(metavar="SNAPSHOT", help="A snapshot name, a prefix of one, or `last`.")],
    reason: Annotated[
        str,
        typer.Option(
            "--reason", metavar="TEXT", help='Why to keep the snapshot. Pass "" to unpin it.', show_default=False
        ),
    ],
    source: From = None,
    *,
    common: Common,
) -> None:
    """Protect a snapshot from retention policies, at every destination that has it."""
    name, urls = backups.pin(_repository(source, common), snapshot, reason)
    state = "pinned" if reason else "no longer pinned"
    show(common.output, {}, "\n".join(f"{name} is {state} at {url}" for url in urls), verbatim=True)


def _repository(
    source: list[str] | None, common: Common, *, identities: Sequence[Path] = (), check_hash: bool = True
) -> Repository:
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    return Repository(app, source or (), identities=identities, expects_checksum_trailer=check_hash)
