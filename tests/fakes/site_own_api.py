"""The simulated cluster as a control plane node sees it through its own API server, with admin.conf."""

import json
from datetime import UTC, datetime
from urllib.parse import parse_qs, urlsplit

from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.facts import parse_certificates
from orchestrator.kube.model import StorageKind
from orchestrator.kube.permissions import LEADERS
from tests.fakes import scripts
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart
from tests.fakes.site_pki import timestamp

_TOKEN = {"name": "token", "projected": {"sources": [{"serviceAccountToken": {"path": "token"}}]}}


def list_copies(copies):
    """Return the answer to `COPIES`, for `NAMESPACE/KIND/NAME` -> its certificates."""
    held = [(name, each) for name, pem in copies.items() for each in parse_certificates(pem.decode())]
    parts = []
    for number, (name, certificate) in enumerate(held):
        parts.append(section("certificate", str(number), "".join(certificate.pem.splitlines()[1:-1])))
        parts.append(section("copy", str(number), name))
    return "".join(parts)


class OwnApiOnHost(HostPart):
    """The queries and changes of the certificate commands, which cannot rely on the operator's credentials."""

    def answers(self):
        site = self.site
        reads = {
            queries.NODES: lambda: section("nodes", text=json.dumps({"metadata": {}, "items": _nodes(site)})),
            queries.HEARTBEATS: self._heartbeats,
            queries.PUBLISHED: self._unpublished,
            queries.TOKENS: lambda: section("tokens", text=f"shop/ci filled {site.pki.token_key}"),
            queries.COPIES: lambda: list_copies(site.pki.copies),
            queries.SUBJECTS: lambda: section("people", text="User alice\nGroup system:nodes"),
            queries.PODS: self._pods,
        }
        answers = {query: lambda read=read: self._refusal() or read() for query, read in reads.items()}
        return answers | {queries.SERVES: self._serves, queries.REQUEST: self._request}

    def commands(self):
        return {scripts.whole(f"commands/certificates/{each.__name__}.sh"): each for each in (self.publish, self.patch)}

    def _serves(self):
        return section("serves") if self.machine.serves() else self._refusal()

    def _refusal(self):
        if not self.machine.serves():
            return section("broken", text="connection refused")
        if self.site.pki.admin_forbidden:
            return section("broken", text="Error from server (Forbidden): leases is forbidden")
        return ""

    def _heartbeats(self):
        site = self.site
        kubelets = {name: site.machines[name].heartbeat_at() for name in site.nodes}
        leaders = {name: max(machine.led_at(name) for machine in site.planes()) for name in LEADERS}
        parts = []
        for heading, leases in (("kubelets", kubelets), ("leaders", leaders)):
            lines = [f"{name} {datetime.fromtimestamp(at, UTC).isoformat()}" for name, at in leases.items()]
            parts.append(section(heading, text="\n".join(lines)))
        ready = "\n".join(f"{name} {node.ready}" for name, node in site.nodes.items())
        return "".join([*parts, section("ready", text=ready)])

    def _own_cas(self):
        return self.machine.files[f"{self.site.pki.directory}/ca.crt"]

    def _unpublished(self):
        return section("unpublished", text="" if self.site.pki.published == self._own_cas() else "cluster-info")

    def _pods(self):
        """Every pod of a controller has a token."""
        rows = {"pods": [], "replicasets": [], "controllers": []}
        for controller in self.site.controllers():
            namespace, owner, top = controller.namespace, controller.owner, controller.deployment or controller.owner
            for pod in self.site.controlled(controller):
                started = timestamp(pod.created)
                rows["pods"].append(f"{namespace}|{pod.name}|{owner.kind}/{owner.name}|{started}|{started} |token ")
            if controller.deployment:
                rows["replicasets"].append(f"{namespace}|{owner.name}|Deployment/{top.name}")
            if top.kind != "ReplicaSet":
                rows["controllers"].append(
                    f"{namespace}|{top.kind}/{top.name}|{'held' if controller.on_delete else ''}"
                )
        parts = [section(name, text="\n".join(lines)) for name, lines in rows.items()]
        return "".join([*parts, section("clock", timestamp(self.site.wall()))])

    def _request(self, method, url, **_):
        if not self.machine.serves():
            return section("failed", text="The connection to the server was refused")
        parts = urlsplit(url)
        if method == "POST":  # the dry run of a new pod
            why = self.site.pod_refusals.get(parts.path.split("/")[-2])
            return (
                section("failed", text=f"Error from server (Forbidden): {why}") if why else section("body", text="{}")
            )
        if url.endswith("/kubeadm-config"):
            body = {"data": {"ClusterConfiguration": self.site.configuration()}}
        else:
            name = parse_qs(parts.query).get("fieldSelector", [""])[0].removeprefix("metadata.name=")
            items = _objects(self.site).get(parts.path.rpartition("/")[2], ())
            body = {"items": [item for item in items if name in ("", item["metadata"]["name"])]}
        return section("body", text=json.dumps({"metadata": {}, **body}))

    def publish(self, **_):
        self.site.pki.published = self._own_cas()

    def patch(self, namespace, name, patch, **_):
        kind, _, name = name.partition("/")
        if kind == "secret":
            [self.site.pki.token_key] = json.loads(patch)["metadata"]["annotations"].values()
        else:
            self.site.restart_workload(namespace, kind, name)


