"""Decide which objects are restored only if --kind selects them, and which are never deleted. Pure.

Source: Velero, `pkg/restore/restore.go` and `pkg/controller/restore_controller.go`, leaves out finished Jobs and Pods,
volumes whose disk was deleted, and what describes nodes.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from orchestrator.commands.resources.restore.order import is_custom
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.manifests import is_runtime_state

FINISHED = "that had finished and would run again"
STATE = "with outdated state of pods, nodes or IP addresses"
DISK = "whose disks may be in use by another cluster"
NO_DISK = "whose disks were deleted with them"
SNAPSHOT = "that would take snapshots of today's data"
OUTSIDE = "whose deletion here would delete what another cluster uses"
REMADE = "whose volume is gone, and that their owner recreates"
#: Kinds that hold others, or data.
_HOLDERS = {"customresourcedefinitions.apiextensions.k8s.io", "namespaces", "persistentvolumes"}
CLAIMS = "persistentvolumeclaims"


def why_left_out(known: ResourceType, manifest: Mapping[str, Any], facts: Mapping[str, Any]) -> str:
    """Return which harm an object would do, or "".

    `facts` has those of `orchestrator.kube.manifests`, and `origin`: `same` or `other` for an object that was read from
    this cluster or another one. Without it, the manifest is handwritten.
    """
    spec, origin = manifest.get("spec") or {}, facts.get("origin")
    if facts.get("finished"):
        return FINISHED
    if known.full_name == "persistentvolumes" and origin:
        return DISK if origin == "other" else NO_DISK if facts.get("reclaimPolicy") else ""
    if not (origin and is_custom(known.group) and isinstance(spec, dict)):
        return ""
    source, policies = spec.get("source") or {}, spec.get("managementPolicies") or ()
    # A VolumeSnapshot, or a group of them, whose source is not a PVC refers to an existing snapshot.
    if known.group.endswith("snapshot.storage.k8s.io") and (
        "persistentVolumeClaimName" in source or "selector" in source
    ):
        return SNAPSHOT
    # Source: external-snapshotter, VolumeSnapshotContent; Crossplane, managed resources.
    if origin == "other" and (spec.get("deletionPolicy") == "Delete" or "*" in policies or "Delete" in policies):
        return OUTSIDE
    return STATE if is_runtime_state(manifest, facts.get("ownerReferences", ())) else ""


def why_kept(known: ResourceType, stored: Mapping[str, Any], dependents: Callable[[], Mapping[str, str]]) -> str:
    """Return what would be lost if an object were deleted and recreated, or "".

    `stored` is its metadata in the cluster. `dependents` returns UID -> an object that the garbage collector deletes
    with the object of that UID, and that nothing recreates.
    """
    if known.full_name in (*_HOLDERS, CLAIMS):
        return "its contents would be deleted with it"
    if is_custom(known.group):
        return "its operator may delete what belongs to it"
    if finalizers := stored.get("finalizers"):
        return f"its finalizer {finalizers[0]} may delete other resources"
    dependent = dependents().get(stored["uid"])
    return f"{dependent} belongs to it, and would be deleted with it" if dependent else ""
