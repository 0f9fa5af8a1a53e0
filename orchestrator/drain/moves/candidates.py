"""Decide which pods can move before they end, and say why the others cannot. Pure.

A pod moves in these steps. Its Deployment does not change.

1. The pod loses the label `pod-template-hash`. Its ReplicaSet lets go of the pod, and creates a new one.
2. The new pod is ready on another node. Both pods serve.
3. The old pod loses the labels by which Services select it. New connections go to the new pod only.
4. The old pod is evicted.

Source: Kubernetes documentation, "ReplicaSet", "Isolating Pods from a ReplicaSet".
"""

from __future__ import annotations

from collections import Counter
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from orchestrator.drain.placement import may_return

if TYPE_CHECKING:
    from collections.abc import Iterable, Mapping

    from orchestrator.kube.model import Deployment, Pod, Service
    from orchestrator.kube.selectors import Selector

#: The label that ties a pod to the ReplicaSet of a Deployment. Those of other owners, such as Argo Rollouts, have other
#: names. Source: apps/v1 `DefaultDeploymentUniqueLabelKey`.
HASH_LABEL = "pod-template-hash"
#: The value of labels by which no Service selects a pod any more. Policies may want pods to have these labels.
AWAY = "moved"


@dataclass(frozen=True, slots=True)
class Namespace:
    """What the moves of the pods in a namespace depend on."""

    deployments: Mapping[str, Deployment] = field(default_factory=dict)  # by name
    services: tuple[Service, ...] = ()
    policies: tuple[Selector, ...] = ()  # the pods that network policies are about
    shared_claims: frozenset[str] = frozenset()  # the claims that several nodes can mount at once


def deployment_of(pod: Pod) -> str:
    """Return the name of the pod's Deployment, also while the pod moves; "" without one.

    Source: the Deployment controller names a ReplicaSet NAME-HASH.
    """
    if pod.move:
        return pod.move.replica_set.removesuffix(f"-{pod.move.labels.get(HASH_LABEL, '')}")
    owner, label = pod.controller, pod.labels.get(HASH_LABEL, "")
    if owner is None or (owner.kind, owner.api_version) != ("ReplicaSet", "apps/v1") or not label:
        return ""
    return owner.name.removesuffix(f"-{label}") if owner.name.endswith(f"-{label}") else ""


def serves(pod: Pod) -> bool:
    """Return whether the pod answers requests, so that its end can be noticed."""
    return pod.ready and not pod.finished and pod.deleting_since is None


def obstacle(pod: Pod, namespace: Namespace) -> str:
    """Say why a pod of a Deployment cannot move before it ends; "" if it can, or has begun to."""
    deployment = namespace.deployments.get(deployment_of(pod))
    if deployment is None:
        return "its Deployment does not exist"
    if pod.move:
        return ""
    alone = [claim for claim in pod.claims if claim not in namespace.shared_claims]
    by_hash = any(HASH_LABEL in service.selector for service in services_of(pod, namespace.services))
    obstacles = {
        f"its strategy is {deployment.strategy}": deployment.strategy != "RollingUpdate",
        "its maxSurge is 0": deployment.max_surge < 1,
        "a rollout uses its maxSurge": deployment.pods - deployment.replicas >= deployment.max_surge,
        f"only one node can mount its volume {''.join(alone[:1])}": bool(alone),
        "it has a port of its node": bool(pod.scheduling.ports),
        "its template names the node": pod.pinned,
        "it tolerates the cordon": may_return(pod),
        f"a Service selects it by {HASH_LABEL}": by_hash,
    }
    return next((why for why, applies in obstacles.items() if applies), "")


def way_back(pod: Pod) -> str:
    """Return the command that gives a pod back to its ReplicaSet; "" unless it has left it."""
    if pod.move is None:
        return ""
    labels = " ".join(f"{key}={value}" for key, value in sorted(pod.move.labels.items()))
    return f"kubectl label --overwrite pod -n {pod.namespace} {pod.name} {labels}"


def service_labels(pod: Pod, namespace: Namespace) -> dict[str, str]:
    """Return the fewest labels of `pod` without which no Service selects it; none if it should stay in its Services.

    A pod that a network policy did not select any more would lose connections: those that nodes still send, and its own
    to a database. So such a pod stays.

    Source: KEP-1669: where a node sends connections to its own pods only, a pod that ends gets them until a load
    balancer has found another node. So the pod's preStop hook decides how long it serves.
    """
    # Monitoring sees the labels, too: so all others stay.
    free = {
        key
        for key in pod.labels
        if all(policy.holds({**pod.labels, key: AWAY}) == policy.holds(pod.labels) for policy in namespace.policies)
    }
    labels: dict[str, str] = {}
    selecting = services_of(pod, namespace.services)
    left = [] if any(service.local for service in selecting) else [service.selector for service in selecting]
    while left:
        uses = Counter(key for selector in left for key in free.intersection(selector))
        if not uses:
            return {}
        key = max(sorted(uses), key=uses.__getitem__)
        labels[key] = pod.labels[key]
        left = [selector for selector in left if key not in selector]
    return labels


def services_of(pod: Pod, services: Iterable[Service]) -> list[Service]:
    """Return the Services that select `pod`."""
    return [service for service in services if service.selector.items() <= pod.labels.items()]
