"""`etcd backup`, `list`, `verify`, `prune` and `pin`."""

from __future__ import annotations

import sys
from dataclasses import replace
from typing import Annotated, Any

import typer

from orchestrator.cli import perform
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import (
    PATIENCE_S,
    Common,
    DryRunChoice,
    From,
    Identity,
    Keep,
    MetricsFile,
    Quiet,
    Recipient,
    Snapshot,
    Trailer,
)
from orchestrator.cli.output import discard, say, show
from orchestrator.engine import runs
from orchestrator.engine.stopping import interrupted_by_sigterm
from orchestrator.errors import BackupError, OrchestratorError
from orchestrator.etcd.backup import command as backups
from orchestrator.etcd.backup import monitoring, retention
from orchestrator.etcd.backup import output as report
from orchestrator.etcd.backup.plan import BackupRequest
from orchestrator.etcd.backup.repository import Repository, open_verified
from orchestrator.etcd.backup.repository import verify as verify_copies
from orchestrator.etcd.backup.snapshot import contents
from orchestrator.etcd.backup.snapshot import output as snapshots
from orchestrator.kube.durations import duration

To = Annotated[
    list[str] | None,
    typer.Option(
        "--to", metavar="DEST", envvar="ORCHESTRATOR_BACKUP_TO",
        help="Directory, FILE.db, sftp://HOST/DIR, NODE:/DIR, s3://BUCKET/PREFIX, gs://…, az://…; can be repeated.",
        show_default="this user's directory",
    ),
]  # fmt: skip
RecoverySet = Annotated[
    bool,
    typer.Option(
        "--recovery-set/--no-recovery-set", envvar="ORCHESTRATOR_BACKUP_RECOVERY_SET",
        help="Also store certificates, keys and settings, encrypted.",
    ),
]  # fmt: skip
Compress = Annotated[
    bool, typer.Option("--compress/--no-compress", envvar="ORCHESTRATOR_BACKUP_COMPRESS", help="Compress with zstd.")
]


@command(
    "orchestrator etcd backup",
    "orchestrator etcd backup --to s3://backups/prod --keep daily=7,weekly=4",
    ssh=True,
    changes=True,
)
def backup(
    to: To = None,
    recipient: Recipient = None,
    keep: Keep = "",
    node: Annotated[
        str, typer.Option("--node", help="Read the member on this node.", show_default="a healthy follower")
    ] = "",
    recovery_set: RecoverySet = True,
    compress: Compress = True,
    pin: Annotated[str, typer.Option("--pin", metavar="REASON", help="Keep the snapshot for ever.")] = "",
    drill: Annotated[
        bool, typer.Option("--drill", help="First restore it into a temporary etcd on the node, and compare the keys.")
    ] = False,
    scheduled: Annotated[bool, typer.Option("--scheduled", help="Record that a schedule took the snapshot.")] = False,
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    *,
    common: Common,
) -> None:
    """Take a snapshot of etcd, verify it, and store it at each destination.

    A destination that ends in .db gets one plain file, as etcdutl restores it. The others get NAME.db with its record,
    compressed, and encrypted with --recipient.
    """
    app = application(common, quiet=quiet)
    urls = backups.destinations(to or ())
    wanted = BackupRequest(
        destinations=urls,
        recipients=tuple(recipient or ()),
        node=node.removeprefix("node/"),
        reason="scheduled" if scheduled else "manual",
        level=3 if compress else None,
        recovery=recovery_set,
        keep=keep,
        pin=pin,
        drill=drill,
    )
    attempt = None
    if metrics_file and common.dry_run is DryRunChoice.NONE:
        attempt = monitoring.Attempt(metrics_file.absolute(), urls, app.clock.wall())
    try:
        with interrupted_by_sigterm():  # so that a failure is written
            plan = backups.prepare(app, wanted, discard if quiet else say)
            attempt = attempt and replace(attempt, node=plan.nodes()[0])
            outcome = perform.run_plan(app, plan, metadata={runs.METRICS: str(attempt.path)} if attempt else {})
    except (OrchestratorError, KeyboardInterrupt) as err:
        if attempt:
            monitoring.write_failure(app, attempt, err)
        raise
    if outcome.exit_code or not outcome.run:
        perform.finish(app, outcome, common.output, "backed up")
        return
    result = backups.result_of_run(app, urls, outcome.run, plan.nodes()[0])
    if attempt:
        monitoring.write_metrics(app, attempt, outcome.run)
    if not quiet or not common.output.for_people:
        document = report.list_document(result.catalogues, (), app.clock.wall())
        show(common.output, document, report.format_backup(result.record, result.copies))


