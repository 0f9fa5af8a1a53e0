"""An isolated part of a real control plane for the contract tests: each test gets its own nodes and namespace."""

import itertools
import threading
from contextlib import contextmanager

from lab.api import kubelets, objects
from lab.api.client import Client, collection
from orchestrator.engine.clock import SystemClock
from orchestrator.engine.events import NullSink
from orchestrator.kube.cluster import ApiReader, ApiWriter
from orchestrator.kube.lease import KubeLeases
from orchestrator.kube.records import LeaseRecords
from orchestrator.kube.session import connect

LEASE = "/apis/coordination.k8s.io/v1/namespaces/kube-system/leases/kube-orchestrator"
RECORDS = f"{LEASE}-records"
NUMBERS = itertools.count(1)


@contextmanager
def real(request):
    """On the control plane of the module."""
    plane = request.getfixturevalue("plane")
    with Client(plane) as client:
        made = RealHarness(client, str(plane.kubeconfig))
        try:
            yield made
        finally:
            made.clear()


class RealHarness:
    """As `tests.contract.harness.Harness`."""

    def __init__(self, client, kubeconfig):
        self._client = client
        self._session = connect(kubeconfig, None)
        self._clock = SystemClock()
        self._nodes = []
        self._outside = []  # paths of other objects outside the namespace
        self.writer = ApiWriter(self._session, self._clock, NullSink())
        self.leases = KubeLeases(self._session)
        self.records = LeaseRecords(self._session, self._clock, NullSink())
        self.namespace = f"contract-{next(NUMBERS)}"
        client.attempt("DELETE", LEASE)
        client.attempt("DELETE", RECORDS)
        client.create(objects.namespace(self.namespace))
        objects.ensure_account(client, self.namespace)

    def clear(self):
        """Empty the namespace, but keep it: deleting one takes the control plane more CPU time than most tests do."""
        for kind in ("deployments", "replicasets", "statefulsets", "daemonsets"):
            self._client.ask("DELETE", f"/apis/apps/v1/namespaces/{self.namespace}/{kind}")
        self._client.ask("DELETE", f"/apis/policy/v1/namespaces/{self.namespace}/poddisruptionbudgets")
        self._client.ask("DELETE", f"/api/v1/namespaces/{self.namespace}/pods?gracePeriodSeconds=0")
        self._client.ask("DELETE", f"/apis/networking.k8s.io/v1/namespaces/{self.namespace}/networkpolicies")
        self._client.ask("DELETE", f"/api/v1/namespaces/{self.namespace}/resourcequotas")
        services = f"/api/v1/namespaces/{self.namespace}/services"  # old servers cannot delete the whole collection
        self._client.delete([f"{services}/{each['metadata']['name']}" for each in self._client.get(services)["items"]])
        self._client.delete([f"/api/v1/nodes/{name}" for name in self._nodes])
        self._client.delete([LEASE, RECORDS, *self._outside])

    @property
    def reader(self):
        return ApiReader(self._session, self._clock, NullSink())

    def node(self, **labels):
        name = f"contract-node-{next(NUMBERS)}"
        self._nodes.append(name)
        self._client.create(objects.node(name, labels=labels))
        self._client.wait(f"{name} to be Ready", lambda: name in objects.ready_nodes(self._client))
        return name

    def touch_node(self, name):
        self._client.patch(f"/api/v1/nodes/{name}", {"metadata": {"annotations": {"touched": str(next(NUMBERS))}}})

    def cordon_by_hand(self, name, *, unschedulable=True):
        self._client.patch(f"/api/v1/nodes/{name}", {"spec": {"unschedulable": unschedulable or None}})

    def remove_node(self, name):
        self._client.delete([f"/api/v1/nodes/{name}"])

    def pod(self, node, *, name="", grace_s=30, goes_after_s=0.0, stuck=False, ready=True, phase="Running", **labels):
        name = name or f"pod-{next(NUMBERS)}"
        notes = {}
        if stuck or goes_after_s:
            notes[kubelets.GOES_AFTER] = "1h" if stuck else f"{goes_after_s}s"
        if not ready or phase != "Running":
            notes[kubelets.NEVER_READY] = ""
        described = objects.pod(
            name,
            node,
            namespace=self.namespace,
            metadata={"labels": labels, "annotations": notes},
            spec={"terminationGracePeriodSeconds": grace_s},
        )
        self._client.create(described)
        path = f"/api/v1/namespaces/{self.namespace}/pods/{name}"
        if notes.get(kubelets.NEVER_READY) is not None and phase != "Pending":
            condition = {"type": "Ready", "status": "False"}
            self._client.patch(f"{path}/status", {"status": {"phase": phase, "conditions": [condition]}})

        def found():
            pods = [p for p in self.reader.pods() if p.namespace == self.namespace and p.name == name]
            return next((p for p in pods if p.phase == phase and p.ready == (ready and phase == "Running")), None)

        return self.until(f"{name} to be {phase}", found)

    def controller(self, kind, name, replicas, node):
        made = objects.deployment(name, replicas, namespace=self.namespace, node=node)
        made["kind"] = kind
        if kind == "StatefulSet":
            made["spec"]["serviceName"] = name
        if kind == "DaemonSet":
            del made["spec"]["replicas"]
            made["spec"]["template"]["spec"]["nodeSelector"] = {"kubernetes.io/hostname": node}
        self._client.create(made)
        self.until(f"{name} to be ready", lambda: self._ready(name) == replicas)

    def deployment(self, name, replicas, node, *, max_surge=1, min_ready_s=0):
        made = objects.deployment(name, replicas, namespace=self.namespace, node=node)
        made["spec"]["strategy"] = {"type": "RollingUpdate", "rollingUpdate": {"maxSurge": max_surge}}
        made["spec"]["minReadySeconds"] = min_ready_s
        self._client.create(made)
        self.until(f"{name} to be ready", lambda: self._ready(name) == replicas)

    def remove_deployment(self, name):
        self._client.delete([f"/apis/apps/v1/namespaces/{self.namespace}/deployments/{name}"])

    def service(self, name, **selector):
        metadata, spec = {"name": name, "namespace": self.namespace}, {"selector": selector, "ports": [{"port": 80}]}
        self._client.create({"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec})

    def policy(self, name, labels, *allowed):
        metadata, peers = (
            {"name": name, "namespace": self.namespace},
            [{"podSelector": {"matchLabels": a}} for a in allowed],
        )
        spec = {"podSelector": {"matchLabels": labels}, "ingress": [{"from": peers}]}
        self._client.create(
            {"apiVersion": "networking.k8s.io/v1", "kind": "NetworkPolicy", "metadata": metadata, "spec": spec}
        )

    def restrict_pods(self):
        labels = {"pod-security.kubernetes.io/enforce": "restricted"}
        self._client.patch(f"/api/v1/namespaces/{self.namespace}", {"metadata": {"labels": labels}})

    def local_volume(self, claim, node):
        self._create_outside(objects.local_volume(self.namespace, node, claim, namespace=self.namespace))

    def webhook(self, service):
        self._create_outside(objects.webhook(service, namespace=self.namespace))

    def autoscaler(self):
        metadata = {"name": "cluster-autoscaler-status", "namespace": "kube-system"}
        self._create_outside({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata})

    def _create_outside(self, made):
        self._outside.append(f"{collection(made)}/{made['metadata']['name']}")
        self._client.create(made)

    def _ready(self, app):
        mine = [p for p in self.reader.pods() if (p.namespace, p.labels.get("app")) == (self.namespace, app)]
        return sum(p.ready for p in mine)

    def budget(self, name, *, min_available=None, max_unavailable=None, **labels):
        rule = {"minAvailable": min_available} if max_unavailable is None else {"maxUnavailable": max_unavailable}
        described = objects.budget(name, rule, namespace=self.namespace)
        described["spec"]["selector"] = {"matchLabels": labels}
        self._client.create(described)
        ready = [p for p in self.reader.pods() if p.namespace == self.namespace and labels.items() <= p.labels.items()]
        healthy = sum(p.ready for p in ready)
        key = f"{self.namespace}/{name}"
        self.until(
            f"{key} to be counted",
            lambda: any(b.key == key and b.observed and b.healthy == healthy for b in self.reader.budgets()),
        )

    def remove_budget(self, name):
        self._client.ask("DELETE", f"/apis/policy/v1/namespaces/{self.namespace}/poddisruptionbudgets/{name}")

    def remove_pod(self, pod):
        path = f"/api/v1/namespaces/{self.namespace}/pods/{pod.name}"
        self._client.delete([path], now=True)
        self._client.wait(f"{pod.key} to go", lambda: self._client.attempt("GET", path)[0] == 404)

    def set_quota(self, pods):
        path = f"/api/v1/namespaces/{self.namespace}/resourcequotas"
        if pods is None:
            self._client.delete([f"{path}/pods"])
            return
        quota = {"metadata": {"name": "pods", "namespace": self.namespace}, "spec": {"hard": {"pods": str(pods)}}}
        self._client.create({"apiVersion": "v1", "kind": "ResourceQuota", **quota})
        self._client.wait("the quota to count", lambda: self._client.get(f"{path}/pods")["status"].get("used"))

    def soon(self, change):
        threading.Timer(0.5, change).start()

    def until(self, what, condition):
        found = None

        def ready():
            nonlocal found
            found = condition()
            return bool(found)

        self._client.wait(what, ready, timeout_s=30.0)
        return found
