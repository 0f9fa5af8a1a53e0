"""What a rollout leaves in each of its clusters, for `status` and for the other machines that call it."""

from __future__ import annotations

import hashlib
from contextlib import suppress

import msgspec

from orchestrator.decoding import decoder
from orchestrator.kube.records import CAPACITY_BYTES, Records
from orchestrator.maintenance.holds.model import HoldState, hold_of

_PREFIX = "rollout."


class RolloutMark(msgspec.Struct, frozen=True, kw_only=True):
    """A rollout in one cluster. It contains no values of variables. Never rename a field."""

    key: str  # identifies the rollout across calls
    request: str  # like the key, but the same in every checkout
    identity: str  # of the cluster: the UID of its namespace kube-system
    at: float
    rollout_state: str
    state: str  # of this cluster
    why: str
    approved_by: str
    record: bytes  # the rollout's whole record of this cluster, compressed


def marks_in(records: Records) -> list[RolloutMark]:
    """Return the marks that can be read, newest first."""
    marks = []
    for name, text in records.items():
        with suppress(msgspec.DecodeError):
            if name.startswith(_PREFIX):
                marks.append(decoder(RolloutMark).decode(text))
    return sorted(marks, key=lambda mark: mark.at, reverse=True)


def is_open(mark: RolloutMark, records: Records) -> bool:
    """Return whether the rollout may still change a cluster."""
    hold = hold_of(records, mark.key)
    return mark.rollout_state != "finished" and not (hold and hold.state is HoldState.ABANDONED)


def with_mark(mark: RolloutMark, records: Records) -> Records:
    """Add or replace a mark. If there is no room, drop the oldest ones, those of open rollouts last."""
    changed = {**records, _name(mark): msgspec.json.encode(mark).decode()}
    others = [other for other in marks_in(records) if _name(other) != _name(mark)]
    for other in sorted(others, key=lambda other: (is_open(other, records), other.at)):
        if sum(map(len, changed.values())) > CAPACITY_BYTES:
            changed.pop(_name(other), None)
    return changed


def _name(mark: RolloutMark) -> str:
    return _PREFIX + hashlib.sha256(f"{mark.key} {mark.identity}".encode()).hexdigest()[:16]
