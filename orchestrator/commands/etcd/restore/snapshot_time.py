"""Estimate when a snapshot without a record was taken.

`trailer` says whether a snapshot ends with its checksum.
"""

from __future__ import annotations

from pathlib import Path

from orchestrator.maintenance.snapshot_format.contents import find_root, form_of
from orchestrator.maintenance.snapshot_format.mvcc import fields
from orchestrator.maintenance.snapshot_format.snapshot import entries

#: The protobuf tags that lead to `spec.renewTime.seconds`. Source: k8s.io/apimachinery, `runtime.Unknown`: the object
#: is field 2, after `k8s` and a zero byte. k8s.io/api, coordination/v1: `spec` is field 2, and `renewTime` its field 4.
_RENEW_TIME = (0x12, 0x12, 0x22, 0x08)
_MAGIC_BYTES = 4
#: The year 3000. A larger number is not a time, and may be too large to format.
_LATEST = 32_503_680_000


def last_heartbeat(path: Path, *, trailer: bool = True) -> float | None:
    """Return when a Lease in the snapshot was last renewed; None if none is readable.

    Kubelets and leaders renew theirs every few seconds, so this is close to the time of the snapshot.
    """
    root = find_root(path, trailer=trailer)
    leases = entries(path, trailer=trailer, prefix=f"{root}leases/".encode())
    times = [at for lease in leases if (at := _renew_time(lease.value)) is not None]
    # Entries come in the order of their last change. The highest time could be that of a node with a wrong clock.
    return times[-1] if times else None


def _renew_time(value: bytes) -> int | None:
    if form_of(value) != "protobuf":
        return None
    start = _MAGIC_BYTES
    stop = len(value)
    try:
        for wanted in _RENEW_TIME:
            start, stop = {tag: (first, last) for tag, first, last in fields(value, start, stop)}[wanted]
    except (KeyError, ValueError):
        return None
    seconds = start  # for a number, `fields` returns the value instead of a position
    return seconds if seconds < _LATEST else None
