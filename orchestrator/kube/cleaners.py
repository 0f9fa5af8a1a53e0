"""Remove the generated fields that are specific to one kind of object, so that it can be applied again. Pure.

Each cleaner changes `manifest` in place. Its second argument is the object as the cluster stored it.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from typing import Any, NamedTuple

from orchestrator.kube.generated import TOKEN_SECRET_TYPE, is_generated_token_name
from orchestrator.kube.json_maps import map_at, remove_entries

#: Labels that the Job controller writes, from the UID of the Job.
_JOB_LABELS = (
    "batch.kubernetes.io/controller-uid",
    "batch.kubernetes.io/job-name",
    "controller-uid",
    "job-name",
)
_RETAIN = "Retain"


class CleanerResult(NamedTuple):
    """What a cleaner adds to the result of `prepare_for_apply`."""

    restore_metadata: Mapping[str, Any] = {}
    note: str = ""


def _clean_namespace(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Remove the spec, which only lists the finalizers that the server adds."""
    manifest.pop("spec", None)
    return CleanerResult()


def _clean_service(manifest: dict[str, Any], stored: Mapping[str, Any]) -> CleanerResult:
    """Remove the address that the server chose. Node ports stay, because load balancers are configured with them.

    An address that a user chose is kept, because kubelets, firewalls and mirrors are configured with it.
    """
    spec = map_at(manifest, "spec")
    address = spec.get("clusterIP")
    # Without a UID, the object was already cleaned, so a remaining clusterIP was chosen by a user.
    is_already_clean = "uid" not in map_at(stored, "metadata")
    is_headless = address == "None"
    if is_already_clean or is_headless or address is None:
        return CleanerResult()
    if _is_set_by_client(stored, "clusterIP"):
        return CleanerResult()
    for name in ("clusterIP", "clusterIPs"):
        spec.pop(name, None)
    note = f"its cluster IP {address} was removed; a new one is assigned when it is applied"
    return CleanerResult(note=note if address else "")


def _is_set_by_client(stored: Mapping[str, Any], field: str) -> bool:
    """Whether a client has set a field of the `spec`. Values that the server assigns are not in `managedFields`."""
    entries = map_at(stored, "metadata").get("managedFields") or ()
    return any(f"f:{field}" in map_at(entry, "fieldsV1", "f:spec") for entry in entries)


