"""Simulated kubelets, one process for all nodes: nodes are Ready, pods start and stop at once, no container runs.

`python -m lab.api.kubelets SERVER CERTIFICATE_AUTHORITY TOKEN_FILE` runs until it is stopped.
"""

from __future__ import annotations

import ipaddress
import itertools
import json
import logging
import re
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import TYPE_CHECKING, Any

import urllib3

if TYPE_CHECKING:
    from collections.abc import Callable

#: How long a pod takes to stop, such as `10s`. Pods without this annotation stop immediately.
GOES_AFTER = "lab.kube-orchestrator.io/goes-after"
#: How long a pod takes to start. Pods without this annotation start immediately.
READY_AFTER = "lab.kube-orchestrator.io/ready-after"
#: A pod with this annotation does not start.
NEVER_READY = "lab.kube-orchestrator.io/never-ready"
#: The containers of a pod with this annotation wait with that reason, such as `ImagePullBackOff` or `CrashLoopBackOff`.
FAILS_WITH = "lab.kube-orchestrator.io/fails-with"
#: Pods of a namespace with the same value elect a leader. All of them run, but only the leader is ready. The next one
#: becomes ready when the leader has been deleted.
READY_AS_LEADER = "lab.kube-orchestrator.io/ready-as-leader"
#: The name of a pod in the same namespace. A pod with this annotation crashes at its start until that one is ready.
NEEDS = "lab.kube-orchestrator.io/needs"

#: The address of all nodes. It is a multicast address for documentation (RFC 5771), so a TCP connection to it fails
#: without sending a packet. With a loopback address, a command for a node's host would reach this machine.
ADDRESS = "233.252.0.1"
PODS = "198.19.0.0/17"
_CAPACITY = {"cpu": "1k", "memory": "1Ti", "ephemeral-storage": "1Pi", "pods": "1M"}
_HEALTHY = {"Ready": "True", "MemoryPressure": "False", "DiskPressure": "False", "PIDPressure": "False"}
_UNITS_S = {"ms": 0.001, "s": 1, "m": 60, "h": 3600}
_TOGETHER = 16
_MERGE = "application/strategic-merge-patch+json"
_PAUSE_S = 0.1


