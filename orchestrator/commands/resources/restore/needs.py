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
    claim_ref_uid: str = ""  # the UID in that volume's claimRef; for a new PVC, that of its deleted predecessor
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
    # names a volume waits for that one, forever if necessary. So volumeName is only kept if that PV is usable.
    spec = claim.get("spec") or {}
    volume_name = spec.get("volumeName", "")
    if storage is None:
        return ClaimOutcome(why_lost=f"no permission to read volume {volume_name}" if volume_name else "")
    if not volume_name:
        has_reservation = any(_is_reserved_for(claim["metadata"], volume) for volume in storage.volumes.values())
        return ClaimOutcome(why_pending="" if has_reservation else _why_pending(spec, storage))
    if why_lost := _why_lost(volume_name, storage.volumes.get(volume_name), claim["metadata"]):
        return ClaimOutcome(why_lost=why_lost, why_pending=_why_pending(spec, storage))
    claim_ref = _claim_ref(storage.volumes[volume_name])
    return ClaimOutcome(volume=volume_name, claim_ref_uid=claim_ref.get("uid", ""))


def why_unbound(claim: Mapping[str, Any], storage: Storage | None) -> str:
    """Return why an existing PVC remains unbound, or "". spec.volumeName is immutable, so the fix is a new PVC."""
    phase = (claim.get("status") or {}).get("phase")
    if phase == "Lost":
        return f"its volume was deleted{_RECREATE_HINT}"
    if phase != "Pending":
        return ""
    outcome = choose_volume(claim, storage)
    if storage is None:  # the cause is unknown, so a new PVC may not help
        return outcome.why_lost
    is_being_bound = claim["metadata"]["uid"] in (_claim_ref(volume).get("uid") for volume in storage.volumes.values())
    if is_being_bound:
        return ""
    if outcome.claim_ref_uid:
        return f"volume {outcome.volume} is still bound to a deleted PVC{_RECREATE_HINT}"
    return f"{outcome.why_lost}{_RECREATE_HINT}" if outcome.why_lost else outcome.why_pending


def _claim_ref(volume: Mapping[str, Any]) -> Mapping[str, Any]:
    return _map_at(volume, "spec", "claimRef")


def _is_reserved_for(metadata: Mapping[str, Any], volume: Mapping[str, Any]) -> bool:
    """Return whether a volume waits for the PVC with this `metadata`: its claimRef has that name, but no UID yet."""
    claim_ref = _claim_ref(volume)
    has_same_name = all(claim_ref.get(key) == metadata.get(key) for key in ("namespace", "name"))
    is_available = not claim_ref.get("uid") and "deletionTimestamp" not in volume["metadata"]
    return has_same_name and is_available


def _why_lost(name: str, volume: Mapping[str, Any] | None, metadata: Mapping[str, Any]) -> str:
    """Return why the PVC with this `metadata` does not get its old volume back, or ""."""
    if volume is None:
        return f"volume {name} no longer exists"
    spec = volume["spec"]
    claim_ref = _claim_ref(volume)
    bound_to = claim_ref.get("namespace"), claim_ref.get("name")
    if claim_ref and bound_to != (metadata.get("namespace"), metadata["name"]):
        return f"volume {name} is bound to PVC {claim_ref.get('namespace')}/{claim_ref.get('name')}"
    # This PVC is not bound, so a UID in claimRef still points to a deleted PVC with the same name. Unless the policy
    # is Retain, the PV controller will delete the volume.
    is_reclaimed = claim_ref.get("uid") and spec.get("persistentVolumeReclaimPolicy") != "Retain"
    is_terminating = "deletionTimestamp" in volume["metadata"]
    return f"volume {name} is being deleted" if is_reclaimed or is_terminating else ""


def _is_default(storage_class: Mapping[str, Any]) -> bool:
    annotations = storage_class["metadata"].get("annotations") or {}
    return annotations.get(_DEFAULT_CLASS_ANNOTATION) == "true"


def _why_pending(spec: Mapping[str, Any], storage: Storage) -> str:
    """Return why a PVC cannot get a new volume, or ""."""
    class_name = spec.get("storageClassName")
    # Source: Kubernetes, "Persistent Volumes", "Class": a PVC with a selector gets no dynamically provisioned volume.
    if spec.get("selector") and class_name and not _has_free_volume(storage, class_name):
        return "nothing provisions volumes for a PVC with a selector, and none is free"
    if class_name is None:  # it asks for the default class
        can_bind = any(map(_is_default, storage.classes.values())) or _has_free_volume(storage, class_name="")
        return "" if can_bind else "the cluster has no default storage class, and no free volume without a class"
    if _has_free_volume(storage, class_name):
        return ""
    if not class_name:  # it asks for a volume without a class
        return "nothing provisions volumes without a class, and none is free"
    if class_name not in storage.classes:
        return f"the cluster has no storage class {class_name}, and no free volume of that class"
    has_provisioner = storage.classes[class_name].get("provisioner") != _NO_PROVISIONER
    return "" if has_provisioner else f"nothing provisions volumes of class {class_name}, and none is free"


def _has_free_volume(storage: Storage, class_name: str) -> bool:
    free_volumes = (
        volume
        for volume in storage.volumes.values()
        if not volume["spec"].get("claimRef") and "deletionTimestamp" not in volume["metadata"]
    )
    return any(volume["spec"].get("storageClassName", "") == class_name for volume in free_volumes)


def data_source(claim: Mapping[str, Any]) -> str:
    """Return what a PVC's new volume is filled from, such as `VolumeSnapshot monday`; "" if it stays empty."""
    source = _map_at(claim, "spec", "dataSourceRef") or _map_at(claim, "spec", "dataSource")
    return f"{source.get('kind')} {source.get('name')}" if source else ""


def needed_classes(manifest: Mapping[str, Any]) -> Iterator[ClassReference]:
    """Yield the classes without which pods do not start, or nobody serves an Ingress."""
    spec = _map_at(manifest, "spec")
    workload_spec = _map_at(spec, "jobTemplate", "spec") or spec  # a CronJob wraps the spec of a Job
    pod_spec = _map_at(workload_spec, "template", "spec") or spec  # a Pod has no template
    references = (
        ClassReference("scheduling.k8s.io", "PriorityClass", pod_spec.get("priorityClassName", "")),
        ClassReference("node.k8s.io", "RuntimeClass", pod_spec.get("runtimeClassName", "")),
        ClassReference("networking.k8s.io", "IngressClass", spec.get("ingressClassName", "")),
    )
    for reference in references:
        if reference.name:
            yield reference


def _map_at(fields: Mapping[str, Any], *path: str) -> Mapping[str, Any]:
    """Return a nested map, or an empty one. In a custom resource, a field of the same name may have any type."""
    for key in path:
        value = fields.get(key)
        fields = value if isinstance(value, dict) else {}
    return fields