def _clean_job(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Remove the selector, which the server generates from the UID. It is only valid with `manualSelector`."""
    spec = map_at(manifest, "spec")
    if not spec.get("manualSelector"):
        spec.pop("selector", None)
        for metadata in (map_at(manifest, "metadata"), map_at(manifest, "spec", "template", "metadata")):
            remove_entries(metadata, "labels", _JOB_LABELS)
    return CleanerResult()


def _clean_pod(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Remove what a new Pod may not have: the node, the containers of `kubectl debug`, and extended selectors."""
    # Source: Kubernetes 1.36, `pkg/apis/core/validation`, ValidatePodCreate.
    spec = map_at(manifest, "spec")
    for name in ("nodeName", "ephemeralContainers"):
        spec.pop(name, None)
    for term in _terms_with_selectors(spec):
        _remove_label_key_expressions(term, map_at(manifest, "metadata", "labels"))
    _remove_token_volumes(spec)
    return CleanerResult()


def _remove_token_volumes(spec: dict[str, Any]) -> None:
    """Remove the volume of a generated token Secret, which is not restored. The server mounts a new token instead."""
    # Source: Kubernetes 1.20, `plugin/pkg/admission/serviceaccount`, mountServiceAccountToken.
    account = spec.get("serviceAccountName", "default")
    tokens = {
        volume["name"]
        for volume in spec.get("volumes") or ()
        if is_generated_token_name(map_at(volume, "secret").get("secretName", ""), account)
    }
    _remove_named(spec, "volumes", tokens)
    for container in (*(spec.get("initContainers") or ()), *(spec.get("containers") or ())):
        _remove_named(container, "volumeMounts", tokens)


def _clean_account(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Remove the references to generated token Secrets, which are not restored."""
    account = map_at(manifest, "metadata").get("name", "")
    names = (secret.get("name", "") for secret in manifest.get("secrets") or ())
    _remove_named(manifest, "secrets", {name for name in names if is_generated_token_name(name, account)})
    return CleanerResult()


def _remove_named(parent: dict[str, Any], key: str, names: set[str]) -> None:
    """Remove the items with these names from the list `parent[key]`, and drop the list if it is then empty."""
    if not names:
        return
    parent[key] = [item for item in parent.get(key) or () if item.get("name") not in names]
    if not parent[key]:
        del parent[key]


def _terms_with_selectors(spec: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """Yield a Pod's topology spread constraints, and its terms of affinity to other pods."""
    yield from spec.get("topologySpreadConstraints") or ()
    for name in ("podAffinity", "podAntiAffinity"):
        affinity = map_at(spec, "affinity", name)
        yield from affinity.get("requiredDuringSchedulingIgnoredDuringExecution") or ()
        for preferred in affinity.get("preferredDuringSchedulingIgnoredDuringExecution") or ():
            yield map_at(preferred, "podAffinityTerm")


def _remove_label_key_expressions(term: Mapping[str, Any], labels: Mapping[str, Any]) -> None:
    """Remove the expressions that the server added to a term's selector. It adds them again, and rejects duplicates."""
    # Source: Kubernetes 1.34, `pkg/registry/core/pod/strategy.go`, mutatePodAffinity, mutateTopologySpreadConstraints.
    added = [
        {"key": key, "operator": operator, "values": [labels.get(key)]}
        for field, operator in (("matchLabelKeys", "In"), ("mismatchLabelKeys", "NotIn"))
        for key in term.get(field) or ()
    ]
    selector = map_at(term, "labelSelector")
    expressions = selector.pop("matchExpressions", None) or ()
    if written := [expression for expression in expressions if expression not in added]:
        selector["matchExpressions"] = written


def _clean_claim(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Keep the volume name: with a new volume, the data would be missing without an error."""
    map_at(manifest, "metadata").pop("finalizers", None)
    name = map_at(manifest, "spec").get("volumeName")
    note = f"it binds to volume {name} and its data; remove volumeName to get a new, empty volume"
    return CleanerResult(note=note if name else "")


def _clean_volume(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Protect the disk from deletion, because another cluster may use it. A new PVC of the same name binds to it."""
    # Source: sig-storage-lib-external-provisioner, shouldDelete: the policy, the annotation and the finalizer let a
    # provisioner delete the disk of a volume that it never created.
    spec = map_at(manifest, "spec")
    for name in ("resourceVersion", "uid"):
        map_at(spec, "claimRef").pop(name, None)
    map_at(manifest, "metadata").pop("finalizers", None)
    policy = spec.get("persistentVolumeReclaimPolicy", _RETAIN)
    if policy == _RETAIN:
        return CleanerResult()
    spec["persistentVolumeReclaimPolicy"] = _RETAIN
    return CleanerResult(
        restore_metadata={"reclaimPolicy": policy},
        note=f"its reclaim policy was changed from {policy} to Retain, to keep the disk",
    )


def _clean_secret(manifest: dict[str, Any], _: Mapping[str, Any]) -> CleanerResult:
    """Remove the token of a service account. The server deletes a token for another UID, and fills an empty Secret."""
    if manifest.get("type") != TOKEN_SECRET_TYPE:
        return CleanerResult()
    manifest.pop("data", None)
    return CleanerResult(note="its token was removed; a new one is issued when it is applied")


#: API group (`v1` for the core group) and kind -> the function for its fields.
CLEANERS: Mapping[tuple[str, object], Callable[[dict[str, Any], Mapping[str, Any]], CleanerResult]] = {
    ("v1", "Namespace"): _clean_namespace,
    ("v1", "Service"): _clean_service,
    ("v1", "ServiceAccount"): _clean_account,
    ("batch", "Job"): _clean_job,
    ("v1", "Pod"): _clean_pod,
    ("v1", "PersistentVolumeClaim"): _clean_claim,
    ("v1", "PersistentVolume"): _clean_volume,
    ("v1", "Secret"): _clean_secret,
}