# ---- objects as JSON ------------------------------------------------------------------------------------------------


def _nodes(site):
    return [
        {
            "metadata": {"name": node.name, "labels": dict(node.labels)},
            "status": {"conditions": [{"type": "Ready", "status": str(node.ready)}]},
        }
        for node in site.nodes.values()
    ]


def _objects(site):
    """Resource -> its objects."""
    found = {"nodes": _nodes(site), "pods": []}
    for controller in site.controllers():
        namespace, template = controller.namespace, _template(controller.pod)
        spec = {"replicas": controller.replicas, "selector": {"matchLabels": controller.pod["labels"]}}
        for owner, above in ((controller.owner, controller.deployment), (controller.deployment, None)):
            if owner:
                metadata = _metadata(namespace, owner.name, owner.uid, above)
                workload = {"metadata": metadata, "spec": spec | {"template": template}}
                found.setdefault(f"{owner.kind.lower()}s", []).append(workload)
        found["pods"] += [_pod(pod, template) for pod in site.controlled(controller)]
    found["services"] = [
        {"metadata": _metadata(namespace, service.name, service.name), "spec": {"selector": service.selector}}
        for namespace, service in site.services
    ]
    hooks = [{"name": n, "clientConfig": {"service": {"namespace": s, "name": n}}} for s, n in site.webhook_services]
    found["validatingwebhookconfigurations"] = [{"metadata": {"name": "hooks"}, "webhooks": hooks}]
    return found


def _metadata(namespace, name, uid, owner=None):
    metadata = {"namespace": namespace, "name": name, "uid": uid}
    if owner:
        reference = {"apiVersion": "apps/v1", "kind": owner.kind, "name": owner.name, "uid": owner.uid}
        metadata["ownerReferences"] = [reference | {"controller": True}]
    return metadata


def _template(facts):
    paths = [each.name for each in facts.get("storage", ()) if each.kind is StorageKind.HOST_PATH]
    volumes = [{"name": f"host-{number}", "hostPath": {"path": path}} for number, path in enumerate(paths)]
    if facts.get("empty_dir"):
        volumes.append({"name": "data", "emptyDir": {}})
    mounts = [{"name": volume["name"], "mountPath": f"/{volume['name']}"} for volume in volumes]
    spec = {"containers": [{"name": "main", "volumeMounts": mounts}], "volumes": [_TOKEN, *volumes]}
    return {"metadata": {"labels": facts["labels"]}, "spec": spec}


def _pod(pod, template):
    return {
        "metadata": _metadata(pod.namespace, pod.name, pod.uid, pod.controller) | template["metadata"],
        "spec": template["spec"] | {"nodeName": pod.node},
        "status": {"phase": pod.phase, "conditions": [{"type": "Ready", "status": str(pod.ready)}]},
    }
