"""The order in which a node's pods are evicted. Pure."""

from __future__ import annotations

from typing import TYPE_CHECKING

from orchestrator.kube.selectors import parse_selector
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.rules.eviction_strategy import PLAIN_EVICTION, EvictionStrategy
from orchestrator.maintenance.drain.rules.moved_pods import original_labels, workload_key_of

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping, Sequence

    from orchestrator.kube.model import Pod


def groups(pods: Iterable[Pod], evict_last: Sequence[str]) -> tuple[tuple[Pod, ...], ...]:
    """Split the pods into groups that are evicted one after another, by the label selectors of `--evict-last`.

    For `["app=cache", "app=db"]`, return (other pods, cache pods, db pods). A group may be empty. A pod that matches
    several selectors goes with the last of them.
    """
    selectors = [parse_selector("--evict-last", text) for text in evict_last]
    found: list[list[Pod]] = [[] for _ in range(len(selectors) + 1)]
    for pod in pods:
        labels = original_labels(pod)  # the drain may already have changed some
        matching = (index for index, selector in enumerate(selectors, start=1) if selector.holds(labels))
        group = max(matching, default=0)  # group 0 is for the pods without a match
        found[group].append(pod)
    return tuple(map(tuple, found))


def webhooks_first(pods: Sequence[Pod], strategies: Mapping[str, EvictionStrategy]) -> list[tuple[Pod, ...]]:
    """Split the pods into phases: one for each webhook backend that has to move alone, then one for all others.

    While the only backend of an admission webhook is replaced, its old and new pods both run, and no other pod should
    be created. `strategies` is by pod key.
    """
    # Source: hashicorp/vault-k8s#141: two injectors overwrite each other's CA, and pods then start without secrets.
    backends = {workload_key_of(pod) for pod in pods if strategies.get(pod.key, PLAIN_EVICTION).is_sole_webhook_backend}
    phases = [_pods_of(workload, pods) for workload in sorted(backends)]
    others = tuple(pod for pod in pods if workload_key_of(pod) not in backends)
    return [*phases, others] if others else phases


def _pods_of(workload: ApplicationKey, pods: Iterable[Pod]) -> tuple[Pod, ...]:
    return tuple(pod for pod in pods if workload_key_of(pod) == workload)
