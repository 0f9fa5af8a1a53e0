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

    `base` is what the cluster stored when this machine last synced with it. The first rule that applies decides:

    1. The cluster has no record: ours wins.
    2. The attempts differ, because one side has started over: the later one wins.
    3. The cluster's record has lost progress since `base`: ours wins.
    4. Both this machine and another have claimed the run: theirs wins, because it was stored first.
    5. Otherwise, the fields that we have changed are applied to theirs.

    If 1 or 3 has lost a finished run, etcd was restored, so the result is marked as reverted.
    """
    base = base or ClusterRecord(identity=ours.identity)
    if theirs is None:
        run_had_finished = base.finished and ours.finished
        return _as_reverted(ours) if run_had_finished and not _may_be_pruned(base) else ours
    if ours.attempt != theirs.attempt:
        return max(ours, theirs, key=lambda record: record.attempt)
    if _has_lost_progress(base, theirs):
        return _as_reverted(ours) if base.finished else ours
    if _was_claimed_elsewhere_first(base, ours, theirs):
        return theirs
    return _merge_fields(base, ours, theirs)


def _may_be_pruned(record: ClusterRecord) -> bool:
    """Return whether the whole rollout has finished. Then its record may be deleted to make room for others."""
    return record.rollout_state == "finished"


def _as_reverted(record: ClusterRecord) -> ClusterRecord:
    return replace(record, why_reverted="its record has gone back in time, as after a restore of etcd")


def _has_lost_progress(base: ClusterRecord, theirs: ClusterRecord) -> bool:
    if base.attempt != theirs.attempt:
        return False
    lost_start = base.run_exists and not theirs.run_exists
    lost_finish = base.finished and not theirs.finished
    return lost_start or lost_finish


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
