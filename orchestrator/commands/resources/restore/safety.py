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
from orchestrator.kube.manifests import belongs_to_pod_or_node, has_controller, is_derived_by_operator, is_runtime_state

# Reasons for skipping objects. Each completes the sentence "skipping 3 objects ...".
FINISHED = "that had finished and would run again"
OUTDATED_STATE = "with outdated state of pods, nodes or IP addresses"
DISK_IN_USE = "whose disks may be in use by another cluster"
DISK_DELETED = "whose disks were deleted with them"
TAKES_SNAPSHOT = "that would take snapshots of today's data"
SHARED_EXTERNAL_RESOURCE = "whose deletion would delete what their originals use"
RECREATED_BY_OWNER = "whose volume is gone, and that their owner recreates"
LEFT_TO_OPERATOR = "that their operators recreate"
UPDATED_BY_OPERATOR = "that exist, and that their operators keep up to date"
WITHOUT_OWNER = "whose owner is not restored"

#: Kinds whose deletion also deletes other objects or data.
_KINDS_WITH_CONTENTS = {"customresourcedefinitions.apiextensions.k8s.io", "namespaces", "persistentvolumes"}
CLAIMS = "persistentvolumeclaims"
#: Kinds that hold passwords, data or other objects.
_IRREPLACEABLE = {*_KINDS_WITH_CONTENTS, CLAIMS, "secrets"}


class Origin(StrEnum):
    """The cluster from which an object was exported."""

    SAME_CLUSTER = "same"
    OTHER_CLUSTER = "other"  # or another namespace: the original may still be in use


def why_left_out(resource: ResourceType, manifest: Mapping[str, Any], facts: Mapping[str, Any]) -> str:
    """Return why restoring an object would do harm, or "".

    `facts` is what the export recorded next to the manifest, plus `origin`: an `Origin`, or None if the manifest is
    handwritten; and `exists`: whether the cluster has the object.
    """
    spec = manifest.get("spec") or {}
    origin = facts.get("origin")
    if facts.get("finished"):
        return FINISHED
    if not origin:
        return ""
    if resource.full_name == "persistentvolumes":
        if origin == Origin.OTHER_CLUSTER:
            return DISK_IN_USE
        retains_disk = not facts.get("reclaimPolicy")  # the export only records policies other than Retain
        return "" if retains_disk else DISK_DELETED
    if (
        is_custom(resource.group)
        and isinstance(spec, dict)
        and (harm := _harm_of_custom_resource(resource, manifest, facts))
    ):
        return harm
    return _harm_of_dependent(resource, manifest, facts)


def needs_owner(resource: ResourceType, facts: Mapping[str, Any]) -> bool:
    """Whether an object is only restored if its owner exists. `facts` is as for `why_left_out`."""
    is_controlled = has_controller(facts.get("ownerReferences", ()))
    return is_controlled and bool(facts.get("origin")) and resource.full_name not in _IRREPLACEABLE


def _harm_of_dependent(resource: ResourceType, manifest: Mapping[str, Any], facts: Mapping[str, Any]) -> str:
    owners = facts.get("ownerReferences", ())
    if belongs_to_pod_or_node(owners):
        return OUTDATED_STATE
    if facts.get("exists") and needs_owner(resource, facts):
        return UPDATED_BY_OPERATOR
    return LEFT_TO_OPERATOR if is_derived_by_operator(manifest, owners) else ""


def _harm_of_custom_resource(resource: ResourceType, manifest: Mapping[str, Any], facts: Mapping[str, Any]) -> str:
    spec = manifest.get("spec") or {}
    source = spec.get("source") or {}
    policies = spec.get("managementPolicies") or ()
    # A snapshot whose source is a PVC, a selector of PVCs, or a disk would be taken again.
    takes_snapshot = resource.group.endswith("snapshot.storage.k8s.io") and any(
        name in source for name in ("persistentVolumeClaimName", "selector", "volumeHandle", "volumeHandles")
    )
    if takes_snapshot:
        return TAKES_SNAPSHOT
    # Source: external-snapshotter, VolumeSnapshotContent; Crossplane, managed resources.
    deletes_external = spec.get("deletionPolicy") == "Delete" or "*" in policies or "Delete" in policies
    if deletes_external and facts["origin"] == Origin.OTHER_CLUSTER:
        return SHARED_EXTERNAL_RESOURCE
    return OUTDATED_STATE if is_runtime_state(manifest) else ""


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
