"""Store the progress of a fleet rollout in each of its clusters, as a `RolloutMark`.

Marks are kept, like holds, in the cluster's `Records`: JSON texts in the annotations of a Lease in kube-system.
`status` reads these marks, and so do other machines that run the same rollout.
"""

from __future__ import annotations

import hashlib
from contextlib import suppress

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.kube.records import CAPACITY_BYTES, Records
from orchestrator.maintenance.runs.holds.model import HoldState, decision_for

_PREFIX = "rollout."


class RolloutMark(msgspec.Struct, frozen=True, kw_only=True):
    """A rollout in one cluster. It contains no values of variables. Never rename a field."""

    key: str  # the rollout's ID, computed from the paths of its playbook and fleet file, `--var` and `--rollout`
    #: A second ID that does not depend on where these files are, so that other machines can match it.
    portable_key: str = msgspec.field(name="request")
    cluster_uid: str = msgspec.field(name="identity")  # the cluster's ID: the UID of its kube-system namespace
    at: float  # when the mark was written
    rollout_state: str  # the state of the rollout as a whole
    state: str  # the `RunState` in this cluster, such as `pending`, `running` or `paused`
    why: str  # the reason for `state`
    approved_by: str
    packed_record: bytes = msgspec.field(name="record")  # all that the rollout stores about this cluster, compressed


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
    decision = decision_for(records, mark.key)  # `abandon` stores its decision next to the marks
    is_abandoned = decision is not None and decision.state is HoldState.ABANDONED
    return mark.rollout_state != "finished" and not is_abandoned


def with_mark(mark: RolloutMark, records: Records) -> Records:
    """Add or replace a mark. If there is no room, drop the oldest ones, those of open rollouts last."""
    changed = {**records, _name(mark): msgspec.json.encode(mark).decode()}
    others = [other for other in marks_in(records) if _name(other) != _name(mark)]
    oldest_first = sorted(others, key=lambda other: other.at)
    closed = [other for other in oldest_first if not is_open(other, records)]
    still_open = [other for other in oldest_first if is_open(other, records)]
    for other in closed + still_open:
        size = sum(len(text) for text in changed.values())
        if size <= CAPACITY_BYTES:
            break
        changed.pop(_name(other), None)
    return changed


def _name(mark: RolloutMark) -> str:
    return _PREFIX + hashlib.sha256(f"{mark.key} {mark.cluster_uid}".encode()).hexdigest()[:16]
