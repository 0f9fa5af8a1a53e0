"""Estimate when a snapshot without a record was taken.

The confirmation of a restore shows the snapshot's age. That normally comes from its record, the .json file next to it,
which a snapshot from another tool lacks.
"""

from __future__ import annotations

from pathlib import Path

from orchestrator.maintenance.backups.format.contents import find_root, form_of
from orchestrator.maintenance.backups.format.mvcc import fields
from orchestrator.maintenance.backups.format.snapshot import entries

#: Source: k8s.io/apimachinery, `runtime.Unknown`: the object is field 2, after `k8s` and a zero byte.
_MAGIC = b"k8s\0"
_OBJECT_FIELD = 2
#: Source: k8s.io/api, coordination/v1: `spec` is field 2, and `renewTime` its field 4.
_SPEC_FIELD = 2
_RENEW_TIME_FIELD = 4
_SECONDS_FIELD = 1
#: Protobuf's wire types.
_VARINT = 0
_LENGTH_DELIMITED = 2
#: The year 3000. A larger number is not a time, and may be too large to format.
_LATEST = 32_503_680_000


def last_heartbeat(path: Path, *, has_checksum: bool = True) -> float | None:
    """Return when a Lease in the snapshot was last renewed; None if none is readable.

    Kubelets and leaders renew theirs every few seconds, so this is close to the time of the snapshot.
    With `has_checksum`, the file ends with a checksum.
    """
    root = find_root(path, has_checksum=has_checksum)
    leases = entries(path, has_checksum=has_checksum, prefix=f"{root}leases/".encode())
    times = [at for lease in leases if (at := _renew_time(lease.value)) is not None]
    # Entries come in the order of their last change. The highest time could be that of a node with a wrong clock.
    return times[-1] if times else None


def _renew_time(value: bytes) -> int | None:
    if form_of(value) != "protobuf":
        return None
    try:
        lease = _submessage(value[len(_MAGIC) :], _OBJECT_FIELD)
        spec = _submessage(lease, _SPEC_FIELD)
        renew_time = _submessage(spec, _RENEW_TIME_FIELD)
        seconds = _integer(renew_time, _SECONDS_FIELD)
    except KeyError, ValueError:  # a field is missing, or the message is malformed
        return None
    return seconds if seconds < _LATEST else None


def _submessage(message: bytes, field_number: int) -> bytes:
    spans = {tag: slice(start, end) for tag, start, end in fields(message, 0, len(message))}
    return message[spans[_tag(field_number, _LENGTH_DELIMITED)]]


def _integer(message: bytes, field_number: int) -> int:
    # For a varint, `fields` yields the value itself instead of its position.
    values = {tag: value for tag, value, _ in fields(message, 0, len(message))}
    return values[_tag(field_number, _VARINT)]


def _tag(field_number: int, wire_type: int) -> int:
    return (field_number << 3) | wire_type