@command("orchestrator etcd list --from s3://backups/prod --max-age 26h", ssh=True)
def listing(
    source: From = None,
    max_age: Annotated[
        str, typer.Option("--max-age", metavar="DURATION", help="Exit with 40 without a whole snapshot of this age.")
    ] = "",
    cluster: Annotated[str, typer.Option("--cluster", help="Only snapshots of the cluster with this name.")] = "",
    *,
    common: Common,
) -> None:
    """List the snapshots of all destinations, newest first, and their problems."""
    age_s = duration(max_age, "--max-age") if max_age else None
    repository = _repository(source, common)
    catalogues, failed = repository.catalogues(cluster)
    now = repository.now()
    errors = tuple((url, str(err)) for url, err in failed)
    document = report.list_document(catalogues, errors, now)
    show(common.output, document, report.format_list(catalogues, errors, now))
    if age_s is not None and (why := monitoring.age_problem(catalogues, age_s, now)):
        raise BackupError(why, remedy="orchestrator etcd backup; see why the last ones failed: orchestrator runs")
    if failed:
        raise failed[0][1]


@command("orchestrator etcd verify last", ssh=True)
def verify(
    snapshot: Snapshot,
    source: From = None,
    identity: Identity = None,
    trailer: Trailer = True,
    deep: Annotated[bool, typer.Option("--deep", help="Also show the contents by kind.")] = False,
    *,
    common: Common,
) -> None:
    """Verify a snapshot by reading all of it: checksums, every page, every key. Files of other tools are accepted.

    A snapshot with a record is read at every destination, with its recovery set. Exits with 40 if a copy is not whole.
    """
    repository = _repository(source, common, identities=identity or (), trailer=trailer)
    if deep:
        with open_verified(repository, snapshot) as verified:
            census = contents.count_objects(verified.path, trailer=verified.trailer)
        found = snapshots.contents_document(verified.where, verified.snapshot, census)
        show(common.output, found, snapshots.format_contents(found))
        return
    result = verify_copies(repository, snapshot)
    for url, err in result.unrecorded:
        say(f"{url}: that it is whole could not be recorded: {err}")
    document = report.verified_document(result.proven.where, result.proven.snapshot, result.copies)
    show(common.output, document, report.format_verified(document))
    if result.failures:
        raise result.failures[0]


@command("orchestrator etcd prune --keep daily=7,weekly=4 --dry-run", ssh=True)
def prune(
    keep: Annotated[
        str,
        typer.Option(
            "--keep", metavar="POLICY", envvar="ORCHESTRATOR_BACKUP_KEEP",
            help="What stays: last, hourly, daily, weekly, monthly, yearly, min, max-age, max-size.",
        ),
    ],
    source: From = None,
    dry_run: Annotated[
        DryRunChoice, typer.Option("--dry-run", help="client or server: only show which rule keeps what.")
    ] = DryRunChoice.NONE,
    *,
    common: Common,
) -> None:  # fmt: skip
    """Delete the snapshots that a policy does not keep, and show the rules. The last good snapshot always stays."""
    policy = retention.parse(keep)
    repository = _repository(source, common)
    now, dry = repository.now(), dry_run is not DryRunChoice.NONE
    results = backups.prune(repository, policy, now, dry_run=dry)
    text = "\n\n".join(report.format_pruned(url, judged, now, dry_run=dry) for url, judged in results)
    show(common.output, report.pruned_document(results, dry_run=dry), text)


@command("orchestrator etcd pin last --reason 'before the migration'", output=False, ssh=True)
def pin(
    snapshot: Annotated[str, typer.Argument(metavar="SNAPSHOT", help="Name, beginning of a name, or `last`.")],
    reason: Annotated[
        str, typer.Option("--reason", help='Why the snapshot is kept; "" to unpin it.', show_default=False)
    ],
    source: From = None,
    *,
    common: Common,
) -> None:
    """Keep a snapshot for ever, whatever the policy says, at every destination that has it."""
    name, urls = backups.pin(_repository(source, common), snapshot, reason)
    for url in urls:
        sys.stdout.write(f"{name} is {'pinned' if reason else 'no longer pinned'} at {url}\n")


def _repository(source: list[str] | None, common: Common, **reading: Any) -> Repository:
    return Repository(application(common, patience_s=PATIENCE_S), source or (), **reading)
