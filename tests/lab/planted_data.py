"""Objects that are valid in Kubernetes 1.33, but that 1.34 cannot read or rejects: real differences, and damage.

Source: the difference of `pkg/apis` and of k8s.io/pod-security-admission between 1.33.4 and 1.34.3.
"""

import base64
import json
import shlex
from contextlib import contextmanager
from dataclasses import dataclass

NAMESPACE, GUARDED = "planted", "planted-baseline"
#: In damaged Secrets. No output may have it.
PASSWORD = "hunter2-planted"
ETCDCTL = (
    "/proc/$(pidof -s etcd)/root/usr/local/bin/etcdctl --cacert=/etc/kubernetes/pki/etcd/ca.crt "
    "--cert=/etc/kubernetes/pki/etcd/server.crt --key=/etc/kubernetes/pki/etcd/server.key"
)
#: Prints what a try left on a host: files, mounts, and processes.
LEFT = (
    "ls -d /var/lib/orchestrator/try-data /dev/shm/orchestrator* /var/tmp/orchestrator.* 2> /dev/null || true; "
    "ls -l /proc/[0-9]*/cwd 2> /dev/null | grep try-data || true"
)


@dataclass(frozen=True)
class Planted:
    """An object, and the expected finding."""

    key: str  # in etcd, below /registry/
    check: str
    field: str
    words: str  # in the message
    value: dict | bytes
    by_api: bool = False  # 1.33 accepts it; others are written directly to etcd

    def into_etcd(self):
        """The command that writes it. An API server reads JSON as well as protobuf."""
        value = self.value if isinstance(self.value, bytes) else json.dumps(self.value).encode()
        key = shlex.quote(f"/registry/{self.key}")
        return f"echo {base64.b64encode(value).decode()} | base64 -d | {ETCDCTL} put {key}"


def described(version, kind, name, namespace=NAMESPACE, **fields):
    metadata = {"name": name, **({"namespace": namespace} if namespace else {})}
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **fields}


def pod_spec(container=None, **fields):
    """The spec of a pod that is never scheduled."""
    containers = [{"name": "app", "image": "app:1", **(container or {})}]
    return {"containers": containers, "schedulingGates": [{"name": "example.com/never"}], **fields}


def workload(kind, name, spec, namespace=NAMESPACE, **fields):
    template = {"metadata": {"labels": {"app": name}}, "spec": spec}
    whole = {"replicas": 0, "selector": {"matchLabels": {"app": name}}, "template": template, **fields}
    return described("apps/v1", kind, name, namespace, spec=whole)


def _taken(place, check, field, words, value):
    metadata = value["metadata"]
    return Planted(f"{place}/{metadata['namespace']}/{metadata['name']}", check, field, words, value, by_api=True)


def _stored(place, check, field, words, value):
    metadata = value["metadata"]
    metadata |= {"uid": f"uid-of-{metadata['name']}", "creationTimestamp": "2024-09-01T00:00:00Z"}
    key = "/".join(filter(None, (place, metadata.get("namespace"), metadata["name"])))
    return Planted(key, check, field, words, value)


def _removed(place, version, kind, name, namespace, spec):
    words = f'no kind "{kind}" is registered for version "{version}"'
    return _stored(place, "DataUnreadable", "", words, described(version, kind, name, namespace, spec=spec))


def _autoscaler(name, target, **fields):
    spec = {"scaleTargetRef": {"kind": "Deployment", "name": "web", **target}, "maxReplicas": 2, **fields}
    return described("autoscaling/v2", "HorizontalPodAutoscaler", name, spec=spec)


_DRA, _NETWORK = "resource.k8s.io/v1alpha3", "networking.k8s.io/v1alpha1"
_CLAIM = {"devices": {"requests": [{"name": "gpu", "deviceClassName": "gpu"}]}}
_SLICE = {"driver": "gpu.example.com", "allNodes": True, "pool": {"name": "p", "resourceSliceCount": 1}}
_PARENT = {"parentRef": {"group": "example.com", "resource": "gateways", "name": "g"}}
_RAW_DISK = pod_spec(
    {"volumeDevices": [{"name": "disk", "devicePath": "/dev/disk"}]},
    hostUsers=False,
    volumes=[{"name": "disk", "persistentVolumeClaim": {"claimName": "disk"}}],
)
_PROBED = pod_spec({"livenessProbe": {"tcpSocket": {"host": "localhost", "port": 80}}})
_WINDOWS = pod_spec(os={"name": "windows"}, resources={"limits": {"cpu": "1"}})
_METRIC = {
    "describedObject": {"apiVersion": "a/b/c", "kind": "Ingress", "name": "web"},
    "metric": {"name": "hits"},
    "target": {"type": "Value", "value": "1"},
}
_HPAS, _KEPT = "horizontalpodautoscalers", "DataNotCreatable"

