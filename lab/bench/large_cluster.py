"""The objects of a large cluster, as controllers, scheduler and kubelets leave them: six pods for each node.

Each ten nodes have a namespace with the applications of `_TENANT`, which have the same names and labels in all of them.
Three applications grow with the cluster: a DaemonSet, one with anti-affinity, and one that is spread over the zones.
"""

from __future__ import annotations

import hashlib
import itertools
import uuid
from dataclasses import dataclass
from typing import TYPE_CHECKING, Any

from lab import versions

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence

Manifest = dict[str, Any]

#: So many nodes have one namespace. One of them is in the pool `blue`.
BLOCK = 10
PODS_PER_NODE = 6
#: A further node, with the pod of the DaemonSet alone.
SPARE = "spare"
HOSTNAME, ZONE, APP = "kubernetes.io/hostname", "topology.kubernetes.io/zone", "app.kubernetes.io/name"
_AT, _READY_AT = "2026-01-05T08:00:00Z", "2026-01-05T08:00:04Z"
_CONTROLLERS = "kube-controller-manager"


@dataclass(frozen=True, slots=True)
class _Template:
    """An application, wherever it runs."""

    name: str
    replicas: int = 0
    kind: str = "Deployment"  # the pods of a StatefulSet have local volumes
    budget: bool = False
    spread: str = ""  # a topology key
    apart: bool = False  # no two of its pods share a node


_TENANT = (
    _Template("cache", 1),
    _Template("admin", 1),
    _Template("mail", 3),
    _Template("reports", 3),
    _Template("worker", 7),
    _Template("web", 10, budget=True),
    _Template("api", 9, budget=True, spread=ZONE),
    _Template("search", 6, spread=HOSTNAME),
    _Template("queue", 5, budget=True, apart=True),
    _Template("db", 3, "StatefulSet", budget=True),
)


def node_name(number: int) -> str:
    """Return the name of a node."""
    return f"node-{number:05}"


def objects(nodes: int) -> Iterator[Manifest]:
    """Yield all objects of a cluster with so many nodes, a multiple of `BLOCK`, and the node `SPARE`."""
    names = [node_name(number) for number in range(nodes)]
    yield from itertools.starmap(_node, enumerate(names))
    yield _node(nodes + 1, SPARE)
    yield from _namespace("shared")
    yield from _application(_Template("logs", kind="DaemonSet"), "shared", [*names, SPARE])
    yield from _application(_Template("ingress", apart=True), "shared", names[::BLOCK])
    yield from _application(_Template("gateway", budget=True, spread=ZONE), "shared", names[1::BLOCK])
    for first in range(0, nodes, BLOCK):
        namespace, places = f"team-{first // BLOCK}", itertools.cycle(names[first : first + BLOCK])
        yield from _namespace(namespace)
        for template in _TENANT:
            yield from _application(template, namespace, [*itertools.islice(places, template.replicas)])


def _namespace(name: str) -> Iterator[Manifest]:
    yield _made("v1", "Namespace", "", name, {}, {"phase": "Active"})
    yield _made("v1", "ServiceAccount", name, "default", {}, {})  # without it, the API server rejects new pods


def as_stored(manifest: Manifest) -> Manifest:
    """Add the managedFields that an API server keeps, which are about a third of an object."""
    metadata, entry = manifest["metadata"], {"operation": "Update", "apiVersion": manifest["apiVersion"], "time": _AT}
    spec = {key: value for key, value in manifest["spec"].items() if key != "nodeName"}  # a binding has no manager
    own = {"metadata": {key: metadata[key] for key in ("labels", "annotations", "ownerReferences")}, "spec": spec}
    reporter = "kubelet" if manifest["kind"] in ("Pod", "Node") else _CONTROLLERS
    entries = (
        {"manager": _CONTROLLERS, "fieldsV1": _fields(own)},
        {"manager": reporter, "subresource": "status", "fieldsV1": _fields({"status": manifest["status"]})},
    )
    managed = [{**entry, "fieldsType": "FieldsV1", **each} for each in entries]
    return {**manifest, "metadata": {**metadata, "managedFields": managed}}


def _fields(value: object, name: str = "") -> Manifest:
    """Source: server-side apply, "Field management": `f:` is a field, `k:` an item of a list that has keys."""
    if isinstance(value, dict):
        return {".": {}, **{f"f:{key}": _fields(each, key) for key, each in value.items()}}
    if isinstance(value, list) and name != "containerStatuses":
        keys = ((key, item) for item in value if isinstance(item, dict) for key in ("name", "type") if key in item)
        return {f'k:{{"{key}":"{item[key]}"}}': _fields(item) for key, item in keys}
    return {}


def _digest(text: str) -> str:
    return hashlib.sha256(text.encode()).hexdigest()


