"""Turn stored objects into manifests that can be applied again. Pure.

`stored` is an object as the cluster had it. A `manifest` is its cleaned copy, for an export or a restore. This module
also recognizes the objects that need no restore, because Kubernetes recreates them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, NamedTuple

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
#: Labels that the Job controller writes, from the UID of the Job.
_JOB_LABELS = (
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
    "controller-uid",
    "job-name",
)
_TOKEN_SECRET_TYPE = "kubernetes.io/service-account-token"  # noqa: S105  a type of Secret
_OWNER_FIELDS = ("apiVersion", "kind", "name")
_RETAIN = "Retain"
#: Kinds that hold what a controller cannot recreate: random passwords, and data.
_IRREPLACEABLE = {("v1", "Secret"), ("v1", "PersistentVolumeClaim")}
#: Keys in the `spec` of custom resources whose value identifies a pod, node or container, a sign of runtime state.
_STATE_FIELD = re.compile("handleID|container(id|ID)|(node|ownerNode)(Name|ID)?|pod(Name|Ref|ref)?")
#: Kinds that hold runtime state without such a key. Source: `cilium.io/v2` and `v2alpha1`.
_STATE_KINDS = {"CiliumEndpointSlice", "CiliumIdentity"}
_RANCHER_SECRET_NAME = re.compile(r".+\.node-password\.(k3s|rke2)|(k3s|rke2)-serving")
_APPLY_ORDER = ("Namespace", "ServiceAccount", "Secret", "ConfigMap", "PersistentVolumeClaim", "Role", "RoleBinding")


@dataclass(frozen=True, slots=True)
class RestorableManifest:
    """A manifest that can be applied, and what the user or a restore needs to know about the object."""

    manifest: Mapping[str, Any]
    #: What a restore needs but a manifest cannot contain: `ownerReferences` without UIDs, `managedFields` of tools that
    #: use Server-Side Apply, `lastApplied` of `kubectl apply`, a volume's original `reclaimPolicy`, and whether a Job
    #: or a Pod had `finished`.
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
    }
    _remove(metadata, "annotations", _REMOVED_ANNOTATIONS)

    kind = (_group(manifest), manifest.get("kind"))
    if kind in _CLEANERS:
        cleaned = _CLEANERS[kind](manifest, stored)
        restore_metadata.update(cleaned.restore_metadata)
        if cleaned.note:
            notes.append(cleaned.note)
    if metadata.get("finalizers"):
        notes.append(f"it has finalizers ({', '.join(metadata['finalizers'])}), so their controllers must be running")
    _drop_null_template_timestamp(manifest)
    return RestorableManifest(
        manifest, {name: value for name, value in restore_metadata.items() if value}, tuple(notes)
    )


def _without_server_fields(stored: Mapping[str, Any]) -> dict[str, Any]:
    """Return a deep copy without `status` and `_SERVER_METADATA`."""
    metadata = {key: value for key, value in (stored.get("metadata") or {}).items() if key not in _SERVER_METADATA}
    manifest: dict[str, Any] = _copy({**stored, "metadata": metadata})
    manifest.pop("status", None)
    return manifest


def _drop_null_template_timestamp(manifest: dict[str, Any]) -> None:
    metadata = _map_at(manifest, "spec", "template", "metadata")
    if "creationTimestamp" in metadata and metadata["creationTimestamp"] is None:
        del metadata["creationTimestamp"]


def is_recreated_by_kubernetes(stored: Mapping[str, Any]) -> bool:
    """Whether a controller or the API server recreates the object, judging by the object alone."""
    owners = stored["metadata"].get("ownerReferences") or ()
    kind = (_group(stored), stored.get("kind"))
    describes_node_or_pod = any(map(_is_node_or_pod, owners))
    has_controller = any(owner.get("controller") for owner in owners)
    if describes_node_or_pod or (has_controller and kind not in _IRREPLACEABLE):
        return True
    return kind in _IS_GENERATED and _IS_GENERATED[kind](stored)


def is_runtime_state(manifest: Mapping[str, Any], owners: Sequence[Mapping[str, Any]]) -> bool:
    """Whether a custom resource seems to hold runtime state of pods, nodes or addresses, not desired state.

    Nothing marks such objects. They belong to a pod or a node, or a field of their `spec` refers to one, as in Calico's
    IPAMBlock and IPAMHandle, Whereabouts' IPPool, TopoLVM's LogicalVolume and Longhorn's Replica.
    """
    spec = _map_at(manifest, "spec")
    has_state_field = any(
        isinstance(value, str) and value and _STATE_FIELD.fullmatch(key) for key, value in spec.items()
    )
    allocates_addresses = "allocations" in spec
    return (
        has_state_field or allocates_addresses or manifest["kind"] in _STATE_KINDS or any(map(_is_node_or_pod, owners))
    )


def in_order(objects: Sequence[Mapping[str, Any]]) -> list[Mapping[str, Any]]:
    """Sort objects so that dependencies come first: namespace, accounts, configuration and volumes. Pods are last."""
    ranks = {kind: rank for rank, kind in enumerate(_APPLY_ORDER)}
    other_kinds_rank = len(ranks)
    ranks["Pod"] = other_kinds_rank + 1
    return sorted(objects, key=lambda stored: ranks.get(stored["kind"], other_kinds_rank))


def _copy(value: Any) -> Any:
    """Copy a JSON value. `copy.deepcopy` takes four times as long."""
    if isinstance(value, dict):
        return {key: _copy(item) if isinstance(item, dict | list) else item for key, item in value.items()}
    return [_copy(item) if isinstance(item, dict | list) else item for item in value]


def _is_node_or_pod(owner: Mapping[str, Any]) -> bool:
    """Whether an owner is a node or a pod. Objects that they own describe them, such as Cilium's CiliumEndpoint."""
    return owner.get("kind") in ("Node", "Pod")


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


