"""The labels and taints that a new node inherits from the node that it replaces."""

from __future__ import annotations

from collections.abc import Mapping

from orchestrator.kube.model import Node, Taint

#: Labels that kubelets, kubeadm and cloud providers set, each for its own machine.
#: Source: Kubernetes, "Well-Known Labels, Annotations and Taints".
MACHINE_LABELS = (
    "kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch",
    "beta.kubernetes.io/os", "beta.kubernetes.io/arch", "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type", "node.kubernetes.io/windows-build",
    "node-role.kubernetes.io/control-plane",
)  # fmt: skip
#: Node Feature Discovery describes the hardware with these.
HARDWARE_PREFIX = "feature.node.kubernetes.io/"
#: Where the machine is. CSI drivers set labels such as `topology.ebs.csi.aws.com/zone`.
TOPOLOGY_PREFIX = "topology."
REGION_AND_ZONE_PREFIX = "topology.kubernetes.io/"
#: The control plane sets and removes these taints according to the state of the node.
STATE_TAINTS = (
    "node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "node-role.kubernetes.io/control-plane",
    "ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler",
)  # fmt: skip


def labels_of(node: Node) -> Mapping[str, str]:
    """Return the node's user-defined labels."""
    return {key: value for key, value in sorted(node.labels.items()) if _is_user_defined(key, node)}


def _is_user_defined(key: str, node: Node) -> bool:
    if key.startswith(REGION_AND_ZONE_PREFIX):
        # With a provider ID, a cloud provider sets each machine's region and zone. Without one, a user did.
        return not node.provider_id
    return key not in MACHINE_LABELS and not key.startswith((HARDWARE_PREFIX, TOPOLOGY_PREFIX))


def taints_of(node: Node) -> tuple[Taint, ...]:
    """Return the node's user-defined taints."""
    return tuple(taint for taint in node.taints if not taint.key.startswith(STATE_TAINTS))
