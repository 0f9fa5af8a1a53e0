"""Read etcd's keys: the database has one record for each change of a key, and the last one is the live one.

The bucket named `key` maps each revision to a record, which contains the client's key and value. To find the last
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
from orchestrator.maintenance.backups.format.bbolt import Bucket, Leaf, Walk

OTHER = "(other)"
#: Further prefixes are counted as other. Kubernetes has one for each kind.
MAX_PREFIXES = 8192
MAX_PREFIX_BYTES = 512
#: Per message. etcd's messages have at most six; unlimited fields could exhaust memory.
MAX_FIELDS = 64

#: Offsets in a stored revision: the main part, `_`, the sub part, and an optional mark.
_MAIN_AT = 0
_SEPARATOR_AT = 8
_SUB_AT = 9
_MARK_AT = 17
_REVISION_BYTES = 17
_TOMBSTONE_BYTES = 18
_SEPARATOR = ord("_")
_TOMBSTONE_MARK = ord("t")  # follows the revision of a record that deletes a key
#: Hashes are split into this many arrays, so that only one of them at a time has to be expanded into a dict.
_SHARDS = 256
#: Reserved prefix IDs: for deleted keys, and for keys that are counted as `OTHER`.
_DELETED_ID = 0
_OTHER_ID = 1
_FIRST_PREFIX_ID = 2
#: Tags of mvccpb.KeyValue.
_KEY = 0x0A
_MOD_REVISION = 0x18
_VALUE = 0x2A
#: Wire types of protobuf.
_VARINT = 0
_LENGTH_DELIMITED = 2
_FIXED_LENGTHS = {1: 8, 5: 4}  # wire type -> length in bytes
_TRUNCATED_FIELD = "a field that goes beyond its end"


class KeyValue(msgspec.Struct, frozen=True, gc=False):
    """A live key."""

    key: bytes
    value: bytes
    mod_revision: int


def parse_revision(revision: bytes) -> int:
    """Validate a stored revision, and return its main part. etcd writes 8 bytes, `_` and 8 bytes of the sub part."""
    # Both parts are signed, so a first byte above 0x7F would make them negative.
    if (
        len(revision) not in {_REVISION_BYTES, _TOMBSTONE_BYTES}
        or revision[_SEPARATOR_AT] != _SEPARATOR
        or revision[_MAIN_AT] > 0x7F
        or revision[_SUB_AT] > 0x7F
    ):
        raise ValueError(f"{revision[:32].hex()} is not a revision")
    if len(revision) == _TOMBSTONE_BYTES and revision[_MARK_AT] != _TOMBSTONE_MARK:
        raise ValueError(f"{revision.hex()} is a revision with an unknown mark")
    return int.from_bytes(revision[:_SEPARATOR_AT], "big")


def fields(body: bytes, offset: int, stop: int) -> list[tuple[int, int, int]]:
    """Parse the fields of a protobuf message, without those of fixed length.

    A tag combines a field's number and wire type. Fields are plain triples for speed:
    - length-delimited: (tag, start, end) of its content in `body`.
    - varint: (tag, value, value).
    """
    parsed: list[tuple[int, int, int]] = []
    try:
        # Most varints have one byte. Reading those inline saves a function call for each field of each record.
        while offset < stop and len(parsed) <= MAX_FIELDS:
            tag, offset = _varint(body, offset) if body[offset] > 0x7F else (body[offset], offset + 1)
            wire_type = tag & 7
            if wire_type == _LENGTH_DELIMITED:
                length, offset = _varint(body, offset) if body[offset] > 0x7F else (body[offset], offset + 1)
                parsed.append((tag, offset, offset + length))
                offset += length
            elif wire_type == _VARINT:
                value, offset = _varint(body, offset) if body[offset] > 0x7F else (body[offset], offset + 1)
                parsed.append((tag, value, value))
            elif wire_type in _FIXED_LENGTHS:
                offset += _FIXED_LENGTHS[wire_type]
            else:
                raise ValueError(f"a field of kind {wire_type}")
    except IndexError:
        raise ValueError(_TRUNCATED_FIELD) from None
    if offset > stop:
        raise ValueError(_TRUNCATED_FIELD)
    if len(parsed) > MAX_FIELDS:
        raise ValueError(f"more than {MAX_FIELDS} fields")
    return parsed


def _varint(body: bytes, offset: int) -> tuple[int, int]:
    """Return the variable-length integer at `offset`, and the offset after it."""
    value = shift = 0
    while True:
        byte = body[offset]
        offset += 1
        value |= (byte & 0x7F) << shift
        if byte < 0x80:
            return value & 0xFFFFFFFFFFFFFFFF, offset
        shift += 7
        if shift > 63:
            raise ValueError("a number of more than ten bytes")


def _client_key(body: bytes, offset: int, stop: int) -> bytes:
    """Return the client's key in a record; b"" in the record that `--bump-revision` writes, which no client can see."""
    # Source: etcd `etcdutl/snapshot/v3_snapshot.go`, `unsafeBumpBucketsRevision`: an empty value.
    for tag, start, end in fields(body, offset, stop):
        if tag == _KEY:
            return body[start:end]
    return b""


def _damaged(walk: Walk, leaf: Leaf, revision: bytes, why: ValueError) -> SnapshotInvalid:
    return walk.invalid(leaf.number, f"has a damaged record {revision[:_TOMBSTONE_BYTES].hex()}: {why}")