def _is_set_by_client(stored: Mapping[str, Any], field: str) -> bool:
    """Whether a client has set a field of the `spec`. Values that the server assigns are not in `managedFields`."""
    entries = _map_at(stored, "metadata").get("managedFields") or ()
    return any(f"f:{field}" in _map_at(entry, "fieldsV1", "f:spec") for entry in entries)


def _group(stored: Mapping[str, Any]) -> str:
    """Return the API group, and `v1` for the core group."""
    return str(stored.get("apiVersion", "")).partition("/")[0]


def _remove(parent: dict[str, Any], key: str, names: tuple[str, ...]) -> None:
    """Remove `names` from the map `parent[key]`, and drop the map if it is then empty."""
    entries = parent.get(key)
    if entries is None:
        return
    for name in names:
        entries.pop(name, None)
    if not entries:
        del parent[key]


def _map_at(parent: Mapping[str, Any], first_key: str, *nested_keys: str) -> dict[str, Any]:
    """Return the map under these keys, or an empty one."""
    value = parent.get(first_key)
    for key in nested_keys:
        value = value.get(key) if isinstance(value, dict) else None
    return value if isinstance(value, dict) else {}


# ---- cleaners: each removes the generated fields of one kind from `manifest`, in place -------------------------------


class _Cleaned(NamedTuple):
    """What a cleaner adds to the result of `prepare_for_apply`."""

    restore_metadata: Mapping[str, Any] = {}
    note: str = ""


def _clean_namespace(manifest: dict[str, Any], _: Mapping[str, Any]) -> _Cleaned:
    """Remove the spec, which only lists the finalizers that the server adds."""
    manifest.pop("spec", None)
    return _Cleaned()


