"""Rewrite manifests for `resources restore --rename OLD=NEW`, which restores a namespace under another name. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

#: The API server sets this label of a Namespace.
_NAME_LABEL = "kubernetes.io/metadata.name"


def rename(manifest: Mapping[str, Any], new_names: Mapping[str, str]) -> dict[str, Any]:
    """Return the manifest with the new names of namespaces.

    In a renamed namespace, the volumes of PVCs and the IPs and node ports of Services are removed: the original
    may still have them.
    """
    if not new_names:
        return dict(manifest)
    metadata = dict(manifest["metadata"])
    spec = manifest.get("spec") or {}
    renamed = {**manifest, "metadata": metadata}
    kind = manifest["kind"]
    namespace = metadata.get("namespace", "")
    if kind == "Namespace" and manifest["apiVersion"] == "v1" and metadata["name"] in new_names:
        metadata["name"] = new_names[metadata["name"]]
        metadata["labels"] = _without_keys(metadata.get("labels") or {}, _NAME_LABEL)
    if namespace in new_names:
        metadata["namespace"] = new_names[namespace]
        if kind == "PersistentVolumeClaim":
            renamed = without_volume(renamed)
        if kind == "Service" and manifest["apiVersion"] == "v1":
            renamed = without_cluster_ip(without_node_ports(renamed))
    if kind in ("RoleBinding", "ClusterRoleBinding"):
        renamed["subjects"] = [_rename_subject(subject, new_names) for subject in manifest.get("subjects") or ()]
    if kind == "PersistentVolume" and (claim := spec.get("claimRef")):
        renamed["spec"] = {**spec, "claimRef": _rename_reference(claim, new_names)}
    return renamed


def without_volume(claim: Mapping[str, Any]) -> dict[str, Any]:
    """Return a PVC that gets a new volume. If it had one, it also loses the data source that filled that one."""
    # Source: velero-io/velero#6111: by now, that snapshot or PVC is gone, or has other data than the volume had.
    spec = claim.get("spec") or {}
    used_source = ("dataSource", "dataSourceRef") if spec.get("volumeName") else ()
    return {**claim, "spec": _without_keys(spec, "volumeName", *used_source)}


def without_cluster_ip(service: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Service that gets a new address. A headless Service stays headless."""
    spec = service.get("spec") or {}
    if spec.get("clusterIP") == "None":
        return dict(service)
    return {**service, "spec": _without_keys(spec, "clusterIP", "clusterIPs")}


def without_health_check_port(service: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Service whose health check node port the API server chooses."""
    spec = _without_keys(service.get("spec") or {}, "healthCheckNodePort")
    return {**service, "spec": spec}


def without_node_ports(service: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Service that gets new node ports."""
    spec = _without_keys(service.get("spec") or {}, "healthCheckNodePort")
    if "ports" in spec:
        spec["ports"] = [_without_keys(port, "nodePort") for port in spec["ports"] or ()]
    return {**service, "spec": spec}


def _without_keys(fields: Mapping[str, Any], *keys: str) -> dict[str, Any]:
    return {key: value for key, value in fields.items() if key not in keys}


def _rename_subject(subject: Mapping[str, Any], new_names: Mapping[str, str]) -> dict[str, Any]:
    """Rename the namespace of a role binding's subject, which may also be part of its name.

    ServiceAccounts are also users, `system:serviceaccount:NAMESPACE:NAME`, in `system:serviceaccounts:NAMESPACE`.
    """
    match subject.get("name", "").split(":"):
        case ["system", "serviceaccount", namespace, account] if namespace in new_names:
            return {**subject, "name": f"system:serviceaccount:{new_names[namespace]}:{account}"}
        case ["system", "serviceaccounts", namespace] if namespace in new_names:
            return {**subject, "name": f"system:serviceaccounts:{new_names[namespace]}"}
        case _:
            return _rename_reference(subject, new_names)


def _rename_reference(reference: Mapping[str, Any], new_names: Mapping[str, str]) -> dict[str, Any]:
    """Return a reference to an object with the new name of its namespace."""
    namespace = reference.get("namespace", "")
    return {**reference, "namespace": new_names[namespace]} if namespace in new_names else dict(reference)
