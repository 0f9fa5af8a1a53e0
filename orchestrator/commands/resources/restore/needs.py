"""What restored objects need from their cluster: volumes for PVCs, and classes. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

#: Source: storage.k8s.io/v1, StorageClass, `provisioner`: the value for classes without dynamic provisioning.
_BY_HAND = "kubernetes.io/no-provisioner"
_RECREATE = "; delete the PVC, and restore it again"
_DEFAULT = "storageclass.kubernetes.io/is-default-class"


@dataclass(frozen=True, slots=True)
class Storage:
    """Volumes and storage classes by name."""

    volumes: Mapping[str, Mapping[str, Any]]
    classes: Mapping[str, Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class ClaimOutcome:
    """What happens to a restored PVC."""

    keeps: str = ""  # the volume that it had before, with its data
    released_by: str = ""  # the UID of the deleted claim that the volume still has
    lost: str = ""  # why it does not get the volume that it had before
    pending: str = ""  # why it gets no volume at all


def place(claim: Mapping[str, Any], storage: Storage | None) -> ClaimOutcome:
    """Choose the volume for a PVC.

    `storage` is what the cluster has, and what is restored with the claim; None if this user may not see that.
    """
    # Source: kubernetes, `pkg/controller/volume/persistentvolume/pv_controller.go`, syncUnboundClaim: a claim that
    # names a volume waits for that one, forever if necessary.
    spec = claim.get("spec") or {}
    name = spec.get("volumeName", "")
    if storage is None:
        return ClaimOutcome(lost=f"no permission to read volume {name}" if name else "")
    lost = ""
    if name:
        volume = storage.volumes.get(name)
        lost = _why_lost(name, volume, claim["metadata"])
        if volume and not lost:
            return ClaimOutcome(name, (volume["spec"].get("claimRef") or {}).get("uid", ""))
    return ClaimOutcome(lost=lost, pending=_why_pending(spec, storage))


def why_unbound(claim: Mapping[str, Any], storage: Storage | None) -> str:
    """Return why an existing PVC remains unbound, or "". Its volume cannot be changed."""
    phase = (claim.get("status") or {}).get("phase")
    if phase == "Lost":
        return f"its volume was deleted{_RECREATE}"
    if phase != "Pending":
        return ""
    found = place(claim, storage)
    if found.released_by and found.released_by != claim["metadata"]["uid"]:
        return f"volume {found.keeps} is still bound to a deleted PVC{_RECREATE}"
    return f"{found.lost}{_RECREATE}" if found.lost else found.pending


def _why_lost(name: str, volume: Mapping[str, Any] | None, claim: Mapping[str, Any]) -> str:
    """Return why a claim does not get a volume, or ""."""
    if volume is None:
        return f"volume {name} no longer exists"
    spec = volume["spec"]
    owner = spec.get("claimRef") or {}
    if owner and (owner.get("namespace"), owner.get("name")) != (claim.get("namespace"), claim["name"]):
        return f"volume {name} is bound to PVC {owner.get('namespace')}/{owner.get('name')}"
    # Once the claim is gone, the disk is deleted, now or at the next attempt.
    deletes = owner.get("uid") and spec.get("persistentVolumeReclaimPolicy") != "Retain"
    return f"volume {name} is being deleted" if deletes or "deletionTimestamp" in volume["metadata"] else ""


def _why_pending(spec: Mapping[str, Any], storage: Storage) -> str:
    """Return why a PVC cannot get a new volume, or ""."""
    name = spec.get("storageClassName")
    if name is None:
        marks = (stored["metadata"].get("annotations") or {} for stored in storage.classes.values())
        if any(mark.get(_DEFAULT) == "true" for mark in marks):
            return ""
    free = (
        volume["spec"]
        for volume in storage.volumes.values()
        if not (volume["spec"].get("claimRef") or "deletionTimestamp" in volume["metadata"])
    )
    if any(volume.get("storageClassName", "") == (name or "") for volume in free):
        return ""
    if name is None:
        return "the cluster has no default storage class, and no free volume without a class"
    if name and name not in storage.classes:
        return f"the cluster has no storage class {name}, and no free volume of that class"
    if name and storage.classes[name].get("provisioner") != _BY_HAND:
        return ""
    return f"nothing provisions volumes {f'of class {name}' if name else 'without a class'}, and none is free"


def needed_classes(manifest: Mapping[str, Any]) -> Iterator[tuple[str, str, str]]:
    """Yield API group, kind and name of the classes without which pods do not start, or nobody serves an Ingress."""
    spec = manifest.get("spec") or {}
    template = (spec.get("jobTemplate") or {}).get("spec") or spec
    pod = (template.get("template") or {}).get("spec") or spec
    for fields, field, group, kind in (
        (pod, "priorityClassName", "scheduling.k8s.io", "PriorityClass"),
        (pod, "runtimeClassName", "node.k8s.io", "RuntimeClass"),
        (spec, "ingressClassName", "networking.k8s.io", "IngressClass"),
    ):
        if name := fields.get(field):
            yield group, kind, name
