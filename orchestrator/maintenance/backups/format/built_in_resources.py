"""Where the API server stores each built-in resource in etcd, below its `--etcd-prefix`."""

from __future__ import annotations

# API group -> its kinds. `KIND:RESOURCE` gives a resource name that is not the regular plural.
# Source: Kubernetes 1.37, `pkg/kubeapiserver/default_storage_factory_builder.go` and k8s.io/apiserver
# `DefaultStorageFactory.ResourcePrefix`: built-in resources are stored by their name alone, whatever their group.
_BUILT_IN = {
    # MasterLease and PeerServerLease record the running API servers. No client sees them.
    "": "ConfigMap Endpoints:endpoints Event LimitRange Namespace Node PersistentVolume PersistentVolumeClaim Pod "
    "PodTemplate RangeAllocation:ranges ReplicationController ResourceQuota Secret Service ServiceAccount "
    "MasterLease PeerServerLease",
    "admissionregistration.k8s.io": "MutatingAdmissionPolicy MutatingAdmissionPolicyBinding "
    "MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding "
    "ValidatingWebhookConfiguration",
    "apiextensions.k8s.io": "CustomResourceDefinition",
    "apiregistration.k8s.io": "APIService",
    "apps": "ControllerRevision DaemonSet Deployment ReplicaSet StatefulSet",
    "autoscaling": "HorizontalPodAutoscaler",
    "batch": "CronJob Job",
    "certificates.k8s.io": "CertificateSigningRequest ClusterTrustBundle PodCertificateRequest",
    "coordination.k8s.io": "Lease LeaseCandidate",
    "discovery.k8s.io": "EndpointSlice",
    "flowcontrol.apiserver.k8s.io": "FlowSchema PriorityLevelConfiguration",
    "internal.apiserver.k8s.io": "StorageVersion",
    "networking.k8s.io": "IPAddress Ingress IngressClass NetworkPolicy ServiceCIDR",
    "node.k8s.io": "RuntimeClass",
    "policy": "PodDisruptionBudget PodSecurityPolicy",
    "rbac.authorization.k8s.io": "ClusterRole ClusterRoleBinding Role RoleBinding",
    "resource.k8s.io": "DeviceClass DeviceTaintRule PodSchedulingContext ResourceClaim ResourceClaimTemplate "
    "ResourceSlice",
    "scheduling.k8s.io": "PriorityClass",
    "storage.k8s.io": "CSIDriver CSINode CSIStorageCapacity StorageClass VolumeAttachment VolumeAttributesClass",
    "storagemigration.k8s.io": "StorageVersionMigration",
}
#: Path in etcd -> resource, where they differ.
_IRREGULAR_PATHS = {
    "controllers": "replicationcontrollers",
    "ingress": "ingresses",
    "minions": "nodes",
    "podsecuritypolicy": "podsecuritypolicies",
    "services/endpoints": "endpoints",
    "services/specs": "services",
}
#: Groups with a path of their own, like those of custom resources: their servers are built into the API server.
_GROUPED = frozenset({"apiextensions.k8s.io", "apiregistration.k8s.io"})


def _plural(kind: str) -> str:
    name = kind.lower()
    if name.endswith("s"):
        return f"{name}es"
    if name.endswith("y"):
        return f"{name[:-1]}ies"
    return f"{name}s"


def _built_in_by_path() -> dict[str, tuple[str, str, str]]:
    """Return the path below the root of each built-in resource -> its kind, group and resource."""
    table = {}
    for group, kinds in _BUILT_IN.items():
        for entry in kinds.split():
            kind, _, plural = entry.partition(":")
            resource = plural or _plural(kind)
            table[f"{group}/{resource}" if group in _GROUPED else resource] = (kind, group, resource)
    for path, resource in _IRREGULAR_PATHS.items():
        table[path] = table.pop(resource)
    return table


BUILT_IN_BY_PATH = _built_in_by_path()
