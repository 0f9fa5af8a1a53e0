"""Turn stored objects into manifests that can be applied again. Pure.

`stored` is an object as the cluster had it. A `manifest` is its cleaned copy, for an export or a restore. This module
also recognizes the objects that need no restore, because Kubernetes recreates them.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

from orchestrator.kube.cleaners import CLEANERS
from orchestrator.kube.finished import has_finished
from orchestrator.kube.generated import IS_GENERATED
from orchestrator.kube.json_maps import copy_json, map_at, remove_entries

#: Metadata that only the server writes. Source: Kubernetes API conventions, "Metadata".
_SERVER_METADATA = (
    "creationTimestamp",
    "deletionGracePeriodSeconds",
    "deletionTimestamp",
    "generation",
    "managedFields",
    "resourceVersion",
    "selfLink",
    "uid",
)
#: `kubectl apply` deletes the fields that are in this annotation, but not in the new manifest.
LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
#: Annotations that kubectl, controllers and the scheduler write again, and those that let a provisioner delete a disk.
_REMOVED_ANNOTATIONS = (
    LAST_APPLIED,
    "deployment.kubernetes.io/revision",
    "kubernetes.io/service-account.uid",
    "pv.kubernetes.io/bind-completed",
    "pv.kubernetes.io/bound-by-controller",
    "pv.kubernetes.io/provisioned-by",
    "volume.beta.kubernetes.io/storage-provisioner",
    "volume.kubernetes.io/provisioner-deletion-secret-name",
    "volume.kubernetes.io/provisioner-deletion-secret-namespace",
    "volume.kubernetes.io/selected-node",
    "volume.kubernetes.io/storage-provisioner",
)
_OWNER_FIELDS = ("apiVersion", "kind", "name")
#: API group (`v1` for the core group) and kind -> the owners for which Kubernetes' own controllers create such objects.
#: Source: kube-controller-manager, "controllers". A Pod's PVC is a generic ephemeral volume.
_BUILT_IN_CONTROLLERS: Mapping[tuple[str, object], set[tuple[str, object]]] = {
    ("v1", "Pod"): {
        ("apps", "DaemonSet"),
        ("apps", "ReplicaSet"),
        ("apps", "StatefulSet"),
        ("batch", "Job"),
        ("v1", "Node"),
        ("v1", "ReplicationController"),
    },
    ("v1", "PersistentVolumeClaim"): {("v1", "Pod")},
    ("apps", "ControllerRevision"): {("apps", "DaemonSet"), ("apps", "StatefulSet")},
    ("apps", "ReplicaSet"): {("apps", "Deployment")},
    ("batch", "Job"): {("batch", "CronJob")},
    ("resource.k8s.io", "ResourceClaim"): {("v1", "Pod")},
}
#: Kinds that an operator derives from their owner, and that act as soon as they exist: they start pods, route requests
#: to pods, or order certificates. Source: cert-manager, "Backup and Restore Resources", for the last three.
_DERIVED_KINDS = {
    ("v1", "Endpoints"),
    ("v1", "Pod"),
    ("v1", "ReplicationController"),
    ("apps", "DaemonSet"),
    ("apps", "Deployment"),
    ("apps", "ReplicaSet"),
    ("apps", "StatefulSet"),
    ("batch", "CronJob"),
    ("batch", "Job"),
    ("discovery.k8s.io", "EndpointSlice"),
    ("admissionregistration.k8s.io", "MutatingWebhookConfiguration"),
    ("admissionregistration.k8s.io", "ValidatingWebhookConfiguration"),
    ("apiregistration.k8s.io", "APIService"),
    ("acme.cert-manager.io", "Challenge"),
    ("acme.cert-manager.io", "Order"),
    ("cert-manager.io", "CertificateRequest"),
}
#: Keys in the `spec` of custom resources whose value identifies a pod, node or container, a sign of runtime state.
_STATE_FIELD = re.compile("handleID|container(id|ID)|(node|ownerNode)(Name|ID)?|pod(Name|Ref|ref)?")
#: Kinds that hold runtime state without such a key. Source: `cilium.io/v2` and `v2alpha1`.
_STATE_KINDS = {"CiliumEndpointSlice", "CiliumIdentity"}
_APPLY_ORDER = ("Namespace", "ServiceAccount", "Secret", "ConfigMap", "PersistentVolumeClaim", "Role", "RoleBinding")


@dataclass(frozen=True, slots=True)
class RestorableManifest:
    """A manifest that can be applied, and what the user or a restore needs to know about the object."""

    manifest: Mapping[str, Any]
    #: What a restore needs but a manifest cannot contain: `ownerReferences` without UIDs, `managedFields` of tools that
    #: use Server-Side Apply, `lastApplied` of `kubectl apply`, a volume's original `reclaimPolicy`, and whether the
    #: object is work that had `finished`.
    restore_metadata: Mapping[str, Any]
    notes: tuple[str, ...]


def prepare_for_apply(stored: Mapping[str, Any]) -> RestorableManifest:
    """Remove the fields that the server, controllers and the scheduler wrote.

    Fields that a user may have written are kept: finalizers, node ports, a PVC's volume name. Owner references are
    removed: their UIDs no longer exist, so the garbage collector would delete the object.
    """
    manifest = _without_server_fields(stored)
    metadata = manifest["metadata"]
    notes = []

    owners = metadata.pop("ownerReferences", None) or []
    if owners:
        names = ", ".join(f"{owner.get('kind')} {owner.get('name')}" for owner in owners)
        notes.append(f"its owner reference was removed; {names} may recreate it")
    restore_metadata = {
        "ownerReferences": [_without_uid(owner) for owner in owners],
        "managedFields": _server_side_apply_entries(stored.get("metadata") or {}),
        "lastApplied": (metadata.get("annotations") or {}).get(LAST_APPLIED),
        "finished": has_finished(stored),
    }
    remove_entries(metadata, "annotations", _REMOVED_ANNOTATIONS)

    kind = _group_and_kind(manifest)
    if kind in CLEANERS:
        cleaned = CLEANERS[kind](manifest, stored)
        restore_metadata.update(cleaned.restore_metadata)
        if cleaned.note:
            notes.append(cleaned.note)
    if restore_metadata["finished"] or kind == ("batch", "Job"):
        notes.append("it runs again when it is applied")
    if metadata.get("finalizers"):
        notes.append(f"it has finalizers ({', '.join(metadata['finalizers'])}), so their controllers must be running")
    _drop_null_template_timestamp(manifest)
    return RestorableManifest(
        manifest, {name: value for name, value in restore_metadata.items() if value}, tuple(notes)
    )


def _without_server_fields(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return a deep copy without `status` and `_SERVER_METADATA`."""
    metadata = {key: value for key, value in (stored.get("metadata") or {}).items() if key not in _SERVER_METADATA}
    manifest: dict[str, Any] = copy_json({**stored, "metadata": metadata})
    manifest.pop("status", None)
    return manifest


