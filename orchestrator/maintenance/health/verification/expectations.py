"""What a baseline expects as time passes. A recovery raises it, and only an owner's own change lowers it. Pure."""

from __future__ import annotations

from collections.abc import Collection, Mapping

from msgspec.structs import replace

from orchestrator.kube.model import CRASH_LOOP_S
from orchestrator.maintenance.health.gates.excuses import OldCrashLoops
from orchestrator.maintenance.health.verification.facts import ClusterHealth, ProblemsByNode, WorkloadHealth

#: The revision of an operator's resource that no longer exists.
DELETED = "deleted"
_NO_PODS = WorkloadHealth(ready=0, wanted=0)


def operators_to_read(current: ClusterHealth, baseline: ClusterHealth | None) -> dict[str, str]:
    """Return the `apiVersion` of operators' resources, by key: all for a baseline, and later those that lost pods."""
    return {
        key: expected.operator_api
        for key, expected in (baseline or current).workloads.items()
        if expected.operator_api and (baseline is None or current.workloads.get(key, _NO_PODS).ready < expected.ready)
    }


def with_operators(
    current: ClusterHealth, baseline: ClusterHealth | None, revisions: Mapping[str, str]
) -> ClusterHealth:
    """Count the pods that operators' resources should have. `revisions` is "" for one that could not be read.

    No field says how many pods such a resource wants. So it wants as many as before, until its spec changes.
    """
    workloads = dict(current.workloads)
    for key, revision in revisions.items():
        found = workloads.pop(key, _NO_PODS)
        if revision == DELETED:
            continue
        if baseline is None:
            workloads[key] = replace(found, revision=revision)
            continue
        expected = baseline.workloads[key]
        is_unread = not (revision and expected.revision)
        if is_unread or revision == expected.revision:
            wanted = max(found.wanted, expected.wanted)
            workloads[key] = replace(found, wanted=wanted, revision=expected.revision, is_unread=is_unread)
        else:
            workloads[key] = replace(found, revision=revision)
    return replace(current, workloads=workloads)


def can_recover(baseline: ClusterHealth) -> bool:
    """Return whether a node or a workload was unhealthy."""
    return any(baseline.nodes.values()) or any(each.ready < each.wanted for each in baseline.workloads.values())


def recoveries(baseline: ClusterHealth, current: ClusterHealth, now: float) -> ClusterHealth:
    """Return new entries for what has recovered since the baseline. `updated` applies them."""
    steady = {
        key: found
        for key, previous in baseline.workloads.items()
        if previous.ready < previous.wanted
        and (found := current.workloads.get(key))
        and _is_steady(previous, found, now)
    }
    changes = ClusterHealth()
    for key, found in steady.items():
        previous = baseline.workloads[key]
        if found.ready > previous.ready:
            changes.workloads[key] = replace(previous, ready=min(found.ready, previous.wanted), why="")
    for node, problems in baseline.nodes.items():
        if solved := problems.keys() - current.nodes.get(node, problems).keys():
            changes.nodes[node] = _without(solved, problems)
    for node, problems in baseline.daemons.items():
        running = {key for key in problems if node in steady.get(key, _NO_PODS).nodes}
        if solved := running.difference(current.daemons.get(node, ())):
            changes.daemons[node] = _without(solved, problems)
    for node, amounts in baseline.allocatable.items():
        found_amounts = current.allocatable.get(node, {})
        # Such as the GPUs of a device plugin that was down.
        if returned := {name: amount for name, amount in found_amounts.items() if amount and not amounts.get(name)}:
            changes.allocatable[node] = amounts | returned
    return changes


def _is_steady(previous: WorkloadHealth, current: WorkloadHealth, now: float) -> bool:
    # A pod in a crash loop is Ready for a moment after each start.
    return not (previous.crashed or current.crashed) or now - current.ready_since >= CRASH_LOOP_S


def crash_loops(baseline: ClusterHealth) -> OldCrashLoops:
    """Return the workloads of a baseline that were in a crash loop, and have not recovered since."""
    workloads = baseline.workloads.items()
    ready = {key: each.ready for key, each in workloads if each.in_crash_loop and each.ready < each.wanted}
    by_node = {node: sorted(problems.keys() & ready) for node, problems in baseline.daemons.items()}
    daemon_sets = {node: keys for node, keys in by_node.items() if keys}
    return OldCrashLoops(ready=ready, daemon_sets=daemon_sets)


def _without(keys: Collection[str], problems: Mapping[str, str]) -> dict[str, str]:
    return {key: text for key, text in problems.items() if key not in keys}


def updated(health: ClusterHealth, changes: ClusterHealth) -> ClusterHealth:
    """Replace some entries of a baseline."""
    return replace(
        health,
        nodes=health.nodes | changes.nodes,
        workloads=health.workloads | changes.workloads,
        daemons=health.daemons | changes.daemons,
        allocatable=health.allocatable | changes.allocatable,
    )


def merge_baselines(current: ClusterHealth, earlier: ClusterHealth) -> ClusterHealth:
    """Merge an unfinished run's baseline into a new one, so that what broke since is still reported as a regression."""
    workloads = dict(current.workloads)
    for key, previous in earlier.workloads.items():
        # An operator's resource is only listed while it has pods.
        found = workloads.get(key, _NO_PODS if previous.operator_api else previous)
        if previous.ready > found.ready or not set(previous.nodes) <= set(found.nodes):
            workloads[key] = previous
    return ClusterHealth(
        nodes=_preexisting_problems(current.nodes, earlier.nodes, earlier_nodes=earlier.nodes),
        workloads=workloads,
        daemons=_preexisting_problems(current.daemons, earlier.daemons, earlier_nodes=earlier.nodes),
        restarts=earlier.restarts,
        checks={key: text for key, text in current.checks.items() if key in earlier.checks},
        allocatable=current.allocatable | earlier.allocatable,
        static_pod_reasons=current.static_pod_reasons,
    )


def _preexisting_problems(
    current: ProblemsByNode, earlier: ProblemsByNode, *, earlier_nodes: Collection[str]
) -> ProblemsByNode:
    """Drop the problems that are new since the earlier run. A node that has joined since then keeps all of them."""
    by_node = dict(current)
    for node in set(earlier_nodes).intersection(current):
        by_node[node] = {key: text for key, text in current[node].items() if key in earlier.get(node, ())}
    return by_node
