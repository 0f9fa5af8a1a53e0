"""Choose the control plane node from which a new node gets its settings and its bootstrap token.

Refuse the clusters in which a new node would not work after a plain `kubeadm join`.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.messages import suggest


def find_source_node(reader: ClusterReader, nodes: Sequence[Node]) -> Node:
    """Return the control plane node whose settings new nodes get. Refuse if these settings cannot work for them."""
    source = next((node for node in nodes if node.control_plane and node.ready), None)
    if source is None:
        raise Refused(
            "no control plane node is Ready, and nodes can only be added to kubeadm clusters",
            remedy=f"check `{suggest.orchestrator('status')}`; for a managed cluster, add nodes through its provider",
        )
    if source.container_runtime and not source.container_runtime.startswith("containerd://"):
        raise Refused(
            f"{source.name} runs {source.container_runtime}, and only containerd can be installed",
            remedy="install that runtime and kubeadm on the new host, and join it with the command that this prints\n"
            f"on {source.name}: kubeadm token create --print-join-command",
        )
    layout = reader.layout(source.name)
    # Source: kubeadm derives the kubelets' `clientCAFile` from `certificatesDir`, but `kubeadm join` writes the CA to
    # `caCertPath`. Kubespray sets both (`kubeadm-client.conf.j2`), and gives its kubelets their own unit and config.
    default_pki = HostLayout().pki
    if layout.pki != default_pki:
        raise Refused(
            f"{source.name} keeps its certificates in {layout.pki}, where a new kubelet would not find its CA",
            remedy="add the node with the tool that installed the cluster, such as:\n"
            "ansible-playbook -i INVENTORY scale.yml    # Kubespray\nminikube node add",
        )
    if not layout.kubectl:
        raise Refused(
            f"{source.name} has no kubectl, which is needed to create the bootstrap token",
            remedy=f"install kubectl on {source.name}",
        )
    return source
