"""Find out why the rollout of a restarted workload is slow."""

from __future__ import annotations

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.clock import Clock
from orchestrator.errors import ApiError
from orchestrator.kube.causes import why_short_of_pods
from orchestrator.messages.text import shorten

#: How often to look up why a rollout is slow.
CAUSE_INTERVAL_S = 20.0


class ThrottledCause:
    """Why a rollout is slow. It is looked up after each CAUSE_INTERVAL_S, and is empty before the first."""

    def __init__(self, reader: ClusterReader, workload: str, clock: Clock) -> None:
        self._reader = reader
        self._workload = workload
        self._clock = clock
        self._cause = ""
        self._read_at = clock.now()

    def read(self) -> str:
        """Return the last known cause, after looking it up again if that is due."""
        if self._clock.now() - self._read_at >= CAUSE_INTERVAL_S:
            self._cause = _why_stuck(self._reader, self._workload)
            self._read_at = self._clock.now()
        return self._cause


def _why_stuck(reader: ClusterReader, workload_key: str) -> str:
    """Return what Kubernetes says about the missing pods of `NAMESPACE/KIND/NAME`; "" if nothing can be read."""
    namespace, kind, name = workload_key.split("/")
    try:
        for workload in reader.workloads():
            # A Deployment's failures are reported on its ReplicaSets. Other workloads create their pods themselves.
            owner = workload.controller if workload.kind == "ReplicaSet" and workload.controller else workload
            is_part_of_rollout = (workload.namespace, owner.kind, owner.name) == (namespace, kind, name)
            creates_pods = workload.kind != "Deployment" and workload.wanted != 0
            if is_part_of_rollout and creates_pods and (reason := why_short_of_pods(reader, workload)):
                return shorten(reason, 200)
    except ApiError:  # this uses the user's own credentials, which may no longer work
        pass
    return ""