def _drop_null_template_timestamp(manifest: dict[str, Any]) -> None:
    metadata = map_at(manifest, "spec", "template", "metadata")
    if "creationTimestamp" in metadata and metadata["creationTimestamp"] is None:
        del metadata["creationTimestamp"]


def is_recreated_by_kubernetes(stored: Mapping[str, Any]) -> bool:
    """Whether one of Kubernetes' own controllers or the API server recreates the object, judging by the object alone.

    What an operator controls does not count: it may hold state that nothing recreates, such as a cloud resource's ID.
    """
    kind = _group_and_kind(stored)
    owners = stored["metadata"].get("ownerReferences") or ()
    controllers = {_group_and_kind(owner) for owner in owners if owner.get("controller")}
    if not controllers.isdisjoint(_BUILT_IN_CONTROLLERS.get(kind, ())):
        return True
    is_kubelets_request = kind == ("certificates.k8s.io", "PodCertificateRequest")
    return is_kubelets_request or (kind in IS_GENERATED and IS_GENERATED[kind](stored))


def has_controller(owners: Sequence[Mapping[str, Any]]) -> bool:
    """Whether one of these owner references is that of a controller."""
    return any(owner.get("controller") for owner in owners)


def is_derived_by_operator(manifest: Mapping[str, Any], owners: Sequence[Mapping[str, Any]]) -> bool:
    """Whether an operator recreates the object from its owner, and a restored copy would compete with that."""
    return has_controller(owners) and _group_and_kind(manifest) in _DERIVED_KINDS


def belongs_to_pod_or_node(owners: Sequence[Mapping[str, Any]]) -> bool:
    """Whether an owner is a node or a pod. Objects that they own describe them, such as Cilium's CiliumEndpoint."""
    return any(_group_and_kind(owner) in (("v1", "Node"), ("v1", "Pod")) for owner in owners)


def is_runtime_state(manifest: Mapping[str, Any]) -> bool:
    """Whether a custom resource seems to hold runtime state of pods, nodes or addresses, not desired state.

    Nothing marks such objects. A field of their `spec` refers to a pod or a node, as in Calico's IPAMBlock and
    IPAMHandle, Whereabouts' IPPool, TopoLVM's LogicalVolume and Longhorn's Replica.
    """
    spec = map_at(manifest, "spec")
    has_state_field = any(
        isinstance(value, str) and value and _STATE_FIELD.fullmatch(key) for key, value in spec.items()
    )
    allocates_addresses = "allocations" in spec
    return has_state_field or allocates_addresses or manifest["kind"] in _STATE_KINDS


def in_order(objects: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Sort objects so that dependencies come first: namespace, accounts, configuration and volumes. Pods are last."""
    ranks = {kind: rank for rank, kind in enumerate(_APPLY_ORDER)}
    other_kinds_rank = len(ranks)
    ranks["Pod"] = other_kinds_rank + 1
    return sorted(objects, key=lambda stored: ranks.get(stored["kind"], other_kinds_rank))


def _without_uid(owner: Mapping[str, Any]) -> dict[str, Any]:
    """Return an owner reference that is still valid after a restore."""
    reference = {key: str(owner.get(key, "")) for key in _OWNER_FIELDS}
    return reference | ({"controller": True} if owner.get("controller") else {})


def _server_side_apply_entries(metadata: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return which tools own which fields, without times."""
    # Source: Server-Side Apply, "Field management": an apply removes the fields that its manager alone had applied.
    entries = (
        {key: value for key, value in entry.items() if key != "time"}
        for entry in metadata.get("managedFields") or ()
        if entry.get("operation") == "Apply" and not entry.get("subresource")
    )
    return sorted(entries, key=lambda entry: str(entry.get("manager")))


def _group_and_kind(typed: Mapping[str, Any]) -> tuple[str, object]:
    """Return the API group (`v1` for the core group) and the kind of an object or an owner reference."""
    return str(typed.get("apiVersion", "")).partition("/")[0], typed.get("kind")
