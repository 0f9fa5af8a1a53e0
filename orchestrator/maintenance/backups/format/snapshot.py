"""Read and verify etcd snapshots without etcd or its tools.

A snapshot is a bbolt database, followed by its SHA-256. Source: etcd `client/v3/snapshot` (`snapshot save`): the size
of the database is a multiple of 512 bytes. `etcdutl snapshot restore` checks the SHA-256, `snapshot status` does not.

The trailer is that SHA-256. A `Walk` reads each page at most once, so every pass over the file needs a new one.
"""

from __future__ import annotations

import contextlib
import hashlib
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from types import MappingProxyType
from typing import BinaryIO

import msgspec

from orchestrator.errors import SnapshotInvalid
from orchestrator.formats.decoding import decoder
from orchestrator.maintenance.backups.format import bbolt, mvcc
from orchestrator.maintenance.backups.format.bbolt import Bucket, Source, Walk
from orchestrator.maintenance.backups.format.mvcc import KeyValue
from orchestrator.maintenance.etcd.members import Member

#: The bucket `meta`: key -> the number of its page (for error messages), and its value.
_Meta = Mapping[bytes, tuple[int, bytes]]

TRAILER_BYTES = 32
SECTOR_BYTES = 512
#: For small buckets, where etcd has a few rows.
MAX_ROWS = 1024
MAX_ROW_BYTES = 1 << 16

_CHUNK_BYTES = 1 << 20
_ALARMS = {1: "NOSPACE", 2: "CORRUPT"}
_MEMBER_ID = re.compile(rb"[0-9a-f]{1,16}")
# tags of etcdserverpb.AlarmMember
_ALARM_MEMBER = 0x08
_ALARM_KIND = 0x10


class Peer(msgspec.Struct, frozen=True, kw_only=True):
    """An etcd member at the time the snapshot was taken. `id` is in hex, as etcd prints it."""

    id: str
    name: str
    peer_urls: tuple[str, ...]
    client_urls: tuple[str, ...] = ()


@dataclass(frozen=True, slots=True)
class Snapshot:
    size_bytes: int  # of the whole file, as is `sha256`
    sha256: str
    revision: int  # the revision of an etcd that starts from the snapshot
    compact_revision: int  # 0 if nothing was compacted
    keys: int
    #: `/registry/RESOURCE` or `/registry/GROUP/RESOURCE` -> live keys; `mvcc.OTHER` for the rest.
    prefixes: Mapping[str, int]
    storage: str  # the version of the data, such as `3.6.0`; "" before etcd 3.6
    term: int  # of the last raft entry that was applied; 0 before etcd 3.5
    consistent_index: int  # of that entry
    members: tuple[Peer, ...]  # sorted by id
    alarms: tuple[str, ...]  # as text, such as `NOSPACE on member 8e9e05c52164694d`
    leases: int

    @property
    def data_version(self) -> str:
        """The version of the data, also for an etcd that does not record it."""
        return self.storage or ("3.5.0" if self.term else "3.4.0")


class _Attributes(msgspec.Struct, rename="camel"):
    """A row of the bucket `members`. Source: etcd `membership.Member`."""

    name: str = ""
    peer_urls: tuple[str, ...] | None = msgspec.field(default=None, name="peerURLs")
    is_learner: bool = False