def _clean_service(manifest: dict[str, Any], stored: Mapping[str, Any]) -> _Cleaned:
    """Remove the address that the server chose. Node ports stay, because load balancers are configured with them.

    An address that a user chose is kept, because kubelets, firewalls and mirrors are configured with it.
    """
    spec = _map_at(manifest, "spec")
    address = spec.get("clusterIP")
    # Without a UID, the object was already cleaned, so a remaining clusterIP was chosen by a user.
    is_already_clean = "uid" not in _map_at(stored, "metadata")
    is_headless = address == "None"
    if is_already_clean or is_headless or address is None:
        return _Cleaned()
    if _is_set_by_client(stored, "clusterIP"):
        return _Cleaned()
    for name in ("clusterIP", "clusterIPs"):
        spec.pop(name, None)
    note = f"its cluster IP {address} was removed; a new one is assigned when it is applied"
    return _Cleaned(note=note if address else "")


def _clean_job(manifest: dict[str, Any], stored: Mapping[str, Any]) -> _Cleaned:
    """Remove the selector, which the server generates from the UID. It is only valid with `manualSelector`."""
    spec = _map_at(manifest, "spec")
    if not spec.get("manualSelector"):
        spec.pop("selector", None)
        for metadata in (_map_at(manifest, "metadata"), _map_at(manifest, "spec", "template", "metadata")):
            _remove(metadata, "labels", _JOB_LABELS)
    conditions = _map_at(stored, "status").get("conditions") or ()
    final = [each for each in conditions if each["type"] in ("Complete", "Failed") and each["status"] == "True"]
    return _Cleaned(restore_metadata={"finished": bool(final)}, note="it runs again when it is applied")


def _clean_pod(manifest: dict[str, Any], stored: Mapping[str, Any]) -> _Cleaned:
    """Remove the node, and the containers of `kubectl debug`, which a new Pod may not have."""
    # Source: Kubernetes 1.36, `pkg/apis/core/validation`, ValidatePodCreate.
    for name in ("nodeName", "ephemeralContainers"):
        _map_at(manifest, "spec").pop(name, None)
    return _Cleaned(restore_metadata={"finished": _map_at(stored, "status").get("phase") in ("Succeeded", "Failed")})


def _clean_claim(manifest: dict[str, Any], _: Mapping[str, Any]) -> _Cleaned:
    """Keep the volume name: with a new volume, the data would be missing without an error."""
    _map_at(manifest, "metadata").pop("finalizers", None)
    name = _map_at(manifest, "spec").get("volumeName")
    note = f"it binds to volume {name} and its data; remove volumeName to get a new, empty volume"
    return _Cleaned(note=note if name else "")


def _clean_volume(manifest: dict[str, Any], _: Mapping[str, Any]) -> _Cleaned:
    """Protect the disk from deletion, because another cluster may use it. A new PVC of the same name binds to it."""
    # Source: sig-storage-lib-external-provisioner, shouldDelete: the policy, the annotation and the finalizer let a
    # provisioner delete the disk of a volume that it never created.
    spec = _map_at(manifest, "spec")
    for name in ("resourceVersion", "uid"):
        _map_at(spec, "claimRef").pop(name, None)
    _map_at(manifest, "metadata").pop("finalizers", None)
    policy = spec.get("persistentVolumeReclaimPolicy", _RETAIN)
    if policy == _RETAIN:
        return _Cleaned()
    spec["persistentVolumeReclaimPolicy"] = _RETAIN
    return _Cleaned(
        restore_metadata={"reclaimPolicy": policy},
        note=f"its reclaim policy was changed from {policy} to Retain, to keep the disk",
    )


def _clean_secret(manifest: dict[str, Any], _: Mapping[str, Any]) -> _Cleaned:
    """Remove the token of a service account. The server deletes a token for another UID, and fills an empty Secret."""
    if manifest.get("type") != _TOKEN_SECRET_TYPE:
        return _Cleaned()
    manifest.pop("data", None)
    return _Cleaned(note="its token was removed; a new one is issued when it is applied")


#: API group (`v1` for the core group) and kind -> the function for its fields.
_CLEANERS: Mapping[tuple[str, object], Callable[[dict[str, Any], Mapping[str, Any]], _Cleaned]] = {
    ("v1", "Namespace"): _clean_namespace,
    ("v1", "Service"): _clean_service,
    ("batch", "Job"): _clean_job,
    ("v1", "Pod"): _clean_pod,
    ("v1", "PersistentVolumeClaim"): _clean_claim,
    ("v1", "PersistentVolume"): _clean_volume,
    ("v1", "Secret"): _clean_secret,
}


