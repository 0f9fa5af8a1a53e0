"""What the plan of a drain says about the pods of a node, taken from the forecast.

The forecast predicts what the drain does to each workload. The `DrainSurvey` contains it, with the cluster's objects
and a strategy for each pod: whether its replacement starts before its eviction (`moves_first`), and what prevents that
(`obstacle`).
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, NamedTuple

import msgspec

from orchestrator.engine.plan import StepFacts
from orchestrator.maintenance.drain.forecast.facts import PodImpact, Verdict
from orchestrator.maintenance.drain.rules.budgets import why_closed
from orchestrator.maintenance.drain.rules.eviction_strategy import PLAIN_EVICTION, EvictionStrategy
from orchestrator.maintenance.drain.rules.interrupts import serves_volumes, workload_name
from orchestrator.maintenance.drain.rules.placement import ignores_cordon, is_recreated, why_no_node
from orchestrator.output.text import count

if TYPE_CHECKING:
    from orchestrator.kube.model import Pod
    from orchestrator.kube.protocols import KubeReader
    from orchestrator.maintenance.drain.forecast.survey import DrainSurvey


class Expectations(StepFacts, frozen=True, kw_only=True):
    """What the forecast expects of the drain of one node."""

    moves: int = 0  # the number of pods whose replacement starts first
    relabels: bool = False  # the drain may change labels of pods, which an undo has to restore
    #: Workload -> why its replacement cannot start first, so that it has downtime.
    downtime: dict[str, str] = msgspec.field(default_factory=dict, name="down")
    #: Pod -> why it cannot be replaced first, although `--move-first always` requires that.
    unmovable: dict[str, list[str]] = msgspec.field(default_factory=dict, name="stay")
    without_room: list[str] = []  # the workloads with a Ready pod that no other node can run
    notes: list[str] = []  # one for each PDB that blocks the drain permanently
    #: What the drain lacks -> why. Each key completes "without …", such as `another node for 2 pods`.
    degradations: dict[str, str] = msgspec.field(default_factory=dict, name="without")


def expectations(reader: KubeReader, survey: DrainSurvey, node: str, pods: Sequence[Pod]) -> Expectations:
    """Summarize the forecast for evicting `pods` from `node`."""
    surveyed = survey.strategies_on(node)
    strategies = {pod.key: surveyed.get(pod.key, PLAIN_EVICTION) for pod in pods}
    if any(strategy.move_required for strategy in strategies.values()):  # `--move-first always`
        _require_deployments_readable(reader, survey)

    unschedulable = [pod for pod in pods if _needs_another_node(pod) and not strategies[pod.key].fits_elsewhere]
    degradations = {}
    if unschedulable:
        other_nodes = [each for each in survey.facts.nodes if each.name != node]
        degradations[f"another node for {count(len(unschedulable), 'pod')}"] = why_no_node(other_nodes)

    evicted_directly = [pod for pod in pods if pod.ready and not strategies[pod.key].moves_first]
    return Expectations(
        moves=sum(strategy.moves_first for strategy in strategies.values()),
        relabels=any(_may_relabel(strategy) for strategy in strategies.values()),
        downtime=_downtime(survey, node, strategies),
        unmovable=_unmovable(strategies),
        without_room=_serving_workloads(unschedulable),
        notes=_blocking_budgets(survey, node, evicted_directly),
        degradations=degradations,
    )


def _require_deployments_readable(reader: KubeReader, survey: DrainSurvey) -> None:
    """Raise the API's error if the survey could not list Deployments, by repeating that request."""
    if "deployments" in survey.facts.unread:
        reader.deployments(namespace="")


def _needs_another_node(pod: Pod) -> bool:
    return is_recreated(pod) and not ignores_cordon(pod)


def _may_relabel(strategy: EvictionStrategy) -> bool:
    """Return whether the drain changes a label of the pod, or still may.

    Strategies are computed again when the drain starts, so a pod that needs no move now may need one then.
    """
    deployment = strategy.deployment
    can_move = deployment is not None and deployment.max_surge > 0 and strategy.obstacle is None
    return strategy.relabels or can_move


class _PodForecast(NamedTuple):
    workload: str
    impact: PodImpact


def _forecasts_by_pod(survey: DrainSurvey, node: str) -> dict[str, _PodForecast]:
    """If a pod has several impacts, the last one counts."""
    forecasts = {}
    for workload in survey.forecast.applications:
        for impact in workload.impacts:
            if impact.node == node:
                forecasts[impact.name] = _PodForecast(workload.name, impact)
    return forecasts


def _downtime(survey: DrainSurvey, node: str, strategies: Mapping[str, EvictionStrategy]) -> dict[str, str]:
    reasons = {}
    for pod_key, (workload, impact) in _forecasts_by_pod(survey, node).items():
        obstacle = strategies.get(pod_key, PLAIN_EVICTION).obstacle
        is_schedulable = not impact.pending
        if obstacle and impact.verdict is Verdict.DOWNTIME and is_schedulable:
            reasons[workload] = obstacle.why
    return reasons


def _unmovable(strategies: Mapping[str, EvictionStrategy]) -> dict[str, list[str]]:
    reasons = {}
    for key, strategy in strategies.items():
        if strategy.move_required and strategy.obstacle:
            reasons[key] = [strategy.obstacle.why]
    return reasons


def _serving_workloads(pods: Iterable[Pod]) -> list[str]:
    """List the workloads of the Ready pods, except Jobs and storage pods."""
    serving = [pod for pod in pods if pod.ready and not pod.completes and not serves_volumes(pod)]
    return sorted({workload_name(pod) for pod in serving})


def _blocking_budgets(survey: DrainSurvey, node: str, pods: Iterable[Pod]) -> list[str]:
    """Describe the PDBs that will never allow the eviction of one of these pods."""
    verdict_by_pod = {key: forecast.impact.verdict for key, forecast in _forecasts_by_pod(survey, node).items()}
    blocked = [pod for pod in pods if verdict_by_pod.get(pod.key) is Verdict.BLOCKED]
    if not blocked:
        return []
    notes = []
    for budget in survey.facts.budgets:
        blocker = why_closed(budget)
        if blocker and blocker.is_permanent and any(budget.covers(pod) for pod in blocked):
            notes.append(f"PDB {budget.key} ({budget.rule}): {blocker.why}")
    return notes
