"""Read and change kubeadm's ClusterConfiguration, which later upgrades use."""

from __future__ import annotations

import msgspec

from orchestrator.cluster.facts.kubeadm import load_yaml_mapping
from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.host import check_result


def write_cluster_configuration(writer: ClusterWriter, node: str, configuration: str) -> None:
    """Store a ClusterConfiguration with a control plane node's admin.conf, so the user needs no permission for it."""
    patch = msgspec.json.encode({"data": {"ClusterConfiguration": configuration}})
    kubectl = writer.layout(node).kubectl or "kubectl"
    argv = [kubectl, "--kubeconfig=/etc/kubernetes/admin.conf", "--request-timeout=20s", "-n", "kube-system"]
    argv += ["patch", "configmap", "kubeadm-config", "--type=merge", "--patch-file=/dev/stdin"]
    host = writer.host(node)
    done = host.run(argv, timeout_s=60.0, stdin=patch, repeatable=True)
    check_result(host, done, remedy=f"check that kubectl works on {node}, then resume")


def configured_version(configuration: str) -> str:
    """Return the Kubernetes version in a ClusterConfiguration; "" if it has none."""
    return str((load_yaml_mapping(configuration) or {}).get("kubernetesVersion") or "")
