"""Correct a run's `availability.*` events for the pods that a drain is moving. Pure.

Such a pod is detached from its ReplicaSet until its replacement is Ready. It still serves, but its Deployment no longer
counts it, and would seem to have too few Ready pods. `availability.py` describes the events.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any


@dataclass(slots=True)
class _CountedPod:
    """A moving pod that is added to its Deployment's Ready count."""

    deployment: str
    is_replaced: bool = False  # its replacement is Ready, but the Deployment's status does not show that yet


class MovingPods:
    """Adds the moving pods to the Ready counts of their Deployments."""

    def __init__(self) -> None:
        self._counted: dict[str, _CountedPod] = {}  # by pod
        self._shortages: dict[str, Mapping[str, Any]] = {}  # Deployment -> its last `below` event, until it recovers

    def correct(self, event: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        """Record an event, and return the events that the timeline should get instead."""
        match event:
            case {"event": "availability.moving", "pod": pod, "deployment": str(deployment)}:
                self._counted.setdefault(pod, _CountedPod(deployment))
                return [event, *self._recount(deployment, event["at"])]
            case {"event": "availability.moved", "pod": pod} if pod in self._counted:
                return [event, *self._finish_move(pod, event)]
            case {"event": "availability.below", "kind": "Deployment", "name": str(deployment)}:
                self._record_shortage(deployment, event)
                return self._recount(deployment, event["at"])  # replaces the event, which lacks the moving pods
            case {"event": "availability.back", "kind": "Deployment", "name": str(deployment)}:
                self._record_recovery(deployment)
                return [event]
            case {"event": "availability.watched", "kind": "Deployment"}:
                return [self._corrected_list(event)]
            case _:
                return [event]

    def _corrected_list(self, event: Mapping[str, Any]) -> Mapping[str, Any]:
        """Return a `watched` event in whose list of shortages the moving pods count as Ready."""
        listed = {counts["name"]: counts for counts in event["below"]}
        for recovered in self._shortages.keys() - listed.keys():
            self._record_recovery(recovered)
        with_moving_pods = {counted.deployment for counted in self._counted.values()}
        for deployment in with_moving_pods & listed.keys():
            self._record_shortage(deployment, {**listed.pop(deployment), "kind": "Deployment"})
            (recounted,) = self._recount(deployment, event["at"])
            if recounted["event"] == "availability.below":
                listed[deployment] = recounted
        return {**event, "below": list(listed.values())}

    def _recount(self, deployment: str, at: str) -> list[Mapping[str, Any]]:
        """Return a `below` or `back` event that counts the moving pods as Ready; none if there is no shortage."""
        shortage = self._shortages.get(deployment)
        if shortage is None:
            return []
        moving_pods = sum(counted.deployment == deployment for counted in self._counted.values())
        ready = shortage["ready"] + moving_pods
        name = "availability.back" if ready >= shortage["wanted"] else "availability.below"
        return [{**shortage, "event": name, "at": at, "ready": ready}]

    def _finish_move(self, pod: str, event: Mapping[str, Any]) -> list[Mapping[str, Any]]:
        """Stop counting a pod and return the recount, unless its Deployment does not report the replacement yet."""
        counted = self._counted[pod]
        if counted.is_replaced:  # the pod's second event: it is gone now, but its replacement still serves
            return []
        status_lags_behind = event.get("replaced") and counted.deployment in self._shortages
        if status_lags_behind:
            counted.is_replaced = True
            return []
        del self._counted[pod]
        return self._recount(counted.deployment, event["at"])

    def _record_shortage(self, deployment: str, event: Mapping[str, Any]) -> None:
        previous = self._shortages.get(deployment, event)
        newly_ready = max(0, event["ready"] - previous["ready"])
        for pod in self._replaced_pods_of(deployment)[:newly_ready]:  # the Deployment now counts their replacements
            del self._counted[pod]
        self._shortages[deployment] = event

    def _record_recovery(self, deployment: str) -> None:
        self._shortages.pop(deployment, None)
        for pod in self._replaced_pods_of(deployment):
            del self._counted[pod]

    def _replaced_pods_of(self, deployment: str) -> list[str]:
        return [
            pod for pod, counted in self._counted.items() if counted.is_replaced and counted.deployment == deployment
        ]