class KeyCounter:
    """Counts live keys by prefix. Records are added oldest first; `revision` is that of the last one."""

    def __init__(self) -> None:
        self.revision = 0
        self._id_by_prefix: dict[bytes, int] = {}
        # `_hashes[shard][i]` and `_prefix_ids[shard][i]` describe one record. All records of a key share a shard.
        self._hashes = [array("q") for _ in range(_SHARDS)]
        self._prefix_ids = [array("H") for _ in range(_SHARDS)]

    def add(self, walk: Walk, leaf: Leaf) -> None:
        # Local names are faster than attributes, and the loop runs for each of millions of records.
        hashes = self._hashes
        prefix_ids = self._prefix_ids
        id_by_prefix = self._id_by_prefix
        body = leaf.body
        for _, revision, start, stop in leaf.pairs:
            try:
                self.revision = parse_revision(revision)
                key = _client_key(body, start, stop)
            except ValueError as err:
                raise _damaged(walk, leaf, revision, err) from err
            if not key:
                continue
            key_hash = hash(key)
            shard = key_hash % _SHARDS
            hashes[shard].append(key_hash)
            if len(revision) == _TOMBSTONE_BYTES:
                prefix_ids[shard].append(_DELETED_ID)
                continue
            prefix = prefix_of(key)
            prefix_ids[shard].append(id_by_prefix.get(prefix) or self._assign_id(prefix))

    def prefixes(self) -> dict[str, int]:
        """Return the number of live keys under each prefix. Keys without a prefix are under `OTHER`."""
        totals: Counter[int] = Counter()
        for hashes, prefix_ids in zip(self._hashes, self._prefix_ids, strict=True):
            prefix_id_by_hash = dict(zip(hashes, prefix_ids, strict=True))  # later records win
            totals.update(prefix_id_by_hash.values())
        names = {number: prefix.decode(errors="backslashreplace") for prefix, number in self._id_by_prefix.items()}
        names[_OTHER_ID] = OTHER
        live: Counter[str] = Counter()
        for number, count in totals.items():
            if number != _DELETED_ID:
                live[names[number]] += count
        return dict(sorted(live.items()))

    def _assign_id(self, prefix: bytes) -> int:
        if not prefix or len(self._id_by_prefix) >= MAX_PREFIXES:
            return _OTHER_ID
        new_id = _FIRST_PREFIX_ID + len(self._id_by_prefix)
        self._id_by_prefix[prefix] = new_id
        return new_id


def prefix_of(key: bytes) -> bytes:
    """Return `/registry/RESOURCE` or `/registry/GROUP/RESOURCE` of a key; b"" if it begins with neither."""
    # The parts are b"", the root, and then a resource or a group. Only a group has a dot.
    parts = key.split(b"/", 4)
    if len(parts) < 3 or parts[0]:  # too short, or without a leading slash
        return b""
    has_group = b"." in parts[2]
    depth = 4 if has_group else 3
    prefix = b"/".join(parts[:depth])
    return prefix if len(prefix) <= MAX_PREFIX_BYTES else b""


def has_record(walk: Walk, bucket: Bucket, key: bytes) -> bool:
    """Return whether any revision has this key. Stop reading at the first one."""
    for leaf in walk.leaves(bucket):
        for _, revision, start, stop in leaf.pairs:
            try:
                if _client_key(leaf.body, start, stop) == key:
                    return True
            except ValueError as err:
                raise _damaged(walk, leaf, revision, err) from err
    return False


def newest_record_mask(walk: Walk, bucket: Bucket, prefix: bytes) -> bytearray:
    """Return a mask over all records: 1 where a record is the newest of its key, and the key begins with `prefix`."""
    # `hashes[shard][i]` is the key of a record, and `indexes[shard][i]` is that record's position in the bucket.
    hashes = [array("q") for _ in range(_SHARDS)]
    indexes = [array("I") for _ in range(_SHARDS)]
    index = 0
    for leaf in walk.leaves(bucket):
        for _, revision, start, stop in leaf.pairs:
            try:
                parse_revision(revision)
                key = _client_key(leaf.body, start, stop)
            except ValueError as err:
                raise _damaged(walk, leaf, revision, err) from err
            if key and key.startswith(prefix):
                key_hash = hash(key)
                shard = key_hash % _SHARDS
                hashes[shard].append(key_hash)
                indexes[shard].append(index)
            index += 1
    is_newest = bytearray(index)
    for shard in range(_SHARDS):
        newest_by_hash = dict(zip(hashes[shard], indexes[shard], strict=True))  # later records win
        for newest_index in newest_by_hash.values():
            is_newest[newest_index] = 1
    return is_newest


def live(walk: Walk, bucket: Bucket, is_newest: bytearray) -> Iterator[KeyValue]:
    """Return the live keys: the records that `newest_record_mask` has marked, without those that delete a key."""
    index = 0
    for leaf in walk.leaves(bucket):
        if index + len(leaf.pairs) > len(is_newest):
            raise walk.invalid(
                leaf.number, "has records that were not there before: the file changed while it was being read"
            )
        for _, revision, start, stop in leaf.pairs:
            if is_newest[index] and len(revision) == _REVISION_BYTES:  # a tombstone is one byte longer
                try:
                    yield _entry(leaf.body, start, stop)
                except ValueError as err:
                    raise _damaged(walk, leaf, revision, err) from err
            index += 1


def _entry(body: bytes, offset: int, stop: int) -> KeyValue:
    by_tag = {tag: (start, end) for tag, start, end in fields(body, offset, stop)}
    key_start, key_end = by_tag.get(_KEY, (0, 0))
    value_start, value_end = by_tag.get(_VALUE, (0, 0))
    mod_revision, _ = by_tag.get(_MOD_REVISION, (0, 0))  # a varint holds its value, not offsets
    return KeyValue(body[key_start:key_end], body[value_start:value_end], signed(mod_revision))


def signed(number: int) -> int:
    """Convert a uint64 of protobuf to the int64 that it represents."""
    return number - (1 << 64) if number >> 63 else number
