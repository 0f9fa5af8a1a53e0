"""Evict pods through EvictionRequests, so that their responders can act first: `--eviction-requests`."""

from __future__ import annotations

import math
from enum import StrEnum
from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, describe_error
from orchestrator.kube.protocols import Evicted, TryLater
from orchestrator.maintenance.drain.waits import TURN, WAITING_FOR
from orchestrator.text import elapsed, shorten

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from orchestrator.engine.actions import StepContext
    from orchestrator.engine.parallel import Workers
    from orchestrator.kube.model import EvictionRequest, Pod
    from orchestrator.kube.protocols import EvictionAnswer, KubeWriter
    from orchestrator.maintenance.drain.eviction_queue import EvictionQueue

#: The polling interval for the requests.
READ_S = 1.0
#: How long a request may go unhandled. Kubernetes 1.37 stores requests, but has no controller for them. A new
#: leader of the controller managers takes over after 15 s.
UNATTENDED_S = 30.0
#: The controller skips a responder after 20 minutes without a heartbeat. If it does not, it is gone as well.
#: Source: k8s.io/api 0.38, `lifecycle/v1alpha1/types.go`, Eviction.
SILENT_S = 25 * 60.0
#: The last responder of each pod. It calls the eviction API, and reports immediately. Source: Kubernetes 1.38,
#: `pkg/controller/imperativeevictionresponder`.
EVICTOR = "imperative-eviction.k8s.io/evictor"
#: The longest report of a responder in a message.
SENTENCE = 200
#: Puts a pod back into the queue.
_AGAIN = TryLater(TURN, retry_after_s=0.0)


class RequestMode(StrEnum):
    """The values of `--eviction-requests`."""

    OFF = "off"
    AUTO = "auto"  # where the API server serves them


def withdraw(writer: KubeWriter, node: str, run: StepContext) -> None:
    """Withdraw the requests for the pods of `node`, and remove those that are fulfilled."""
    for request in writer.eviction_requests(node) or ():
        run.guard()
        writer.withdraw(request)


class Requester:
    """The eviction requests of one node in progress, as a part of the loop in `drain.eviction_loop`."""

    def __init__(
        self,
        writer: KubeWriter,
        run: StepContext,
        workers: Workers,  # send the requests
        queue: EvictionQueue,
        answered: Callable[[Pod, EvictionAnswer], None],  # gets the answer for a pod that has no request after all
    ) -> None:
        self._writer = writer
        self._run = run
        self._workers = workers
        self._queue = queue
        self._answered = answered
        self.open = True  # further pods get requests
        self._declined: set[str] = set()  # UIDs of the pods that are evicted without one
        self._attended_at: dict[str, float] = {}  # by UID
        self._read_at = -math.inf

    def takes(self, pod: Pod) -> bool:
        """Return whether `pod` gets a request."""
        # Source: the evictor leaves the object of a finished pod in place. A request has no grace period, so
        # pods without responders are evicted directly if `--grace-period` is set.
        wanted = pod.responders or self._run.step.params.grace_period_s is None
        running = not pod.finished and pod.deleting_since is None
        return self.open and bool(wanted) and running and pod.uid not in self._declined

    def ask(self, pod: Pod, timeout_s: float) -> None:
        """Request the eviction of `pod`."""

        def request() -> Callable[[], None]:
            # The evictor repeats a refused eviction forever, with pauses of up to 10 minutes. So a pod that has no
            # other responder waits in the queue, which follows PDBs and reports denials.
            answer = Evicted() if pod.responders else self._writer.would_evict(pod, grace_s=None, timeout_s=timeout_s)
            if not isinstance(answer, Evicted):
                return lambda: self._answered(pod, answer)
            try:
                self._writer.request_eviction(pod)
            except ApiError as err:
                if err.retryable:
                    raise
                why = describe_error(err)
                return lambda: self._decline(pod, why)
            return lambda: self._requested(pod)

        self._workers.submit(pod.key, request)

    def advance(self, now: float) -> None:
        """Read the requests again, if pods wait for them."""
        if now < self._read_at or not self._queue.requested():
            return
        self._read_at = math.inf

        def read() -> Callable[[], None]:
            requests = self._writer.eviction_requests(self._run.step.node) or ()
            return lambda: self._update(requests)

        self._workers.submit("look", read)

    def _requested(self, pod: Pod) -> None:
        now = self._attended_at[pod.uid] = self._run.clock.now()
        self._queue.request_sent(pod.uid, now)

    def _update(self, requests: Iterable[EvictionRequest]) -> None:
        now, by_pod = self._run.clock.now(), {request.pod_uid: request for request in requests}
        self._read_at = now + READ_S
        for pod in self._queue.requested():
            request = by_pod.get(pod.uid)
            if request is None:  # somebody has deleted it, or it is newer than this reading: ask again
                self._answered(pod, _AGAIN)
            elif request.evicted or request.failure:
                self._decline(pod, request.failure)  # a responder may also end a pod, and leave its object
            elif _attended(request, self._run.clock.wall()):
                self._attended_at[pod.uid] = now
                says = shorten(request.says, SENTENCE) or "no report yet"
                self._queue.explain(pod.uid, f"{WAITING_FOR}responder {request.responder}: {says}")
            elif now - self._attended_at[pod.uid] < UNATTENDED_S:
                self._queue.explain(pod.uid, f"{WAITING_FOR}a controller to handle the EvictionRequest")
            else:
                if self.open:
                    self._warn("EvictionRequests", f"no controller has handled them for {elapsed(UNATTENDED_S)}")
                self.open = False
                self._decline(pod, "")

    def _decline(self, pod: Pod, why: str) -> None:
        """Fall back to an ordinary eviction. Warn if that bypasses the pod's responders."""
        if why and pod.responders:
            self._warn(f"the responders of {pod.key}", why)
        self._declined.add(pod.uid)
        self._answered(pod, _AGAIN)

    def _warn(self, what: str, why: str) -> None:
        self._run.emit("drain.degraded", level="warning", what=what, why=why)


def _attended(request: EvictionRequest, wall: float) -> bool:
    """Return whether a responder works on the request, or the controller will pass it on to the next one."""
    absent = not request.responder or (request.responder == EVICTOR and not request.says)
    return not absent and wall - request.heard_at < SILENT_S
