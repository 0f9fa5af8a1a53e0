"""Preflight checks of what the drains will do to workloads, according to the forecast. Pure.

The forecast predicts each drain of the plan. It gives each affected pod an impact with a verdict, such as DOWNTIME, and
groups the impacts by workload, which it calls an application.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.maintenance.drain.forecast.facts import PodImpact, Verdict
from orchestrator.maintenance.drain.forecast.findings import forecast_findings
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages.text import names

NOWHERE_TO_GO = Check("NowhereToGo", Severity.WARNING, "pods cannot be scheduled on another node")
NO_ROOM = Check("NoRoom", Severity.WARNING, "pods do not fit on another node")


def applications(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find workloads that block the upgrade, delay it, or will have downtime."""
    return forecast_findings(facts.forecast)


def spare_capacity(facts: UpgradeFacts) -> Iterator[Finding]:
    """Find pods that cannot be scheduled elsewhere while their node is drained."""
    if facts.at_once:
        return  # with all workers drained together, nearly all pods are pending, as expected
    pending: defaultdict[str, list[PodImpact]] = defaultdict(list)
    for application in facts.forecast.applications:
        for impact in application.impacts:
            if _has_no_place(impact):
                pending[impact.node].append(impact)
    cordoned_workers = [node.name for node in facts.nodes if node.unschedulable and not node.control_plane]
    for node, impacts in pending.items():
        if stuck := [impact for impact in impacts if not impact.insufficient_resources]:
            text = f"{_pod_count(stuck)} cannot run on any other node: {names(sorted(impact.name for impact in stuck))}"
            remedy = "add a node, or use --strategy all-at-once and expect downtime while this node is upgraded"
            if others := [name for name in cordoned_workers if name != node]:
                remedy = f"uncordon {names(others)}, {remedy}"
            yield NOWHERE_TO_GO.finding(node, text, remedy)
        if lacking_resources := [impact for impact in impacts if impact.insufficient_resources]:
            listed = sorted(
                f"{impact.name} ({', '.join(impact.insufficient_resources)})" for impact in lacking_resources
            )
            text = f"{_pod_count(lacking_resources)} will not fit on any other node: {names(listed)}"
            remedy = "add a node, lower their resource requests, or reduce --max-unavailable"
            yield NO_ROOM.finding(node, text, remedy, detail="\n".join(listed))


def _has_no_place(impact: PodImpact) -> bool:
    """Return whether to report that the replacement of an evicted pod would stay Pending."""
    stays_pending = bool(impact.pending) and impact.verdict is not Verdict.STAYS
    nodes_lack_resources = bool(impact.insufficient_resources)  # such as CPU; NoRoom lists every pod that does not fit
    return stays_pending and (nodes_lack_resources or not impact.has_mild_verdict)


def _pod_count(impacts: Sequence[PodImpact]) -> str:
    is_estimate = any(impact.verdict is Verdict.UNKNOWN for impact in impacts)
    return f"up to {len(impacts)} of its pods" if is_estimate else f"{len(impacts)} of its pods"


#: The checks of this module, for `all_checks`.
CHECKS = (applications, spare_capacity)
