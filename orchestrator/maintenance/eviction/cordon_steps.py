"""Steps that cordon and uncordon a node, or restore the state in which a run found it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Any

from orchestrator import suggest
from orchestrator.accepting import accept_flag
from orchestrator.engine.plan import Blocked, Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.kube.model import CordonRecord, Node
from orchestrator.maintenance.eviction.conditions import UNCORDONED, DrainConditions

if TYPE_CHECKING:
    from orchestrator.engine.runner import StepContext
    from orchestrator.kube.protocols import KubeReader, KubeWriter

#: The name by which `--accept` lets `uncordon` remove somebody else's cordon.
FOREIGN_CORDON = "ForeignCordon"
_SCHEDULABLE = "mark the node schedulable again"


def describe_cordon(facts: Facts) -> str:
    """Describe who cordoned the node, and why."""
    if facts["owner"] is None:
        return "cordoned by another tool, no owner recorded"
    return f"cordoned by {facts['owner']}" + (f" ({facts['reason']})" if facts["reason"] else "")


def _cordon_of(node: Node) -> Facts:
    record = node.cordon
    return {
        "unschedulable": node.unschedulable,
        "owner": record.owner if record else None,
        "reason": record.reason if record else None,
        "run": record.run if record else None,
    }


class _UncordonStep:
    """Base of the steps that uncordon a node, and clear the conditions of its drain."""

    def __init__(self) -> None:
        self._conditions = DrainConditions()

    def probe(self, reader: KubeReader, step: Step[Any]) -> Facts:
        node = reader.node(step.node)
        return {**_cordon_of(node), **({"drain_conditions": True} if self._conditions.outdated(node) else {})}

    def apply(self, writer: KubeWriter, step: Step[Any], facts: Facts, run: StepContext) -> None:
        # The conditions come first: if the run is killed in between, the cordon shows that the step is not finished.
        if facts.get("drain_conditions"):
            self._conditions.set(writer, step.node, UNCORDONED, run)
        if facts["unschedulable"]:
            writer.uncordon(writer.node(step.node))


class CordonParams(Params, frozen=True):
    """The owner of the cordon and the reason, for the record on the node."""

    ACTION = "node.cordon"

    owner: str
    reason: str


class Cordon:
    """Cordon the node. An existing cordon keeps its owner."""

    params = CordonParams

    def probe(self, reader: KubeReader, step: Step[CordonParams]) -> Facts:
        return _cordon_of(reader.node(step.node))

    def decide(self, facts: Facts, step: Step[CordonParams], previous: Previous) -> Decision:
        """Return Done if the node is unschedulable, whoever cordoned it."""
        if facts["unschedulable"]:
            return Done(f"already {describe_cordon(facts)}")
        return Needed("mark the node unschedulable")

    def apply(self, writer: KubeWriter, step: Step[CordonParams], facts: Facts, run: StepContext) -> None:
        record = CordonRecord(step.params.owner, step.params.reason, run.run, run.clock.wall())
        writer.cordon(writer.node(step.node), record)


class UncordonParams(Params, frozen=True):
    """Who uncordons the node. `force_owner` stores `--accept ForeignCordon`."""

    ACTION = "node.uncordon"

    owner: str
    force_owner: bool


class Uncordon(_UncordonStep):
    """Uncordon the node, unless another owner cordoned it."""

    params = UncordonParams

    def decide(self, facts: Facts, step: Step[UncordonParams], previous: Previous) -> Decision:
        """Return Blocked if another owner cordoned the node. Like kubectl, undo a cordon without a recorded owner."""
        if not facts["unschedulable"]:
            if facts.get("drain_conditions"):
                return Needed("not cordoned, but its conditions still report a drain")
            return Done("not cordoned")
        if facts["owner"] not in (None, step.params.owner) and not step.params.force_owner:
            return Blocked(
                f"{step.node} is {describe_cordon(facts)}",
                f"check with {facts['owner']} before you remove their cordon",
                with_flags=(accept_flag(FOREIGN_CORDON),),
            )
        return Needed(describe_cordon(facts))


class RestoreSchedulingParams(Params, frozen=True):
    """Whether the node was unschedulable before the run that is being undone."""

    ACTION = "node.restore_scheduling"

    found_unschedulable: bool


class RestoreScheduling(_UncordonStep):
    """Undo a run's cordon. Other cordons stay, including one that somebody has taken over since."""

    params = RestoreSchedulingParams

    def decide(self, facts: Facts, step: Step[RestoreSchedulingParams], previous: Previous) -> Decision:
        """Return Needed only if the run cordoned the node and the record still names the run."""
        if not facts["unschedulable"]:
            return Done("not cordoned")
        if step.params.found_unschedulable:
            uncordon = suggest.orchestrator("uncordon", step.node)
            return Done(f"it was already {describe_cordon(facts)} before that run; to uncordon it: {uncordon}")
        if facts["run"] != step.params.of_run:
            return Done(f"left as it is: {describe_cordon(facts)}, not by that run")
        return Needed("cordoned by that run")


class RestoreCordonStateParams(Params, frozen=True):
    """The id of the step that cordoned the node, and the owner."""

    ACTION = "node.return"

    cordon: str
    owner: str


class RestoreCordonState(_UncordonStep):
    """Uncordon the node at the end of its maintenance, if this run cordoned it."""

    params = RestoreCordonStateParams

    def decide(self, facts: Facts, step: Step[RestoreCordonStateParams], previous: Previous) -> Decision:
        """Leave a cordon that is older than the run, or that somebody took over since."""
        before = previous.get(step.params.cordon)
        if before is None and not facts["unschedulable"]:
            return Blocked("not cordoned yet", "resume the run", until=step.params.cordon, then=_SCHEDULABLE)
        if not facts["unschedulable"]:
            return Done("not cordoned")
        if before is None or before["unschedulable"]:
            return Done("stays cordoned, as it was before this run")
        if facts["owner"] not in (None, step.params.owner):
            return Done(f"left as it is: it is now {describe_cordon(facts)}")
        return Needed(_SCHEDULABLE)
