"""Set the verdict of a pod's impact, and word the reason for it. Pure."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.maintenance.drain.forecast.eviction_strategies import obstacle_to_moving_first
from orchestrator.maintenance.drain.forecast.facts import PodImpact, Verdict
from orchestrator.maintenance.drain.forecast.moves import MoveRules
from orchestrator.maintenance.drain.forecast.simulations import Departure


def as_blocked(impact: PodImpact, why: str, remedy: str) -> PodImpact:
    """Return the impact with the verdict "blocked", which the user must accept before the command starts."""
    return replace(impact, verdict=Verdict.BLOCKED, why=why, remedy=remedy, verdict_to_accept=Verdict.BLOCKED)


def as_delayed(impact: PodImpact, why: str) -> PodImpact:
    """Return the impact with the verdict "delayed": the drain has to wait for the pod."""
    return replace(impact, verdict=Verdict.DELAYED, why=why)


def as_downtime(impact: PodImpact, why: str, remedy: str = "", *, others_serve: bool) -> PodImpact:
    """Return the impact with the verdict "downtime", which is shown as "degraded" if other pods keep serving."""
    suffix = "; its other pods keep serving" if others_serve else ""
    return replace(impact, verdict=Verdict.DOWNTIME, why=why + suffix, remedy=remedy, others_serve=others_serve)


def obstacle_suffix(rules: MoveRules, departure: Departure) -> str:
    """Return the end of a reason that says why the pod does not move first; "" if nobody expects it to."""
    obstacle = obstacle_to_moving_first(rules, departure)
    return f"; its replacement cannot start first: {obstacle.why}" if obstacle else ""
