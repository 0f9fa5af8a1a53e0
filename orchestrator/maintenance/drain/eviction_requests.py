"""Evict pods through EvictionRequests, so that their responders can act first: `--eviction-requests`.

A responder is a controller that a pod lists to handle its eviction. API calls run in workers, which return an
event, or a callback that the drain's loop runs in its own thread.
"""

from __future__ import annotations

import math
from enum import StrEnum
from typing import TYPE_CHECKING

from orchestrator.errors import ApiError, describe_error
from orchestrator.kube.protocols import Evicted, TryLater
from orchestrator.maintenance.drain.context import DrainContext
from orchestrator.maintenance.drain.events import (
    Answered,
    Notify,
    RequestCreated,
    RequestPending,
    TaskResult,
)
from orchestrator.maintenance.drain.eviction_queue import QueueView, State
from orchestrator.maintenance.drain.waits import WAITING_FOR, WAITING_FOR_TURN
from orchestrator.messages.text import elapsed, shorten

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable

    from orchestrator.engine.actions import StepContext
    from orchestrator.kube.model import EvictionRequest, Pod
    from orchestrator.kube.protocols import KubeWriter

#: The polling interval for the requests.
READ_S = 1.0
#: How long a request may go unhandled. Kubernetes 1.37 stores requests, but has no controller for them. A new
#: leader of the controller managers takes over after 15 s.
UNHANDLED_TIMEOUT_S = 30.0
#: The controller skips a responder after 20 minutes without a heartbeat. After 25, assume that it is down too.
#: Source: k8s.io/api 0.38, `lifecycle/v1alpha1/types.go`, Eviction.
HEARTBEAT_TIMEOUT_S = 25 * 60.0
#: The last responder of each pod. It calls the eviction API, and reports immediately. Source: Kubernetes 1.38,
#: `pkg/controller/imperativeevictionresponder`.
EVICTOR = "imperative-eviction.k8s.io/evictor"
#: The longest report of a responder in a message.
MAX_REPORT_LENGTH = 200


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

    def __init__(self, drain: DrainContext, queue: QueueView, notify: Notify) -> None:
        self._drain = drain
        self._queue = queue
        self._notify = notify
        self._enabled = True
        self._fallbacks: set[str] = set()  # UIDs of the pods that are evicted without a request
        self._handled_at: dict[str, float] = {}  # UID -> when its request was last seen being handled
        self._next_read_at = -math.inf

    def disable(self) -> None:
        """Create no further requests."""
        self._enabled = False

    def applies_to(self, pod: Pod) -> bool:
        """Return whether `pod` gets a request."""
        if not self._enabled or pod.uid in self._fallbacks:
            return False
        # Source: the evictor leaves the object of a finished pod in place.
        if pod.finished or pod.deleting_since is not None:
            return False
        if pod.responders:  # they take precedence over `--grace-period`
            return True
        # A request has no grace period, so only a direct eviction can apply `--grace-period`.
        return self._drain.params.grace_period_s is None

    def request(self, pod: Pod, timeout_s: float) -> None:
        """Request the eviction of `pod`."""

        def create() -> TaskResult:
            # The evictor repeats a refused eviction forever, with pauses of up to 10 minutes. So if it is the only
            # responder, create the request only after a dry run passes. The queue retries or reports a refusal.
            if not pod.responders:
                answer = self._drain.writer.would_evict(pod, grace_s=None, timeout_s=timeout_s)
                if not isinstance(answer, Evicted):
                    return Answered(pod, answer)
            try:
                self._drain.writer.request_eviction(pod)
            except ApiError as err:
                if err.retryable:
                    raise
                why = describe_error(err)
                return lambda: self._fall_back(pod, why)
            return lambda: self._requested(pod)

        self._drain.workers.submit(pod.key, create)

    def poll(self, now: float) -> None:
        """Read the requests again, if pods wait for them."""
        if now < self._next_read_at or not self._queue.pods_in(State.REQUESTED):
            return
        self._next_read_at = math.inf  # until this read has finished

        def read() -> Callable[[], None]:
            requests = self._drain.writer.eviction_requests(self._drain.node) or ()
            return lambda: self._update(requests)

        self._drain.workers.submit("read", read)

    def _requested(self, pod: Pod) -> None:
        self._handled_at[pod.uid] = self._drain.run.clock.now()
        self._notify(RequestCreated(pod))

    def _update(self, requests: Iterable[EvictionRequest]) -> None:
        now = self._drain.run.clock.now()
        by_pod = {request.pod_uid: request for request in requests}
        self._next_read_at = now + READ_S
        for pod in self._queue.pods_in(State.REQUESTED):
            request = by_pod.get(pod.uid)
            if request is None:  # somebody has deleted it, or it is newer than this list
                self._requeue(pod)
            elif request.failure:
                self._fall_back(pod, request.failure)
            elif request.evicted:  # a responder has stopped the pod, but the Pod object still has to be deleted
                self._fall_back(pod)
            elif _is_being_handled(request, self._drain.run.clock.wall()):
                self._handled_at[pod.uid] = now
                report = shorten(request.responder_message, MAX_REPORT_LENGTH) or "no report yet"
                self._notify(RequestPending(pod, f"{WAITING_FOR}responder {request.responder}: {report}"))
            elif now - self._handled_at[pod.uid] < UNHANDLED_TIMEOUT_S:
                self._notify(RequestPending(pod, f"{WAITING_FOR}a controller to handle the EvictionRequest"))
            else:
                self._give_up_on_requests()
                self._fall_back(pod)

    def _give_up_on_requests(self) -> None:
        if self._enabled:
            why = f"no controller has handled them for {elapsed(UNHANDLED_TIMEOUT_S)}"
            self._drain.warn_continuing_without("EvictionRequests", why)
        self.disable()

    def _fall_back(self, pod: Pod, why: str | None = None) -> None:
        """Fall back to an ordinary eviction. Warn if that bypasses the pod's responders."""
        if why and pod.responders:
            self._drain.warn_continuing_without(f"the responders of {pod.key}", why)
        self._fallbacks.add(pod.uid)
        self._requeue(pod)

    def _requeue(self, pod: Pod) -> None:
        """Put the pod back into the queue, as if the API server had asked for an immediate retry."""
        self._notify(Answered(pod, TryLater(WAITING_FOR_TURN, retry_after_s=0.0)))


def _is_being_handled(request: EvictionRequest, wall: float) -> bool:
    """Return whether a responder works on the request, or the controller will pass it on to the next one."""
    if not request.responder:
        return False
    has_reported = bool(request.responder_message)
    if request.responder == EVICTOR and not has_reported:  # a running evictor reports immediately
        return False
    return wall - request.last_heartbeat < HEARTBEAT_TIMEOUT_S
