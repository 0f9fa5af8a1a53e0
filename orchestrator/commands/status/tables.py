"""The tables of nodes and applications in `status`.

`at` is the time at which the cluster was read.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence

from orchestrator.commands.status.overview import (
    NodeState,
)
from orchestrator.kube.versions import Skew
from orchestrator.kube.workloads import Application
from orchestrator.messages.text import names
from orchestrator.output.text import columns, short_duration


def nodes_table(nodes: Sequence[NodeState], at: float, max_rows: int | None, *, wide: bool) -> list[str]:
    """Format the nodes. If not all fit, those that need attention come first."""
    shown, overflow_lines = _notable_first(nodes, _needs_attention, max_rows)
    header = ("NAME", "ROLES", "STATUS", "SINCE", "KUBELET", "PODS", "APPS", "SCHEDULABLE")
    optional = ("APPS", "SINCE", "PODS", "ROLES", "KUBELET")
    return columns(header, (_node_row(n, at) for n in shown), optional=optional, wide=wide) + overflow_lines


def _needs_attention(state: NodeState) -> bool:
    return not state.node.ready or state.cordon is not None or state.skew is not Skew.WITHIN


def _node_row(state: NodeState, at: float) -> tuple[str, ...]:
    node = state.node
    return (
        node.name,
        ",".join(node.roles) or "-",
        "Ready" if node.ready else "NotReady",
        "?" if node.ready_since is None else short_duration(at - node.ready_since),
        node.kubelet_version or "?",
        str(state.pods),
        str(state.applications),
        _schedulable(state),
    )


def _schedulable(state: NodeState) -> str:
    if state.takes_workloads:
        return "yes"
    if state.cordon:
        return "no (cordoned)"
    return "no (tainted)" if state.node.ready else "no (NotReady)"


def applications_table(applications: Sequence[Application], max_rows: int | None, *, wide: bool) -> list[str]:
    """Format the applications. If not all fit, those that lack ready pods come first."""
    shown, overflow_lines = _notable_first(applications, _lacks_ready_pods, max_rows)
    if not shown:
        return []
    header = ("NAMESPACE", "NAME", "KIND", "READY", "ON NODES")
    return columns(header, map(_application_row, shown), optional=("KIND",), wide=wide) + overflow_lines


def _application_row(application: Application) -> tuple[str, ...]:
    identity = application.identity
    node_names = [node for node, _pod_count in application.nodes]
    return identity.namespace, identity.name, identity.kind, _ready(application), names(node_names) or "-"


def _lacks_ready_pods(application: Application) -> bool:
    return application.ready < max(application.pod_count, application.wanted or 0)


def _ready(application: Application) -> str:
    wanted = application.pod_count if application.wanted is None else application.wanted
    return f"{application.ready}/{wanted}"


def _notable_first[T](
    items: Sequence[T], notable: Callable[[T], bool], max_rows: int | None
) -> tuple[Sequence[T], list[str]]:
    """Return at most `max_rows` items, the notable ones first, and a line that counts the rest."""
    if max_rows is None or len(items) <= max_rows:
        return items, []
    order = sorted(items, key=lambda item: not notable(item))
    return order[:max_rows], [f"... and {len(items) - max_rows} more (--all shows them)"]
