"""Choose what goes into a copy: some nodes of each type, and the workloads that fit on them. Pure.

`rehearse` tries maintenance on a small kind cluster that resembles the real one (`production`). Nodes are of the same
type if they have the same role, labels and taints.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Hashable, Iterator, Mapping, Sequence
from copy import deepcopy
from dataclasses import dataclass
from typing import Any

from orchestrator.commands.rehearse.production import Production, ProductionNode

#: A kubelet runs 110 pods by default; the rest is for system pods, and for pods that a drain moves.
MAX_PODS_PER_NODE = 60
_MAX_CONTROL_PLANES = 3
_HOSTNAME_LABEL = "kubernetes.io/hostname"
#: The label and the field that hold a node's name. Other labels have the same values on the copy.
_NODE_NAME_KEYS = (_HOSTNAME_LABEL, "metadata.name")


@dataclass(frozen=True, slots=True)
class CopyPlan:
    """A copy of a cluster."""

    #: Node name in the copy -> the real node that it represents. Control plane nodes come first.
    nodes: Mapping[str, ProductionNode]
    copy_by_node: Mapping[str, str]  # each real node -> its copy, or the copy of a node of the same type
    applications: Sequence[Mapping[str, Any]]  # the workloads that fit
    omitted_workload_count: int  # how many workloads do not fit

    @property
    def version(self) -> str:
        """The oldest version of a control plane node."""
        versions = (node.version for node in self.nodes.values() if node.control_plane)
        return min(versions, key=version_key)

    def with_copy_node_names(self, workloads: Sequence[Mapping[str, Any]]) -> Sequence[Mapping[str, Any]]:
        """Return the workloads with the copy's node names wherever they select a node by name."""
        renamed = deepcopy(workloads)
        for workload in renamed:
            pod = workload["spec"]["template"]["spec"]
            selector = pod.get("nodeSelector") or {}
            if hostname := selector.get(_HOSTNAME_LABEL):
                selector[_HOSTNAME_LABEL] = self.copy_by_node.get(hostname, hostname)
            affinity = pod.get("affinity") or {}
            for requirement in _node_name_requirements(affinity.get("nodeAffinity")):
                requirement["values"] = [self.copy_by_node.get(name, name) for name in requirement["values"]]
        return renamed


def _node_name_requirements(value: Any) -> Iterator[dict[str, Any]]:
    """Yield the requirements that list node names, at any depth of a node affinity."""
    if isinstance(value, list):
        for item in value:
            yield from _node_name_requirements(item)
    elif isinstance(value, dict):
        if value.get("key") in _NODE_NAME_KEYS and value.get("values"):
            yield value
        else:
            yield from _node_name_requirements(list(value.values()))


def version_key(version: str) -> list[int]:
    """Return the key that sorts versions such as `1.36.10`."""
    return [int(part) for part in version.split(".")]


def plan(production: Production, name: str, max_nodes: int) -> CopyPlan:
    """Plan a copy with at most `max_nodes` nodes, but at least one of each role. kind names the nodes after `name`."""
    all_control_planes = [node for node in production.nodes if node.control_plane]
    all_workers = [node for node in production.nodes if not node.control_plane]
    reserved_for_workers = 1 if all_workers else 0
    max_control_planes = min(_MAX_CONTROL_PLANES, max_nodes - reserved_for_workers)
    control_planes = _sample_by_type(all_control_planes, max(1, max_control_planes))
    workers = _sample_by_type(all_workers, max(1, max_nodes - len(control_planes)))
    nodes = _name_copies(f"{name}-control-plane", control_planes) | _name_copies(f"{name}-worker", workers)
    applications = _workloads_that_fit(production, MAX_PODS_PER_NODE * len(workers or control_planes))
    return CopyPlan(
        nodes=nodes,
        copy_by_node={node.name: _copy_for(node, index, nodes) for index, node in enumerate(production.nodes)},
        applications=applications,
        omitted_workload_count=len(production.applications) - len(applications),
    )


def _name_copies(prefix: str, nodes: Sequence[ProductionNode]) -> dict[str, ProductionNode]:
    """Name the nodes as kind does: `PREFIX`, `PREFIX2`, `PREFIX3` and so on."""
    copies = {}
    for number, node in enumerate(nodes, start=1):
        suffix = "" if number == 1 else str(number)
        copies[prefix + suffix] = node
    return copies


def _copy_for(node: ProductionNode, index: int, copies: Mapping[str, ProductionNode]) -> str:
    """Return the name of a node's copy. Nodes without one are spread over similar copies by their `index`."""
    for name, original in copies.items():
        if original is node:
            return name
    same_type = [name for name, original in copies.items() if _node_type(original) == _node_type(node)]
    same_role = [name for name, original in copies.items() if original.control_plane == node.control_plane]
    candidates = same_type or same_role
    return candidates[index % len(candidates)]


def _node_type(node: ProductionNode) -> Hashable:
    """Return what nodes of the same type have in common."""
    taints = tuple(frozenset(taint.items()) for taint in node.taints)
    return node.control_plane, frozenset(node.labels.items()), taints


def _sample_by_type(nodes: Sequence[ProductionNode], max_nodes: int) -> list[ProductionNode]:
    """Choose nodes: one of each type, then a second of each type, and so on. Within a type, cordoned ones come last."""
    ranks = _ranks_within_type(nodes)
    chosen = sorted(nodes, key=lambda node: ranks[node.name])[:max_nodes]
    return [node for node in nodes if node in chosen]  # in their original order


def _ranks_within_type(nodes: Sequence[ProductionNode]) -> dict[str, int]:
    """Return node name -> 1 for the first node of its type, 2 for the second, and so on."""
    count_by_type: Counter[Hashable] = Counter()
    ranks = {}
    for node in sorted(nodes, key=lambda node: node.cordoned):
        node_type = _node_type(node)
        count_by_type[node_type] += 1
        ranks[node.name] = count_by_type[node_type]
    return ranks


def _workloads_that_fit(production: Production, free_pods: int) -> list[Mapping[str, Any]]:
    """Choose the workloads that fit, starting with namespaces that have PDBs. DaemonSets always fit."""
    pdb_namespaces = {budget["metadata"]["namespace"] for budget in production.budgets}
    smallest_first = sorted(production.applications, key=_replicas)
    with_pdbs = [each for each in smallest_first if each["metadata"]["namespace"] in pdb_namespaces]
    without_pdbs = [each for each in smallest_first if each["metadata"]["namespace"] not in pdb_namespaces]
    chosen: list[Mapping[str, Any]] = []
    for application in with_pdbs + without_pdbs:
        replicas = _replicas(application)
        if replicas <= free_pods:
            chosen.append(application)
            free_pods -= replicas
    return chosen


def _replicas(application: Mapping[str, Any]) -> int:
    replicas: int = application["spec"].get("replicas", 0 if application["kind"] == "DaemonSet" else 1)
    return replicas
