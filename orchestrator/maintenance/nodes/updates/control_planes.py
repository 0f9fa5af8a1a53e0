"""Find the control plane nodes, including those without a role label."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence

from orchestrator.cluster.facts.units import UNITS, parse_units
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.kube import rancher
from orchestrator.kube.model import Node


def find_control_planes(reader: ClusterReader, nodes: Mapping[str, Node], selected: Sequence[str]) -> tuple[str, ...]:
    """Return the nodes that run etcd or an API server, and so must be taken out of service one at a time.

    A selected host may turn out to run these services without having the role label. Only then are the unselected
    hosts checked for them, too.
    """
    labeled = {name for name, node in nodes.items() if node.control_plane or rancher.ETCD_ROLE in node.roles}
    control_planes = labeled | _find_unlabeled_control_planes(reader, nodes, selected, labeled)
    return tuple(name for name in nodes if name in control_planes)


def _find_unlabeled_control_planes(
    reader: ClusterReader, nodes: Iterable[str], selected: Sequence[str], labeled: Collection[str]
) -> set[str]:
    def is_unlabeled_control_plane(name: str) -> bool:
        return name not in labeled and parse_units(reader.ask(name, UNITS)).control_plane

    among_selected = {name for name, found in run_all(selected, is_unlabeled_control_plane).items() if found}
    if not among_selected:
        return set()
    others = [name for name in nodes if name not in selected]
    among_others = {outcome.item for outcome in attempt_all(others, is_unlabeled_control_plane) if outcome.value}
    return among_selected | among_others
