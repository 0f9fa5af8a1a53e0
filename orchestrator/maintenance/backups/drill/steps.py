"""The step of a backup that restores the new snapshot into a temporary etcd, before anything is encrypted.

This test restore is the "drill" of `etcd backup --drill`. Its result goes into the snapshot's record: the JSON file
that is stored next to the snapshot.
"""

from __future__ import annotations

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import Converge, StepContext
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.backups.drill.compare_keys import compare_keys
from orchestrator.maintenance.backups.drill.results import inconclusive_hint, summary
from orchestrator.maintenance.backups.drill.temporary_server import ServerLocation
from orchestrator.maintenance.backups.format.snapshot import examine
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.backups.snapshot_steps import read_record, staged_snapshot, write_record
from orchestrator.maintenance.backups.steps import has_problem, save_problem
from orchestrator.maintenance.backups.store.records import Drill
from orchestrator.messages import suggest


class DrillSnapshot(Converge):
    """Restore the snapshot into a temporary etcd on its node, and write the result into its record.

    A failed drill does not fail this step, so the snapshot is still stored: see `backups.steps.ReportDeferredFailure`.
    """

    name = "etcd.drill"
    label = "test the snapshot"

    class Params(StepParams, frozen=True):
        file: str  # the downloaded snapshot on this machine

    class Facts(StepFacts, frozen=True, kw_only=True):
        drilled: bool

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        path = reader.local_file(step.params.file)
        record = read_record(path)
        if not path or not record:
            return self.Facts(drilled=False)
        # A drill that could not run leaves no result in the record, only the problem that `apply` saves.
        return self.Facts(drilled=bool(record.drill) or has_problem(path))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Done("already tested") if facts.drilled else Needed("restore it into a temporary etcd")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        path, record = staged_snapshot(writer, step.params.file)
        copy = VerifiedSnapshot(path, str(path), examine(path), record)
        drill = None
        try:
            result = compare_keys(writer.host(step.node), copy, ServerLocation(step.node))
            text = summary(result)
            ok = result.ok
            remedy = f"check etcd's health: {suggest.orchestrator('etcd status')}"
            if result.inconclusive:
                remedy = inconclusive_hint(result)
            else:
                drill = Drill(at=self.clock.wall(), ok=ok, where=step.node, text=text)
        except OrchestratorError as err:  # the drill could not run, so the record must not mark the snapshot as bad
            text = str(err)
            ok = False
            remedy = err.remedy
        if not ok:
            save_problem(path, f"the drill on {step.node} {'failed' if drill else 'could not run'}: {text}", remedy)
        write_record(path, msgspec.structs.replace(record, drill=drill))
        run.emit("etcd.drilled", level="info" if ok else "warning", ok=ok, result=text)
