"""Determine whether an autoscaler adds nodes for pods that fit nowhere. Pure."""

from __future__ import annotations

from orchestrator.maintenance.forecast import scheduler
from orchestrator.maintenance.forecast.facts import ClusterFacts

#: Karpenter labels the nodes that it adds. Source: Karpenter, `pkg/apis/v1/labels.go`.
_KARPENTER = "karpenter.sh/nodepool"
#: How the names of their Deployments end. The Cluster Autoscaler's ConfigMap may have another name or namespace.
_DEPLOYMENTS = ("cluster-autoscaler", "karpenter")


def has_autoscaler(facts: ClusterFacts) -> bool:
    """Return whether the Cluster Autoscaler or Karpenter runs."""
    deployed = any(each.replicas and each.name.endswith(_DEPLOYMENTS) for each in facts.deployments)
    return facts.autoscaled or deployed or any(_KARPENTER in node.labels for node in facts.nodes)


def may_add_node(unfit: scheduler.Unfit) -> bool:
    """Return whether a new node could run the pod. It cannot if the pod needs another node's disk."""
    return {*unfit.reasons} - {*scheduler.CLOSED_NODES} != {scheduler.VOLUME}
