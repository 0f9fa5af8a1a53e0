"""Share a rollout's progress through its clusters, where a colleague or a fresh CI runner finds it.

A `ClusterRecord` is the progress in one cluster. It is kept in a local file, and in that cluster. Each machine writes
only the fields that it has changed, so a health sample on one machine does not overwrite an approval on another.

A cluster stores named entries: operators' holds, and one `RolloutMark` for each rollout, which carries the compressed
`ClusterRecord`. A mark only counts if it has the cluster's `identity`, the UID of kube-system.
"""

from __future__ import annotations

import copy
import threading
import zlib
from collections.abc import Callable, Iterable
from contextlib import AbstractContextManager
from functools import partial

import msgspec
from msgspec.structs import replace

from orchestrator.commands.play.rollout.model import FleetRollout
from orchestrator.commands.play.rollout.record import ClusterRecord, RecordFile
from orchestrator.commands.play.rollout.record_merge import changed_fields, merge
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiForbidden, FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.records import Records as Entries
from orchestrator.kube.records import RecordStore as EntryStore
from orchestrator.maintenance.automation.fleet.marks import RolloutMark, marks_in, with_mark
from orchestrator.maintenance.automation.fleet.model import FleetCluster
from orchestrator.maintenance.health.verification.facts import ClusterHealth
from orchestrator.maintenance.runs.holds.local import local_hold
from orchestrator.maintenance.runs.holds.model import (
    OperatorDecision,
    blocking_decision,
    decision_for,
    latest,
    with_decision,
)

#: Connects to a cluster, and yields its identity and the store of its entries.
OpenCluster = Callable[[FleetCluster], AbstractContextManager[tuple[str, EntryStore]]]
#: A compressed record that is larger than this is shared without its baseline.
_MAX_RECORD_BYTES = 90_000


def record_in(mark: RolloutMark) -> ClusterRecord:
    """Return the record that a mark carries."""
    try:
        return decoder(ClusterRecord).decode(zlib.decompress(mark.packed_record))
    except (zlib.error, msgspec.DecodeError) as err:
        remedy = "start the rollout over with --rollout NAME"
        raise FactUnreadable(f"the cluster's record of rollout {mark.key} is damaged: {err}", remedy=remedy) from err


def find_key(rollout: FleetRollout, open_cluster: OpenCluster) -> str:
    """Return the key under which another machine or checkout has begun this rollout; else its own."""

    def read(name: str) -> list[RolloutMark]:
        cluster = rollout.clusters[name]
        with open_cluster(cluster.entry) as (identity, store):
            marks = [mark for mark in marks_in(store.read()) if mark.cluster_uid == identity]
        return [mark for mark in marks if _is_same_rollout(mark, rollout.portable_key, cluster.steps_digest)]

    for outcome in attempt_all(rollout.clusters, read):
        if outcome.value:
            return outcome.value[0].key
    return rollout.key


def _is_same_rollout(mark: RolloutMark, portable_key: str, steps_digest: str) -> bool:
    """Match an unfinished rollout even after an edit of the playbook, but a finished one only with the same steps."""
    if mark.portable_key != portable_key:
        return False
    return mark.rollout_state != "finished" or record_in(mark).steps_digest == steps_digest


def _playbook_of(key: str) -> str:
    playbook, _, _digest = key.rpartition("-")
    return playbook


