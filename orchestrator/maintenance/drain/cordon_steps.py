"""Steps that cordon and uncordon a node, or restore the state in which a run found it.

A cordon also stores a record on the Node: its owner, its reason and its run. This keeps one person or run from removing
the cordon of another.
"""

from __future__ import annotations

from dataclasses import replace
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.accepting import accept_flag
from orchestrator.engine.actions import Converge, Tools
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Plan,
    RepeatedRuns,
    Step,
    StepFacts,
    StepParams,
    recorded,
)
from orchestrator.kube.model import CordonRecord, Node
from orchestrator.maintenance.drain.rules.conditions import UNCORDONED, DrainConditions
from orchestrator.maintenance.preflight import Check, Severity
from orchestrator.messages import suggest

if TYPE_CHECKING:
    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.protocols import KubeReader, KubeWriter

#: The timeout for changing one object: the server needs milliseconds, the rest is for retries.
PATCH_TIMEOUT_S = 60.0
FOREIGN_CORDON = Check("ForeignCordon", Severity.ERROR, "`uncordon` would remove a cordon that somebody else set")
_SCHEDULABLE = "mark the node schedulable again"
_STAYS_CORDONED = "stays cordoned, as it was before this run"


class CordonFacts(StepFacts, frozen=True, kw_only=True):
    """Whether a node is cordoned, and by whom. The last three are None without a record on the node."""

    unschedulable: bool = False
    drain_conditions: bool = False  # the node's conditions still report a drain
    owner: str | None = None
    reason: str | None = None
    run: str | None = None


def was_unschedulable(history: History, cordon_step_id: str) -> bool:
    """Return whether the node was already cordoned when the run reached this cordon step."""
    before = recorded(history, cordon_step_id, CordonFacts)
    return before is not None and before.unschedulable


def inherited_cordon(history: History, cordon_step_id: str) -> str:
    """Return the run whose cordon this step found, if the step's own run has repeated that run; otherwise ""."""
    before = recorded(history, cordon_step_id, CordonFacts)
    repeated = recorded(history, RepeatedRuns.NAME, RepeatedRuns)
    return before.run if before and before.run and repeated and before.run in repeated.runs else ""


def describe_cordon(facts: CordonFacts) -> str:
    """Describe who cordoned the node, and why."""
    if facts.owner is None:
        return "cordoned by another tool, no owner recorded"
    return f"cordoned by {facts.owner}" + (f" ({facts.reason})" if facts.reason else "")


def _cordon_of(node: Node) -> CordonFacts:
    if record := node.cordon:
        return CordonFacts(unschedulable=node.unschedulable, owner=record.owner, reason=record.reason, run=record.run)
    return CordonFacts(unschedulable=node.unschedulable)


class _UncordonStep(Converge):
    """Base of the steps that uncordon a node, and clear the conditions of its drain."""

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._conditions = DrainConditions()

    def probe(self, reader: KubeReader, step: Step[Any]) -> CordonFacts:
        node = reader.node(step.node)
        return msgspec.structs.replace(_cordon_of(node), drain_conditions=self._conditions.outdated(node))

    def apply(self, writer: KubeWriter, step: Step[Any], facts: CordonFacts, run: StepContext) -> None:
        # The conditions come first: if the run is killed in between, the cordon shows that the step is not finished.
        if facts.drain_conditions:
            self._conditions.set(writer, step.node, UNCORDONED, run)
        if facts.unschedulable:
            writer.uncordon(writer.node(step.node))


class Cordon(Converge):
    """Cordon the node. An existing cordon keeps its owner."""

    name = "node.cordon"
    label = "cordon"
    progress_label = "cordoning"
    quick = True  # a run of only such steps prints no duration

    class Params(StepParams, frozen=True):
        """The owner of the cordon and the reason, for the record on the node."""

        owner: str
        reason: str

    def probe(self, reader: KubeReader, step: Step[Params]) -> CordonFacts:
        return _cordon_of(reader.node(step.node))

    def decide(self, facts: CordonFacts, step: Step[Params], history: History) -> Decision:
        """Return Done if the node is unschedulable, whoever cordoned it."""
        if facts.unschedulable:
            return Done(f"already {describe_cordon(facts)}")
        return Needed("mark the node unschedulable")

    def apply(self, writer: KubeWriter, step: Step[Params], facts: CordonFacts, run: StepContext) -> None:
        record = CordonRecord(step.params.owner, step.params.reason, run.run_id, run.clock.wall())
        writer.cordon(writer.node(step.node), record)


