"""What restored objects need from their cluster: volumes for PVCs, and classes. Pure."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple

#: Source: storage.k8s.io/v1, StorageClass, `provisioner`: the value for classes without dynamic provisioning.
_NO_PROVISIONER = "kubernetes.io/no-provisioner"
_RECREATE_HINT = "; delete the PVC, and restore it again"
_DEFAULT_CLASS_ANNOTATION = "storageclass.kubernetes.io/is-default-class"


@dataclass(frozen=True, slots=True)
class Storage:
    """Volumes and storage classes by name."""

    volumes: Mapping[str, Mapping[str, Any]]
    classes: Mapping[str, Mapping[str, Any]]


@dataclass(frozen=True, slots=True)
class ClaimOutcome:
    """What happens to a restored PVC."""

    volume: str = ""  # the volume that it had before, with its data
    deleted_claim_uid: str = ""  # the UID of the deleted claim that the volume still has
    why_lost: str = ""  # why it does not get the volume that it had before
    why_pending: str = ""  # why it gets no volume at all


class ClassReference(NamedTuple):
    """A PriorityClass, RuntimeClass or IngressClass that an object refers to."""

    group: str
    kind: str
    name: str


def choose_volume(claim: Mapping[str, Any], storage: Storage | None) -> ClaimOutcome:
    """Choose the volume for a PVC.

    `storage` is what the cluster has, and what is restored with the claim; None if this user may not see that.
    """
    # Source: kubernetes, `pkg/controller/volume/persistentvolume/pv_controller.go`, syncUnboundClaim: a claim that
    # names a volume waits for that one, forever if necessary.
    spec = claim.get("spec") or {}
    name = spec.get("volumeName", "")
    if storage is None:
        return ClaimOutcome(why_lost=f"no permission to read volume {name}" if name else "")
    why_lost = ""
    if name:
        volume = storage.volumes.get(name)
        why_lost = _why_lost(name, volume, claim["metadata"])
        if volume and not why_lost:
            return ClaimOutcome(volume=name, deleted_claim_uid=(volume["spec"].get("claimRef") or {}).get("uid", ""))
    return ClaimOutcome(why_lost=why_lost, why_pending=_why_pending(spec, storage))


def why_unbound(claim: Mapping[str, Any], storage: Storage | None) -> str:
    """Return why an existing PVC remains unbound, or "". Its volume cannot be changed."""
    phase = (claim.get("status") or {}).get("phase")
    if phase == "Lost":
        return f"its volume was deleted{_RECREATE_HINT}"
    if phase != "Pending":
        return ""
    outcome = choose_volume(claim, storage)
    if outcome.deleted_claim_uid and outcome.deleted_claim_uid != claim["metadata"]["uid"]:
        return f"volume {outcome.volume} is still bound to a deleted PVC{_RECREATE_HINT}"
    return f"{outcome.why_lost}{_RECREATE_HINT}" if outcome.why_lost else outcome.why_pending


def _why_lost(name: str, volume: Mapping[str, Any] | None, metadata: Mapping[str, Any]) -> str:
    """Return why the PVC with this `metadata` does not get its old volume back, or ""."""
    if volume is None:
        return f"volume {name} no longer exists"
    spec = volume["spec"]
    claim_ref = spec.get("claimRef") or {}
    bound_to = claim_ref.get("namespace"), claim_ref.get("name")
    if claim_ref and bound_to != (metadata.get("namespace"), metadata["name"]):
        return f"volume {name} is bound to PVC {claim_ref.get('namespace')}/{claim_ref.get('name')}"
    # Once the claim is gone, the disk is deleted, now or at the next attempt.
    is_reclaimed = claim_ref.get("uid") and spec.get("persistentVolumeReclaimPolicy") != "Retain"
    return f"volume {name} is being deleted" if is_reclaimed or "deletionTimestamp" in volume["metadata"] else ""


def _is_default(storage_class: Mapping[str, Any]) -> bool:
    annotations = storage_class["metadata"].get("annotations") or {}
    return annotations.get(_DEFAULT_CLASS_ANNOTATION) == "true"


def _why_pending(spec: Mapping[str, Any], storage: Storage) -> str:
    """Return why a PVC cannot get a new volume, or ""."""
    class_name = spec.get("storageClassName")  # None asks for the default class, and "" for no class
    if class_name is None and any(map(_is_default, storage.classes.values())):
        return ""
    free_volumes = (
        volume["spec"]
        for volume in storage.volumes.values()
        if not (volume["spec"].get("claimRef") or "deletionTimestamp" in volume["metadata"])
    )
    if any(volume.get("storageClassName", "") == (class_name or "") for volume in free_volumes):
        return ""
    if class_name is None:
        return "the cluster has no default storage class, and no free volume without a class"
    if class_name and class_name not in storage.classes:
        return f"the cluster has no storage class {class_name}, and no free volume of that class"
    if class_name and storage.classes[class_name].get("provisioner") != _NO_PROVISIONER:
        return ""
    volumes = f"volumes of class {class_name}" if class_name else "volumes without a class"
    return f"nothing provisions {volumes}, and none is free"


def needed_classes(manifest: Mapping[str, Any]) -> Iterator[ClassReference]:
    """Yield the classes without which pods do not start, or nobody serves an Ingress."""
    spec = manifest.get("spec") or {}
    # Find the pod spec of a CronJob, of another workload, or of a Pod.
    template = (spec.get("jobTemplate") or {}).get("spec") or spec
    pod = (template.get("template") or {}).get("spec") or spec
    for fields, field, group, kind in (
        (pod, "priorityClassName", "scheduling.k8s.io", "PriorityClass"),
        (pod, "runtimeClassName", "node.k8s.io", "RuntimeClass"),
        (spec, "ingressClassName", "networking.k8s.io", "IngressClass"),
    ):
        if name := fields.get(field):
            yield ClassReference(group, kind, name)
