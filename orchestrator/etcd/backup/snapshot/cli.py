"""`etcd diff`."""

from __future__ import annotations

import contextlib
from typing import Annotated

import typer

from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.options import PATIENCE_S, Common, From, Identity
from orchestrator.cli.output import say, show
from orchestrator.cluster.facts.sections import sections
from orchestrator.errors import BadUsage, Refused
from orchestrator.etcd import queries
from orchestrator.etcd.backup.command import readable_nodes
from orchestrator.etcd.backup.repository import Repository, VerifiedSnapshot, open_verified
from orchestrator.etcd.backup.snapshot import diff as differ
from orchestrator.etcd.backup.snapshot import output as report
from orchestrator.etcd.backup.snapshot.diff import Live
from orchestrator.etcd.hosts import Etcd
from orchestrator.etcd.offline import read_status
from orchestrator.operations import App

Before = Annotated[
    str, typer.Argument(metavar="BEFORE", help="A snapshot: its name or the beginning of it, `last`, or a file.")
]
After = Annotated[str, typer.Argument(metavar="AFTER", help="Another one; none with --live.", show_default=False)]


@command("orchestrator etcd diff last --live --kind Deployment", ssh=True)
def diff(
    before: Before,
    after: After = "",
    live: Annotated[bool, typer.Option("--live", help="Compare with what etcd has now.")] = False,
    everything: Annotated[
        bool, typer.Option("--all", help="Every row, and what changes by itself too: leases, events.")
    ] = False,
    namespace: Annotated[str, typer.Option("--namespace", "-n", help="Only objects of this namespace.")] = "",
    kind: Annotated[str, typer.Option("--kind", help="Only of this kind: Pod, pods, widgets.example.com.")] = "",
    source: From = None,
    identity: Identity = None,
    *,
    common: Common,
) -> None:
    """Show which objects were created, deleted and changed between two snapshots, or since one.

    Both snapshots are verified first. Contents are compared, not shown. With --live, every object that was written
    since counts as changed: a running etcd is only asked for keys and revisions.
    """
    if live == bool(after):
        raise BadUsage("give either AFTER or --live", remedy=f"orchestrator etcd diff {before} --live")
    app = application(common, patience_s=PATIENCE_S)
    repository = Repository(app, source or (), identities=identity or ())
    most = None if everything or not common.output.for_people else report.MOST
    wanted = report.ChangeFilter(namespace, kind, everything, most)
    with contextlib.ExitStack() as stack:
        one = stack.enter_context(open_verified(repository, before))
        if live:
            keys, second, notes = _read_live(app, repository, one)
            changes = differ.compare_live(one.path, keys.keys)
        else:
            two = stack.enter_context(open_verified(repository, after))
            second, notes = report.Side(where=two.where, revision=two.snapshot.revision), _cluster_notes(one, two)
            changes = differ.compare(one.path, two.path)
        first = report.Side(where=one.where, revision=one.snapshot.revision)
        document = report.diff_document(first, second, changes, wanted, notes)
    show(common.output, document, report.format_diff(document))


def _cluster_notes(first: VerifiedSnapshot, second: VerifiedSnapshot) -> tuple[str, ...]:
    one, two = first.record, second.record
    if one is None or two is None or one.authority == two.authority:
        return ()
    return (
        f"{one.name} is of cluster {one.cluster}, {two.name} of cluster {two.cluster}: they have no common history",
    )


def _read_live(
    app: App, repository: Repository, snapshot: VerifiedSnapshot
) -> tuple[Live, report.Side, tuple[str, ...]]:
    """Read the keys of a healthy member, and return warnings if it may not be comparable with the snapshot."""
    etcd = read_status(app, repository, (), say)
    node = healthy(etcd)
    answer = app.reader.ask(node, queries.ETCD_KEYS)
    live = differ.parse_live(section.text for section in sections(answer).get("keys", ()))
    notes = []
    record, authority = snapshot.record, etcd.hosts[node].authority
    if record and authority and record.authority != authority:
        notes.append(f"{record.name} is of cluster {record.cluster}, not of this one")
    if live.revision < snapshot.snapshot.revision:
        notes.append(
            f"etcd is at revision {live.revision}, the snapshot at {snapshot.snapshot.revision}: it was restored from "
            "an older one, or is another; what is called unchanged may differ"
        )
    where = f"{node}, now, cluster {etcd.cluster}"
    return live, report.Side(where=where, live=True, revision=live.revision), tuple(notes)


def healthy(etcd: Etcd) -> str:
    """Return the node of a healthy member, a follower if possible."""
    if nodes := readable_nodes(etcd, lambda problem: not problem):
        return nodes[0]
    away = f"etcd is on other machines ({etcd.external})" if etcd.external else "no member of etcd is well"
    raise Refused(
        f"{away}: its keys cannot be asked for",
        remedy="orchestrator etcd status; two snapshots can be compared: orchestrator etcd diff BEFORE AFTER",
    )
