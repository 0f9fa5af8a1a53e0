"""Choose which nodes are drained at the same time. Pure."""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field

from orchestrator.errors import BadUsage
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import ApplicationKey, replicated
from orchestrator.maintenance.drain_rules.moved_pods import serves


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
    if not (found := re.fullmatch(r"([1-9][0-9]{0,5})|(100|[1-9][0-9]?) ?%", text.strip())):
        raise BadUsage(
            f'invalid --max-unavailable "{text}"', remedy="use a number such as 3, or a percentage such as 10%"
        )
    return WaveSize(int(found[1] or found[2]), percent=bool(found[2]))


@dataclass(slots=True)
class _OpenWave:
    nodes: list[str] = field(default_factory=list)
    taken: Counter[ApplicationKey] = field(default_factory=Counter)  # how many nodes of each workload it has


def waves(nodes: Sequence[str], size: WaveSize, pods: Iterable[Pod]) -> tuple[tuple[str, ...], ...]:
    """Group the nodes, as far as possible in their order. No wave has all nodes with ready pods of a workload."""
    most = size.of(len(nodes))
    places: dict[ApplicationKey, set[str]] = defaultdict(set)
    for pod in pods if most > 1 else ():
        if serves(pod) and (application := replicated(pod)):
            places[application].add(pod.node)
    chosen, at_risk = {*nodes}, defaultdict(list)
    for application, own in places.items():
        for node in own if 1 < len(own) <= most and own <= chosen else ():
            at_risk[node].append(application)
    found: list[_OpenWave] = []
    unfilled: list[_OpenWave] = []
    for node in nodes:
        safe = (wave for wave in unfilled if all(wave.taken[a] + 1 < len(places[a]) for a in at_risk[node]))
        if (wave := next(safe, None)) is None:
            wave = _OpenWave()
            found.append(wave)
            unfilled.append(wave)
        wave.nodes.append(node)
        wave.taken.update(at_risk[node])
        if len(wave.nodes) == most:
            unfilled.remove(wave)
    return tuple(tuple(wave.nodes) for wave in found)
