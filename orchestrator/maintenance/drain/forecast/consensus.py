"""Merge the results of several simulations, and report as unknown what they disagree on. Pure.

A forecast simulates the same drains several times, and varies the eviction order and the scheduler's choices.
An impact with a `verdict_to_accept` blocks the command until the user accepts that verdict with `--accept`.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast.facts import PodImpact, Verdict, worst

_MAY_MOVE_TWICE = "its new pods may be scheduled on nodes that are drained later"
_MAY_NOT_FIT = "its pods may not fit, depending on the eviction order and on which nodes the scheduler picks"
_NO_ROOM_FOR_ALL = "there is not enough room for all pods, and this workload's may be the ones that stay Pending"

#: The impacts on the pods of one workload in one simulation.
_Outcome = list[PodImpact]


def merge_simulations(simulations: Sequence[Mapping[ApplicationKey, _Outcome]]) -> dict[ApplicationKey, _Outcome]:
    """Return for each workload the impacts of its worst simulation, or "unknown" if only some simulations go wrong."""
    by_workload = {workload: [simulation[workload] for simulation in simulations] for workload in simulations[0]}
    varying = {workload for workload, outcomes in by_workload.items() if _outcomes_differ(outcomes)}

    def blocks_a_varying_workload(simulation: Mapping[ApplicationKey, _Outcome]) -> bool:
        return any(_blocks_command(simulation[workload]) for workload in varying)

    # If two workloads compete for one free slot, each simulation blocks one of them. So will the real drain, even
    # though nobody knows which.
    block_is_certain = all(blocks_a_varying_workload(simulation) for simulation in simulations)
    merged = {}
    for workload, outcomes in by_workload.items():
        may_pass = any(not _blocks_command(outcome) for outcome in outcomes)
        if workload in varying and may_pass:
            merged[workload] = _unknown_outcome(outcomes, block_is_certain=block_is_certain)
        else:
            merged[workload] = _worst_outcome(outcomes)
    return merged


def _worst_outcome(outcomes: Sequence[_Outcome]) -> _Outcome:
    worst_impact = worst(impact for outcome in outcomes for impact in outcome)
    return next(outcome for outcome in outcomes if worst_impact in outcome)


def _unknown_outcome(outcomes: Sequence[_Outcome], *, block_is_certain: bool) -> _Outcome:
    """Return the worst outcome with the verdict "unknown". It blocks the command only if every simulation does."""
    impacts = _worst_outcome(outcomes)
    worst_impact = worst(impacts)
    blocking_verdict = worst_impact.verdict_to_accept if block_is_certain else None
    why = _NO_ROOM_FOR_ALL if blocking_verdict else _why_outcomes_differ(outcomes)
    return [
        replace(
            impact,
            verdict=Verdict.UNKNOWN,
            why=why,
            remedy=worst_impact.remedy,
            gap_s=None,
            verdict_to_accept=blocking_verdict,
        )
        for impact in impacts
    ]


def _why_outcomes_differ(outcomes: Sequence[_Outcome]) -> str:
    may_stay_pending = any(_has_pending_pod(outcome) for outcome in outcomes)
    return _MAY_NOT_FIT if may_stay_pending else _MAY_MOVE_TWICE


def _outcomes_differ(outcomes: Sequence[_Outcome]) -> bool:
    distinct = {(_blocks_command(outcome), _has_pending_pod(outcome)) for outcome in outcomes}
    return len(distinct) > 1


def _blocks_command(outcome: _Outcome) -> bool:
    return any(impact.verdict_to_accept for impact in outcome)


def _has_pending_pod(outcome: _Outcome) -> bool:
    return any(impact.pending for impact in outcome)
