"""`status`."""

from orchestrator.features import Command, Feature
from orchestrator.kube import permissions as need

_PODS = (*need.rules("", "pods", "list"), *need.rules("policy", "poddisruptionbudgets", "list"), *need.CONTROLLERS)
#: The Leases of the lock, and of holds and rollouts. Without a namespace, so that `status` needs only one role.
_LOCK = (
    *need.rules(*need.LEASE_KIND, "get", name=need.RUN_LOCK_NAME, optional=True),
    *need.rules(*need.LEASE_KIND, "get", name=need.RECORDS_NAME, optional=True),
)
#: To find API servers that are missing from the endpoints of the `kubernetes` Service.
_API_SERVERS = need.rules("discovery.k8s.io", "endpointslices", "list", optional=True)
_PROBE = need.only_with("--probe", *need.PROBE_OBJECTS)  # not needed without this flag
_KUBEADM = need.rules("", "configmaps", "get", name="kubeadm-config", optional=True)


FEATURE = Feature(
    commands=(
        Command("status", "Show a summary of the cluster, and what needs attention", "commands.status.cli:status"),
    ),
    permissions={
        "status": (
            *need.LIST_NODES,
            *_PODS,
            *need.EVENTS,
            *need.STORAGE_CHECKS,
            *_LOCK,
            *_API_SERVERS,
            *_KUBEADM,
            *_PROBE,
        )
    },
)
