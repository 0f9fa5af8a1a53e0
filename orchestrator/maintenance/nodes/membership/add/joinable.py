"""Choose the control plane node from which a new node gets its settings and its bootstrap token.

Refuse the clusters in which a new node would not work after a plain `kubeadm join`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.kubeadm.shared_checks import MISSING_BINARY
from orchestrator.maintenance.preflight import Check, Finding, Severity, refuse_unaccepted
from orchestrator.messages import suggest

NOT_JOINABLE = Check(
    "NotJoinable",
    Severity.FORBIDDEN,
    "`kubeadm join` would not work, because of the cluster's runtime, certificate directory or API address",
)
#: How a refusal names the run, which may also be an upgrade that replaces workers.
ADDING_NODES = "adding nodes"


def find_source_node(reader: ClusterReader, nodes: Sequence[Node]) -> Node:
    """Return the control plane node whose settings new nodes get. Refuse if these settings cannot work for them."""
    source = next((node for node in nodes if node.control_plane and node.ready), None)
    if source is None:
        raise Refused(
            "no control plane node is Ready, and nodes can only be added to kubeadm clusters",
            remedy=f"check `{suggest.orchestrator('status')}`; for a managed cluster, add nodes through its provider",
        )
    refuse_unaccepted(_source_findings(reader, source), (), ADDING_NODES)
    return source


def _source_findings(reader: ClusterReader, source: Node) -> Iterator[Finding]:
    if source.container_runtime and not source.container_runtime.startswith("containerd://"):
        yield NOT_JOINABLE.finding(
            source.name,
            f"it runs {source.container_runtime}, and only containerd can be installed",
            remedy="install that runtime and kubeadm on the new host, and join it with the command that this prints\n"
            f"on {source.name}: kubeadm token create --print-join-command",
        )
    layout = reader.layout(source.name)
    # Source: kubeadm derives the kubelets' `clientCAFile` from `certificatesDir`, but `kubeadm join` writes the CA to
    # `caCertPath`. Kubespray sets both (`kubeadm-client.conf.j2`), and gives its kubelets their own unit and config.
    default_pki = HostLayout().pki
    if layout.pki != default_pki:
        yield NOT_JOINABLE.finding(
            source.name,
            f"it keeps its certificates in {layout.pki}, where a new kubelet would not find its CA",
            remedy="add the node with the tool that installed the cluster, such as:\n"
            "ansible-playbook -i INVENTORY scale.yml    # Kubespray\nminikube node add",
        )
    if not layout.kubectl:
        yield MISSING_BINARY.finding(
            source.name,
            "it has no kubectl, which is needed to create the bootstrap token",
            remedy=f"install kubectl on {source.name}",
        )
