"""Determine whether an autoscaler adds nodes for pods that fit nowhere. Pure."""

from __future__ import annotations

from orchestrator.kube.indexes import having
from orchestrator.kube.model import Deployment, Node
from orchestrator.maintenance.forecast import scheduler
from orchestrator.maintenance.forecast.facts import ClusterFacts

#: Karpenter labels the nodes that it adds. Source: Karpenter, `pkg/apis/v1/labels.go`.
_KARPENTER = "karpenter.sh/nodepool"
#: How the names of their Deployments end. The Cluster Autoscaler's ConfigMap may have another name or namespace.
_DEPLOYMENTS = ("cluster-autoscaler", "karpenter")


def has_autoscaler(facts: ClusterFacts) -> bool:
    """Return whether the Cluster Autoscaler or Karpenter runs."""
    return facts.autoscaled or bool(
        having(facts.deployments, _is_autoscaler) or having(facts.nodes, _is_from_karpenter)
    )


def _is_autoscaler(deployment: Deployment) -> bool:
    return deployment.replicas > 0 and deployment.name.endswith(_DEPLOYMENTS)


def _is_from_karpenter(node: Node) -> bool:
    return _KARPENTER in node.labels


def may_add_node(unfit: scheduler.Unfit) -> bool:
    """Return whether a new node could run the pod. It cannot if the pod needs another node's disk."""
    # A node is closed if it is cordoned, tainted or not Ready.
    reasons_on_open_nodes = set(unfit.reasons) - set(scheduler.CLOSED_NODES)
    return reasons_on_open_nodes != {scheduler.VOLUME}
