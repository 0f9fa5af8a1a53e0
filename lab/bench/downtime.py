"""Measure how long workloads have no Ready pod, from the events of a watch on all pods."""

from __future__ import annotations

from collections import defaultdict
from dataclasses import dataclass
from typing import Any


@dataclass(frozen=True, slots=True)
class Outage:
    """A period in which a workload had no Ready pod."""

    workload: str
    duration_s: float


class DowntimeRecorder:
    """Follows the Ready pods of each workload. A terminating pod does not count as Ready."""

    def __init__(self) -> None:
        self.outages: list[Outage] = []  # those that have ended
        self.timeline: list[tuple[float, str]] = []  # each change of a pod's state
        self._workloads: dict[str, str] = {}  # by UID, because a pod loses its owner when it leaves its ReplicaSet
        self._states: dict[str, str] = {}  # by UID
        self._ready: dict[str, set[str]] = defaultdict(set)  # workload -> UIDs
        self._down_since: dict[str, float] = {}  # by workload

    @property
    def ready_pods(self) -> int:
        """The number of Ready pods of all workloads."""
        return list(self._states.values()).count("ready")

    def record(self, event: dict[str, Any], now: float) -> None:
        """Record one event of the watch."""
        pod = event["object"]
        uid = pod["metadata"]["uid"]
        state = "gone" if event["type"] == "DELETED" else pod_state(pod)
        if state == self._states.get(uid):
            return
        workload = self._workloads.setdefault(uid, _workload(pod))
        self.timeline.append((now, f"{state} {pod['metadata']['namespace']}/{pod['metadata']['name']}"))
        ready = self._ready[workload]
        if state == "ready":
            ready.add(uid)
            if workload in self._down_since:
                self.outages.append(Outage(workload, now - self._down_since.pop(workload)))
        elif uid in ready:
            ready.remove(uid)
            if not ready:
                self._down_since[workload] = now
        self._states[uid] = state


def pod_state(pod: dict[str, Any]) -> str:
    """Return `starting`, `ready`, `finished` or `terminating`."""
    if "deletionTimestamp" in pod["metadata"]:
        return "terminating"
    if pod["status"].get("phase") in ("Succeeded", "Failed"):
        return "finished"
    conditions = {each["type"]: each["status"] for each in pod["status"].get("conditions", ())}
    return "ready" if conditions.get("Ready") == "True" else "starting"


def _workload(pod: dict[str, Any]) -> str:
    metadata = pod["metadata"]
    owners = metadata.get("ownerReferences")
    name = f"{owners[0]['kind']}/{owners[0]['name']}" if owners else f"Pod/{metadata['name']}"
    return f"{metadata['namespace']}/{name}"