class Kubelets:
    """The kubelets of all nodes of a control plane."""

    def __init__(self, server: str, certificate_authority: str, token: str) -> None:
        self._server = server
        # Requests outlast restarts of the API server. Each names the uid of its pod, so none meets a later pod.
        retry = urllib3.Retry(
            None, allowed_methods=None, status_forcelist=(429, 500, 503, 504), backoff_factor=_PAUSE_S, backoff_max=0.5
        )
        self._http = urllib3.PoolManager(
            maxsize=_TOGETHER + 2,
            ca_certs=certificate_authority,
            headers={"Authorization": f"Bearer {token}"},
            retries=retry,
        )
        self._workers = ThreadPoolExecutor(_TOGETHER)
        self._addresses = itertools.cycle(ipaddress.ip_network(PODS).hosts())
        self._version = self._ask("GET", "/version")["gitVersion"]
        # For each election, the latest version of its running pods by UID. The first one is the leader.
        self._elections: dict[tuple[str, str], dict[str, dict[str, Any]]] = {}

    def run(self) -> None:
        """Do the work of the kubelets for ever."""
        threading.Thread(target=self._follow, args=("/api/v1/nodes?", self._see_node), daemon=True).start()
        self._follow("/api/v1/pods?fieldSelector=spec.nodeName!=&", self._see_pod, self._forget_pod)

    def _follow(
        self, path: str, see: Callable[[dict[str, Any]], None], forget: Callable[[dict[str, Any]], None] | None = None
    ) -> None:
        """Call `see` with each version of each object, and `forget` with each deleted object. Never returns.

        Source: Kubernetes API concepts, "Semantics for watch": a watch from version 0 begins with all objects.
        """
        version = "0"
        while True:
            url = f"{self._server}{path}watch=true&resourceVersion={version}"
            try:
                for line in self._http.request("GET", url, preload_content=False, timeout=None, retries=False):
                    event = json.loads(line)
                    if event.get("type") not in {"ADDED", "MODIFIED", "DELETED"}:  # the version is too old, or unknown
                        version = "0"
                        time.sleep(_PAUSE_S)
                        break
                    version = event["object"]["metadata"]["resourceVersion"]
                    if event["type"] != "DELETED":
                        see(event["object"])
                    elif forget:
                        forget(event["object"])
            except urllib3.exceptions.HTTPError:  # the API server went away
                time.sleep(_PAUSE_S)

    def _see_node(self, node: dict[str, Any]) -> None:
        if not any(
            each["type"] == "Ready" and each["status"] == "True" for each in node["status"].get("conditions", ())
        ):
            name = node["metadata"]["name"]
            self._workers.submit(self._ask, "PATCH", f"/api/v1/nodes/{name}/status", self._node_status(node))

    def _see_pod(self, pod: dict[str, Any]) -> None:
        metadata = pod["metadata"]
        notes = metadata.get("annotations", {})
        path = _path(pod)
        if metadata.get("deletionGracePeriodSeconds"):  # 0: the kubelet is through with it, a finalizer keeps it
            delete = {"gracePeriodSeconds": 0, "preconditions": {"uid": metadata["uid"]}}
            self._after(notes.get(GOES_AFTER, ""), "DELETE", path, delete)
        elif pod["status"]["phase"] == "Pending" and "deletionTimestamp" not in metadata and NEVER_READY not in notes:
            self._start(pod, notes)
        elif pod["status"]["phase"] == "Running" and READY_AS_LEADER in notes:
            candidates = self._elections.setdefault((metadata["namespace"], notes[READY_AS_LEADER]), {})
            candidates[metadata["uid"]] = pod
            self._make_leader_ready(candidates)

    def _start(self, pod: dict[str, Any], notes: dict[str, str]) -> None:
        failure = notes.get(FAILS_WITH, "")
        if failure and pod["status"].get("containerStatuses"):  # the failure has been reported
            return
        if NEEDS in notes:
            threading.Thread(target=self._start_dependent, args=(pod, notes), daemon=True).start()
            return
        delay = notes.get(READY_AFTER, "")
        status = pod_status(pod, str(next(self._addresses)), ready_in_s=seconds(delay))
        if failure or READY_AS_LEADER in notes:
            _make_unready(status["status"], failure)
        self._after(delay, "PATCH", f"{_path(pod)}/status", status)

    def _start_dependent(self, pod: dict[str, Any], notes: dict[str, str]) -> None:
        """Restart a pod every second, until the pod that it needs is ready or it is deleted itself."""
        address = str(next(self._addresses))
        crashing = pod_status(pod, address)
        _make_unready(crashing["status"], "CrashLoopBackOff")
        time.sleep(seconds(notes.get(READY_AFTER, "")))
        while not self._is_serving(pod["metadata"]["namespace"], notes[NEEDS]):
            if self._ask("PATCH", f"{_path(pod)}/status", crashing)["kind"] != "Pod":
                return
            time.sleep(1)
        self._ask("PATCH", f"{_path(pod)}/status", pod_status(pod, address))

    def _is_serving(self, namespace: str, name: str) -> bool:
        pod = self._ask("GET", f"/api/v1/namespaces/{namespace}/pods/{name}")
        if pod["kind"] != "Pod" or "deletionTimestamp" in pod["metadata"]:
            return False
        return any(each["ready"] for each in pod["status"].get("containerStatuses", ()))

    def _forget_pod(self, pod: dict[str, Any]) -> None:
        metadata = pod["metadata"]
        election = metadata.get("annotations", {}).get(READY_AS_LEADER, "")
        if candidates := self._elections.get((metadata["namespace"], election)):
            candidates.pop(metadata["uid"], None)
            self._make_leader_ready(candidates)

    def _make_leader_ready(self, candidates: dict[str, dict[str, Any]]) -> None:
        leader = next(iter(candidates.values()), None)
        if leader and not all(each["ready"] for each in leader["status"]["containerStatuses"]):
            self._after("", "PATCH", f"{_path(leader)}/status", pod_status(leader, leader["status"]["podIP"]))

    def _after(self, duration: str, method: str, path: str, body: object) -> None:
        """Send a request at once, or after a duration such as `10s`."""
        if wait_s := seconds(duration):
            threading.Timer(wait_s, self._workers.submit, (self._ask, method, path, body)).start()
        else:
            self._workers.submit(self._ask, method, path, body)

    def _node_status(self, node: dict[str, Any]) -> dict[str, Any]:
        name, capacity = node["metadata"]["name"], _CAPACITY | node["status"].get("capacity", {})
        addresses = [{"type": "InternalIP", "address": ADDRESS}, {"type": "Hostname", "address": name}]
        return {
            "status": {
                "addresses": addresses,
                "capacity": capacity,
                "allocatable": capacity | node["status"].get("allocatable", {}),
                "conditions": _conditions(_HEALTHY),
                "nodeInfo": {"kubeletVersion": self._version},
            }
        }

    def _ask(self, method: str, path: str, body: object = None) -> Any:
        headers = {**self._http.headers, "Content-Type": _MERGE if method == "PATCH" else "application/json"}
        answer = self._http.request(method, f"{self._server}{path}", body=json.dumps(body), headers=headers)
        if answer.status >= 300 and answer.status not in (404, 409):  # gone, or another of that name
            print(f"{method} {path}: {answer.status} {answer.data.decode()}", file=sys.stderr, flush=True)
        return json.loads(answer.data)


