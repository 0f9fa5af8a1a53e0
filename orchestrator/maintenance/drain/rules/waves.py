"""Choose which nodes are drained at the same time. Pure.

A wave has up to `--max-unavailable` nodes, but never all the nodes of a workload that runs on several. With a size of
2, and a Deployment on only `a` and `b`, the nodes `a b c d` are grouped as `(a, c), (b, d)`.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field

from orchestrator.errors import BadUsage
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.maintenance.drain.rules.moved_pods import is_serving

_NUMBER = r"([1-9][0-9]{0,5})"  # 1 to 999999
_PERCENTAGE = r"(100|[1-9][0-9]?) ?%"  # 1% to 100%


@dataclass(frozen=True, slots=True)
class WaveSize:
    """The value of `--max-unavailable`."""

    number: int
    percent: bool = False

    def of(self, nodes: int) -> int:
        """Return how many of `nodes` are drained together. A percentage is rounded down, but not to 0."""
        return max(1, nodes * self.number // 100) if self.percent else self.number


def parse_size(text: str) -> WaveSize:
    """Read a value such as `3` or `10%`."""
    found = re.fullmatch(f"{_NUMBER}|{_PERCENTAGE}", text.strip())
    if not found:
        raise BadUsage(
            f'invalid --max-unavailable "{text}"', remedy="use a number such as 3, or a percentage such as 10%"
        )
    number, percentage = found.groups()
    return WaveSize(int(number or percentage), percent=bool(percentage))


@dataclass(slots=True)
class _OpenWave:
    nodes: list[str] = field(default_factory=list)
    node_count_by_workload: Counter[ApplicationKey] = field(default_factory=Counter)  # within this wave

    def can_add(self, total_nodes_by_workload: Mapping[ApplicationKey, int]) -> bool:
        """Return whether each of a node's workloads would keep a node outside this wave."""
        nodes_left_outside = (
            total_nodes - self.node_count_by_workload[workload] - 1  # less the node to add
            for workload, total_nodes in total_nodes_by_workload.items()
        )
        return all(count > 0 for count in nodes_left_outside)

    def add(self, node: str, workloads: Iterable[ApplicationKey]) -> None:
        self.nodes.append(node)
        for workload in workloads:
            self.node_count_by_workload[workload] += 1


def waves(nodes: Sequence[str], size: WaveSize, pods: Iterable[Pod]) -> tuple[tuple[str, ...], ...]:
    """Group the nodes, as far as possible in their order. Replicated workloads keep a Ready pod outside each wave."""
    max_nodes = size.of(len(nodes))
    if max_nodes == 1:
        return tuple((node,) for node in nodes)
    at_risk_by_node = _workloads_at_risk(set(nodes), max_nodes, pods)
    all_waves: list[_OpenWave] = []
    unfilled: list[_OpenWave] = []
    for node in nodes:
        wave = next((each for each in unfilled if each.can_add(at_risk_by_node[node])), None)
        if wave is None:
            wave = _OpenWave()
            all_waves.append(wave)
            unfilled.append(wave)
        wave.add(node, at_risk_by_node[node].keys())
        if len(wave.nodes) == max_nodes:
            unfilled.remove(wave)
    return tuple(tuple(wave.nodes) for wave in all_waves)


def _workloads_at_risk(drained: set[str], max_nodes: int, pods: Iterable[Pod]) -> dict[str, dict[ApplicationKey, int]]:
    """Return for each node the workloads that a single wave could take down, and on how many nodes each runs."""
    nodes_by_workload: dict[ApplicationKey, set[str]] = defaultdict(set)
    for pod in pods:
        if is_serving(pod) and (workload := replicated_application(pod)):
            nodes_by_workload[workload].add(pod.node)
    at_risk_by_node: dict[str, dict[ApplicationKey, int]] = {node: {} for node in drained}
    for workload, nodes in nodes_by_workload.items():
        fits_in_one_wave = len(nodes) <= max_nodes and nodes.issubset(drained)
        if fits_in_one_wave and len(nodes) > 1:  # no grouping can help a workload that runs on a single node
            for node in nodes:
                at_risk_by_node[node][workload] = len(nodes)
    return at_risk_by_node
