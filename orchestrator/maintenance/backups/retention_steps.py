"""The step of a backup that deletes old snapshots."""

from __future__ import annotations

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.cluster.stores import ReadOnlyStore
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.backups.repository import DESTINATION_ERRORS
from orchestrator.maintenance.backups.snapshot_steps import read_record, staged_snapshot
from orchestrator.maintenance.backups.steps import has_problem
from orchestrator.maintenance.backups.store import pruning
from orchestrator.maintenance.backups.store.destinations.url import open_store, parse_destination
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.backups.uploads import delete_expired


class ApplyRetention(Converge):
    """Delete the snapshots of this cluster that the policy does not keep."""

    name = "etcd.retain"
    label = "delete old snapshots"

    class Params(StepParams, frozen=True):
        file: str
        destinations: tuple[str, ...]
        keep: str  # the policy, as `--keep` takes it
        unfinished: tuple[str, ...]  # runs that have not completed. Their snapshots are kept
        recovery: str  # the staged recovery set; "" without one

    class Facts(StepFacts, frozen=True, kw_only=True):
        #: Destination -> snapshot -> why it is deleted. None until the new snapshot exists.
        to_delete: dict[str, dict[str, str]] | None = msgspec.field(name="going")
        why: str = ""  # why nothing is deleted
        unreadable: tuple[str, ...] = ()  # destinations that could not be listed

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        """Return for each destination the snapshots to delete, with the reasons."""
        # Nothing is deleted before there is a new snapshot, or for one whose recovery set lacks something: older sets
        # may be complete.
        record = read_record(reader.local_file(step.params.file))
        if record is None:
            return self.Facts(to_delete=None)
        recovery_set = step.params.recovery
        if recovery_set and has_problem(reader.local_path(recovery_set)):
            return self.Facts(to_delete={}, why="the new recovery set is missing or incomplete")
        to_delete = {}
        unreadable = []
        for url in step.params.destinations:
            if parse_destination(url).file:  # a `FILE.db` has no retention
                continue
            try:
                to_delete[url] = self._expired(reader.read_store(url, step.node, open_store), step, record)
            except DESTINATION_ERRORS:
                unreadable.append(url)
        return self.Facts(to_delete=to_delete, unreadable=tuple(unreadable))

    def _expired(self, store: ReadOnlyStore, step: Step[Params], new: Record) -> dict[str, str]:
        return pruning.expired(store, new, step.params.keep, self.clock.wall(), step.params.unfinished)

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.to_delete is None or facts.unreadable:
            return Needed(f"apply the retention policy {step.params.keep}")
        names = [name for expired in facts.to_delete.values() for name in expired]
        if not names:
            return Done(facts.why or "nothing to delete")
        return Needed(f"{len(names)} to delete: {', '.join(names[:3])}", again=True)  # more may have expired

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        _, record = staged_snapshot(writer, step.params.file)
        errors: list[OrchestratorError] = []
        for url in (*(facts.to_delete or {}), *facts.unreadable):
            try:
                store = writer.store(url, step.node, open_store)
                errors += delete_expired(store, self._expired(store, step, record), run)
            except DESTINATION_ERRORS as err:
                errors.append(err)
        if errors:
            raise pruning.combined(errors)
