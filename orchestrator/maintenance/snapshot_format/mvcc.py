"""Read etcd's keys: the database has one record for each change of a key, and the last one is the live one.

In the bucket `key`, a record is stored under its revision, and has the key that a client knows inside. To find the last
record of each key, keys are replaced by 64-bit hashes, which takes about ten bytes of memory per record. Two live keys
collide in about one of ten million databases of two million keys.

Source: etcd 3.5 to 3.7, `server/storage/mvcc`: `revision.go`, `kvstore.go` (`restore`); `api/mvccpb/kv.proto`.
"""

from __future__ import annotations

from array import array
from collections import Counter
from collections.abc import Iterator

import msgspec

from orchestrator.errors import SnapshotInvalid
from orchestrator.maintenance.snapshot_format.bbolt import Bucket, Leaf, Walk

OTHER = "(other)"
#: Further prefixes are counted as other. Kubernetes has one for each kind.
MAX_PREFIXES = 8192
MAX_PREFIX_BYTES = 512
#: Per message. etcd's messages have at most six; unlimited fields could exhaust memory.
MAX_FIELDS = 64

_REVISION_BYTES = 17
_TOMBSTONE_BYTES = 18
_PARTS = 256
_GONE, _OTHER = 0, 1
_KEY, _CHANGED, _VALUE = 0x0A, 0x18, 0x2A  # tags of mvccpb.KeyValue
_NUMBER, _CONTENT, _FIXED = 0, 2, {1: 8, 5: 4}  # wire types of protobuf, and the lengths of the fixed ones


class KeyValue(msgspec.Struct, frozen=True, gc=False):
    """A live key."""

    key: bytes
    value: bytes
    mod_revision: int


def main_revision(key: bytes) -> int:
    """Return the main part of a revision, which etcd writes as 8 bytes, `_` and 8 bytes of the sub part."""
    if len(key) not in {_REVISION_BYTES, _TOMBSTONE_BYTES} or key[8] != 0x5F or key[0] > 0x7F or key[9] > 0x7F:
        raise ValueError(f"{key[:32].hex()} is not a revision")
    if len(key) == _TOMBSTONE_BYTES and key[17] != 0x74:
        raise ValueError(f"{key.hex()} is a revision with an unknown mark")
    return int.from_bytes(key[:8], "big")


def fields(body: bytes, at: int, stop: int) -> list[tuple[int, int, int]]:
    """Parse the fields of a protobuf message, without those of fixed length.

    Return for each field the tag (number and wire type), and where its content begins and ends; for a number its value,
    twice.
    """
    parsed: list[tuple[int, int, int]] = []
    try:
        while at < stop and len(parsed) <= MAX_FIELDS:
            tag, at = _varint(body, at) if body[at] > 0x7F else (body[at], at + 1)
            kind = tag & 7
            if kind in _FIXED:
                at += _FIXED[kind]
                continue
            if kind not in {_NUMBER, _CONTENT}:
                raise ValueError(f"a field of kind {kind}")
            value, at = _varint(body, at) if body[at] > 0x7F else (body[at], at + 1)
            if kind == _CONTENT:
                parsed.append((tag, at, at + value))
                at += value
            else:
                parsed.append((tag, value, value))
    except IndexError:
        at = stop + 1
    if at > stop:
        raise ValueError("a field that goes beyond its end")
    if len(parsed) > MAX_FIELDS:
        raise ValueError(f"more than {MAX_FIELDS} fields")
    return parsed


def _varint(body: bytes, at: int) -> tuple[int, int]:
    value = shift = 0
    while True:
        byte = body[at]
        at += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & 0xFFFFFFFFFFFFFFFF, at
        shift += 7
        if shift > 63:
            raise ValueError("a number of more than ten bytes")


def _key(body: bytes, at: int, stop: int) -> bytes:
    """Return the client's key in a record; b"" in the record that `--bump-revision` writes, which no client can see."""
    # Source: etcd `etcdutl/snapshot/v3_snapshot.go`, `unsafeBumpBucketsRevision`: an empty value.
    for tag, start, end in fields(body, at, stop):
        if tag == _KEY:
            return body[start:end]
    return b""


def _damaged(walk: Walk, leaf: Leaf, revision: bytes, why: ValueError) -> SnapshotInvalid:
    return walk.invalid(leaf.number, f"has a damaged record {revision[:_TOMBSTONE_BYTES].hex()}: {why}")


