"""The results of the snapshot commands, as documents and as text.

A `Record` is the metadata that is stored next to a snapshot. A `Catalogue` lists one destination: its snapshots, its
invalid records, its data files without a record, and foreign snapshots, which other tools took.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import NamedTuple

from orchestrator.cluster.stores import StoreEntry
from orchestrator.commands.etcd.contents.output import compaction
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.backups.repository import default_directory
from orchestrator.maintenance.backups.store.catalogue import Catalogue, StoredSnapshot, all_copies
from orchestrator.maintenance.backups.store.destinations.url import join_url
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.backups.store.retention import RetentionResult
from orchestrator.maintenance.backups.store.schema import UnreadableShape
from orchestrator.maintenance.backups.verify import Copy
from orchestrator.messages import suggest
from orchestrator.messages.text import size
from orchestrator.output.bodies import build, iso
from orchestrator.output.prometheus import CA_CHARACTERS
from orchestrator.output.schema import Document, Shape
from orchestrator.output.text import bullets, columns, count, short_duration

#: The number of prefixes in the table.
_MAX_PREFIXES = 12


# ---- backup and list --------------------------------------------------------------------------------------------


class PlaceShape(Shape):
    """A destination that has a snapshot."""

    url: str  # The destination.
    #: Why the copy is unusable: a file is missing, has the wrong size, or did not match its checksum when it was last
    #: read. Empty if it is usable.
    wrong: str
    verified: str  # When the copy was last read completely.


class DrillShape(Shape):
    """The last test restore of a snapshot."""

    at: str  # When it ran.
    ok: bool  # Whether it succeeded.
    where: str  # The machine on which it ran.
    text: str  # A summary of the result.


class SnapshotShape(Shape):
    """A snapshot of etcd."""

    #: Cluster, time and revision. The files have this name, except at a `FILE.db` destination.
    name: str
    at: str  # When it was taken.
    reason: str  # `manual`, `scheduled`, `pre-upgrade`, `pre-restore`, `pre-replace`, `pre-stop` or `pre-reboot`.
    run: str | None  # The run that took it.
    cluster: str  # The name of the cluster in kubeadm's configuration.
    authority: str  # SHA-256 of the cluster's CA certificate. It distinguishes clusters with the same name.
    node: str  # The node on which it was taken.
    etcd_version: str  # The version of the etcd member.
    kubernetes_version: str  # The version of the API server on the node.
    revision: int  # The etcd revision.
    keys: int  # The number of live keys.
    size_bytes: int  # The size of the snapshot, neither compressed nor encrypted.
    stored_size_bytes: int  # The size of the stored file.
    sha256: str  # The checksum of the snapshot, neither compressed nor encrypted.
    encrypted: bool  # Whether an identity is needed to read it.
    recovery_set: bool  # Whether the recovery set, which new machines need, is stored with it.
    members: list[str]  # The names of the etcd members at that time.
    pin: str  # Why it is pinned. Empty if it is not pinned.
    verified: str  # When a copy was last read completely, by the backup or by `etcd verify`.
    drill: DrillShape | None  # The last test restore. Null without one.
    places: list[PlaceShape]  # The destinations that have it.


class UnrecordedShape(Shape):
    """A snapshot from another tool."""

    file: str  # The file name, which commands accept as a snapshot.
    where: str  # The destination.
    size_bytes: int  # The size of the file.
    modified: str  # When the file was written.


class SnapshotList(Document):
    """The result of `etcd list`, and of `etcd backup` for the new snapshot."""

    read_at: str  # When the destinations were read.
    snapshots: list[SnapshotShape]  # Newest first. A snapshot at several destinations is listed once.
    unreadable: list[UnreadableShape]  # Destinations and records that could not be read.
    strays: list[str]  # Data files that belong to no record, with their destination.
    unrecorded: list[UnrecordedShape]  # Snapshots from other tools, newest first at each destination.


def format_backup(record: Record, copies: Sequence[StoredSnapshot], took: str) -> str:
    """Describe a new snapshot, ending with its files and the command that restores it."""
    kind = "encrypted" if record.encrypted else "not encrypted"
    recovery = ", with a recovery set" if record.recovery else ""
    lines = [
        f"Backed up etcd in {took}: revision {record.revision}, {count(record.keys, 'key')}, verified.",
        f"Name:    {record.name}",
        f"Size:    {size(record.size_bytes)} ({size(record.data.size_bytes)} stored, {kind}{recovery})",
        *(f"File:    {_file_url(copy)}" for copy in copies),
        f"Restore: {_restore_command(copies[0])}",
    ]
    return "\n".join(lines)


def _url(copy: StoredSnapshot) -> str:
    """Return the destination as later commands accept it: `node:/backups` becomes, say, `cp-1:/backups`."""
    if copy.url.startswith("node:/"):
        directory = copy.url.removeprefix("node:")
        return f"{copy.record.node}:{directory}"
    return copy.url


def _file_url(copy: StoredSnapshot) -> str:
    return join_url(_url(copy), copy.record.data.file)


def _restore_command(copy: StoredSnapshot) -> suggest.Suggestion:
    record = copy.record
    if not record.data.file.startswith(record.name):  # a plain file that the user named
        arguments = [_file_url(copy)]
    elif copy.url == str(default_directory()):
        arguments = [record.name]
    else:
        arguments = [record.name, "--from", _url(copy)]
    if record.encrypted:
        arguments += ["-i", "KEY_FILE"]
    return suggest.orchestrator("etcd restore", *arguments)


class _ListedSnapshot(NamedTuple):
    record: Record
    copies: dict[str, StoredSnapshot]  # by the URL of the destination


def _by_snapshot(catalogues: Sequence[Catalogue]) -> list[_ListedSnapshot]:
    """Return each snapshot once, newest first, with all its copies."""
    snapshots: dict[tuple[str, str], _ListedSnapshot] = {}
    for copy in all_copies(catalogues):
        snapshot = snapshots.setdefault((copy.record.name, copy.record.sha256), _ListedSnapshot(copy.record, {}))
        snapshot.copies[copy.url] = copy
    return sorted(snapshots.values(), key=lambda snapshot: (-snapshot.record.at, snapshot.record.name))


def format_list(
    catalogues: Sequence[Catalogue], failed: Sequence[tuple[str, str]], now: float, *, wide: bool = False
) -> str:
    """Format the result of `etcd list`. `failed` has the URL and the error of each unreadable destination."""
    snapshots = _by_snapshot(catalogues)
    if snapshots or any(catalogue.foreign_snapshots for catalogue in catalogues):
        lines = _snapshot_table(snapshots, catalogues, now, wide=wide)
    elif catalogues:
        lines = [f"No snapshots found in {', '.join(catalogue.url for catalogue in catalogues)}."]
    else:
        lines = ["No snapshots found."]
    pinned = [f"{record.name}: {record.pin}" for record, _ in snapshots if record.pin]
    if pinned:
        lines += ["", "PINNED", *bullets(pinned)]
    problems = _list_problems(snapshots, catalogues)
    problems += [f"cannot read {url}: {why}" for url, why in failed]
    if problems:
        lines += ["", "ATTENTION", *bullets(problems)]
    return "\n".join(lines)


def _snapshot_table(
    snapshots: Sequence[_ListedSnapshot], catalogues: Sequence[Catalogue], now: float, *, wide: bool
) -> list[str]:
    """Format the table. URLs would make it too wide, so it has numbers instead, which a legend explains."""
    numbers = _number_destinations(snapshots, catalogues)
    dated_rows = [(record.at, _row(record, copies, numbers, now)) for record, copies in snapshots]
    for catalogue in catalogues:
        dated_rows += [
            (file.modified, _foreign_row(file, numbers[catalogue.url], now)) for file in catalogue.foreign_snapshots
        ]
    dated_rows.sort(key=lambda dated_row: dated_row[0], reverse=True)

    # The columns that are dropped if the table is too wide.
    optional = ["ETCD", "PIN", "VERIFIED", "DRILL", "ENCRYPTED", "REASON", "SIZE"]
    if len({record.ca_sha256 for record, _ in snapshots}) < 2:  # otherwise the CA distinguishes the clusters
        optional.insert(0, "CA")
    table = columns(_COLUMNS, [row for _, row in dated_rows], optional=optional, wide=wide)
    legend = [f"DEST {number}: {url}" for url, number in numbers.items()]
    return [*table, "", *legend]


def _number_destinations(snapshots: Sequence[_ListedSnapshot], catalogues: Sequence[Catalogue]) -> dict[str, str]:
    urls = [url for snapshot in snapshots for url in snapshot.copies]
    urls += [catalogue.url for catalogue in catalogues if catalogue.foreign_snapshots]
    distinct_urls = dict.fromkeys(urls)
    return {url: str(number) for number, url in enumerate(distinct_urls, start=1)}


def _list_problems(snapshots: Sequence[_ListedSnapshot], catalogues: Sequence[Catalogue]) -> list[str]:
    """Describe damaged copies, failed drills, invalid records and files without a record, in that order."""
    problems = []
    for _, copies in snapshots:
        problems += [f"{copy.url}: {copy.problem}" for copy in copies.values() if not copy.is_intact]
    for record, _ in snapshots:
        if record.drill and not record.drill.ok:
            problems.append(f"{record.name} failed its last drill: {record.drill.text}")
    for catalogue in catalogues:
        problems += [
            f"invalid record {join_url(catalogue.url, name)}: {why}" for name, why in catalogue.invalid_records
        ]
    for catalogue in catalogues:
        in_table = {file.name for file in catalogue.foreign_snapshots}
        problems += [
            f"{catalogue.url}: {name} has no record" for name in catalogue.files_without_record if name not in in_table
        ]
    return problems


_COLUMNS = ("NAME", "AGE", "CA", "SIZE", "ETCD", "REASON", "ENCRYPTED", "PIN", "VERIFIED", "DRILL", "DEST")


def _row(
    record: Record, copies: Mapping[str, StoredSnapshot], numbers: Mapping[str, str], now: float
) -> tuple[str, ...]:
    drill = "-"
    if record.drill:
        drill = f"{'ok' if record.drill.ok else 'FAILED'} {short_duration(now - record.drill.at)}"
    return (
        record.name,
        short_duration(now - record.at),
        record.ca_sha256[:CA_CHARACTERS] or "-",
        size(record.size_bytes),
        record.etcd,
        record.reason,
        "yes" if record.encrypted else "no",
        "yes" if record.pin else "-",
        short_duration(now - _verified_at(copies)),
        drill,
        ", ".join(numbers[url] + _mark(copy) for url, copy in copies.items()),
    )


def _mark(copy: StoredSnapshot) -> str:
    if copy.download_error:
        return " (UNREADABLE)"
    return "" if copy.is_intact else " (DAMAGED)"


def _foreign_row(file: StoreEntry, number: str, now: float) -> tuple[str, ...]:
    """Return the row of a snapshot from another tool."""
    cells = {
        "NAME": file.name,
        "AGE": short_duration(now - file.modified),
        "SIZE": size(file.size_bytes),
        "REASON": "not recorded",
        "DEST": number,
    }
    return tuple(cells.get(column, "-") for column in _COLUMNS)


def _verified_at(copies: Mapping[str, StoredSnapshot]) -> float:
    """Return when a copy was last read completely."""
    return max(copy.record.verified_at for copy in copies.values())


def list_document(catalogues: Sequence[Catalogue], failed: Sequence[tuple[str, str]], now: float) -> SnapshotList:
    unreadable = [UnreadableShape(url, why) for url, why in failed]
    files_without_record = []
    foreign_snapshots = []
    for catalogue in catalogues:
        unreadable += [UnreadableShape(join_url(catalogue.url, name), why) for name, why in catalogue.invalid_records]
        files_without_record += [join_url(catalogue.url, name) for name in catalogue.files_without_record]
        foreign_snapshots += [
            UnrecordedShape(file.name, catalogue.url, file.size_bytes, iso(file.modified) or "")
            for file in catalogue.foreign_snapshots
        ]
    return build(
        SnapshotList,
        read_at=iso(now) or "",
        snapshots=[_snapshot(record, copies) for record, copies in _by_snapshot(catalogues)],
        unreadable=unreadable,
        strays=files_without_record,
        unrecorded=foreign_snapshots,
    )


def _snapshot(record: Record, copies: Mapping[str, StoredSnapshot]) -> SnapshotShape:
    drill = record.drill
    return build(
        SnapshotShape,
        record,
        authority=record.ca_sha256,
        at=iso(record.at) or "",
        run=record.run or None,
        etcd_version=record.etcd,
        kubernetes_version=record.kubernetes,
        stored_size_bytes=record.data.size_bytes,
        recovery_set=record.recovery is not None,
        members=[peer.name for peer in record.members],
        verified=iso(_verified_at(copies)) or "",
        drill=DrillShape(iso(drill.at) or "", drill.ok, drill.where, drill.text) if drill else None,
        places=[PlaceShape(url, s.problem, iso(s.record.verified_at) or "") for url, s in copies.items()],
    )


# ---- verify -----------------------------------------------------------------------------------------------------


class SnapshotVerified(Document):
    """The result of `etcd verify`.

    Printed if at least one copy is intact. The exit code is 40 if any copy is damaged.
    """

    where: str  # The file, or the snapshot and its destination.
    size_bytes: int  # The size of the snapshot, neither compressed nor encrypted.
    sha256: str  # The checksum of the snapshot, neither compressed nor encrypted.
    revision: int  # The revision of an etcd that starts from the snapshot.
    compact_revision: int  # Older revisions are deleted. 0 if nothing was compacted.
    keys: int  # The number of live keys.
    leases: int  # The number of leases.
    storage_version: str  # The version of the data format. Empty before etcd 3.6.
    members: list[str]  # The names of the etcd members, or the IDs of members without a name.
    alarms: list[str]  # Alarms, as text. They survive a restore.
    prefixes: dict[str, int]  # `/registry/pods`, with the API group if there is one, to the number of live keys.
    copies: list[Copy]  # For a recorded snapshot: the state at each selected destination that could be read.


def verified_document(where: str, snapshot: Snapshot, copies: Sequence[Copy] = ()) -> SnapshotVerified:
    return build(
        SnapshotVerified,
        snapshot,
        where=where,
        storage_version=snapshot.storage,
        members=[m.name or m.id for m in snapshot.members],
        prefixes=dict(sorted(snapshot.prefixes.items())),
        copies=copies,
    )


def format_verified(result: SnapshotVerified) -> str:
    lines = [
        f"{result.where}: intact",
        f"  size          {size(result.size_bytes)}",
        f"  SHA-256       {result.sha256}",
        f"  revision      {result.revision}, {compaction(result.compact_revision)}",
        f"  keys          {result.keys} live, {result.leases} leases",
        f"  data format   etcd {result.storage_version or 'before 3.6'}",
        f"  members       {', '.join(result.members) or 'unknown'}",
    ]
    lines += [f"  ALARM         {alarm}" for alarm in result.alarms]
    if len(result.copies) == 1:  # the first line has already named this copy
        only_copy = result.copies[0]
        lines.append(f"  recovery set  {_copy_problem(only_copy) or _recovery_status(only_copy.recovery_problem)}")
    else:
        lines += [f"  copy          {_describe_copy(copy)}" for copy in result.copies]
    key_counts = result.prefixes
    largest = sorted(key_counts, key=lambda prefix: (-key_counts[prefix], prefix))
    lines += ["", *columns(("PREFIX", "KEYS"), [(name, str(key_counts[name])) for name in largest[:_MAX_PREFIXES]])]
    if len(largest) > _MAX_PREFIXES:
        lines.append(f"... and {len(largest) - _MAX_PREFIXES} more (-o json lists them all)")
    return "\n".join(lines)


def copy_problems(copies: Sequence[Copy]) -> list[str]:
    """Return a line for each copy that is missing or damaged, or whose recovery set is unusable."""
    return [_describe_copy(copy) for copy in copies if _copy_problem(copy) or copy.recovery_problem]


def _describe_copy(copy: Copy) -> str:
    return _copy_problem(copy) or f"{copy.url}: intact; recovery set: {_recovery_status(copy.recovery_problem)}"


def _copy_problem(copy: Copy) -> str:
    if not copy.exists:
        return f"{copy.url}: no copy there"
    return f"{copy.url}: DAMAGED, {copy.problem}" if copy.problem else ""


def _recovery_status(problem: str | None) -> str:
    if problem is None:  # there is no recovery set
        return "none"
    return f"UNUSABLE FOR A REBUILD, {problem}" if problem else "complete"


# ---- prune ------------------------------------------------------------------------------------------------------


class JudgedShape(Shape):
    """A snapshot, and what the policy decides."""

    where: str  # The destination.
    name: str  # The name of the snapshot.
    at: str  # When it was taken.
    keep: bool  # Whether it is kept. If not, it was deleted, or would be.
    rules: list[str]  # The rules that keep it, the strongest first, or why it is deleted. Free text.


class SnapshotsPruned(Document):
    """The result of `etcd prune`."""

    dry_run: bool  # Whether this was a dry run, which deletes nothing.
    snapshots: list[JudgedShape]  # All snapshots, by destination, newest first.


def format_pruned(
    url: str, results: Sequence[RetentionResult], now: float, *, dry_run: bool, wide: bool = False
) -> str:
    """Format what the policy keeps and deletes at one destination."""
    if not results:
        return f"No snapshots found in {url}."
    deleted = len([result for result in results if not result.keep])
    summary = f"{'Would delete' if dry_run else 'Deleted'} {deleted} of {count(len(results), 'snapshot')} in {url}"
    rows = [
        (
            result.record.name,
            short_duration(now - result.record.at),
            "keep" if result.keep else "delete",
            "; ".join(result.reasons),
        )
        for result in results
    ]
    return "\n".join([summary, *columns(("NAME", "AGE", "ACTION", "REASON"), rows, wide=wide)])


def pruned_document(results: Sequence[tuple[str, Sequence[RetentionResult]]], *, dry_run: bool) -> SnapshotsPruned:
    snapshots = []
    for url, decisions in results:
        for decision in decisions:
            record = decision.record
            snapshots.append(
                JudgedShape(
                    where=url,
                    name=record.name,
                    at=iso(record.at) or "",
                    keep=decision.keep,
                    rules=list(decision.reasons),
                )
            )
    return build(SnapshotsPruned, dry_run=dry_run, snapshots=snapshots)
