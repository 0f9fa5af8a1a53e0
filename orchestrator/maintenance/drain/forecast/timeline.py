"""The table of what happens over time after a node loses power."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from orchestrator.maintenance.drain.forecast.facts import NodeForecast
from orchestrator.maintenance.drain.forecast.node_loss import NODE_MONITOR_GRACE_S
from orchestrator.messages.text import elapsed, names
from orchestrator.output.text import columns


def node_loss_timeline(forecast: NodeForecast, width: int | None) -> list[str]:
    """Return what happens when, if nobody intervenes."""
    evicted = _workloads_by_eviction_time(forecast)
    stuck = [each.name for each in forecast.applications if any(impact.hangs for impact in each.impacts)]
    rows = [
        ("0s", "Kubernetes has not noticed; Services still send requests to the pods"),
        (elapsed(NODE_MONITOR_GRACE_S), "the pods are marked not Ready and removed from their Services"),
        *((elapsed(at), f"evicted: {names(workloads)}") for at, workloads in sorted(evicted.items())),
    ]
    if stuck:
        rows.append(("after that", f"stuck until the node is back or fenced: {names(stuck)}"))
    rows += _node_return_rows(forecast, first_eviction_s=min(evicted, default=None), has_stuck_pods=bool(stuck))
    return columns(("AFTER POWER LOSS", "WHAT HAPPENS"), rows, width, wide=width is None)


def _workloads_by_eviction_time(forecast: NodeForecast) -> dict[float, list[str]]:
    evicted: dict[float, list[str]] = defaultdict(list)
    for workload in forecast.applications:
        for impact in workload.impacts:
            if impact.deleted_after_s is not None:
                evicted[impact.deleted_after_s].append(workload.name)
    return {after_s: list(dict.fromkeys(workloads)) for after_s, workloads in evicted.items()}


def _node_return_rows(
    forecast: NodeForecast, *, first_eviction_s: float | None, has_stuck_pods: bool
) -> Iterator[tuple[str, str]]:
    """Yield what happens if the node comes back before the first eviction, and if it comes back later."""
    if first_eviction_s:
        yield f"back within {elapsed(first_eviction_s)}", "pods restart in place; those with restartPolicy: Never fail"
    returning = [
        each.name for each in forecast.applications if any(impact.returns_with_node for impact in each.impacts)
    ]
    outcome = f"the node runs only {names(returning)}" if returning else "the node is empty"
    if has_stuck_pods:
        outcome += "; stuck pods are replaced, possibly on this node"
    yield "back later", outcome