class KeyCounter:
    """Counts live keys by prefix. Records are added oldest first; `revision` is that of the last one."""

    def __init__(self) -> None:
        self.revision = 0
        self._ids: dict[bytes, int] = {}
        self._hashes = [array("q") for _ in range(_PARTS)]
        self._kinds = [array("H") for _ in range(_PARTS)]

    def add(self, walk: Walk, leaf: Leaf) -> None:
        hashes, kinds, ids, body = self._hashes, self._kinds, self._ids, leaf.body
        revision = b""
        for _, revision, start, stop in leaf.pairs:
            try:
                self.revision = main_revision(revision)
                key = _key(body, start, stop)
            except ValueError as err:
                raise _damaged(walk, leaf, revision, err) from err
            if not key:
                continue
            mark = hash(key)
            part = mark & (_PARTS - 1)
            hashes[part].append(mark)
            if len(revision) == _TOMBSTONE_BYTES:
                kinds[part].append(_GONE)
                continue
            prefix = prefix_of(key)
            kinds[part].append(ids.get(prefix) or self._id(prefix))

    def prefixes(self) -> dict[str, int]:
        """Return the number of live keys under each prefix. Keys without a prefix are under `OTHER`."""
        totals: Counter[int] = Counter()
        for hashes, kinds in zip(self._hashes, self._kinds, strict=True):
            totals.update(dict(zip(hashes, kinds, strict=True)).values())  # the last record of a key stays
        names = {number: prefix.decode(errors="backslashreplace") for prefix, number in self._ids.items()}
        names[_OTHER] = OTHER
        live: Counter[str] = Counter()
        for number, count in totals.items():
            if number != _GONE:
                live[names[number]] += count
        return dict(sorted(live.items()))

    def _id(self, prefix: bytes) -> int:
        if not prefix or len(self._ids) >= MAX_PREFIXES:
            return _OTHER
        return self._ids.setdefault(prefix, len(self._ids) + _OTHER + 1)


def prefix_of(key: bytes) -> bytes:
    """Return `/registry/RESOURCE` or `/registry/GROUP/RESOURCE` of a key; b"" if it begins with neither."""
    parts = key.split(b"/", 4)
    if len(parts) < 3 or parts[0]:
        return b""
    prefix = b"/".join(parts[: 4 if b"." in parts[2] else 3])
    return prefix if len(prefix) <= MAX_PREFIX_BYTES else b""


def last_records(walk: Walk, bucket: Bucket, prefix: bytes) -> bytearray:
    """Mark the last record of each key that begins with `prefix`: return a byte for each record, 1 for these."""
    hashes = [array("q") for _ in range(_PARTS)]
    indexes = [array("I") for _ in range(_PARTS)]
    index = 0
    for leaf in walk.leaves(bucket):
        for _, revision, start, stop in leaf.pairs:
            try:
                main_revision(revision)
                key = _key(leaf.body, start, stop)
            except ValueError as err:
                raise _damaged(walk, leaf, revision, err) from err
            if key and key.startswith(prefix):
                mark = hash(key)
                hashes[mark & (_PARTS - 1)].append(mark)
                indexes[mark & (_PARTS - 1)].append(index)
            index += 1
    last = bytearray(index)
    for part in range(_PARTS):
        for last_index in dict(zip(hashes[part], indexes[part], strict=True)).values():
            last[last_index] = 1
    return last


def live(walk: Walk, bucket: Bucket, last: bytearray) -> Iterator[KeyValue]:
    """Return the live keys: the records that `last` marks, without those that delete a key."""
    index = 0
    for leaf in walk.leaves(bucket):
        if index + len(leaf.pairs) > len(last):
            raise walk.invalid(
                leaf.number, "has records that were not there before: the file changed while it was being read"
            )
        for _, revision, start, stop in leaf.pairs:
            if last[index] and len(revision) == _REVISION_BYTES:
                try:
                    yield _entry(leaf.body, start, stop)
                except ValueError as err:
                    raise _damaged(walk, leaf, revision, err) from err
            index += 1


def _entry(body: bytes, at: int, stop: int) -> KeyValue:
    spans = {tag: (start, end) for tag, start, end in fields(body, at, stop)}
    key, value = (body[slice(*spans.get(tag, (0, 0)))] for tag in (_KEY, _VALUE))
    return KeyValue(key, value, signed(spans.get(_CHANGED, (0, 0))[0]))


def signed(number: int) -> int:
    """Convert a uint64 of protobuf to the int64 that it represents."""
    return number - (1 << 64) if number >> 63 else number
