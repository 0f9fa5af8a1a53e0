"""Choose what goes into a copy: some nodes of each type, and the workloads that fit on them. Pure."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestrator.commands.rehearse.production import Production, ProductionNode

#: A kubelet runs 110 pods by default; the rest is for system pods, and for pods that a drain moves.
PODS_OF_A_NODE = 60
_MAX_CONTROL_PLANES = 3


@dataclass(frozen=True, slots=True)
class CopyPlan:
    """A copy of a cluster."""

    #: Node name in the copy -> the real node that it represents. Control plane nodes come first.
    nodes: Mapping[str, ProductionNode]
    names: Mapping[str, str]  # each real node -> its copy, or the copy of a node of the same type
    applications: Sequence[Mapping[str, Any]]  # the workloads that fit
    left_out: int  # how many workloads do not fit

    @property
    def version(self) -> str:
        """The oldest version of a control plane node."""
        versions = (node.version for node in self.nodes.values() if node.control_plane)
        return min(versions, key=version_key)

    def renamed(self, value: Any) -> Any:
        """Return a JSON value with real node names replaced by those of the copy."""
        if isinstance(value, dict):
            return {key: self.renamed(each) for key, each in value.items()}
        if isinstance(value, (list, tuple)):
            return [self.renamed(each) for each in value]
        return self.names.get(value, value) if isinstance(value, str) else value


def version_key(version: str) -> list[int]:
    """Return the key that sorts versions such as `1.36.10`."""
    return [int(part) for part in version.split(".")]


def plan(production: Production, name: str, most: int) -> CopyPlan:
    """Plan a copy with at most `most` nodes, but at least one of each role. kind names the nodes after `name`."""
    control_planes = [node for node in production.nodes if node.control_plane]
    workers = [node for node in production.nodes if not node.control_plane]
    control_plane_nodes = _some_of_each(control_planes, max(1, min(_MAX_CONTROL_PLANES, most - bool(workers))))
    others = _some_of_each(workers, max(1, most - len(control_plane_nodes)))
    by_role = {"control-plane": control_plane_nodes, "worker": others}
    nodes = {f"{name}-{role}{number}": node for role, chosen in by_role.items()
             for number, node in zip(("", *range(2, len(chosen) + 1)), chosen, strict=False)}  # fmt: skip
    names: dict[str, str] = {}
    for node in production.nodes:
        same = [copy for copy, of in nodes.items() if _node_type(of) == _node_type(node)]
        alike = same or [copy for copy, of in nodes.items() if of.control_plane == node.control_plane]
        exact = [copy for copy in alike if nodes[copy] is node]
        names[node.name] = (exact or [alike[len(names) % len(alike)]])[0]
    applications = _fitting(production, PODS_OF_A_NODE * len(others or control_plane_nodes))
    return CopyPlan(nodes, names, applications, len(production.applications) - len(applications))


def _node_type(node: ProductionNode) -> object:
    """Return what nodes of the same type have in common."""
    return node.control_plane, sorted(node.labels.items()), [sorted(taint.items()) for taint in node.taints]


def _some_of_each(nodes: Sequence[ProductionNode], most: int) -> list[ProductionNode]:
    """Choose nodes: one of each type, then a second of each type, and so on. Cordoned nodes come last."""
    seen: list[object] = []
    order = []
    for place, node in sorted(enumerate(nodes), key=lambda each: each[1].cordoned):
        node_type = _node_type(node)
        order.append((seen.count(node_type), place))
        seen.append(node_type)
    return [nodes[place] for _, place in sorted(sorted(order)[:most], key=lambda each: each[1])]


def _fitting(production: Production, room: int) -> list[Mapping[str, Any]]:
    """Choose the workloads that fit, starting with namespaces that have PDBs. DaemonSets always fit."""
    guarded = {budget["metadata"]["namespace"] for budget in production.budgets}
    chosen: list[Mapping[str, Any]] = []
    by_need = sorted(
        production.applications, key=lambda app: (app["metadata"]["namespace"] not in guarded, _replicas(app))
    )
    for application in by_need:
        room -= _replicas(application)
        if room >= 0 or not _replicas(application):
            chosen.append(application)
    return chosen


def _replicas(application: Mapping[str, Any]) -> int:
    replicas: int = application["spec"].get("replicas", 0 if application["kind"] == "DaemonSet" else 1)
    return replicas
