"""Determine whether an autoscaler adds nodes for pods that fit nowhere. Pure."""

from __future__ import annotations

from orchestrator.kube.indexes import having
from orchestrator.kube.model import Deployment, Node
from orchestrator.maintenance.drain.forecast import scheduler
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts

#: Karpenter labels the nodes that it adds. Source: Karpenter, `pkg/apis/v1/labels.go`.
_KARPENTER_NODE_LABEL = "karpenter.sh/nodepool"
_AUTOSCALER_NAME_SUFFIXES = ("cluster-autoscaler", "karpenter")


def has_autoscaler(facts: ClusterFacts) -> bool:
    """Return whether the Cluster Autoscaler or Karpenter runs."""
    # `facts.autoscaled` comes from the Cluster Autoscaler's status ConfigMap, which may have another name or namespace.
    # So look for its Deployment, too.
    return facts.autoscaled or bool(
        having(facts.deployments, _is_autoscaler) or having(facts.nodes, _is_from_karpenter)
    )


def _is_autoscaler(deployment: Deployment) -> bool:
    return deployment.replicas > 0 and deployment.name.endswith(_AUTOSCALER_NAME_SUFFIXES)


def _is_from_karpenter(node: Node) -> bool:
    return _KARPENTER_NODE_LABEL in node.labels


def may_add_node(unfit: scheduler.Unfit) -> bool:
    """Return whether a new node could run a Pending pod, given why the existing nodes reject it.

    If its volume is the only reason, the pod needs the disk of one particular node, so a new node does not help.
    """
    reasons_on_available_nodes = set(unfit.reasons) - set(scheduler.NODE_UNAVAILABLE_REASONS)
    only_volume_blocks = reasons_on_available_nodes == {scheduler.VOLUME}
    return not only_volume_blocks