# ---- what Kubernetes creates: each function says whether it created this object --------------------------------------


def _always(_: Mapping[str, Any]) -> bool:
    return True


def _match_metadata(section: str, key: str, *values: str) -> Callable[[Mapping[str, Any]], bool]:
    """Return a function that looks for a label or an annotation, with one of the values if there are any."""

    def matches(stored: Mapping[str, Any]) -> bool:
        marks = stored["metadata"].get(section) or {}
        return key in marks and (not values or marks[key] in values)

    return matches


def _match_name(*names: str, namespace: str = "") -> Callable[[Mapping[str, Any]], bool]:
    """Return a function that compares the name, and the namespace if there is one."""

    def matches(stored: Mapping[str, Any]) -> bool:
        metadata = stored["metadata"]
        return metadata["name"] in names and (not namespace or metadata.get("namespace") == namespace)

    return matches


def _is_generated_config_map(stored: Mapping[str, Any]) -> bool:
    of_api_server = ("extension-apiserver-authentication", "kube-apiserver-legacy-service-account-token-tracking")
    return _match_name("kube-root-ca.crt")(stored) or _match_name(*of_api_server, namespace="kube-system")(stored)


def _is_default_account(stored: Mapping[str, Any]) -> bool:
    """Recognize an unchanged default ServiceAccount. A changed one may have image pull secrets."""
    added_fields = stored.keys() - {"apiVersion", "kind", "metadata", "secrets"}
    metadata = stored["metadata"]
    is_changed = added_fields or metadata.get("labels") or metadata.get("annotations")
    return metadata["name"] == "default" and not is_changed


def _is_generated_token(stored: Mapping[str, Any]) -> bool:
    """Recognize bootstrap tokens and generated token Secrets, but not a user's, which Kubernetes only fills in."""
    # Source: Kubernetes 1.23, `pkg/controller/serviceaccount/tokens_controller.go`: the name is ACCOUNT-token-xxxxx.
    metadata = stored["metadata"]
    account = (metadata.get("annotations") or {}).get("kubernetes.io/service-account.name", "")
    if stored.get("type") == _TOKEN_SECRET_TYPE:
        return bool(re.fullmatch(re.escape(account) + "-token-[^-]{5}", metadata["name"]))
    return stored.get("type") == "bootstrap.kubernetes.io/token"


def _is_generated_secret(stored: Mapping[str, Any]) -> bool:
    """Recognize tokens, and Secrets that tie k3s and RKE2 to their machines and would lock other nodes out."""
    # Source: k3s, `pkg/nodepassword` and `pkg/cluster/https.go`. Both Secrets are recreated.
    metadata = stored["metadata"]
    is_rancher_secret = metadata.get("namespace") == "kube-system" and _RANCHER_SECRET_NAME.fullmatch(metadata["name"])
    return bool(is_rancher_secret) or _is_generated_token(stored)


def _is_generated_endpoints(stored: Mapping[str, Any]) -> bool:
    """Recognize Endpoints of Services with selectors: by their label since 1.33, and before that by their pods."""
    addresses = [
        address
        for subset in stored.get("subsets") or ()
        for key in ("addresses", "notReadyAddresses")
        for address in subset.get(key) or ()
    ]
    labelled = _match_metadata("labels", "endpoints.kubernetes.io/managed-by", "endpoint-controller")(stored)
    # This includes Endpoints without any address, like those of a Service whose selector matches no pod.
    only_targets_pods = all((address.get("targetRef") or {}).get("kind") == "Pod" for address in addresses)
    return labelled or only_targets_pods or _is_api_server_service(stored)