def _made(
    api: str, kind: str, namespace: str, name: str, spec: Manifest, status: Manifest, *,
    labels: Mapping[str, str] | None = None, owner: Manifest | None = None,
) -> Manifest:  # fmt: skip
    uid = str(uuid.UUID(_digest(f"{kind}/{namespace}/{name}")[:32]))
    metadata: Manifest = {"name": name, "uid": uid, "creationTimestamp": _AT, "generation": 1, "labels": labels or {}}
    metadata |= {"annotations": {"example.com/owner": "platform@example.com"}, "ownerReferences": []}
    if namespace:
        metadata["namespace"] = namespace
    if owner:
        named = {key: owner[key] for key in ("apiVersion", "kind")} | {k: owner["metadata"][k] for k in ("name", "uid")}
        metadata["ownerReferences"] = [{**named, "controller": True, "blockOwnerDeletion": True}]
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec, "status": status}


def _node(number: int, name: str) -> Manifest:
    labels = {
        HOSTNAME: name, ZONE: f"zone-{number % 3}", "pool": "green" if number % BLOCK else "blue",
        "kubernetes.io/os": "linux", "kubernetes.io/arch": "amd64", "node.kubernetes.io/instance-type": "large",
    }  # fmt: skip
    room = {"cpu": "8", "memory": "32Gi", "pods": "110", "ephemeral-storage": "100Gi", "hugepages-2Mi": "0"}
    states = {"MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False", "Ready": "True"}
    times = {"lastHeartbeatTime": _AT, "lastTransitionTime": _AT}
    status = {
        "capacity": room,
        "allocatable": room,
        "conditions": [
            {"type": kind, "status": state, "reason": f"Kubelet{kind}", "message": f"kubelet reports {kind}", **times}
            for kind, state in states.items()
        ],
        "addresses": [
            {"type": "InternalIP", "address": f"10.0.{number // 250}.{number % 250 + 1}"},
            {"type": "Hostname", "address": name},
        ],
        "nodeInfo": {
            "bootID": _digest(name)[:32], "machineID": _digest(name)[32:], "kernelVersion": "6.12.48+deb13-amd64",
            "osImage": "Debian GNU/Linux 13 (trixie)", "containerRuntimeVersion": "containerd://2.1.4",
            "kubeletVersion": f"v{versions.API_TIER}", "operatingSystem": "linux", "architecture": "amd64",
        },
        "images": _IMAGES,
    }  # fmt: skip
    return _made("v1", "Node", "", name, {}, status, labels=labels)


def _image(name: str) -> str:
    return f"registry.example.com/shop/{name}"


_IMAGES = [
    {"names": [f"{_image(t.name)}@sha256:{_digest(t.name)}", f"{_image(t.name)}:1.4.2"], "sizeBytes": 10**8}
    for t in _TENANT
]


