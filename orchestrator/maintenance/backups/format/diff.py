"""Compare two snapshots, or a snapshot with a running etcd, and summarize what a restore changed."""

from __future__ import annotations

import contextlib
import sqlite3
from collections import Counter
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import NamedTuple

import msgspec

from orchestrator.errors import BackupError, FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.backups.format.contents import OTHER, Key, find_root, parse_key
from orchestrator.maintenance.backups.format.snapshot import entries
from orchestrator.messages import suggest

#: Key, revision, and a hash of the value; None if values are not compared.
_Rows = Iterable[tuple[bytes, int, int | None]]

_ROUTINE = frozenset({"Event", "MasterLease", "PeerServerLease"})
#: The Lease that runs of this tool hold.
_OWN_LOCK = ("kube-system", "kube-orchestrator")
_CACHE_KIB = 65536


class Change(msgspec.Struct, frozen=True, gc=False):
    """An object that differs, with its revision before and after; 0 where it does not exist."""

    key: Key
    before: int
    after: int

    @property
    def action(self) -> str:
        """`created`, `deleted` or `changed`."""
        if not self.before:
            return "created"
        return "changed" if self.after else "deleted"

    @property
    def routine(self) -> bool:
        """The change happens in any cluster all the time: renewed Leases, new and expired Events.

        A Lease that was created or deleted is not routine, because it points to a node or a leader (except our lock).
        Source: the API server keeps Events for an hour (`--event-ttl`), and notes its compactions in `compact_rev_key`.
        """
        if self.key.kind == "Lease":
            return self.action == "changed" or (self.key.namespace, self.key.name) == _OWN_LOCK
        return self.key.kind in _ROUTINE or (self.key.kind, self.key.name) == (OTHER, "compact_rev_key")


# ---- compare --------------------------------------------------------------------------------------------------


#: One row for each key. `before` and `after` are its revisions; 0 if that side lacks the key.
#: A key counts as changed unless both sides have it, and agree.
_CREATE_TABLE = (
    "CREATE TABLE object (key BLOB PRIMARY KEY, before DEFAULT 0, after DEFAULT 0, value_hash,"
    " changed DEFAULT 1) WITHOUT ROWID"
)
#: `max(1, ?)` keeps a key that exists from looking absent.
_INSERT_OLD = "INSERT INTO object (key, before, value_hash) VALUES (?, max(1, ?), ?)"
#: SQLite before 3.35, as in RHEL 9, requires the `(key)`.
_MERGE_NEW = (
    "INSERT INTO object (key, after, value_hash) VALUES (?, max(1, ?), ?)"
    " ON CONFLICT (key) DO UPDATE SET after = excluded.after, changed = {changed_if}"
)
#: The conditions for `changed_if`. `excluded` is SQLite's name for the new row.
_VALUE_DIFFERS = "excluded.value_hash != value_hash"
_REVISION_INCREASED = "excluded.after > before"
_SELECT_CHANGED = "SELECT key, before, after FROM object WHERE changed ORDER BY sort_key(key), key"


def compare(before: Path, after: Path, *, has_checksum: bool = True) -> Iterator[Change]:
    """Compare two snapshots. Return the changes by kind, namespace and name.

    Values are compared, not revisions: after a restore, two values may have the same revision. The values are compared
    by their hash, which has a random key in each process. Checksums are not verified. `has_checksum` is False if
    `after` is a copy of `member/snap/db`, which does not end with a SHA-256.
    """
    old = ((entry.key, entry.mod_revision, hash(entry.value)) for entry in entries(before))
    new = ((entry.key, entry.mod_revision, hash(entry.value)) for entry in entries(after, has_checksum=has_checksum))
    return _changes(old, new, changed_if=_VALUE_DIFFERS, root=find_root(before))


