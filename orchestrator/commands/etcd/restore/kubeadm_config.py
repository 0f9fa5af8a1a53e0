"""Read kubeadm's ClusterConfiguration during a restore, when the operator's own credentials may not work.

The restore compares the Kubernetes version in it with the running one. If the API request fails, a control plane node
reads it with its own credentials.
"""

from __future__ import annotations

import msgspec

from orchestrator.cluster.facts.sections import define
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import ApiError, ApiUnreachable
from orchestrator.formats.decoding import decoder
from orchestrator.shell import script

#: The ConfigMap `kubeadm-config` from the host's own API server. No arguments.
KUBEADM_CONFIG = define("kubeadm-config", script(__file__, "read_kubeadm_config.sh"), 30.0)


class _KubeadmConfigMap(msgspec.Struct):
    data: dict[str, str]


def read_configuration(reader: ClusterReader, node: str) -> str | None:
    """Return the ClusterConfiguration; "" if there is none, None if neither the operator nor the node can read it."""
    # The operator's kubeconfig may have expired, and the restored data may not know its user or its RBAC rules.
    try:
        return reader.kubeadm_configuration()
    except ApiError:
        output = reader.ask(node, KUBEADM_CONFIG)
    try:
        return decoder(_KubeadmConfigMap).decode(output).data.get("ClusterConfiguration", "")
    except msgspec.DecodeError:
        return None


def require_configuration(reader: ClusterReader, node: str) -> str:
    """Return the ClusterConfiguration. Raise ApiUnreachable if it cannot be read."""
    configuration = read_configuration(reader, node)
    if configuration is None:
        raise ApiUnreachable(
            f"cannot read the kubeadm-config ConfigMap from this machine or from {node}",
            remedy=f"on {node}: kubectl --kubeconfig=/etc/kubernetes/admin.conf -n kube-system get cm kubeadm-config",
        )
    return configuration
