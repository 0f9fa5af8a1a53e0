"""EvictionRequests of the cluster in memory, with their controllers. tests/api/test_eviction_requests.py checks it."""

from dataclasses import replace

from orchestrator.kube.model import EvictionRequest
from orchestrator.kube.protocols import Evicted
from orchestrator.maintenance.drain.eviction_requests import EVICTOR

#: Until a controller acts, and until the evictor tries again.
REACTION_S, BACKOFF_S = 0.05, 5.0


class FakeRequests:
    """The API `lifecycle.k8s.io`. `served`: as in 1.37 with the feature gate; `controlled` too: as in 1.38."""

    def __init__(self, cluster):
        self._cluster = cluster
        self.served = self.controlled = False
        self.requests = {}  # by the key of the pod
        self._pods = {}

    def of(self, node):
        if not self.served:
            return None
        return tuple(self._now(key) for key in self.requests if self._pods[key].node == node)

    def create(self, pod):
        if pod.key not in self.requests:
            self._pods[pod.key] = pod
            self.requests[pod.key] = EvictionRequest(pod.namespace, f"orchestrator-{pod.uid}", pod.uid)
            if self.controlled:
                self._cluster.after(REACTION_S, lambda: self._activate(pod.key, (*pod.responders, EVICTOR)[0]))

    def delete(self, request):
        self.requests = {key: each for key, each in self.requests.items() if each.name != request.name}

    def report(self, key, says):
        """The active responder sends a heartbeat."""
        self.change(key, responder_message=says, last_heartbeat=self._cluster.wall())

    def complete(self, key):
        """The responder completes."""
        responders = (*self._pods[key].responders, EVICTOR)
        self._activate(key, responders[responders.index(self.requests[key].responder) + 1])

    def change(self, key, **facts):
        if key in self.requests:
            self.requests[key] = replace(self.requests[key], **facts)

    def _now(self, key):
        request, pod = self.requests[key], self._cluster.pods.get(key)
        ended = pod is None or pod.uid != request.pod_uid or pod.finished
        return (
            replace(request, evicted=True, responder="", responder_message="") if ended and self.controlled else request
        )

    def _activate(self, key, responder):
        self.change(key, responder=responder, responder_message="", last_heartbeat=self._cluster.wall())
        if responder == EVICTOR:
            self._evict(key)

    def _evict(self, key):
        if key not in self.requests or self._now(key).evicted:
            return
        pod = self._pods[key]
        if isinstance(answer := self._cluster.judge(pod, evict=True), Evicted):
            self.report(key, f'"{pod.name}" pod has been marked for deletion via the /eviction subresource')
            self._cluster.remove(pod, evict=True, grace_s=None)
        else:
            self.report(key, f'"{pod.name}" pod deletion via the /eviction subresource failed: {answer}')
            self._cluster.after(BACKOFF_S, lambda: self._evict(key))