def _is_api_server_bundle(stored: Mapping[str, Any]) -> bool:
    """Recognize the API server's CA."""
    # Source: Kubernetes, `pkg/controller/certificates/clustertrustbundlepublisher`.
    return str(_map_at(stored, "spec").get("signerName")) == "kubernetes.io/kube-apiserver-serving"


def _is_generated_slice(stored: Mapping[str, Any]) -> bool:
    controllers = ("endpointslice-controller.k8s.io", "endpointslicemirroring-controller.k8s.io")
    is_managed = _match_metadata("labels", "endpointslice.kubernetes.io/managed-by", *controllers)
    return is_managed(stored) or _is_api_server_service(stored)


def _is_default_rbac(stored: Mapping[str, Any]) -> bool:
    """Recognize unchanged default roles and bindings. The API server would not recreate a user's changes."""
    managers = {entry.get("manager") for entry in stored["metadata"].get("managedFields") or ()}
    unchanged = managers <= {"kube-apiserver", "clusterrole-aggregation-controller"}
    return unchanged and _match_metadata("labels", "kubernetes.io/bootstrapping", "rbac-defaults")(stored)


#: Source: k3s, `pkg/cloudprovider/servicelb.go`: it creates one for each LoadBalancer Service, named by its UID.
_is_k3s_service_lb = _match_metadata("labels", "svccontroller.k3s.cattle.io/svcname")
_is_api_server_service = _match_name("kubernetes", namespace="default")
_is_default_flow_control = _match_metadata("annotations", "apf.kubernetes.io/autoupdate-spec", "true")

#: API group (`v1` for the core group) and kind -> the function that recognizes what Kubernetes creates.
_IS_GENERATED: Mapping[tuple[str, object], Callable[[Mapping[str, Any]], bool]] = {
    ("v1", "ComponentStatus"): _always,
    ("v1", "ConfigMap"): _is_generated_config_map,
    ("v1", "Endpoints"): _is_generated_endpoints,
    ("v1", "Event"): _always,
    ("v1", "Node"): _always,
    ("v1", "Pod"): _match_metadata("annotations", "kubernetes.io/config.mirror"),
    ("v1", "Secret"): _is_generated_secret,
    ("v1", "Service"): _is_api_server_service,
    ("v1", "ServiceAccount"): _is_default_account,
    ("apiregistration.k8s.io", "APIService"): _match_metadata("labels", "kube-aggregator.kubernetes.io/automanaged"),
    ("apps", "DaemonSet"): _is_k3s_service_lb,
    ("certificates.k8s.io", "CertificateSigningRequest"): _always,
    ("certificates.k8s.io", "ClusterTrustBundle"): _is_api_server_bundle,
    ("coordination.k8s.io", "Lease"): _always,
    ("discovery.k8s.io", "EndpointSlice"): _is_generated_slice,
    ("events.k8s.io", "Event"): _always,
    ("flowcontrol.apiserver.k8s.io", "FlowSchema"): _is_default_flow_control,
    ("flowcontrol.apiserver.k8s.io", "PriorityLevelConfiguration"): _is_default_flow_control,
    ("k3s.cattle.io", "Addon"): _always,  # k3s and RKE2 keep these records of files on their servers
    ("k3s.cattle.io", "ETCDSnapshotFile"): _always,
    ("networking.k8s.io", "IPAddress"): _match_metadata("labels", "ipaddress.kubernetes.io/managed-by"),
    ("networking.k8s.io", "ServiceCIDR"): _match_name("kubernetes"),
    ("rbac.authorization.k8s.io", "ClusterRole"): _is_default_rbac,
    ("rbac.authorization.k8s.io", "ClusterRoleBinding"): _is_default_rbac,
    ("rbac.authorization.k8s.io", "Role"): _is_default_rbac,
    ("rbac.authorization.k8s.io", "RoleBinding"): _is_default_rbac,
    ("scheduling.k8s.io", "PriorityClass"): _match_name("system-cluster-critical", "system-node-critical"),
    ("storage.k8s.io", "CSINode"): _always,
    ("storage.k8s.io", "VolumeAttachment"): _always,
}