def _application(template: _Template, namespace: str, nodes: Sequence[str]) -> Iterator[Manifest]:
    """Yield an application's controllers, Service and PDB, and a pod on each of the nodes."""
    name, replicas, chosen = template.name, len(nodes), {APP: template.name}
    labels = {**chosen, "app.kubernetes.io/version": "1.4.2", "app.kubernetes.io/managed-by": "Helm"}
    pod = _pod_spec(template)
    spec: Manifest = {"selector": {"matchLabels": chosen}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    status = {"replicas": replicas, "readyReplicas": replicas, "availableReplicas": replicas, "observedGeneration": 1}
    if template.kind == "DaemonSet":
        status = dict.fromkeys(("desiredNumberScheduled", "currentNumberScheduled", "numberReady"), replicas)
    else:
        spec["replicas"] = replicas
    surge = {"strategy": {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": "25%", "maxUnavailable": "25%"}}}
    whole = spec | surge if template.kind == "Deployment" else spec
    yield (owner := _made("apps/v1", template.kind, namespace, name, whole, status, labels=labels))
    if template.kind == "Deployment":
        labels = {**labels, "pod-template-hash": (digest := _digest(name)[:10])}
        owner = _made("apps/v1", "ReplicaSet", namespace, f"{name}-{digest}", spec, status, labels=labels, owner=owner)
        yield owner
    # Headless, so that the API server has no addresses to keep.
    service = {"selector": chosen, "clusterIP": "None", "ports": [{"name": "http", "port": 80, "targetPort": 8080}]}
    yield _made("v1", "Service", namespace, name, service, {}, labels=labels)
    if template.budget:
        counts = {"currentHealthy": replicas, "desiredHealthy": replicas - 1, "expectedPods": replicas}
        rule = {"selector": {"matchLabels": chosen}, "maxUnavailable": 1}
        counted = {**counts, "disruptionsAllowed": 1, "observedGeneration": 1}
        yield _made("policy/v1", "PodDisruptionBudget", namespace, name, rule, counted)
    for number, node in enumerate(nodes):
        own, placed = f"{owner['metadata']['name']}-{number}", {**pod, "nodeName": node}
        if template.kind == "StatefulSet":
            placed["volumes"] = [*pod["volumes"], {"name": "data", "persistentVolumeClaim": {"claimName": own}}]
            yield _local_volume(namespace, own, node)
        yield _made("v1", "Pod", namespace, own, placed, _pod_status(name, namespace + own), labels=labels, owner=owner)


def _local_volume(namespace: str, claim: str, node: str) -> Manifest:
    here = {"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]}
    spec = {
        "accessModes": ["ReadWriteOnce"], "capacity": {"storage": "10Gi"}, "local": {"path": f"/mnt/{claim}"},
        "claimRef": {"namespace": namespace, "name": claim},
        "nodeAffinity": {"required": {"nodeSelectorTerms": [here]}},
    }  # fmt: skip
    return _made("v1", "PersistentVolume", "", f"{namespace}-{claim}", spec, {"phase": "Bound"})


_ACCOUNT = {"name": "kube-api-access", "mountPath": "/var/run/secrets/kubernetes.io/serviceaccount", "readOnly": True}


def _pod_spec(template: _Template) -> Manifest:
    """Return a spec with the defaults and the service account's volume that the API server adds."""
    probe = {"httpGet": {"path": "/healthz", "port": 8080, "scheme": "HTTP"}, "timeoutSeconds": 1, "periodSeconds": 10}
    probe |= {"successThreshold": 1, "failureThreshold": 3}
    container = {
        "name": template.name, "image": f"{_image(template.name)}:1.4.2", "imagePullPolicy": "IfNotPresent",
        "ports": [{"name": "http", "containerPort": 8080, "protocol": "TCP"}],
        "env": [{"name": f"SETTING_{number}", "value": f"value-of-setting-{number}"} for number in range(6)],
        "resources": {"requests": {"cpu": "250m", "memory": "512Mi"}, "limits": {"memory": "1Gi"}},
        "readinessProbe": probe, "livenessProbe": probe, "volumeMounts": [_ACCOUNT],
        "terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "File",
    }  # fmt: skip
    sources = [
        {"serviceAccountToken": {"expirationSeconds": 3607, "path": "token"}},
        {"configMap": {"name": "kube-root-ca.crt", "items": [{"key": "ca.crt", "path": "ca.crt"}]}},
        {"downwardAPI": {"items": [{"path": "namespace", "fieldRef": {"fieldPath": "metadata.namespace"}}]}},
    ]
    spec: Manifest = {
        "containers": [container], "restartPolicy": "Always", "terminationGracePeriodSeconds": 30, "priority": 0,
        "dnsPolicy": "ClusterFirst", "serviceAccountName": "default", "schedulerName": "default-scheduler",
        "preemptionPolicy": "PreemptLowerPriority", "enableServiceLinks": True,
        "volumes": [{"name": _ACCOUNT["name"], "projected": {"sources": sources, "defaultMode": 420}}],
        "tolerations": [
            {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
            for key in ("not-ready", "unreachable")
        ],
    }  # fmt: skip
    own = {"labelSelector": {"matchLabels": {APP: template.name}}}
    if template.spread:
        rule = {"topologyKey": template.spread, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", **own}
        spec["topologySpreadConstraints"] = [rule]
    if template.apart:
        terms = {"requiredDuringSchedulingIgnoredDuringExecution": [{"topologyKey": HOSTNAME, **own}]}
        spec["affinity"] = {"podAntiAffinity": terms}
    return spec


def _pod_status(name: str, unique: str) -> Manifest:
    digest = _digest(unique)
    address = f"10.{128 + int(digest[:2], 16) // 2}.{int(digest[2:4], 16)}.{int(digest[4:6], 16)}"
    kinds = ("PodReadyToStartContainers", "Initialized", "Ready", "ContainersReady", "PodScheduled")
    container = {
        "name": name, "ready": True, "started": True, "restartCount": 0, "state": {"running": {"startedAt": _AT}},
        "image": f"{_image(name)}:1.4.2", "imageID": f"{_image(name)}@sha256:{_digest(name)}",
        "containerID": f"containerd://{digest}", "volumeMounts": [_ACCOUNT],
    }  # fmt: skip
    return {
        "phase": "Running", "qosClass": "Burstable", "startTime": _AT, "containerStatuses": [container],
        "conditions": [{"type": kind, "status": "True", "lastTransitionTime": _READY_AT} for kind in kinds],
        "hostIP": "10.0.0.1", "hostIPs": [{"ip": "10.0.0.1"}], "podIP": address, "podIPs": [{"ip": address}],
    }  # fmt: skip