def compare_live(before: Path, live: Iterable[LiveKey]) -> Iterator[Change]:
    """Compare a snapshot with the keys of a running etcd, like `compare`.

    The values of a running etcd are not read: a key has changed if its revision is higher than in the snapshot. Only
    keys that begin with `/` are compared.
    """
    old = ((entry.key, entry.mod_revision, None) for entry in entries(before, prefix=b"/"))
    new = ((entry.key, entry.mod_revision, None) for entry in live)
    return _changes(old, new, changed_if=_REVISION_INCREASED, root=find_root(before))


def _changes(old: _Rows, new: _Rows, changed_if: str, root: str) -> Iterator[Change]:
    """Compare the keys in a database on disk, because their number is unbounded."""
    try:
        # Source: SQLite: a database without a name becomes a file in `$TMPDIR` or `/var/tmp` once it outgrows its
        # cache. Nobody else can open it.
        with contextlib.closing(sqlite3.connect("")) as database:
            database.create_function("sort_key", 1, lambda key: _sort_key(key, root), deterministic=True)
            database.execute(f"PRAGMA cache_size = -{_CACHE_KIB}")
            database.execute(_CREATE_TABLE)
            database.executemany(_INSERT_OLD, old)
            database.executemany(_MERGE_NEW.format(changed_if=changed_if), new)
            for key, before, after in database.execute(_SELECT_CHANGED):
                yield Change(parse_key(key, root), before, after)
    except sqlite3.Error as err:
        raise BackupError(
            f"cannot compare the keys on disk: {err}", remedy="free up space in /var/tmp, or set TMPDIR to another disk"
        ) from err


def _sort_key(key: bytes, root: str) -> str:
    """Order keys by kind, namespace and name. The separator sorts before every printable character."""
    parsed = parse_key(key, root)
    return f"{parsed.kind}\1{parsed.namespace}\1{parsed.name}"


# ---- a running etcd -------------------------------------------------------------------------------------------


class LiveKey(msgspec.Struct, frozen=True, gc=False):
    key: bytes
    mod_revision: int = 0


class Live(msgspec.Struct, frozen=True):
    """The keys of a running etcd at a revision."""

    revision: int
    keys: tuple[LiveKey, ...]


class _Header(msgspec.Struct):
    revision: int


class _RangeResponse(msgspec.Struct):
    header: _Header
    kvs: tuple[LiveKey, ...] = ()
    more: bool = False


def parse_live(lines: Iterable[str]) -> Live:
    """Parse the output of `etcdctl get / --prefix --keys-only -w json`."""
    # Source: etcd 3.6 and 3.7 (`RangeResponse`): one line; keys in base64; the server leaves the values out.
    try:
        response = decoder(_RangeResponse).decode("".join(lines))
    except (msgspec.MsgspecError, UnicodeError) as err:
        raise FactUnreadable(
            f"cannot parse etcd's list of keys: {err}",
            remedy=f"check its health: {suggest.orchestrator('etcd status')}",
        ) from err
    if response.more:
        raise FactUnreadable(
            f"etcd returned only the first {len(response.kvs)} keys",
            remedy=f"take a new snapshot: {suggest.orchestrator('etcd backup')}\n"
            f"then compare the two: {suggest.orchestrator('etcd diff BEFORE last')}",
        )
    return Live(response.header.revision, response.kvs)


# ---- the summary of a restore ---------------------------------------------------------------------------------

#: What happened to objects: deleted by the restore, brought back by it, or changed.
LOST = "lost"
BACK = "back"
DIFFERENT = "different"
_OUTCOME_OF_ACTION = {"deleted": LOST, "created": BACK, "changed": DIFFERENT}
#: The number of names that are kept for each kind in each namespace.
_NAMES_PER_GROUP = 5
#: The number of names that are kept for nodes and volumes, which are checked one by one.
MAX_NAMES = 200
#: Changes to these are routine, because kubelets and controllers keep writing them. Losing or regaining one is not.
_ALWAYS_CHANGING = frozenset({"Node", "Pod", "Endpoints", "EndpointSlice"})