class SharedRecords:
    """Exchanges the records of a rollout with its clusters. Thread-safe."""

    def __init__(
        self, rollout: FleetRollout, file: RecordFile, open_cluster: OpenCluster, wall: Callable[[], float]
    ) -> None:
        self._rollout = rollout
        self._file = file
        self._open_cluster = open_cluster
        self._wall = wall
        self._mutex = threading.Lock()
        self._entries_by_cluster: dict[str, Entries] = {}  # as last read
        self.errors: dict[str, str] = {}  # cluster -> why the last exchange failed
        self.forbidden: set[str] = set()  # the clusters whose records RBAC has never let us use; not errors

    def entries_of(self, name: str) -> Entries:
        """Return a cluster's entries as they were last read; empty if they never were."""
        return self._entries_by_cluster.get(name, {})

    def hold(self) -> OperatorDecision | None:
        """Return the latest `hold`, `unhold` or `abandon` of the rollout."""
        key = self._rollout.key
        all_entries = list(self._entries_by_cluster.values())  # a copy, because other threads add clusters
        return latest([local_hold(key), *(decision_for(entries, key) for entries in all_entries)])

    def unrepaired_baseline(self, name: str) -> ClusterHealth | None:
        """Return the cluster's health before the previous rollout, if that never finished and may have left damage."""
        newest_first = self._marks_of_other_rollouts(name)
        previous = next((mark for mark in newest_first if mark.state != "pending"), None)
        if previous is None or previous.rollout_state == "finished":
            return None
        return record_in(previous).baseline

    def why_reverted(self, name: str) -> str:
        """Return why a finished cluster no longer has the change, according to its records; "" if it has."""
        cluster_record = self._file.record.clusters[name]
        playbook = _playbook_of(self._rollout.key)
        if abandonment := blocking_decision(self.entries_of(name), cluster_record.run):
            return f"its run was {abandonment}"
        for mark in self._marks_of_other_rollouts(name):
            if _playbook_of(mark.key) == playbook:
                other = record_in(mark)
                started_later = other.is_claimed and other.started_at > cluster_record.started_at
                if started_later and other.steps_digest != cluster_record.steps_digest:
                    return f"rollout {mark.key} has changed it since"
        return ""

    def _marks_of_other_rollouts(self, name: str) -> list[RolloutMark]:
        identity = self._file.record.clusters[name].identity
        return [
            mark
            for mark in marks_in(self.entries_of(name))
            if mark.cluster_uid == identity and mark.key != self._rollout.key
        ]

    def read(self) -> None:
        """Take over what others have recorded, without writing anything."""
        self._exchange_all(self._rollout.clusters, writes=False)

    def exchange(self, names: Iterable[str]) -> None:
        """Read and write the records of these clusters."""
        self._exchange_all(names, writes=True)
        self._file.save()

    def exchange_with_synced_clusters(self) -> None:
        """Exchange records only with the clusters that this process has read, and that already store one."""
        self.exchange(self._entries_by_cluster.keys() & self._file.record.last_synced.keys())

    def publish(self) -> None:
        """Write the records that have changed, and pass on a hold that only some clusters know about."""
        rollout_record = self._file.record
        hold = self.hold()
        changed = [
            name
            for name in self._rollout.clusters
            if rollout_record.clusters.get(name) != rollout_record.last_synced.get(name)
        ]
        with_outdated_hold = [
            name
            for name, entries in list(self._entries_by_cluster.items())
            if decision_for(entries, self._rollout.key) != hold
        ]
        unavailable = self.forbidden | self.errors.keys()
        self.exchange({*changed, *with_outdated_hold} - unavailable)

    def _exchange_all(self, names: Iterable[str], *, writes: bool) -> None:
        with self._mutex:
            for outcome in attempt_all(names, partial(self._exchange, writes=writes)):
                self.errors.pop(outcome.item, None)
                never_shared = outcome.item not in self._file.record.last_synced
                if isinstance(outcome.error, ApiForbidden) and never_shared:
                    self.forbidden.add(outcome.item)
                elif outcome.error:
                    self.errors[outcome.item] = str(outcome.error)

    def _exchange(self, name: str, *, writes: bool) -> None:
        """Merge this machine's record of a cluster (`ours`) with the one that the cluster stores (`theirs`)."""
        # A snapshot: `merge` may return `ours` itself, and `last_synced` must not follow later changes of the record.
        ours = copy.copy(self._file.record.clusters.get(name))
        with self._open_cluster(self._rollout.clusters[name].entry) as (identity, store):
            if ours and ours.identity != identity:
                why = "its context leads to another cluster than at the start"
                if not ours.is_claimed:
                    why += f"; if it was rebuilt: --retry {name}"
                raise FactUnreadable(why, remedy="check its context")
            if writes:
                merged = self._merge_and_store(name, identity, ours, store)
                now_in_cluster = merged
            else:
                entries = store.read()
                self._entries_by_cluster[name] = entries
                now_in_cluster = self._stored_record(entries, identity)
                merged = self._merge(name, ours, theirs=now_in_cluster)
        if merged is None:
            return
        self._update_local_record(name, ours, merged)
        if now_in_cluster:
            self._file.record.last_synced[name] = now_in_cluster

    def _update_local_record(self, name: str, ours: ClusterRecord | None, merged: ClusterRecord) -> None:
        """Apply what the merge has changed in place, because callers hold references to the record."""
        cluster_record = self._file.record.clusters.setdefault(name, copy.copy(merged))
        if ours:
            for field, value in changed_fields(ours, merged).items():
                setattr(cluster_record, field, value)

    def _merge_and_store(
        self, name: str, identity: str, ours: ClusterRecord | None, store: EntryStore
    ) -> ClusterRecord | None:
        """Store the merged record and the latest hold in the cluster. Return the merged record."""
        merged: ClusterRecord | None = None

        def updated(entries: Entries) -> Entries:  # after a conflict, the store calls this again
            nonlocal merged
            self._entries_by_cluster[name] = entries  # so that `self.hold()` includes this cluster's hold
            theirs = self._stored_record(entries, identity)
            merged = self._merge(name, ours, theirs)
            if hold := self.hold():
                entries = with_decision(hold, entries)
            if merged and merged != theirs:
                entries = with_mark(self._mark(merged), entries)
            return entries

        self._entries_by_cluster[name] = store.update(updated)
        return merged

    def _stored_record(self, entries: Entries, identity: str) -> ClusterRecord | None:
        marks = (mark for mark in marks_in(entries) if mark.key == self._rollout.key and mark.cluster_uid == identity)
        return next(map(record_in, marks), None)

    def _merge(self, name: str, ours: ClusterRecord | None, theirs: ClusterRecord | None) -> ClusterRecord | None:
        """Combine what both sides have changed since the last exchange. None if neither has a record."""
        base = self._file.record.last_synced.get(name)
        return merge(base, ours, theirs) if ours else theirs

    def _mark(self, record: ClusterRecord) -> RolloutMark:
        packed = zlib.compress(msgspec.json.encode(record))
        if len(packed) > _MAX_RECORD_BYTES:
            packed = zlib.compress(msgspec.json.encode(replace(record, baseline=None)))
        return RolloutMark(
            key=self._rollout.key,
            portable_key=self._rollout.portable_key,
            cluster_uid=record.identity,
            at=self._wall(),
            rollout_state=record.rollout_state,
            state=record.state,
            why=record.why,
            approved_by=record.approved_by,
            packed_record=packed,
        )
