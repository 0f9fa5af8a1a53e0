"""Merge this machine's record of a cluster with the copy that the cluster stores."""

from __future__ import annotations

from msgspec.structs import asdict, replace

from orchestrator.commands.play.rollout.record import ClusterRecord

#: A machine claims a run by writing these fields before it starts the run.
_CLAIM_FIELDS = frozenset({"is_claimed", "journal_location", "attempt"})


def changed_fields(before: ClusterRecord, after: ClusterRecord) -> dict[str, object]:
    """Return the fields that differ, with their values in `after`."""
    return {field: value for field, value in asdict(after).items() if value != getattr(before, field)}


def merge(base: ClusterRecord | None, ours: ClusterRecord, theirs: ClusterRecord | None) -> ClusterRecord:
    """Do a three-way merge of this machine's record (`ours`) and the cluster's (`theirs`).

    `base` is what the cluster had stored at the last exchange. A later attempt wins as a whole, and so does the
    machine that claimed the run first. If the cluster has lost progress, ours wins. Otherwise, merge field by field.

    If the record of a finished run has vanished or regressed, etcd was restored, so the change is marked as reverted.
    """
    base = base or ClusterRecord(identity=ours.identity)
    if theirs is None:
        # A record may only disappear after the rollout has finished, to make room for others.
        may_be_pruned = base.rollout_state == "finished"
        run_had_finished = base.finished and ours.finished
        return _as_reverted(ours) if run_had_finished and not may_be_pruned else ours
    if ours.attempt != theirs.attempt:  # one side has started the cluster over
        return max(ours, theirs, key=lambda record: record.attempt)
    if _has_lost_progress(base, theirs):
        return _as_reverted(ours) if base.finished else ours
    if _was_claimed_elsewhere_first(base, ours, theirs):
        return theirs
    return _merge_fields(base, ours, theirs)


def _as_reverted(record: ClusterRecord) -> ClusterRecord:
    return replace(record, why_reverted="its record has gone back in time, as after a restore of etcd")


def _has_lost_progress(base: ClusterRecord, theirs: ClusterRecord) -> bool:
    if base.attempt != theirs.attempt:
        return False
    return (base.run_exists and not theirs.run_exists) or (base.finished and not theirs.finished)


def _was_claimed_elsewhere_first(base: ClusterRecord, ours: ClusterRecord, theirs: ClusterRecord) -> bool:
    """Return whether both machines set out to start the run. Their claim is already stored, so it was first."""
    started_elsewhere = theirs.is_claimed and theirs.journal_location != ours.journal_location
    claimed_here = bool(changed_fields(base, ours).keys() & _CLAIM_FIELDS)
    return started_elsewhere and claimed_here


def _merge_fields(base: ClusterRecord, ours: ClusterRecord, theirs: ClusterRecord) -> ClusterRecord:
    merged = replace(theirs, **changed_fields(base, ours))
    if merged.baseline is None and merged.journal_location == ours.journal_location:
        # A baseline that is too large to share exists only on this machine.
        return replace(merged, baseline=ours.baseline)
    return merged
