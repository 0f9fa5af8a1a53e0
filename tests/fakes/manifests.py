"""Objects as an API server returns them, and the facts of a forecast that are read from them."""

from datetime import UTC, datetime

import msgspec

from orchestrator.commands.forecast.saved import ClusterFiles
from orchestrator.maintenance.drain.forecast.survey import read_facts

NOW = 1_800_000_000.0
HOSTNAME, ZONE = "kubernetes.io/hostname", "topology.kubernetes.io/zone"
REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
#: What the API server gives each pod.
TOLERATIONS = [
    {"key": f"node.kubernetes.io/{key}", "operator": "Exists", "effect": "NoExecute", "tolerationSeconds": 300}
    for key in ("not-ready", "unreachable")
]


def at(ago_s):
    return f"{datetime.fromtimestamp(NOW - ago_s, UTC):%Y-%m-%dT%H:%M:%SZ}"


def made(api, kind, name, namespace="shop", *, spec=None, status=None, **metadata):
    metadata = {"name": name, "uid": f"uid-{name}", **({"namespace": namespace} if namespace else {}), **metadata}
    return {"apiVersion": api, "kind": kind, "metadata": metadata, "spec": spec or {}, "status": status or {}}


def node(name, *, zone="", labels=None, ready=True, attached=False, room=None, **spec):
    status = {
        "allocatable": {"cpu": "4", "memory": "8Gi", "pods": "110", **(room or {})},
        "conditions": [{"type": "Ready", "status": str(ready)}],
        "volumesAttached": [{"name": "disk"}] if attached else [],
    }
    labels = {HOSTNAME: name, **({ZONE: zone} if zone else {}), **(labels or {})}
    return made("v1", "Node", name, "", spec=spec, status=status, labels=labels)


def control_plane(name):
    role = "node-role.kubernetes.io/control-plane"
    return node(name, labels={role: ""}, taints=[{"key": role, "effect": "NoSchedule"}])


def owned_by(kind, name, api="apps/v1"):
    return [{"apiVersion": api, "kind": kind, "name": name, "uid": f"uid-{name}", "controller": True}]


def pod(name, on, *, namespace="shop", owner=None, labels=None, annotations=None, ready=True, age_s=3 * 3600, **spec):
    """A pod that became ready after 4 s. `cpu`, `requests`, `port` and `claim` are shorthands."""
    requests = {**({"cpu": spec.pop("cpu")} if "cpu" in spec else {}), **spec.pop("requests", {})}
    container = {"name": "c", "resources": {"requests": requests}, "ports": [spec.pop("port", {"containerPort": 80})]}
    volumes = [{"persistentVolumeClaim": {"claimName": spec.pop("claim")}}] if "claim" in spec else []
    conditions = [{"type": "Ready", "status": str(ready), "lastTransitionTime": at(age_s - 4)}]
    waiting = [] if ready else [{"state": {"waiting": {"reason": "CrashLoopBackOff"}}}]
    status = {"phase": spec.pop("phase", "Running"), "conditions": conditions, "containerStatuses": waiting}
    spec = {"nodeName": on, "containers": [container], "volumes": volumes, "tolerations": TOLERATIONS, **spec}
    return made(
        "v1", "Pod", name, namespace, spec=spec, status=status, labels=labels or {}, annotations=annotations or {},
        ownerReferences=owner, creationTimestamp=at(age_s),
    )  # fmt: skip


def deployment(name, *on, strategy="RollingUpdate", namespace="shop", owner=None, template=None, wanted=0, **of):
    """A Deployment with a pod on each of the nodes."""
    labels = {"app": name, "pod-template-hash": "5d9c", **of.pop("labels", {})}
    surge = {"type": strategy, "rollingUpdate": {"maxSurge": "25%"}}
    spec = {"replicas": wanted or len(on), "strategy": surge, "template": {"spec": template or {}}}
    controller = owned_by("ReplicaSet", f"{name}-5d9c")
    return [
        made("apps/v1", "Deployment", name, namespace, spec=spec, status={"replicas": len(on)}, ownerReferences=owner),
        *(pod(f"{name}-{i}", n, namespace=namespace, owner=controller, labels=labels, **of) for i, n in enumerate(on)),
    ]


def stateful_set(name, *on, claims=False, owner=None, **of):
    """A StatefulSet. With `claims`, each pod has a PVC with the pod's name."""
    controller, labels = owned_by("StatefulSet", name), {"app": name, **of.pop("labels", {})}
    own = [{"claim": f"{name}-{i}"} if claims else {} for i in range(len(on))]
    return [
        made("apps/v1", "StatefulSet", name, spec={"replicas": len(on)}, ownerReferences=owner),
        *(pod(f"{name}-{i}", n, owner=controller, labels=labels, **of, **own[i]) for i, n in enumerate(on)),
    ]


