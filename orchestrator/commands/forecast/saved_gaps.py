"""Find what is missing from saved files, by comparing their objects with each other. Pure.

`kubectl get` prints nothing for a kind without objects, so an empty kind looks like one that was not saved. The notes
therefore suggest `kubectl get --raw`, whose response states the kind even if the list is empty.

For some missing kinds, `ClusterFiles` raises ApiForbidden, and the forecast reports them as "not read". Those get no
note here.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from orchestrator.commands.forecast.saved_objects import (
    CONFIG_MAP,
    CONTROLLERS,
    DEPLOYMENT,
    JOB,
    NAMESPACE,
    NODE,
    PDB,
    POD,
    REPLICA_SET,
    SERVICE,
    VOLUME,
    WEBHOOKS,
    Manifest,
    SavedKind,
    SavedObjects,
    SavedOwner,
    display_name,
    kind_of,
    namespace_of,
)
from orchestrator.kube.model import AUTOSCALER_STATUS, Budget, PersistentVolume, Pod, Service
from orchestrator.messages import suggest
from orchestrator.messages.text import names

#: The status field in which a controller counts its pods, if it is not `replicas`.
_POD_COUNT = {"DaemonSet": "currentNumberScheduled", "Job": "active"}
#: How the forecast treats an object without a status.
_WITHOUT_STATUS = {
    NODE: "They count as not Ready.",
    POD: "They count as not Ready.",
    PDB: "The forecast cannot tell how many evictions they allow.",
    DEPLOYMENT: "The forecast cannot tell whether they are in a rollout.",
    JOB: "The forecast assumes that none of their pods has failed.",
}
_NAMESPACES_WITHOUT_PODS = {"kube-public", "kube-node-lease"}
#: The `providerID` of nodes that no Cluster Autoscaler manages.
_LOCAL_PROVIDERS = ("kind://", "k3s://")


def find(saved: SavedObjects, pods: Sequence[Pod], pdbs: Sequence[Budget], services: Sequence[Service]) -> list[str]:
    """Return a note for each gap, except for kinds that the forecast already reports as not read."""
    pods_by_namespace: dict[str, list[Pod]] = defaultdict(list)
    for pod in pods:
        pods_by_namespace[pod.namespace].append(pod)
    return [
        *_missing_pdbs(saved),
        *_pods_of_some_namespaces_only(saved),
        *_missing_namespaces(saved),
        *_missing_pods(saved, pods_by_namespace, pdbs),
        *_missing_nodes(saved, pods),
        *_missing_controllers(saved),
        *_missing_services(saved),
        *_missing_webhooks(saved, pods_by_namespace, services),
        *_missing_autoscaler(saved, pods),
        *_missing_statuses(saved),
        *_incomplete_statuses(saved),
        *_missing_specs(saved),
        *_defaulted_namespaces(saved),
        *_missing_managed_fields(saved, pods),
    ]


def find_in_volumes(saved: SavedObjects, pods: Sequence[Pod], volumes: Sequence[PersistentVolume]) -> list[str]:
    """Return a note if PersistentVolumes are missing."""
    if not saved.has(VOLUME):
        return [
            f"The files contain no PersistentVolumes, so unused local volumes are not reported. {_save_hint(VOLUME)}"
        ]
    used = {f"{pod.namespace}/{claim}" for pod in pods if pod.node and not pod.finished for claim in pod.claims}
    if missing := sorted(used - {volume.claim for volume in volumes}):
        return [f"The PersistentVolumes of these PVCs are not in the files: {names(missing)}. {_save_hint(VOLUME)}"]
    return []


def lacks_all_controllers(saved: SavedObjects) -> bool:
    """Return whether pods have controllers, but no kind of controller was saved."""
    return not any(map(saved.has, CONTROLLERS)) and bool(saved.pods_by_owner)


def _save_pods_hint() -> str:
    return f"Save all pods with: {suggest.kubectl('get pods -A -o json --show-managed-fields')} > pods.json"


def _save_hint(*kinds: SavedKind) -> str:
    commands = []
    for kind, group in kinds:
        resource = f"{kind.lower()}s"
        prefix = f"/apis/{group}" if group else "/api"
        commands.append(f"{suggest.kubectl('get --raw', f'{prefix}/v1/{resource}')} > {resource}.json")
    return f"Save them and add them with --from: {'; '.join(commands)}"


def _only_from(what: str, namespaces: set[str]) -> str:
    noun = "namespace" if len(namespaces) == 1 else "namespaces"
    return f"The files contain {what} only from {noun} {names(sorted(namespaces))}, as if saved without -A."


def _from_one_namespace(saved: SavedObjects, kind: SavedKind) -> bool:
    """Return whether this kind seems to be saved from one namespace, while the pods come from several."""
    if kind in saved.cluster_wide or kind in saved.typed_lists:  # a typed list comes from `kubectl get --raw`
        return False
    return len(saved.namespaces_with(kind)) == 1 and len(saved.namespaces_with(POD)) > 1


def _missing_pdbs(saved: SavedObjects) -> Iterator[str]:
    if not saved.has(PDB):
        hint = _save_hint(PDB)
        yield f"The files contain no PodDisruptionBudgets. If the cluster has any, they may block a drain. {hint}"
    elif _from_one_namespace(saved, PDB):
        yield f"{_only_from('PodDisruptionBudgets', saved.namespaces_with(PDB))} {_save_hint(PDB)}"


def _missing_services(saved: SavedObjects) -> Iterator[str]:
    if _from_one_namespace(saved, SERVICE):
        yield f"{_only_from('Services', saved.namespaces_with(SERVICE))} {_save_hint(SERVICE)}"


def _names_of(saved: SavedObjects, kind: SavedKind) -> set[str]:
    return {manifest["metadata"]["name"] for manifest in saved.manifests(kind)}


def _pods_of_some_namespaces_only(saved: SavedObjects) -> Iterator[str]:
    """Report pods that seem to be saved without -A."""
    all_namespaces = _names_of(saved, NAMESPACE)
    should_have_pods = all_namespaces - _NAMESPACES_WITHOUT_PODS
    # A saved controller is enough: if its pods are missing, they get their own note.
    with_pods_or_controllers = saved.namespaces_with(POD, *CONTROLLERS)
    covers_all_namespaces = bool(all_namespaces) and should_have_pods <= with_pods_or_controllers
    if POD not in saved.cluster_wide and not covers_all_namespaces:
        only_from = _only_from("pods", saved.namespaces_with(POD))
        yield f"{only_from} Pods in other namespaces are not in the forecast. {_save_pods_hint()}"


def _missing_namespaces(saved: SavedObjects) -> Iterator[str]:
    missing = sorted(saved.namespaces_with(POD) - _names_of(saved, NAMESPACE))
    if saved.has(NAMESPACE) and missing:
        hint = _save_hint(NAMESPACE)
        yield f"These Namespaces are not in the files: {names(missing)}. Their labels are unknown. {hint}"


def _missing_pods(
    saved: SavedObjects, pods_by_namespace: dict[str, list[Pod]], pdbs: Sequence[Budget]
) -> Iterator[str]:
    incomplete = []
    for kind in sorted(CONTROLLERS):
        for manifest in saved.manifests(kind):
            if kind == REPLICA_SET and manifest["metadata"].get("ownerReferences"):
                continue  # its Deployment counts the pods
            owner = SavedOwner(kind, namespace_of(manifest), manifest["metadata"]["name"])
            reported = _reported_pod_count(kind, manifest)
            if saved.pods_by_owner[owner] < reported:
                incomplete.append(f"{owner} ({saved.pods_by_owner[owner]} of {reported})")
    for pdb in pdbs:
        covered = sum(map(pdb.covers, pods_by_namespace[pdb.namespace]))
        if pdb.selector is not None and covered < pdb.healthy:
            incomplete.append(f"PodDisruptionBudget {pdb.key} ({covered} of {pdb.healthy})")
    if incomplete:
        yield f"The files contain fewer pods than these objects report: {names(incomplete)}. {_save_pods_hint()}"


def _reported_pod_count(kind: SavedKind, controller: Manifest) -> int:
    field = _POD_COUNT.get(kind.name, "replicas")
    count = controller.get("status", {}).get(field)
    return count if isinstance(count, int) else 0


def _missing_nodes(saved: SavedObjects, pods: Sequence[Pod]) -> Iterator[str]:
    known = _names_of(saved, NODE)
    used = {pod.node for pod in pods if pod.node and not pod.finished}
    if missing := sorted(used - known):
        yield (
            f"Pods run on nodes that are not in the files: {names(missing)}. "
            f"The forecast places no pods on them. {_save_hint(NODE)}"
        )
    # With controllers, `_missing_pods` knows whether a node is really empty.
    if not any(map(saved.has, CONTROLLERS)) and (empty := sorted(known - used)):
        yield f"The files contain no pods on {names(empty)}, so these nodes count as empty. {_save_pods_hint()}"


def _missing_controllers(saved: SavedObjects) -> Iterator[str]:
    if lacks_all_controllers(saved):
        return  # already reported as not read
    missing = [owner for owner in saved.pods_by_owner if saved.get(*owner) is None]
    if not saved.has(DEPLOYMENT):
        missing = [owner for owner in missing if owner.kind != DEPLOYMENT]  # already reported as not read
    if missing:
        kinds = sorted({owner.kind for owner in missing})
        yield (
            f"The controllers of some pods are not in the files: {names(sorted(map(str, missing)))}. "
            f"The verdicts for these pods may be wrong. {_save_hint(*kinds)}"
        )


def _missing_webhooks(
    saved: SavedObjects, pods_by_namespace: dict[str, list[Pod]], services: Sequence[Service]
) -> Iterator[str]:
    missing = [kind for kind in WEBHOOKS if not saved.has(kind)]
    if not missing:
        return
    # A drain affects only webhooks that pods serve, through a Service.
    may_serve_webhook = any(_selects_any_pod(service, pods_by_namespace[service.namespace]) for service in services)
    if saved.has(SERVICE) and not may_serve_webhook:
        return
    what = "admission webhook configurations" if len(missing) == len(WEBHOOKS) else f"{missing[0].name}s"
    yield f"The files contain no {what}. If the cluster has any, they may reject new pods. {_save_hint(*missing)}"


def _selects_any_pod(service: Service, pods: Sequence[Pod]) -> bool:
    required_labels = service.selector.items()
    return any(required_labels <= pod.labels.items() for pod in pods)


def _missing_autoscaler(saved: SavedObjects, pods: Sequence[Pod]) -> Iterator[str]:
    if "kube-system" in saved.namespaces_with(CONFIG_MAP):
        return  # the autoscaler's status ConfigMap would be among them
    # Managed Kubernetes services run the autoscaler outside the cluster.
    providers = (node.get("spec", {}).get("providerID", "") for node in saved.manifests(NODE))
    in_cloud = any(provider and not provider.startswith(_LOCAL_PROVIDERS) for provider in providers)
    if in_cloud or any("cluster-autoscaler" in pod.name for pod in pods):
        yield (
            f"The files do not show whether the ConfigMap {AUTOSCALER_STATUS} exists, so the forecast assumes that "
            "there is no Cluster Autoscaler. Save the ConfigMaps and add them with --from: "
            f"{suggest.kubectl('get configmaps -n kube-system -o json')} > configmaps.json"
        )


def _missing_managed_fields(saved: SavedObjects, pods: Sequence[Pod]) -> Iterator[str]:
    """Report operators' pods without managedFields, which show whether the operator set `nodeName`.

    For a built-in controller, its pod template shows that.
    """
    if any("managedFields" in manifest["metadata"] for manifest in saved.manifests(POD)):
        return
    unknown = []
    for pod in pods:
        if pod.controller is None or pod.mirror or pod.finished:
            continue
        if kind_of({"kind": pod.controller.kind, "apiVersion": pod.controller.api_version}) not in CONTROLLERS:
            unknown.append(pod.key)
    if unknown:
        yield (
            "The pods have no managedFields, so the forecast cannot tell whether an operator pins these pods to their "
            f"nodes: {names(unknown)}. {_save_pods_hint()}"
        )


def _object_names(kind: SavedKind, manifests: Sequence[Manifest]) -> str:
    return names([f"{kind.name} {display_name(manifest)}" for manifest in manifests])


def _missing_statuses(saved: SavedObjects) -> Iterator[str]:
    for kind, effect in _WITHOUT_STATUS.items():
        without_status = [each for each in saved.manifests(kind) if not _has_status(kind, each)]
        if without_status:
            yield f"These objects have no status: {_object_names(kind, without_status)}. {effect}"


def _has_status(kind: SavedKind, manifest: Manifest) -> bool:
    status = manifest.get("status", {})
    if kind == PDB:  # `kubectl create --dry-run` writes a status of zeros
        return any(status.values())
    return bool(status)


def _incomplete_statuses(saved: SavedObjects) -> Iterator[str]:
    for kind, field in ((NODE, "allocatable"), (NODE, "conditions"), (POD, "phase")):
        partial = [each for each in saved.manifests(kind) if each.get("status") and not each["status"].get(field)]
        if partial:
            listed = _object_names(kind, partial)
            yield f"These objects have no status.{field}, so the forecast may be wrong: {listed}."


def _missing_specs(saved: SavedObjects) -> Iterator[str]:
    for kind in (POD, PDB, VOLUME):
        without_spec = [each for each in saved.manifests(kind) if not each.get("spec")]
        if without_spec:
            yield f"These objects have no spec, so the forecast may be wrong: {_object_names(kind, without_spec)}."


def _defaulted_namespaces(saved: SavedObjects) -> Iterator[str]:
    if saved.without_namespace:
        yield f"These objects have no namespace, so the forecast uses `default`: {names(saved.without_namespace)}."