DEVICE_CLASS = _removed("deviceclasses", _DRA, "DeviceClass", "planted-gpu", "", {})
AUTOSCALER = _taken(_HPAS, _KEPT, "spec.scaleTargetRef.apiVersion", "API group", _autoscaler("no-group", {}))
RAW_DISK = _taken(
    "pods", "DataRefused", "spec.containers[0].volumeDevices", "hostUsers",
    described("v1", "Pod", "raw-disk", spec=_RAW_DISK),
)  # fmt: skip
DIFFERENCES = (
    # Stored by 1.31 or earlier, in versions that 1.34 has removed.
    DEVICE_CLASS,
    _removed("resourceclaims", _DRA, "ResourceClaim", "gpu", NAMESPACE, _CLAIM),
    _removed("resourceclaimtemplates", _DRA, "ResourceClaimTemplate", "gpu", NAMESPACE, {"spec": _CLAIM}),
    _removed("resourceslices", _DRA, "ResourceSlice", "planted-gpus", "", _SLICE),
    _removed("ipaddresses", _NETWORK, "IPAddress", "2001:db8::7", "", _PARENT),
    _removed("ipaddresses", _NETWORK, "IPAddress", "198.19.200.7", "", _PARENT),
    # Stored while the gate PodLevelResources was on. This rule does not ratchet.
    _stored(
        "podtemplates", "DataRefused", "template.spec.resources", "windows",
        described("v1", "PodTemplate", "windows", template={"spec": _WINDOWS}),
    ),
    # Rules that are new, and only for new objects.
    RAW_DISK,
    _taken("pods", "DataRefused", "", "probe or lifecycle host",
           described("v1", "Pod", "probe", GUARDED, spec=_PROBED)),
    _taken(
        "daemonsets", _KEPT, "spec.template.spec.containers[0].volumeDevices", "hostUsers",
        described("apps/v1", "DaemonSet", "raw-disks", spec={
            "selector": {"matchLabels": {"app": "raw"}},
            "template": {"metadata": {"labels": {"app": "raw"}}, "spec": {**_RAW_DISK, "nodeSelector": {"no": "node"}}},
        }),
    ),
    _taken(
        "statefulsets", _KEPT, "spec.template.spec.containers[0].volumeMounts[0].name", "Not found",
        workload("StatefulSet", "no-volume", pod_spec({"volumeMounts": [{"name": "data", "mountPath": "/data"}]})),
    ),
    _taken(
        "statefulsets", _KEPT, "spec.template.spec.containers[0].ports[0].name", "15 characters",
        workload("StatefulSet", "long-port", pod_spec({"ports": [{"name": "prometheus-metrics", "containerPort": 9}]})),
    ),
    _taken(
        "statefulsets", _KEPT, "spec.volumeClaimTemplates[0].spec.resources[storage]", "Required",
        workload("StatefulSet", "no-size", pod_spec(), volumeClaimTemplates=[
            {"metadata": {"name": "data"}, "spec": {"accessModes": ["ReadWriteOnce"]}},
        ]),
    ),
    AUTOSCALER,
    _taken(
        _HPAS, _KEPT, "spec.metrics[0].object.describedObject.apiVersion", "a/b/c",
        _autoscaler("odd-metric", {"apiVersion": "apps/v1"}, metrics=[{"type": "Object", "object": _METRIC}]),
    ),
)  # fmt: skip
_LABELLED = described("v1", "Secret", "bad-label")
_LABELLED["metadata"]["labels"] = {"password": f"{PASSWORD}!"}
DAMAGE = (
    _stored("secrets", "DataDamaged", "metadata.labels", "Invalid value", _LABELLED),
    Planted(f"secrets/{NAMESPACE}/lost-key", "DataDamaged", "", "", f"k8s:enc:aescbc:v1:lost:{PASSWORD}".encode()),
    Planted(f"podtemplates/{NAMESPACE}/cut-off", "DataDamaged", "", "EOF", b"k8s\x00\x0a\x7f\x0a\x02v1"),
    Planted(f"example.com/widgets/{NAMESPACE}/no-kind", "DataDamaged", "", "is missing", {"password": PASSWORD}),
    _stored(
        "clusterroles", "DataDamaged", "rules[0].verbs", "Required",
        described("rbac.authorization.k8s.io/v1", "ClusterRole", "planted: why? #1", "",
                  rules=[{"nonResourceURLs": ["/"]}]),
    ),
)  # fmt: skip


@contextmanager
def planting(real, node, planted):
    """Create these objects for the duration of the block."""
    baseline = {"pod-security.kubernetes.io/enforce": "baseline"}
    places = [
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": NAMESPACE}},
        {"apiVersion": "v1", "kind": "Namespace", "metadata": {"name": GUARDED, "labels": baseline}},
        *(described("v1", "ServiceAccount", "default", name) for name in (NAMESPACE, GUARDED)),
    ]
    items = [*places, *(each.value for each in planted if each.by_api)]
    whole = json.dumps({"apiVersion": "v1", "kind": "List", "items": items})
    stored = [each for each in planted if not each.by_api]
    try:
        real.kubectl("apply", "--server-side", "-f", "-", stdin=whole)
        real.ssh(node, " && ".join(each.into_etcd() for each in stored))
        yield
    finally:
        real.ssh(node, "; ".join(f"{ETCDCTL} del {shlex.quote(f'/registry/{each.key}')}" for each in stored))
        real.kubectl("delete", "--wait=false", "--ignore-not-found", "-f", "-", stdin=whole)


def check_named(tried, planted, *, untried=()):
    """Exactly these objects are reported, with check, field and message. Kinds in `untried` may be left out."""
    assert tried["failure"] == ""
    named = {p["key"] for p in tried["problems"] if p["check"] != "DataNotTried" or p["kind"] not in untried}
    wrong = named ^ {f"/registry/{each.key}" for each in planted}
    assert not wrong, (wrong, [p for p in tried["problems"] if p["key"] in wrong])
    for each in planted:
        said = [p for p in tried["problems"] if p["key"] == f"/registry/{each.key}"]
        assert [
            p for p in said if (p["check"], p["field"]) == (each.check, each.field) and each.words in p["message"]
        ], said
