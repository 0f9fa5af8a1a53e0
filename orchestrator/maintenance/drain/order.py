"""The order in which a node's pods are evicted: `--evict-last`. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.eviction.moved_pods import original_labels

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

    from orchestrator.kube.model import Pod


def groups(pods: Iterable[Pod], evict_last: Sequence[str]) -> tuple[tuple[Pod, ...], ...]:
    """Return the pods that no selector matches, then those of each selector. The last one that matches counts."""
    selectors = [parse_selector("--evict-last", text) for text in evict_last]
    found: list[list[Pod]] = [[] for _ in range(len(selectors) + 1)]
    for pod in pods:
        labels = original_labels(pod)
        matching = (turn for turn, selector in enumerate(selectors, start=1) if selector.holds(labels))
        found[max(matching, default=0)].append(pod)
    return tuple(map(tuple, found))
