"""Decide which objects are restored only if --kind selects them, and which are never deleted. Pure.

Source: Velero, `pkg/restore/restore.go` and `pkg/controller/restore_controller.go`, leaves out finished Jobs and Pods,
volumes whose disk was deleted, and what describes nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from enum import StrEnum
from typing import Any

from orchestrator.commands.resources.restore.order import is_custom
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.manifests import is_runtime_state

# Reasons for skipping objects. Each completes the sentence "skipping 3 objects ...".
FINISHED = "that had finished and would run again"
OUTDATED_STATE = "with outdated state of pods, nodes or IP addresses"
DISK_IN_USE = "whose disks may be in use by another cluster"
DISK_DELETED = "whose disks were deleted with them"
TAKES_SNAPSHOT = "that would take snapshots of today's data"
SHARED_EXTERNAL_RESOURCE = "whose deletion here would delete what another cluster uses"
RECREATED_BY_OWNER = "whose volume is gone, and that their owner recreates"

#: Kinds whose deletion also deletes other objects or data.
_KINDS_WITH_CONTENTS = {"customresourcedefinitions.apiextensions.k8s.io", "namespaces", "persistentvolumes"}
CLAIMS = "persistentvolumeclaims"


class Origin(StrEnum):
    """The cluster from which an object was exported."""

    SAME_CLUSTER = "same"
    OTHER_CLUSTER = "other"


def why_left_out(resource: ResourceType, manifest: Mapping[str, Any], facts: Mapping[str, Any]) -> str:
    """Return why restoring an object would do harm, or "".

    `facts` is what the export recorded next to the manifest, plus `origin`: an `Origin`, or None if the manifest is
    handwritten.
    """
    spec = manifest.get("spec") or {}
    origin = facts.get("origin")
    if facts.get("finished"):
        return FINISHED
    if resource.full_name == "persistentvolumes" and origin:
        if origin == Origin.OTHER_CLUSTER:
            return DISK_IN_USE
        retains_disk = not facts.get("reclaimPolicy")  # the export only records policies other than Retain
        return "" if retains_disk else DISK_DELETED
    is_exported_custom_resource = origin and is_custom(resource.group)
    if is_exported_custom_resource and isinstance(spec, dict):
        return _harm_of_custom_resource(resource, manifest, facts)
    return ""


def _harm_of_custom_resource(resource: ResourceType, manifest: Mapping[str, Any], facts: Mapping[str, Any]) -> str:
    spec = manifest.get("spec") or {}
    source = spec.get("source") or {}
    policies = spec.get("managementPolicies") or ()
    # A snapshot whose source is a PVC, or a selector of PVCs, would be taken again.
    takes_snapshot = resource.group.endswith("snapshot.storage.k8s.io") and (
        "persistentVolumeClaimName" in source or "selector" in source
    )
    if takes_snapshot:
        return TAKES_SNAPSHOT
    # Source: external-snapshotter, VolumeSnapshotContent; Crossplane, managed resources.
    deletes_external = spec.get("deletionPolicy") == "Delete" or "*" in policies or "Delete" in policies
    if deletes_external and facts["origin"] == Origin.OTHER_CLUSTER:
        return SHARED_EXTERNAL_RESOURCE
    return OUTDATED_STATE if is_runtime_state(manifest, facts.get("ownerReferences", ())) else ""


def why_not_recreated(
    resource: ResourceType, metadata: Mapping[str, Any], load_dependents: Callable[[], Mapping[str, str]]
) -> str:
    """Return what would be lost if an object were deleted and recreated, or "".

    `metadata` is that of the live object. `load_dependents` maps an owner's UID to a dependent that would be
    garbage-collected and never recreated. It is only called if needed, because it lists the namespace.
    """
    if resource.full_name in (*_KINDS_WITH_CONTENTS, CLAIMS):
        return "its contents would be deleted with it"
    if is_custom(resource.group):
        return "its operator may delete what belongs to it"
    if finalizers := metadata.get("finalizers"):
        return f"its finalizer {finalizers[0]} may delete other resources"
    dependent = load_dependents().get(metadata["uid"])
    return f"{dependent} belongs to it, and would be deleted with it" if dependent else ""
