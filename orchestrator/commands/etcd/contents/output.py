"""The contents of a snapshot and the changes between two, as documents and as text."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from orchestrator.maintenance.backups.format.contents import Key, Kind, ObjectCounts
from orchestrator.maintenance.backups.format.diff import Change
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.messages.text import names
from orchestrator.output import API_VERSION
from orchestrator.output.bodies import build
from orchestrator.output.schema import Document, Shape
from orchestrator.output.text import bullets, columns, count, wrap_to_terminal

#: The maximum number of rows in a table.
MAX_ROWS = 100


# ---- contents -------------------------------------------------------------------------------------------------


class EncryptionShape(Shape):
    """How values are encrypted at rest."""

    provider: str  # Such as `secretbox`, `aescbc` or `kms`.
    version: str  # The version of the provider's format.
    key: str  # The name of the key.
    objects: int  # The number of objects that are encrypted with it.


class LargeShape(Shape):
    """A large object."""

    kind: str  # The kind of the object.
    namespace: str | None  # Null if the object has none.
    name: str  # The name of the object.
    size_bytes: int  # The size of its key and value.


class SnapshotContents(Document):
    """The result of `etcd verify --deep`."""

    where: str  # The snapshot and its destination, or the file.
    size_bytes: int  # The size of the snapshot, neither compressed nor encrypted.
    sha256: str  # The checksum of the snapshot, neither compressed nor encrypted.
    revision: int  # The revision of an etcd that starts from the snapshot.
    compact_revision: int  # Older revisions are deleted. 0 if nothing was compacted.
    objects: int  # The number of live objects.
    objects_size_bytes: int  # The size of all their keys and values.
    kinds: list[Kind]  # The objects by kind.
    forms: dict[str, int]  # `protobuf`, `json`, `encrypted` or `other` to the number of values in this format.
    encryption: list[EncryptionShape]  # How values are encrypted at rest.
    custom_resources: dict[str, int]  # API group to the number of its custom resources.
    largest: list[LargeShape]  # The ten largest objects.


def contents_document(where: str, snapshot: Snapshot, counted: ObjectCounts) -> SnapshotContents:
    return build(
        SnapshotContents,
        snapshot,
        counted,
        where=where,
        objects_size_bytes=counted.size_bytes,
        encryption=[
            EncryptionShape(c.provider, c.version, c.key_name, number) for c, number in counted.ciphers.items()
        ],
        custom_resources=counted.groups,
        largest=[LargeShape(k.kind, k.namespace or None, k.name, size) for k, size in counted.largest],
    )


def compaction(revision: int) -> str:
    """Describe the revision at which a snapshot was last compacted."""
    return f"compacted at {revision}" if revision else "never compacted"


def format_contents(result: SnapshotContents, *, wide: bool = False) -> str:
    lines = [
        f"{result.where}: intact",
        f"  revision      {result.revision}, {compaction(result.compact_revision)}",
        f"  objects       {result.objects} of {count(len(result.kinds), 'kind')}, {_size(result.objects_size_bytes)}",
        *_encryption(result),
    ]
    if result.custom_resources:
        groups = [f"{group} {number}" for group, number in result.custom_resources.items()]
        lines += wrap_to_terminal(f"  custom        {names(groups, 10)}", 16)
    rows = [
        (kind.kind, str(kind.objects), _size(kind.size_bytes), _encrypted(kind), _namespaces(kind.namespaces))
        for kind in sorted(result.kinds, key=lambda kind: (-kind.objects, kind.kind))
    ]
    lines += [
        "",
        *columns(("KIND", "OBJECTS", "SIZE", "ENCRYPTED", "NAMESPACES"), rows, optional=("NAMESPACES",), wide=wide),
    ]
    large = [(o.kind, o.namespace or "-", o.name, _size(o.size_bytes)) for o in result.largest]
    return "\n".join([*lines, "", *columns(("LARGEST", "NAMESPACE", "NAME", "SIZE"), large, wide=wide)])


def _size(size_bytes: int) -> str:
    """Format the size of small objects: `0.4 kB`, `12.0 MB`."""
    return f"{size_bytes / 1e6:.1f} MB" if size_bytes >= 1e6 else f"{size_bytes / 1e3:.1f} kB"


def _encrypted(kind: Kind) -> str:
    if kind.encrypted == 0:
        return "no"
    if kind.encrypted == kind.objects:
        return "all"
    return f"{kind.encrypted} of {kind.objects}"


def _namespaces(namespaces: Mapping[str, int]) -> str:
    """Format the three namespaces with the most objects. Cluster-scoped objects, under "", are left out."""
    largest_first = sorted(namespaces, key=lambda name: (-namespaces[name], name))
    return names([f"{name} {namespaces[name]}" for name in largest_first if name], 3) or "-"


def _encryption(result: SnapshotContents) -> list[str]:
    """Format the encryption at rest, with a warning if only some Secrets are encrypted."""
    if not result.encryption:
        return ["  encrypted     nothing: anyone with this file can read every Secret"]
    lines = []
    for cipher in result.encryption:
        values = count(cipher.objects, "value")
        lines.append(f"  encrypted     {values} by {cipher.provider} {cipher.version}, key {cipher.key}")
    for kind in result.kinds:
        unencrypted = kind.objects - kind.encrypted
        if kind.kind == "Secret" and unencrypted > 0:
            lines.append(f"  ATTENTION     {unencrypted} of {count(kind.objects, 'Secret')} not encrypted")
    return lines


# ---- changes --------------------------------------------------------------------------------------------------


class Side(Shape, kw_only=True):
    """One of two compared states."""

    where: str  # The snapshot, the file, or the etcd member.
    live: bool = False  # Whether this is a running etcd. Then revisions are compared instead of values.
    revision: int  # The etcd revision.


class KindChangesShape(Shape):
    """How many objects of a kind differ."""

    kind: str  # As in [Kind](#kind).
    created: int = 0  # The number of objects that only `after` has.
    deleted: int = 0  # The number of objects that only `before` has.
    changed: int = 0  # The number of objects that differ.


class ChangeShape(Shape):
    """An object that differs."""

    change: str  # `created`, `deleted` or `changed`.
    kind: str  # As in [Kind](#kind).
    group: str  # As in [Kind](#kind).
    resource: str  # As in [Kind](#kind).
    namespace: str | None  # Null if the object has none.
    name: str  # The name of the object.
    before_revision: int | None  # The revision of its last change in `before`. Null if the object is not there.
    after_revision: int | None  # The revision of its last change in `after`. Null if the object is not there.


class SnapshotDiff(Document):
    """The result of `etcd diff`."""

    before: Side  # The first state.
    after: Side  # The second state.
    created: int  # The number of objects that only `after` has.
    deleted: int  # The number of objects that only `before` has.
    changed: int  # The number of objects that differ.
    #: The number of differences that always occur, such as renewed leases and events. They are listed with `--all`.
    routine: int
    notes: list[str]  # Reasons why the comparison may be unreliable.
    kinds: list[KindChangesShape]  # The differences by kind.
    changes: list[ChangeShape]  # The objects that differ, by kind, namespace and name.


@dataclass(frozen=True, slots=True)
class ChangeFilter:
    namespace: str = ""  # "" for any
    kind: str = ""  # `Pod`, `pods` or `widgets.example.com`, in any case; "" for any
    routine: bool = False  # show routine changes too, such as those of Leases and Events
    max_changes: int | None = MAX_ROWS  # how many changes to list; None for all

    def matches(self, key: Key) -> bool:
        if self.namespace and self.namespace != key.namespace:
            return False
        if not self.kind:
            return True
        spellings = (key.kind, key.resource, f"{key.resource}.{key.group}")
        return self.kind.lower() in {spelling.lower() for spelling in spellings}


def diff_document(
    before: Side, after: Side, changes: Iterable[Change], change_filter: ChangeFilter, notes: Sequence[str] = ()
) -> SnapshotDiff:
    """Count the changes, and build the result of `etcd diff`. Only the listed changes are kept in memory."""
    counts_by_kind: dict[str, Counter[str]] = defaultdict(Counter)
    listed: list[ChangeShape] = []
    routine = 0
    for change in changes:
        if not change_filter.matches(change.key):
            continue
        if change.routine and not change_filter.routine:
            routine += 1
            continue
        counts_by_kind[change.key.kind][change.action] += 1
        if change_filter.max_changes is None or len(listed) < change_filter.max_changes:
            listed.append(_change_shape(change))
    kinds = [
        KindChangesShape(kind, created=counts["created"], deleted=counts["deleted"], changed=counts["changed"])
        for kind, counts in counts_by_kind.items()
    ]
    return SnapshotDiff(
        API_VERSION,
        "SnapshotDiff",
        before=before,
        after=after,
        created=sum(kind.created for kind in kinds),
        deleted=sum(kind.deleted for kind in kinds),
        changed=sum(kind.changed for kind in kinds),
        routine=routine,
        notes=list(notes),
        kinds=kinds,
        changes=listed,
    )


def _change_shape(change: Change) -> ChangeShape:
    key = change.key
    return ChangeShape(
        change=change.action,
        kind=key.kind,
        group=key.group,
        resource=key.resource,
        namespace=key.namespace or None,
        name=key.name,
        before_revision=change.before or None,
        after_revision=change.after or None,
    )


def _counts_table(kinds: Sequence[KindChangesShape]) -> list[str]:
    rows = [(row.kind, str(row.created or "-"), str(row.deleted or "-"), str(row.changed or "-")) for row in kinds]
    return columns(("KIND", "CREATED", "DELETED", "CHANGED"), rows)


def _changes_table(changes: Sequence[ChangeShape], *, wide: bool) -> list[str]:
    rows = []
    for change in changes:
        revisions = f"{change.before_revision or '-'} -> {change.after_revision or '-'}"
        rows.append((change.change, change.kind, change.namespace or "-", change.name, revisions))
    return columns(("CHANGE", "KIND", "NAMESPACE", "NAME", "REVISION"), rows, optional=("REVISION",), wide=wide)


def format_diff(diff: SnapshotDiff, *, wide: bool = False) -> str:
    lines = [
        f"before  {diff.before.where}, revision {diff.before.revision}",
        f"after   {diff.after.where}, revision {diff.after.revision}",
    ]
    if diff.notes:
        lines += ["", "ATTENTION", *bullets(diff.notes)]
    if diff.kinds:
        lines += ["", f"{diff.created} created, {diff.deleted} deleted, {diff.changed} changed"]
        lines += ["", *_counts_table(diff.kinds)]
        lines += ["", *_changes_table(diff.changes, wide=wide)]
        unlisted = diff.created + diff.deleted + diff.changed - len(diff.changes)
        if unlisted:
            lines.append(f"... and {unlisted} more (--all shows them)")
    else:
        lines += ["", "No differences."]
    if diff.routine:
        routine = count(diff.routine, "routine change")
        lines += ["", *wrap_to_terminal(f"Not shown: {routine} to Leases and Events (use --all).", 2)]
    return "\n".join(lines)
