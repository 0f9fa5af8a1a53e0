"""The one comparison of a whole cluster with its baseline, which is its health before the run. Pure.

A problem stops the run unless it has an excuse, such as being in the baseline. Whatever is counted follows one rule:
losing most of it is a failure, and a smaller loss is reported.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass

from orchestrator.maintenance.health.gates.excuses import subject_of
from orchestrator.maintenance.health.verification.facts import ClusterHealth, WorkloadHealth
from orchestrator.messages.text import size

#: A node that keeps this share of a resource has lost nothing: its memory and disk vary a little with the kernel.
_UNCHANGED_SHARE = 0.95
_IN_BYTES = ("memory", "ephemeral-storage", "hugepages-")
#: Source: these limits come from in-tree volume plugins, which newer kubelets no longer have.
_OBSOLETE_RESOURCES = "attachable-volumes-"


@dataclass(frozen=True, slots=True)
class Regression:
    """Something that is unhealthy now."""

    subject: str  # what `--accept` takes: a node, a workload as `namespace/name`, or a check
    text: str
    excuse: str = ""  # why it does not stop the run; "" if it does


@dataclass(frozen=True, slots=True, kw_only=True)
class RunScope:
    """What the run has done so far, and what it was allowed to do."""

    changed_nodes: Collection[str]
    accepted: Collection[str] = ()
    displaced: Collection[str] = ()  # workloads for which the forecast found no node
    evicted: Collection[str] = ()  # by `workload_key`, the workloads whose pods must all come back
    is_repair: bool = False  # the run may have restored older labels and taints
    skips_nodes: bool = False  # the user has declared nodes down, so any workload may have lost most of its pods
    #: Whether a workload is excused if its spec has changed during the run.
    excuses_spec_changes: bool = True


_PREEXISTING = "already before the run"
_SMALLER_LOSS = "still available"


def _lost_most(had: float, has: float) -> bool:
    return has < had / 2


def compare(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> list[Regression]:
    """Return what is unhealthy, nodes first. Deleted and scaled-to-zero workloads are ignored."""
    regressions = [
        *_node_regressions(before, after, scope),
        *_lost_resources(before, after, scope),
        *_daemon_regressions(before, after, scope),
        *_missing_daemons(before, after, scope),
        *_workload_regressions(before, after, scope),
    ]
    for key, text in after.checks.items():
        check_name, _, _ = key.partition(": ")
        regressions.append(Regression(check_name, text, _PREEXISTING if key in before.checks else ""))
    return [
        Regression(each.subject, each.text, "accepted") if each.subject in scope.accepted else each
        for each in regressions
    ]


def _node_regressions(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    for node, problems in after.nodes.items():
        for condition, text in problems.items():
            excuse = ""
            if condition in before.nodes.get(node, ()):
                excuse = _PREEXISTING
            elif node not in scope.changed_nodes:
                excuse = "not changed by this run"
            yield Regression(node, f"{node} {text}", excuse)


def _lost_resources(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    for node, previous in before.allocatable.items():
        current = after.allocatable.get(node, previous)
        if current == previous or not _is_checked(node, after, scope):
            continue
        for resource, had in previous.items():
            has = current.get(resource, 0.0)
            if has < had * _UNCHANGED_SHARE and not resource.startswith(_OBSOLETE_RESOURCES):
                amounts = (size(each) if resource.startswith(_IN_BYTES) else f"{each:g}" for each in (had, has))
                text = f"{node}: allocatable {resource} fell from {' to '.join(amounts)}"
                yield Regression(node, text, "" if _lost_most(had, has) else "a smaller loss")


def _is_checked(node: str, after: ClusterHealth, scope: RunScope) -> bool:
    """Return whether the run has changed a node, which is neither gone nor leaving."""
    return node in scope.changed_nodes and node in after.nodes


def _daemon_regressions(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    failing_anywhere = {_key_on_any_node(key, node, before) for node, keys in before.daemons.items() for key in keys}
    for node, problems in after.daemons.items():
        if not _is_checked(node, after, scope) or node in scope.accepted:
            continue
        for key, problem in problems.items():
            if node in before.nodes:
                failed_before = key in before.daemons.get(node, ())
            else:  # a new node has no baseline, so what already failed on any node is excused there
                failed_before = _key_on_any_node(key, node, after) in failing_anywhere
            excuse = _PREEXISTING if failed_before else _spec_change_excuse(key, before, after, scope)
            yield Regression(subject_of(key), f"{key} fails on {node} ({problem})", excuse)


def _missing_daemons(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    """Yield the DaemonSets that no longer have a pod on a changed node, unless their owner has removed it."""
    for key, previous in before.workloads.items():
        current = after.workloads.get(key)
        if current is None or current.nodes == previous.nodes:
            continue
        lost = set(previous.nodes).difference(current.nodes)
        if current.wanted > len(current.nodes):
            why = current.why
        elif current.revision == previous.revision and not scope.is_repair:
            why = "the node's labels or taints no longer fit it"  # as when a GPU is no longer detected
            lost -= _nodes_with_a_successor(key, before, after)
        else:
            continue
        for node in sorted(lost):
            if _is_checked(node, after, scope) and node not in scope.accepted:
                failed_before = key in before.daemons.get(node, ())
                excuse = _PREEXISTING if failed_before else _spec_change_excuse(key, before, after, scope)
                yield Regression(subject_of(key), f"{key} has no pod on {node}" + (f" ({why})" if why else ""), excuse)


def _nodes_with_a_successor(key: str, before: ClusterHealth, after: ClusterHealth) -> set[str]:
    """Return the nodes that another DaemonSet of the same namespace has gained, as with one for each kernel version."""
    prefix, _, _ = key.partition("/")
    gained: set[str] = set()
    for other, current in after.workloads.items():
        if other.startswith(f"{prefix}/"):
            previous = before.workloads.get(other)
            gained |= set(current.nodes).difference(previous.nodes if previous else ())
    return gained


def _key_on_any_node(key: str, node: str, health: ClusterHealth) -> str:
    """Remove the node's name from the key of a static pod that cannot start, for example because its image is gone.

    A crashing one keeps it, so that it excuses no other: it may depend on its node, such as on a network interface.
    """
    return key.removesuffix(f"-{node}") if health.cannot_start_static_pod(node, key) else key


def _required_ready(previous: WorkloadHealth, current: WorkloadHealth) -> int:
    """Return how many pods must be Ready: as many as before, or fewer after a scale-down, but at least one."""
    return max(1, min(previous.ready, current.wanted))


def _workload_regressions(before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> Iterator[Regression]:
    for key, previous in before.workloads.items():
        current = after.workloads.get(key)
        if current is None or not current.wanted or current.ready >= _required_ready(previous, current):
            continue
        excuse = _loss_excuse(key, previous, current, scope) or _spec_change_excuse(key, before, after, scope)
        yield Regression(subject_of(key), describe_shortage(key, current, with_cause=not excuse), excuse)


def describe_shortage(key: str, workload: WorkloadHealth, *, with_cause: bool = True) -> str:
    """Say how many pods of a workload are Ready."""
    why = f" ({workload.why})" if workload.why and with_cause else ""
    return f"{key} has {workload.ready} of {workload.wanted} pods Ready{why}"


def _loss_excuse(key: str, previous: WorkloadHealth, current: WorkloadHealth, scope: RunScope) -> str:
    if not previous.ready:
        return _PREEXISTING
    must_be_whole = key in scope.evicted
    is_smaller_loss = not _lost_most(_required_ready(previous, current), current.ready)
    if current.ready and not must_be_whole and (is_smaller_loss or scope.skips_nodes):
        return _SMALLER_LOSS
    if current.unschedulable and subject_of(key) in scope.displaced:
        return "as forecast"
    if current.is_unread and not current.why and not must_be_whole:
        return "it cannot be read, and may have been scaled down"
    return ""


def _spec_change_excuse(key: str, before: ClusterHealth, after: ClusterHealth, scope: RunScope) -> str:
    if key not in after.workloads:  # a static pod
        return ""
    if key not in before.workloads:
        return "created during the run"
    changed = before.workloads[key].revision != after.workloads[key].revision
    return "its spec has changed" if changed and scope.excuses_spec_changes else ""
