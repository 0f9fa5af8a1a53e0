"""`etcd diff`."""

from __future__ import annotations

import contextlib
from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.options import READ_ONLY_RETRY_TIMEOUT_S, Common, From, Identity
from orchestrator.cli.output import say, show
from orchestrator.cluster.facts.sections import sections
from orchestrator.commands.etcd.contents import output as report
from orchestrator.errors import BadUsage, Refused
from orchestrator.maintenance.backups.command import readable_nodes
from orchestrator.maintenance.backups.format import diff as differ
from orchestrator.maintenance.backups.format.diff import Live
from orchestrator.maintenance.backups.offline_etcd import read_status
from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, open_verified
from orchestrator.maintenance.etcd import queries
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.messages import suggest
from orchestrator.operations import App

Before = Annotated[str, typer.Argument(metavar="BEFORE", help="A snapshot name, a prefix, `last`, FILE or NODE:/FILE.")]
After = Annotated[
    str, typer.Argument(metavar="AFTER", help="The later snapshot. Omit it with --live.", show_default=False)
]


@command(
    "orchestrator etcd diff last --live",
    "orchestrator etcd diff last --live -n shop --kind Deployment",
    "orchestrator etcd diff monday.db tuesday.db",
    ssh=True,
    exits={0: "Success, with or without differences", 20: "No etcd member is healthy", 40: "A snapshot is damaged"},
)
def diff(
    before: Before,
    after: After = "",
    live: Annotated[bool, typer.Option("--live", help="Compare with the running etcd.")] = False,
    everything: Annotated[
        bool, typer.Option("--all", help="List every change, including routine ones to Leases and Events.")
    ] = False,
    namespace: Annotated[
        str, typer.Option("--namespace", "-n", metavar="NAMESPACE", help="Only objects in this namespace.")
    ] = "",
    kind: Annotated[
        str, typer.Option("--kind", metavar="KIND", help="Only this kind, such as Pod, pods or widgets.example.com.")
    ] = "",
    source: From = None,
    identity: Identity = None,
    *,
    common: Common,
) -> None:
    """List the objects that were created, deleted or changed between two snapshots, or since a snapshot.

    Snapshots are verified first. Values are compared but never shown. With --live, only revisions are compared, so an
    object that was rewritten with the same content counts as changed.
    """
    has_both_or_neither = live == bool(after)
    if has_both_or_neither:
        raise BadUsage(
            "pass either a second snapshot or --live", remedy=suggest.orchestrator("etcd diff", before, "--live")
        )
    app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S)
    repository = Repository(app, source or (), identities=identity or ())
    max_changes = None if everything or not common.output.for_people else report.MAX_ROWS
    change_filter = report.ChangeFilter(namespace, kind, routine=everything, max_changes=max_changes)
    with contextlib.ExitStack() as stack:
        older = stack.enter_context(open_verified(repository, before))
        if live:
            running = _read_live(app, repository)
            after_side = report.Side(where=running.where, live=True, revision=running.contents.revision)
            notes = _live_notes(older, running)
            changes = differ.compare_live(older.path, running.contents.keys)
        else:
            newer = stack.enter_context(open_verified(repository, after))
            after_side = report.Side(where=newer.where, revision=newer.snapshot.revision)
            notes = _cluster_notes(older, newer)
            changes = differ.compare(older.path, newer.path)
        before_side = report.Side(where=older.where, revision=older.snapshot.revision)
        document = report.diff_document(before_side, after_side, changes, change_filter, notes)
    show(common.output, document, report.format_diff(document, wide=common.wide), verbatim=True)


def _cluster_notes(before: VerifiedSnapshot, after: VerifiedSnapshot) -> tuple[str, ...]:
    """Return a warning if the two snapshots come from different clusters."""
    old = before.record
    new = after.record
    if old is None or new is None or old.ca_sha256 == new.ca_sha256:
        return ()
    return (f"{old.name} is from cluster {old.cluster}, but {new.name} is from a different cluster, {new.cluster}",)


@dataclass(frozen=True, slots=True)
class _RunningEtcd:
    where: str
    ca_sha256: str
    contents: Live


def _read_live(app: App, repository: Repository) -> _RunningEtcd:
    """Read the keys of a healthy member."""
    etcd = read_status(app, repository, via_hosts=(), say=say)
    node = healthy_node(etcd)
    output = app.reader.ask(node, queries.ETCD_KEYS)
    contents = differ.parse_live(section.text for section in sections(output).get("keys", ()))
    return _RunningEtcd(f"live etcd on {node}, cluster {etcd.cluster}", etcd.hosts[node].ca_sha256, contents)


def _live_notes(before: VerifiedSnapshot, running: _RunningEtcd) -> tuple[str, ...]:
    """Return warnings if the running etcd may not be comparable with the snapshot."""
    notes = []
    record = before.record
    if record and running.ca_sha256 and record.ca_sha256 != running.ca_sha256:
        notes.append(f"{record.name} is from a different cluster, {record.cluster}")
    revision = running.contents.revision
    if revision < before.snapshot.revision:
        notes.append(
            f"etcd is at revision {revision}, behind the snapshot's {before.snapshot.revision}: it was restored "
            "from an older snapshot or is a different etcd, so some changes may not be listed"
        )
    return tuple(notes)


def healthy_node(etcd: Etcd) -> str:
    """Return the node of a healthy member, a follower if possible."""
    if nodes := readable_nodes(etcd, tolerates_problem=lambda problem: not problem):  # not even an alarm is tolerated
        return nodes[0]
    why = f"etcd is external ({etcd.external})" if etcd.external else "no etcd member is healthy"
    raise Refused(
        f"cannot read the live keys: {why}",
        remedy=f"check the members: {suggest.orchestrator('etcd status')}\n"
        f"or compare two snapshots: {suggest.orchestrator('etcd diff BEFORE AFTER')}",
    )