def pod_status(pod: dict[str, Any], address: str, *, ready_in_s: float = 0.0) -> dict[str, Any]:
    """Return the change that starts a pod, to be sent in `ready_in_s`. A pod of a Job has done its work at once."""
    metadata, now = pod["metadata"], _timestamp()
    done = any(owner["kind"] == "Job" for owner in metadata.get("ownerReferences", ()))
    ended = {"terminated": {"exitCode": 0, "reason": "Completed", "startedAt": now, "finishedAt": now}}
    state = ended if done else {"running": {"startedAt": now}}
    containers = [
        {
            "name": each["name"],
            "image": each["image"],
            "imageID": "",
            "ready": not done,
            "restartCount": 0,
            "state": state,
        }
        for each in pod["spec"]["containers"]
    ]
    ready = "False" if done else "True"
    gates = {gate["conditionType"]: "True" for gate in pod["spec"].get("readinessGates", ())}
    readiness = _conditions({"Ready": ready, "ContainersReady": ready, **gates}, in_s=ready_in_s)
    return {
        "metadata": {"uid": metadata["uid"]},
        "status": {
            "phase": "Succeeded" if done else "Running",
            "conditions": [*_conditions({"Initialized": "True"}), *readiness],
            "containerStatuses": containers,
            "hostIP": ADDRESS,
            "podIP": address,
            "startTime": now,
        },
    }


def _make_unready(status: dict[str, Any], waiting_reason: str) -> None:
    """Change the status of a started pod so that it is not ready. Without a reason, its containers keep running.

    Source: `pkg/kubelet/kubelet_pods.go`, getPhase: a pod is Pending until each of its containers has run once.
    """
    status["conditions"] = _conditions({"Initialized": "True", "Ready": "False", "ContainersReady": "False"})
    for container in status["containerStatuses"]:
        container["ready"] = False
        if waiting_reason:
            container["state"] = {"waiting": {"reason": waiting_reason, "message": "simulated failure"}}
        if waiting_reason == "CrashLoopBackOff":
            container["restartCount"] = 3
            container["lastState"] = {"terminated": {"exitCode": 1, "reason": "Error"}}
        elif waiting_reason:
            status["phase"] = "Pending"


def _path(pod: dict[str, Any]) -> str:
    return f"/api/v1/namespaces/{pod['metadata']['namespace']}/pods/{pod['metadata']['name']}"


def seconds(duration: str) -> float:
    """Return the seconds of a duration such as `1m30s`; 0 if there is none in the text."""
    return sum(float(number) * _UNITS_S[unit] for number, unit in re.findall(r"([\d.]+)(ms|s|m|h)", duration))


def _conditions(statuses: dict[str, str], *, in_s: float = 0.0) -> list[dict[str, str]]:
    at = _timestamp(in_s)
    return [{"type": kind, "status": status, "lastTransitionTime": at} for kind, status in statuses.items()]


def _timestamp(in_s: float = 0.0) -> str:
    return (datetime.now(UTC) + timedelta(seconds=in_s)).strftime("%Y-%m-%dT%H:%M:%SZ")


def main() -> None:
    """Run the command line."""
    logging.getLogger("urllib3").setLevel(logging.ERROR)  # not a line for each retry
    server, certificate_authority, token = sys.argv[1:]
    Kubelets(server, certificate_authority, Path(token).read_text()).run()


if __name__ == "__main__":
    main()
