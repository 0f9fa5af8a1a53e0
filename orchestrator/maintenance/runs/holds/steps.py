"""Steps that carry holds over a restore. They are stored in etcd, so older data would lift them, or bring them back."""

from __future__ import annotations

from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext
from orchestrator.engine.plan import Decision, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.errors import ApiError
from orchestrator.kube.records import Records
from orchestrator.maintenance.runs.holds.model import OperatorDecision, decisions_in, with_decision
from orchestrator.messages import suggest

_NOTE = "holds"


class NotedHolds(StepFacts, frozen=True, kw_only=True):
    """The decisions in the cluster before its data was replaced."""

    decisions: tuple[OperatorDecision, ...] = ()


class NoteHolds(RunOnce):
    """Write the cluster's holds into the journal, if the API responds."""

    name = "holds.note"
    label = "record holds"

    class Params(StepParams, frozen=True):
        """None."""

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed("so that older data does not lift them")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        try:
            writer.ping_api()
            decisions = decisions_in(writer.records().read())
        except ApiError:
            return  # `KeepHolds` still has what was decided on this machine
        if decisions:
            run.note(_NOTE, NotedHolds(decisions=decisions))


class KeepHolds(RunOnce):
    """Store the recorded holds again, and the latest one that was made on this machine. The later decision wins."""

    name = "holds.keep"
    label = "keep holds"

    class Params(StepParams, frozen=True):
        local_hold: OperatorDecision | None = None

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed("store them again, if there were any")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        noted = recorded(run.read_history(), _NOTE, NotedHolds) or NotedHolds()
        decisions = [*noted.decisions, *filter(None, [step.params.local_hold])]

        def with_all(records: Records) -> Records:
            for decision in decisions:
                records = with_decision(decision, records)
            return records

        if not decisions:
            return
        run.guard()
        try:
            writer.records().update(with_all)
        except ApiError as err:  # the restore must finish regardless
            why = f"holds may have changed with etcd's data: {err}\nTo check: {suggest.orchestrator('status')}"
            run.emit("step.warning", level="warning", why=why)
