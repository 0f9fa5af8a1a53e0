"""Build EvictionRequests, and read their status.

This alpha API asks a pod's responders to remove it: the controllers that its `spec.evictionResponders` lists.
Its Eviction is a stored object, unlike the `policy/v1` Eviction that `kubectl drain` sends.

Source: KEP-4563; k8s.io/api 0.37 and 0.38, `lifecycle/v1alpha1/types.go`. A controller combines a pod's requests into
an Eviction, with the requesters as label keys. The pod's responders report there, one after another.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any
from urllib.parse import quote

import msgspec

from orchestrator.kube.model import EvictionRequest, Pod
from orchestrator.kube.wire import Condition, ObjectMeta, Wire, epoch

API = "/apis/lifecycle.k8s.io/v1alpha1"
REQUESTER = "kube-orchestrator.io/drain"
#: The annotation of a request with the node of its pod. The value of a label is too short for the name of a node.
NODE_ANNOTATION = "kube-orchestrator.io/node"
#: Conditions with this reason are stale: a new request has them for a moment if an earlier one was withdrawn.
#: Source: Kubernetes 1.38, `pkg/controller/evictionrequest`, syncEvictionRequest: it copies the conditions of the
#: last Eviction.
_CANCELED = "CanceledDueToNoRequesters"


def path(namespace: str, name: str = "") -> str:
    """Return the path of a request, or of those of a namespace."""
    return f"{API}/namespaces/{quote(namespace)}/evictionrequests" + (f"/{quote(name)}" if name else "")


def body(pod: Pod) -> dict[str, Any]:
    """Return the request for `pod`. Its name is always the same, so a pod gets only one."""
    return {
        "apiVersion": API.removeprefix("/apis/"),
        "kind": "EvictionRequest",
        "metadata": {
            "name": f"orchestrator-{pod.uid}",
            "labels": {REQUESTER: "requester"},
            "annotations": {NODE_ANNOTATION: pod.node},
        },
        "spec": {"target": {"pod": {"name": pod.name, "uid": pod.uid}}, "requester": REQUESTER, "intent": "Eviction"},
    }


class TargetPod(Wire):
    uid: str = ""


class EvictionTarget(Wire):
    pod: TargetPod = msgspec.field(default_factory=TargetPod)


class EvictionSpec(Wire):
    target: EvictionTarget


class ResponderObject(Wire):
    """An entry of `targetResponders`, which has the state, or of `responders`, which has the rest."""

    name: str
    state: str = ""
    message: str = ""
    start_time: datetime | None = None
    heartbeat_time: datetime | None = None


class EvictionStatus(Wire):
    conditions: list[Condition] | None = None
    target_responders: list[ResponderObject] | None = None
    responders: list[ResponderObject] | None = None


class EvictionObject(Wire):
    """An EvictionRequest or an Eviction. Only the latter has responders."""

    metadata: ObjectMeta
    spec: EvictionSpec
    status: EvictionStatus = msgspec.field(default_factory=EvictionStatus)


def facts(requests: Iterable[EvictionObject], evictions: Iterable[EvictionObject], node: str) -> list[EvictionRequest]:
    """Return the requests for the pods on `node`, each with its active responder."""
    active: dict[str, ResponderObject] = {}  # by the pod's UID
    for eviction in evictions:
        active_names = {each.name for each in eviction.status.target_responders or () if each.state == "Active"}
        for responder in eviction.status.responders or ():
            if responder.name in active_names:
                active[eviction.spec.target.pod.uid] = responder
    no_responder = ResponderObject(name="")
    return [
        _convert_request(request, active.get(request.spec.target.pod.uid) or no_responder)
        for request in requests
        if (request.metadata.annotations or {}).get(NODE_ANNOTATION) == node
    ]


def _convert_request(request: EvictionObject, responder: ResponderObject) -> EvictionRequest:
    conditions = {c.type: c for c in request.status.conditions or () if c.status == "True" and c.reason != _CANCELED}
    return EvictionRequest(
        namespace=request.metadata.namespace,
        name=request.metadata.name,
        pod_uid=request.spec.target.pod.uid,
        evicted="TargetEvicted" in conditions,
        failure=(conditions["Failed"].message or conditions["Failed"].reason) if "Failed" in conditions else "",
        responder=responder.name,
        responder_message=responder.message,
        last_heartbeat=epoch(responder.heartbeat_time or responder.start_time) or 0.0,
    )