def daemon_set(name, *on, **of):
    tolerations = [{"operator": "Exists"}]
    return [pod(f"{name}-{n}", n, owner=owned_by("DaemonSet", name), tolerations=tolerations, **of) for n in on]


def job(name, *on, failed=0, **spec):
    pods = (pod(f"{name}-{i}", n, owner=owned_by("Job", name, "batch/v1")) for i, n in enumerate(on))
    return [made("batch/v1", "Job", name, spec=spec, status={"failed": failed}), *pods]


def budget(name, needed, *, of, healthy=None, owner=None, app="", observed=True, **spec):
    """A PDB whose controller has counted `of` pods."""
    healthy = of if healthy is None else healthy
    status = {
        "currentHealthy": healthy, "desiredHealthy": needed, "expectedPods": of,
        "disruptionsAllowed": max(0, healthy - needed), "observedGeneration": int(observed),
    }  # fmt: skip
    spec = {"minAvailable": needed, "selector": {"matchLabels": {"app": app or name}}, **spec}
    return made("policy/v1", "PodDisruptionBudget", name, spec=spec, status=status, generation=1, ownerReferences=owner)


def among(key, *values, operator="In"):
    return {"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}


def volume(claim, *terms, labels=None, phase="Bound", **spec):
    """The volume of a PVC, for the nodes that match one of the terms."""
    affinity = {"nodeAffinity": {"required": {"nodeSelectorTerms": list(terms)}}} if terms else {}
    spec = {"accessModes": ["ReadWriteOnce"], "claimRef": {"namespace": "shop", "name": claim}, **affinity, **spec}
    return made("v1", "PersistentVolume", f"pv-{claim}", "", spec=spec, status={"phase": phase}, labels=labels)


def local_volume(claim, on, **more):
    return volume(claim, among(HOSTNAME, on), local={"path": "/mnt/data"}, **more)


def service(name, **selector):
    return made("v1", "Service", name, spec={"selector": selector or {"app": name}})


def webhook(name, **hook):
    """A webhook for new pods, with the Service of the application `name`."""
    rules = [{"operations": ["CREATE"], "apiGroups": [""], "resources": ["pods"]}]
    client = {"service": {"namespace": "shop", "name": name}}
    hooks = [{"name": f"{name}.example.com", "clientConfig": client, "rules": rules, **hook}]
    configuration = made("admissionregistration.k8s.io/v1", "ValidatingWebhookConfiguration", name, "")
    return [{**configuration, "webhooks": hooks}, service(name)]


def namespace(name, **labels):
    return made("v1", "Namespace", name, "", labels=labels)


def node_affinity(*terms):
    return {"nodeAffinity": {REQUIRED: {"nodeSelectorTerms": list(terms)}}}


def near(app, key=HOSTNAME, *, kind="podAffinity", **term):
    return {kind: {REQUIRED: [{"topologyKey": key, "labelSelector": {"matchLabels": {"app": app}}, **term}]}}


def away_from(app, key=HOSTNAME, **term):
    return near(app, key, kind="podAntiAffinity", **term)


def spread(app, key=HOSTNAME, **more):
    selector = {"matchLabels": {"app": app}}
    return [{"topologyKey": key, "maxSkew": 1, "whenUnsatisfiable": "DoNotSchedule", "labelSelector": selector, **more}]


def flat(objects):
    """The objects, with those that every cluster has."""
    always = (deployment("dns", namespace="kube-system"), service("dns"), namespace("shop"), volume("spare", phase=""))
    return [one for some in (*always, *objects) for one in (some if isinstance(some, list) else [some])]


def facts(*objects, unread=()):
    """The facts of a cluster with these objects, and lists of them."""
    saved = ClusterFiles(("cluster.json", each) for each in flat(objects))
    found = read_facts(saved, NOW, drained=(), removed=True)
    fields = {name: getattr(found, name) for name in found.__slots__ if name not in unread}
    return type(found)(**fields | {"unread": frozenset(unread)})


def as_list(*objects):
    """The same as the text of a file."""
    return msgspec.json.encode({"apiVersion": "v1", "kind": "List", "items": flat(objects)}).decode()


def custom_resource(group, kind):
    """A CRD that accepts any content."""
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    spec = {
        "group": group,
        "scope": "Namespaced",
        "names": {"plural": plural, "kind": kind},
        "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}],
    }
    metadata = {"name": f"{plural}.{group}"}
    return {
        "apiVersion": "apiextensions.k8s.io/v1",
        "kind": "CustomResourceDefinition",
        "metadata": metadata,
        "spec": spec,
    }


def empty_dir(name, path):
    container = {"name": "c", "volumeMounts": [{"name": name, "mountPath": path}]}
    return {"volumes": [{"name": name, "emptyDir": {}}], "containers": [container]}
