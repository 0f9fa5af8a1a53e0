"""A stand-in for the controllers, the scheduler and the kubelets, which looks only at cordoned nodes.

The real ones would take minutes of CPU time to reconcile 5,000 nodes.
"""

from __future__ import annotations

import secrets
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from lab.bench.large_cluster import APP, Manifest

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence

    from lab.api.client import Client

_HASH = "pod-template-hash"
_LEASES = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases"
_MERGE = "application/merge-patch+json"


class Controllers:
    """Replaces each pod that is evicted or moved with a Ready one on one of the `targets`."""

    def __init__(self, client: Client, nodes: Sequence[str], targets: Iterator[str]) -> None:
        self._client = client
        self._targets = targets
        self._waiting = list(nodes)
        self._current = nodes[0]
        self._unreplaced = {pod["metadata"]["uid"]: pod for node in nodes for pod in self._pods_on(node)}
        for node in nodes:
            client.attempt("POST", _LEASES, {"metadata": {"name": node}})
        for namespace in {pod["metadata"]["namespace"] for pod in self._unreplaced.values()}:
            client.attempt("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", {"metadata": {"name": "default"}})

    def reconcile(self) -> None:
        """React once to what the roll has done."""
        if self._waiting and self._client.get(f"/api/v1/nodes/{self._waiting[0]}")["spec"].get("unschedulable"):
            self._current = self._waiting.pop(0)
            self._report_reboot()
        self._patch(f"{_LEASES}/{self._current}", {"spec": {"renewTime": f"{datetime.now(UTC):%Y-%m-%dT%H:%M:%S.%fZ}"}})
        for pod in self._pods_on(self._current):
            metadata = pod["metadata"]
            evicted, original = "deletionTimestamp" in metadata, self._unreplaced.get(metadata["uid"])
            if original and (evicted or original["metadata"]["labels"].get(_HASH) != metadata["labels"].get(_HASH)):
                self._replace(self._unreplaced.pop(metadata["uid"]))
            if evicted:
                self._client.delete([f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"], now=True)

    def _report_reboot(self) -> None:
        """Change what a reboot changes: the node's boot ID, and the status of its DaemonSet pod."""
        self._patch(
            f"/api/v1/nodes/{self._current}/status", {"status": {"nodeInfo": {"bootID": secrets.token_hex(16)}}}
        )
        for pod in self._pods_on(self._current):
            metadata = pod["metadata"]
            if metadata["ownerReferences"][0]["kind"] == "DaemonSet":
                restarted = [{**each, "restartCount": 1} for each in pod["status"]["containerStatuses"]]
                path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}/status"
                self._patch(path, {"status": {"containerStatuses": restarted}})

    def _pods_on(self, node: str) -> list[Manifest]:
        return list(self._client.get(f"/api/v1/pods?fieldSelector=spec.nodeName={node}&resourceVersion=0")["items"])

    def _replace(self, pod: Manifest) -> None:
        old = pod["metadata"]
        owner, scope = old["ownerReferences"][0], f"namespaces/{old['namespace']}"
        controller = f"/apis/apps/v1/{scope}/{owner['kind'].lower()}s/{owner['name']}/status"
        replicas = self._client.get(controller)["spec"]["replicas"]
        self._patch(controller, {"status": {"readyReplicas": replicas - 1, "availableReplicas": replicas - 1}})
        name = f"{owner['name']}-{secrets.token_hex(3)}"
        metadata = {"name": name, "labels": old["labels"], "ownerReferences": old["ownerReferences"]}
        spec = {**pod["spec"], "nodeName": next(self._targets)}
        self._client.ask("POST", f"/api/v1/{scope}/pods", {"metadata": metadata, "spec": spec})
        self._patch(f"/api/v1/{scope}/pods/{name}/status", {"status": pod["status"]})
        self._patch(controller, {"status": {"readyReplicas": replicas, "availableReplicas": replicas}})
        budget = f"/apis/policy/v1/{scope}/poddisruptionbudgets/{old['labels'][APP]}/status"  # not all have one
        reopened = {"status": {"disruptionsAllowed": 1, "disruptedPods": None}}
        self._client.attempt("PATCH", budget, reopened, content_type=_MERGE)

    def _patch(self, path: str, change: Manifest) -> None:
        self._client.ask("PATCH", path, change, content_type=_MERGE)