def examine(file: Path | BinaryIO, *, has_checksum: bool = True) -> Snapshot:
    """Verify a snapshot: compare the checksum of all bytes, and read every page in use.

    Args:
        file: A path, or a file object that can seek.
        has_checksum: False for a copy of `member/snap/db`, such as kubeadm makes. It has no checksum, so damage may go
            unnoticed, and it lacks whatever is only in the write-ahead log.
    """
    with bbolt.open_source(file) as source:
        size_bytes = _database_bytes(source, has_checksum=has_checksum)
        sha256 = _verify_checksum(source, size_bytes)
        walk = bbolt.Walk(source, size_bytes)
        buckets = _buckets(walk, source)
        counter = mvcc.KeyCounter()
        for leaf in walk.leaves(buckets.pop(b"key")):
            counter.add(walk, leaf)
        meta = {key: (page, value) for page, key, value in _rows(walk, buckets.pop(b"meta"))}
        members = _members(walk, buckets.pop(b"members", None))
        alarms = _alarms(walk, buckets.pop(b"alarm", None))
        # Counting the remaining buckets also checks all their pages.
        counts = {name: sum(len(leaf.pairs) for leaf in walk.leaves(bucket)) for name, bucket in buckets.items()}
        finished = _compacted_revision(walk, meta, b"finishedCompactRev")
        scheduled = _compacted_revision(walk, meta, b"scheduledCompactRev")
        prefixes = counter.prefixes()
        return Snapshot(
            size_bytes=source.size_bytes,
            sha256=sha256,
            # Source: etcd `mvcc/kvstore.go`, `restore`: the last record may have been compacted away (#17780).
            revision=max(1, counter.revision, finished, scheduled),
            compact_revision=max(finished, scheduled),  # etcd completes a scheduled compaction at its start
            keys=sum(prefixes.values()),
            prefixes=MappingProxyType(prefixes),
            storage=_meta_text(meta, b"storageVersion"),
            term=_meta_number(walk, meta, b"term"),
            consistent_index=_meta_number(walk, meta, b"consistent_index"),
            members=tuple(Peer(id=f"{m.id:x}", name=m.name, peer_urls=m.peer_urls) for m in members),
            alarms=alarms,
            leases=counts.get(b"lease", 0),
        )


def is_intact(file: Path | BinaryIO) -> bool:
    """Compare the checksum of a snapshot only. `examine` also reads the contents."""
    with contextlib.suppress(SnapshotInvalid), bbolt.open_source(file) as source:
        size_bytes = _database_bytes(source, has_checksum=True)
        _verify_checksum(source, size_bytes)
        return size_bytes > 0
    return False


def entries(file: Path | BinaryIO, *, has_checksum: bool = True, prefix: bytes = b"") -> Iterator[KeyValue]:
    """Return the live keys that begin with `prefix`, in the order of their last change.

    The bucket of keys is read twice, one page at a time. Checksums are not compared: see `examine`, which has the same
    arguments. The file is open until the iterator ends or is closed.
    """
    with bbolt.open_source(file) as source:
        size_bytes = _database_bytes(source, has_checksum=has_checksum)
        first = bbolt.Walk(source, size_bytes)
        second = bbolt.Walk(source, size_bytes)
        is_newest = mvcc.newest_record_mask(first, _buckets(first, source)[b"key"], prefix)
        yield from mvcc.live(second, _buckets(second, source)[b"key"], is_newest)


def has_record(file: Path, key: bytes, *, has_checksum: bool = True) -> bool:
    """Return whether any revision has this key, even if it was deleted later. This is quick for old keys."""
    with bbolt.open_source(file) as source:
        walk = bbolt.Walk(source, _database_bytes(source, has_checksum=has_checksum))
        return mvcc.has_record(walk, _buckets(walk, source)[b"key"], key)


def read_membership_buckets(source: Source) -> tuple[tuple[Member, ...], frozenset[int]]:
    """Return the members that a database lists, and the IDs that it lists as removed. No keys are read."""
    walk = bbolt.Walk(source, source.size_bytes)
    buckets = _buckets(walk, source)
    removed_ids = frozenset(
        _member_id(walk, page, key) for page, key, _ in _rows(walk, buckets.get(b"members_removed"))
    )
    return _members(walk, buckets.get(b"members")), removed_ids


# ---- the file -------------------------------------------------------------------------------------------------


def _database_bytes(source: Source, *, has_checksum: bool) -> int:
    """Return the file's size without the trailing SHA-256. Raise if the size contradicts `has_checksum`."""
    rest = source.size_bytes % SECTOR_BYTES
    if rest == (TRAILER_BYTES if has_checksum else 0):
        return source.size_bytes - rest
    size = f"has {source.size_bytes} bytes"
    if rest == 0:
        raise SnapshotInvalid(
            f"{source.name} {size} and no trailing SHA-256: it is a copy of member/snap/db, or truncated",
            remedy="if it is such a copy, add --skip-hash-check",
            with_flags=("--skip-hash-check",),
        )
    if rest == TRAILER_BYTES:
        raise SnapshotInvalid(
            f"{source.name} {size} and a trailing SHA-256: it is a snapshot, not a copy of a database",
            remedy="omit --skip-hash-check",
        )
    raise source.invalid(f"{size}, an invalid size for a snapshot: it is truncated, or has extra data at the end")


