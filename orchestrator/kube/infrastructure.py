"""Recognize the pods that other pods depend on: CSI drivers, admission webhooks and system components."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from orchestrator.kube.model import Pod, Service, StorageKind
from orchestrator.kube.protocols import KubeReader
from orchestrator.kube.workloads import SYSTEM_NAMESPACE, of_daemon_set

#: Source: `pkg/apis/scheduling/types.go`, SystemCriticalPriority: the classes `system-…-critical` begin here.
_CRITICAL = 2_000_000_000
#: Source: kubernetes-csi, "Deploying a CSI driver": the node plugin registers in this directory of the kubelet.
_PLUGIN_REGISTRY = "/plugins_registry"


def csi_namespaces(pods: Iterable[Pod]) -> set[str]:
    """Return the namespaces in which a CSI driver runs."""

    def is_node_plugin(pod: Pod) -> bool:
        paths = (each.name for each in pod.storage if each.kind is StorageKind.HOST_PATH)
        return of_daemon_set(pod) and any(_PLUGIN_REGISTRY in path for path in paths)

    return {pod.namespace for pod in pods if is_node_plugin(pod)}


def find_webhook_services(api: KubeReader) -> list[Service]:
    """Return the Services behind the cluster's admission webhooks."""
    names = api.webhook_services()
    in_all_namespaces = api.services("")
    return [service for service in in_all_namespaces if (service.namespace, service.name) in names]


def is_webhook(pod: Pod, webhooks: Iterable[Service]) -> bool:
    """Return whether the pod is behind one of these Services of admission webhooks."""
    return any(each.namespace == pod.namespace and each.selector.items() <= pod.labels.items() for each in webhooks)


def is_system(pod: Pod) -> bool:
    """Return whether the pod is in kube-system, has a critical priority, or belongs to a DaemonSet."""
    return pod.namespace == SYSTEM_NAMESPACE or pod.scheduling.priority >= _CRITICAL or of_daemon_set(pod)


def find_infrastructure(pods: Collection[Pod], webhooks: Collection[Service]) -> list[Pod]:
    """Return the pods that are CSI drivers, admission webhooks or system components."""
    drivers = csi_namespaces(pods)
    return [pod for pod in pods if pod.namespace in drivers or is_webhook(pod, webhooks) or is_system(pod)]