class Uncordon(_UncordonStep):
    """Uncordon the node, unless another owner cordoned it."""

    name = "node.uncordon"
    label = "uncordon"
    progress_label = "uncordoning"
    quick = True

    class Params(StepParams, frozen=True):
        """Who uncordons the node. `force_owner` stores `--accept ForeignCordon`."""

        owner: str
        force_owner: bool

    def decide(self, facts: CordonFacts, step: Step[Params], history: History) -> Decision:
        """Return Blocked if another owner cordoned the node. Like kubectl, undo a cordon without a recorded owner."""
        if not facts.unschedulable:
            if facts.drain_conditions:
                return Needed("not cordoned, but its conditions still report a drain")
            return Done("not cordoned")
        if facts.owner not in (None, step.params.owner) and not step.params.force_owner:
            return Blocked(
                f"{step.node} is {describe_cordon(facts)}",
                f"check with {facts.owner} before you remove their cordon",
                with_flags=(accept_flag(FOREIGN_CORDON.name),),
            )
        return Needed(describe_cordon(facts))


class UndoCordon(_UncordonStep):
    """Undo a run's cordon. Other cordons stay, including one that somebody has taken over since."""

    name = "node.restore_scheduling"
    label = "remove the run's cordon"
    quick = True

    class Params(StepParams, frozen=True):
        """Whether the node was unschedulable before the run that is being undone."""

        found_unschedulable: bool
        inherited_from: str = ""  # the superseded run whose cordon that run found, and took over

    def decide(self, facts: CordonFacts, step: Step[Params], history: History) -> Decision:
        """Return Needed only if the run cordoned the node and the record still names the run."""
        if not facts.unschedulable:
            return Done("not cordoned")
        if facts.run and facts.run == step.params.inherited_from:
            return Needed(f"cordoned by run {facts.run}, which that run has repeated")
        if step.params.found_unschedulable:
            uncordon = suggest.orchestrator("uncordon", step.node)
            return Done(f"it was already {describe_cordon(facts)} before that run; to uncordon it: {uncordon}")
        undone_run = step.params.undone_run
        if facts.run != undone_run:
            return Done(f"left as it is: {describe_cordon(facts)}, not by that run")
        return Needed("cordoned by that run")


class UncordonAfterMaintenance(_UncordonStep):
    """Uncordon the node at the end of its maintenance, if this run cordoned it."""

    name = "node.return"
    label = "uncordon"

    class Params(StepParams, frozen=True):
        """The id of the step that cordoned the node, and the owner."""

        cordon_step_id: str = msgspec.field(name="cordon")  # "" if the step only removes an inherited cordon
        owner: str
        inherited_from: str = ""  # a stopped run whose cordon is removed, too

    def decide(self, facts: CordonFacts, step: Step[Params], history: History) -> Decision:
        """Leave a cordon that is older than the run, or that somebody took over since."""
        if facts.unschedulable and facts.run and facts.run == step.params.inherited_from:
            return Needed(f"cordoned by run {facts.run}")
        cordon_step_id = step.params.cordon_step_id
        if cordon_step_id not in history:
            return _decide_without_own_cordon(facts, cordon_step_id)
        if not facts.unschedulable:
            return Done("not cordoned")
        if was_unschedulable(history, cordon_step_id):
            return Done(_STAYS_CORDONED)
        if facts.owner not in (None, step.params.owner):
            return Done(f"left as it is: it is now {describe_cordon(facts)}")
        return Needed(_SCHEDULABLE)


def _decide_without_own_cordon(facts: CordonFacts, cordon_step_id: str) -> Decision:
    """Decide about the uncordon of a run that has not cordoned the node, as in a preview."""
    if facts.unschedulable:
        return Done(_STAYS_CORDONED)
    if not cordon_step_id:
        return Done("not cordoned")
    # With `unblocked_by`, a preview shows this step as pending: the cordon is still to come.
    return Blocked("not cordoned yet", "resume the run", unblocked_by=cordon_step_id, preview_reason=_SCHEDULABLE)


def uncordoned_meanwhile(step: Step[Any], history: History, *, schedulable: bool) -> Blocked | None:
    """Block disruptive work on a node that the run has cordoned, if somebody has put it back into service since."""
    lane, _, _ = step.id.rpartition("/")  # an ID is WAVE/NODE/ACTION, such as `2/worker-1/node.cordon`
    cordon_step_id = f"{lane}/{Cordon.name}"
    if schedulable and cordon_step_id in history:
        return Blocked(f"{step.node} is no longer cordoned", "resume the run to cordon and drain the node again")
    return None


def with_reason(plan: Plan, reason: str) -> Plan:
    """Return the plan with the user's reason on its cordons, as in `CVE-2027-1 (reboot)`."""

    def changed(step: Step[Any]) -> Step[Any]:
        if not isinstance(step.params, Cordon.Params):
            return step
        return replace(step, params=msgspec.structs.replace(step.params, reason=f"{reason} ({step.params.reason})"))

    return plan.with_steps(changed)
