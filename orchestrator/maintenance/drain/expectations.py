"""What the plan of a drain says about the pods of a node, taken from the forecast."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from orchestrator.engine.plan import StepFacts
from orchestrator.maintenance.drain_rules.budgets import closed
from orchestrator.maintenance.drain_rules.handling import EVICTION, Handling
from orchestrator.maintenance.drain_rules.interrupts import serves_volumes, workload_name
from orchestrator.maintenance.drain_rules.placement import ignores_cordon, moves, why_no_node
from orchestrator.maintenance.forecast.facts import Verdict
from orchestrator.output.text import count

if TYPE_CHECKING:
    from orchestrator.kube.model import Budget, Pod
    from orchestrator.kube.protocols import KubeReader
    from orchestrator.maintenance.forecast.survey import DrainSurvey


class Expectations(StepFacts, frozen=True, kw_only=True):
    """What the forecast expects of the drain of one node."""

    moves: int = 0  # the number of pods whose replacement starts first
    relabels: bool = False  # the drain may change labels of pods, which an undo has to restore
    down: dict[str, str] = {}  # workload -> why it has downtime
    stay: dict[str, list[str]] = {}  # pod -> why it cannot be replaced first, although that is required
    without_room: list[str] = []  # the workloads with a Ready pod that no other node can run
    notes: list[str] = []
    without: dict[str, str] = {}  # what the drain has to do without -> why


def expectations(reader: KubeReader, survey: DrainSurvey, node: str, pods: Sequence[Pod]) -> Expectations:
    """Return those facts of the drain step that depend on the rest of the cluster. Empty ones are left out."""
    known = survey.handlings_on(node)
    handlings = {pod.key: known.get(pod.key, EVICTION) for pod in pods}
    if "deployments" in survey.facts.unread and any(each.required for each in handlings.values()):
        reader.deployments("")  # raises the error: `--move-first always` cannot do without them
    impacts = {
        impact.name: (each.name, impact)
        for each in survey.forecast.applications
        for impact in each.impacts
        if impact.node == node and impact.name in handlings
    }
    obstacles = {key: each.obstacle.why for key, each in handlings.items() if each.obstacle}
    unschedulable = [pod for pod in pods if moves(pod) and not ignores_cordon(pod) and not handlings[pod.key].has_room]
    others = [each for each in survey.facts.nodes if each.name != node]
    blocked = [pod for pod in pods if pod.ready and pod.key in impacts and impacts[pod.key][1].verdict is Verdict.NEVER]
    without = {f"another node for {count(len(unschedulable), 'pod')}": why_no_node(others)} if unschedulable else {}
    serving = [pod for pod in unschedulable if pod.ready and not pod.completes and not serves_volumes(pod)]
    return Expectations(
        moves=sum(each.moves_first for each in handlings.values()),
        relabels=any(map(_may_relabel, handlings.values())),
        down={
            name: obstacles[key]
            for key, (name, impact) in impacts.items()
            if key in obstacles and impact.verdict is Verdict.DOWN and not impact.pending
        },
        stay={key: [why] for key, why in obstacles.items() if handlings[key].required},
        notes=_always_blocking([pod for pod in blocked if not handlings[pod.key].moves_first], survey.facts.budgets),
        without=without,
        without_room=sorted(set(map(workload_name, serving))),
    )


def _may_relabel(handling: Handling) -> bool:
    """Return whether a label of the pod changes, or could by the time of its turn."""
    deployment = handling.deployment
    return handling.relabels or (deployment is not None and deployment.max_surge > 0 and handling.obstacle is None)


def _always_blocking(pods: Sequence[Pod], budgets: Iterable[Budget]) -> list[str]:
    """List the PDBs of these pods that can never allow an eviction as they are."""
    return [
        f"PDB {budget.key} ({budget.rule}): {shut.why}"
        for budget in (budgets if pods else ())
        if (shut := closed(budget)) and shut.never and any(budget.covers(pod) for pod in pods)
    ]
