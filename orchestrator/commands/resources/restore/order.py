"""The order in which objects are restored, so that what others need is there first. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from orchestrator.kube.json_maps import map_at

_DEFINITIONS = "definitions"
NAMESPACES = "namespaces"
_STORAGE = "storage-and-priorities"
_ACCOUNTS = "accounts-and-roles"
_SETTINGS = "settings-and-claims"
_SERVICES = "services-and-policies"
_QUOTAS = "quotas"
_WORKLOADS = "workloads"
_APIS = "aggregated-apis"
_CUSTOM = "custom-resources"
_OBJECT_QUOTAS = "object-count-quotas"
_ADMISSION = "admission"
#: The waves, in their order. ServiceAccounts precede Secrets: a token without its account is deleted. The servers of
#: aggregated APIs are workloads, and their objects are custom resources.
#: Quotas and LimitRanges only restrict new objects, so a namespace may exceed them. They follow the objects that they
#: could reject, but precede the pods of workloads, which need their defaults. Source: Kubernetes, "Resource Quotas".
WAVES = (
    _DEFINITIONS, NAMESPACES, _STORAGE, _ACCOUNTS, _SETTINGS, _SERVICES, _QUOTAS, _WORKLOADS, _APIS, _CUSTOM,
    _OBJECT_QUOTAS, _ADMISSION,
)  # fmt: skip

#: Built-in API groups that are not in `_GROUPS`. All other groups have custom resources, or are aggregated APIs.
#: Source: Kubernetes 1.37, `staging/src/k8s.io/api`.
_BUILT_IN = {
    "", "autoscaling", "certificates.k8s.io", "coordination.k8s.io", "discovery.k8s.io", "events.k8s.io",
    "flowcontrol.apiserver.k8s.io", "lifecycle.k8s.io", "networking.k8s.io", "policy", "resource.k8s.io",
    "storagemigration.k8s.io",
}  # fmt: skip
#: API groups whose kinds are all in one wave.
_GROUPS = {
    "admissionregistration.k8s.io": _ADMISSION,
    "apiextensions.k8s.io": _DEFINITIONS,
    "apiregistration.k8s.io": _APIS,
    "apps": _WORKLOADS,
    "batch": _WORKLOADS,
    "node.k8s.io": _STORAGE,
    "rbac.authorization.k8s.io": _ACCOUNTS,
    "scheduling.k8s.io": _STORAGE,
    "storage.k8s.io": _STORAGE,
}
#: Kinds of the core group.
_CORE = {
    "Namespace": NAMESPACES,
    "PersistentVolume": _STORAGE,
    "ServiceAccount": _ACCOUNTS,
    **dict.fromkeys(("ConfigMap", "PersistentVolumeClaim", "Secret"), _SETTINGS),
    **dict.fromkeys(("LimitRange", "ResourceQuota"), _QUOTAS),
    # Endpoints wait for their Service: if it is deleted to be recreated, they are deleted with it.
    **dict.fromkeys(("Endpoints", "Pod", "PodTemplate", "ReplicationController"), _WORKLOADS),
}
_DEFAULT_CLASS = "ingressclass.kubernetes.io/is-default-class"


def is_custom(group: str) -> bool:
    """Whether the kinds of an API group are not Kubernetes' own."""
    return group not in _GROUPS and group not in _BUILT_IN


def wave_of(group: str, kind: str, manifest: Mapping[str, Any]) -> str:
    """Return the wave of an object."""
    if (group, kind) == ("", "ResourceQuota") and any(map(_counts_later_objects, map_at(manifest, "spec", "hard"))):
        return _OBJECT_QUOTAS
    # Source: the admission plugin DefaultIngressClass sets the default class on each new Ingress that has none.
    # So the default class comes after the Ingresses, which must be restored as they were.
    if kind == "IngressClass" and map_at(manifest, "metadata", "annotations").get(_DEFAULT_CLASS) == "true":
        return _WORKLOADS
    if group in _GROUPS:
        return _GROUPS[group]
    if is_custom(group):
        return _CUSTOM
    is_core = not group
    return _CORE.get(kind, _SERVICES) if is_core else _SERVICES


def _counts_later_objects(limit: str) -> bool:
    """Whether a quota's limit, such as `count/jobs.batch`, is for workloads other than Pods, or custom resources."""
    resource, _, group = limit.removeprefix("count/").partition(".")
    if limit.startswith("count/") and group:
        return is_custom(group) or _GROUPS.get(group) == _WORKLOADS
    return resource in ("endpoints", "podtemplates", "replicationcontrollers")