def _verify_checksum(source: Source, size_bytes: int) -> str:
    """Compare the SHA-256 of the database with the one at the end. Return that of the whole file."""
    digest = hashlib.sha256()
    for offset in range(0, size_bytes, _CHUNK_BYTES):
        digest.update(source.read(offset, min(_CHUNK_BYTES, size_bytes - offset)))
    trailer = source.read(size_bytes, source.size_bytes - size_bytes)
    if trailer and trailer != digest.digest():
        raise source.invalid(f"fails its checksum: SHA-256 {digest.hexdigest()}, expected {trailer.hex()}")
    digest.update(trailer)
    return digest.hexdigest()


def _buckets(walk: Walk, source: Source) -> dict[bytes, Bucket]:
    buckets = walk.buckets()
    if missing := [name for name in ("key", "meta") if name.encode() not in buckets]:
        raise source.invalid(f"is not an etcd database: it has no bucket {' or '.join(missing)}")
    return buckets


# ---- buckets --------------------------------------------------------------------------------------------------


def _rows(walk: Walk, bucket: Bucket | None) -> Iterator[tuple[int, bytes, bytes]]:
    """Return page, key and value of all pairs of a small bucket; nothing for None."""
    if bucket is None:
        return
    rows = 0
    for leaf in walk.leaves(bucket):
        for _, key, start, stop in leaf.pairs:
            rows += 1
            if rows > MAX_ROWS or stop - start > MAX_ROW_BYTES:
                name = bucket.name.decode(errors="backslashreplace")
                raise walk.invalid(
                    leaf.number, f"has row {rows} of bucket {name} with {stop - start} bytes, over the limit"
                )
            yield leaf.number, key, leaf.body[start:stop]


def _members(walk: Walk, bucket: Bucket | None) -> tuple[Member, ...]:
    members = []
    for page, key, value in _rows(walk, bucket):
        try:
            row = decoder(_Attributes).decode(value)
        except (msgspec.MsgspecError, UnicodeDecodeError, RecursionError) as err:
            raise walk.invalid(page, f"has a damaged member {key[:32]!r}: {err}") from err
        members.append(Member(_member_id(walk, page, key), row.name, row.peer_urls or (), learner=row.is_learner))
    return tuple(sorted(members, key=lambda member: member.id))


def _member_id(walk: Walk, page: int, key: bytes) -> int:
    if not _MEMBER_ID.fullmatch(key):
        raise walk.invalid(page, f"has a member with id {key[:32]!r}")
    return int(key, 16)


def _alarms(walk: Walk, bucket: Bucket | None) -> tuple[str, ...]:
    """Return the alarms as text. Source: etcd `schema/alarm.go`: each is a key, with an empty value."""
    alarms = []
    for page, key, _ in _rows(walk, bucket):
        try:
            parts = {tag: value for tag, value, _ in mvcc.fields(key, 0, len(key))}
        except ValueError as err:
            raise walk.invalid(page, f"has a damaged alarm {key[:32].hex()}: {err}") from err
        kind = parts.get(_ALARM_KIND, 0)
        alarms.append(f"{_ALARMS.get(kind, f'alarm {kind}')} on member {parts.get(_ALARM_MEMBER, 0):x}")
    return tuple(sorted(alarms))


def _compacted_revision(walk: Walk, meta: _Meta, key: bytes) -> int:
    if key not in meta:
        return 0
    page, value = meta[key]
    try:
        return mvcc.parse_revision(value) if value else 0
    except ValueError as err:
        raise walk.invalid(page, f"has a damaged {key.decode()}: {err}") from err


def _meta_text(meta: _Meta, key: bytes) -> str:
    if key not in meta:
        return ""
    _page, value = meta[key]
    return value.decode(errors="backslashreplace")


def _meta_number(walk: Walk, meta: _Meta, key: bytes) -> int:
    if key not in meta:
        return 0
    page, value = meta[key]
    if len(value) != 8:
        raise walk.invalid(page, f"has {len(value)} bytes for {key.decode()} instead of 8")
    return int.from_bytes(value, "big")