class ChangeGroup(msgspec.Struct, frozen=True, kw_only=True):
    """Objects of one kind and namespace with the same outcome."""

    outcome: str = msgspec.field(name="fate")  # `LOST`, `BACK` or `DIFFERENT`
    kind: str
    namespace: str  # "" without one
    objects: int
    names: tuple[str, ...]  # the first few names


class RestoreDiff(msgspec.Struct, frozen=True, kw_only=True):
    """What a restore changed."""

    before: str = ""  # the snapshot of the old state; "" without one
    before_revision: int = 0
    unknown: str = ""  # why the old state is not known; "" if it is
    groups: tuple[ChangeGroup, ...] = ()  # sorted by outcome, kind and namespace
    routine: int = 0  # the number of routine changes, which are in no group
    #: Outcome -> nodes that only one state has; `volumes`: the same for PersistentVolumes.
    nodes: dict[str, tuple[str, ...]] = {}
    volumes: dict[str, tuple[str, ...]] = {}

    def total(self, outcome: str) -> int:
        return sum(group.objects for group in self.groups if group.outcome == outcome)


class _GroupKey(NamedTuple):
    outcome: str
    kind: str
    namespace: str


def summarize(changes: Iterable[Change], before: str, revision: int) -> RestoreDiff:
    """Count the changes from the old state to the restored one.

    `before` and `revision` identify the snapshot of the old state.
    """
    counts: Counter[_GroupKey] = Counter()
    example_names: dict[_GroupKey, list[str]] = {}
    nodes: dict[str, tuple[str, ...]] = {}
    volumes: dict[str, tuple[str, ...]] = {}
    routine = 0
    for change in changes:
        kind = change.key.kind
        outcome = _OUTCOME_OF_ACTION[change.action]
        is_routine_update = outcome == DIFFERENT and kind in _ALWAYS_CHANGING
        # Unlike a diff, the summary also counts created and deleted Leases as routine.
        if change.routine or kind == "Lease" or is_routine_update:
            routine += 1
            continue
        group = _GroupKey(outcome, kind, change.key.namespace)
        counts[group] += 1
        if counts[group] <= _NAMES_PER_GROUP:
            example_names.setdefault(group, []).append(change.key.name)
        if kind == "Node":
            _record_if_lost_or_back(nodes, outcome, change.key.name)
        elif kind == "PersistentVolume":
            _record_if_lost_or_back(volumes, outcome, change.key.name)
    groups = _sorted_groups(counts, example_names)
    return RestoreDiff(
        before=before, before_revision=revision, groups=groups, routine=routine, nodes=nodes, volumes=volumes
    )


def _record_if_lost_or_back(names_by_outcome: dict[str, tuple[str, ...]], outcome: str, name: str) -> None:
    names = names_by_outcome.get(outcome, ())
    if outcome in (LOST, BACK) and len(names) < MAX_NAMES:
        names_by_outcome[outcome] = (*names, name)


def _sorted_groups(counts: Counter[_GroupKey], example_names: dict[_GroupKey, list[str]]) -> tuple[ChangeGroup, ...]:
    groups = [
        ChangeGroup(
            outcome=key.outcome, kind=key.kind, namespace=key.namespace, objects=count, names=tuple(example_names[key])
        )
        for key, count in counts.items()
    ]
    order = (LOST, BACK, DIFFERENT)
    return tuple(sorted(groups, key=lambda group: (order.index(group.outcome), group.kind, group.namespace)))


def encode(summary: RestoreDiff) -> bytes:
    return msgspec.json.encode(summary)


def decode(text: bytes, path: str) -> RestoreDiff:
    try:
        return decoder(RestoreDiff).decode(text)
    except msgspec.MsgspecError as err:
        raise FactUnreadable(
            f"cannot read {path}: {err}",
            remedy=f"delete it, and compare the snapshots: {suggest.orchestrator('etcd diff BEFORE AFTER')}",
        ) from err
