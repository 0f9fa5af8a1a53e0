"""The workloads of a `PkiCluster`, as the scripts list them and as the API returns them."""

from dataclasses import dataclass, field
from urllib.parse import parse_qs, urlsplit

TOKEN = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}


@dataclass
class Workload:
    """A Deployment or a DaemonSet with one pod on node-1. The pod has a token."""

    namespace: str
    kind: str
    name: str
    started: str
    volumes: list = field(default_factory=list)
    refusal: str = ""  # what admission says about a new pod
    on_delete: bool = False  # no rollout replaces its pod
    webhook: bool = False  # it serves an admission webhook

    @property
    def owner(self):
        """The kind and the name of the pod's controller."""
        return ("ReplicaSet", f"{self.name}-1") if self.kind == "Deployment" else (self.kind, self.name)

    def template(self):
        mounts = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in self.volumes]
        spec = {"containers": [{"name": "main", "volumeMounts": mounts}], "volumes": [TOKEN, *self.volumes]}
        return {"metadata": {"labels": {"app": self.name, "pod-template-hash": "1"}}, "spec": spec}

    def metadata(self, name, owner=None):
        metadata = {"namespace": self.namespace, "name": name, "uid": name}
        if owner:
            reference = {"apiVersion": "apps/v1", "kind": owner[0], "name": owner[1], "uid": owner[1]}
            metadata["ownerReferences"] = [reference | {"controller": True}]
        return metadata

    def objects(self):
        """Resource -> object."""
        template = self.template()
        spec = {"replicas": 1, "selector": {"matchLabels": {"app": self.name}}, "template": template}
        pod = {
            "metadata": self.metadata(f"{self.owner[1]}-a", self.owner) | template["metadata"],
            "spec": template["spec"] | {"nodeName": "node-1"},
            "status": {"phase": "Running", "conditions": [{"type": "Ready", "status": "True"}]},
        }
        found = {"pods": pod, f"{self.kind.lower()}s": {"metadata": self.metadata(self.name), "spec": spec}}
        if self.kind == "Deployment":
            found["replicasets"] = {"metadata": self.metadata(self.owner[1], (self.kind, self.name)), "spec": spec}
        if self.webhook:
            found["services"] = {"metadata": self.metadata(self.name), "spec": {"selector": {"app": self.name}}}
            hook = {"name": self.name, "clientConfig": {"service": {"namespace": self.namespace, "name": self.name}}}
            found["validatingwebhookconfigurations"] = {"metadata": {"name": self.name}, "webhooks": [hook]}
        return found


def listed_rows(workloads):
    """Section of list_pods.sh -> its lines."""
    rows = {"pods": [], "replicasets": [], "controllers": []}
    for each in workloads:
        kind, name = each.owner
        rows["pods"].append(f"{each.namespace}|{name}-a|{kind}/{name}|{each.started}|{each.started} |token ")
        rows["controllers"].append(f"{each.namespace}|{each.kind}/{each.name}|{'held' if each.on_delete else ''}")
        if each.kind == "Deployment":
            rows["replicasets"].append(f"{each.namespace}|{name}|Deployment/{each.name}")
    return rows


def list_objects(workloads, url):
    """The items of a list request, which may select by name."""
    parts = urlsplit(url)
    resource = parts.path.rpartition("/")[2]
    name = parse_qs(parts.query).get("fieldSelector", [""])[0].removeprefix("metadata.name=")
    items = [objects[resource] for objects in map(Workload.objects, workloads) if resource in objects]
    return [item for item in items if name in ("", item["metadata"]["name"])]
