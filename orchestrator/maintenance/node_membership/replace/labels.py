"""The labels and taints that a new node inherits from the node that it replaces."""

from __future__ import annotations

from collections.abc import Mapping

from orchestrator.kube.model import Node, Taint

#: Labels that kubelets, kubeadm and cloud providers set, each for its own machine.
#: Source: Kubernetes, "Well-Known Labels, Annotations and Taints".
OF_MACHINE = (
    "kubernetes.io/hostname", "kubernetes.io/os", "kubernetes.io/arch",
    "beta.kubernetes.io/os", "beta.kubernetes.io/arch", "beta.kubernetes.io/instance-type",
    "node.kubernetes.io/instance-type", "node.kubernetes.io/windows-build",
    "node-role.kubernetes.io/control-plane",
)  # fmt: skip
#: Node Feature Discovery describes the hardware with these.
OF_HARDWARE = "feature.node.kubernetes.io/"
#: Where the machine is. CSI drivers set labels such as `topology.ebs.csi.aws.com/zone`.
PLACE = "topology."
PLACE_BY_HAND = "topology.kubernetes.io/"
#: The control plane sets and removes these taints according to the state of the node.
STATE_TAINTS = (
    "node.kubernetes.io/", "node.cloudprovider.kubernetes.io/", "node-role.kubernetes.io/control-plane",
    "ToBeDeletedByClusterAutoscaler", "DeletionCandidateOfClusterAutoscaler",
)  # fmt: skip


def labels_of(node: Node) -> Mapping[str, str]:
    """Return the node's user-defined labels."""
    # With a provider id, a cloud provider sets region and zone of each machine. Without one, somebody did it by hand.
    by_hand = () if node.provider_id else (PLACE_BY_HAND,)
    return {
        key: value
        for key, value in sorted(node.labels.items())
        if key not in OF_MACHINE
        and not key.startswith(OF_HARDWARE)
        and (not key.startswith(PLACE) or key.startswith(by_hand))
    }


def taints_of(node: Node) -> tuple[Taint, ...]:
    """Return the node's user-defined taints."""
    return tuple(taint for taint in node.taints if not taint.key.startswith(STATE_TAINTS))
