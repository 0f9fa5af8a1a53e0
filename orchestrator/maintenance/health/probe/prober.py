"""Start probe pods, make their requests, and delete them again.

A probe tests a node with a temporary pod. Its first check, `START`, is that the pod starts. The others are requests
from the pod's network namespace, such as `SERVICE`, which connects to a newly created Service.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterWriter
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import AT_ONCE, run_all
from orchestrator.errors import ApiError, ApiForbidden, HostError
from orchestrator.kube.causes import newest_warning, pods_in
from orchestrator.kube.model import PROBE_LABEL, PROBE_VOLUME, DnsService, Node, ProbeService, Service
from orchestrator.kube.workloads import SYSTEM_NAMESPACE
from orchestrator.maintenance.health.probe import facts
from orchestrator.maintenance.health.probe.facts import (
    MOUNT,
    NODE_PORT,
    OUTSIDE_CHECKS,
    SERVICE,
    START,
    ProbeResult,
    combine,
)
from orchestrator.maintenance.health.probe.outside import OutsideRequests, find_source, source_candidates
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed

#: How long a pod may take to start.
START_S = 60.0
#: How long a failed request is repeated while routes and rules appear.
NETWORK_S = 10
#: A probe of the whole cluster tries this many nodes.
SAMPLE_SIZE = AT_ONCE
#: The statuses with which RBAC, quotas and policies reject an object.
_REJECTED = (400, 403, 422)
#: Prefixes of the reasons why a pod may not start on a working node. For example, the node is full (`OutOfpods`), or a
#: policy has changed the image or its pull policy.
_NOT_THE_NODES_FAULT = ("OutOf", "ErrImage", "ImagePull", "NodeAffinity")


def sample_of(nodes: Iterable[Node]) -> list[Node]:
    """Return the nodes that stand for the whole cluster: control plane nodes first, and only those that take pods."""
    usable = [node for node in nodes if not node.problems]
    return sorted(usable, key=lambda node: not node.control_plane)[:SAMPLE_SIZE]


@dataclass(frozen=True, slots=True)
class _Targets:
    """What the pods of one batch connect to."""

    dns: DnsService | None = None
    service: ProbeService | None = None
    error: ApiError | None = None  # why there is no new Service
    sources: Sequence[Node] = ()  # the hosts that may make the requests from outside a node
    services: Sequence[Service] = ()  # for their NodePorts
    why_no_services: str = ""


@dataclass(frozen=True, slots=True)
class Prober:
    """Probes nodes. Only one prober with the same `owner` may work at a time."""

    writer: ClusterWriter
    clock: Clock
    owner: str  # labels the objects
    guard: Callable[[], None] = lambda: None  # raises if the probe has to stop
    start_s: float = START_S
    #: The results from before the run, by node; None for the probes that produce them.
    before: Mapping[str, ProbeResult] | None = None
    #: Why objects could not be deleted. That says nothing about the nodes, and a later probe deletes them.
    cleanup_errors: list[ApiError] = field(default_factory=list)

    def probe(self, nodes: Sequence[Node], checks: Mapping[str, Collection[str]]) -> dict[str, ProbeResult]:
        """Run each node's checks once."""
        results: dict[str, ProbeResult] = {}
        for first in range(0, len(nodes), AT_ONCE):
            results |= self._probe_batch({node.name: node for node in nodes[first : first + AT_ONCE]}, checks)
        return results

    def _probe_batch(self, nodes: Mapping[str, Node], checks: Mapping[str, Collection[str]]) -> dict[str, ProbeResult]:
        self.guard()
        try:
            targets = self._create_service()  # first, so that its rules are in place when the pods have started
            targets = self._with_outside_targets(targets, {check for name in nodes for check in checks[name]})
            return run_all(nodes, lambda name: self._probe_node(nodes[name], checks[name], targets))
        finally:
            self.clean_up()

    def clean_up(self) -> None:
        """Delete all objects of this owner."""
        self.cleanup_errors.clear()
        try:
            self.writer.probes().delete(self.owner)
        except ApiError as err:
            self.cleanup_errors.append(err)

    @property
    def cleanup_warning(self) -> str:
        """What to tell the user if objects are left; "" if none is."""
        if not self.cleanup_errors:
            return ""
        command = suggest.kubectl(
            "delete", "pods,services", "-n", SYSTEM_NAMESPACE, "-l", f"{PROBE_LABEL}={self.owner}"
        )
        return f"a probe was not cleaned up: {self.cleanup_errors[0]}. To delete it: {command}"

    def _create_service(self) -> _Targets:
        dns = None
        try:
            dns = self.writer.probes().dns_service()
            service = self.writer.probes().create_service(self.owner, dns) if dns else None
        except ApiError as err:
            if err.status is None:  # the API server did not respond
                raise
            return _Targets(dns, error=err)
        return _Targets(dns, service)

    def _with_outside_targets(self, targets: _Targets, checks: Collection[str]) -> _Targets:
        if OUTSIDE_CHECKS.isdisjoint(checks):
            return targets
        targets = dataclasses.replace(targets, sources=source_candidates(self.writer))
        try:
            return dataclasses.replace(targets, services=self.writer.services("") if NODE_PORT in checks else ())
        except ApiForbidden as err:
            return dataclasses.replace(targets, why_no_services=str(err))

    def _probe_node(self, node: Node, checks: Collection[str], targets: _Targets) -> ProbeResult:
        if node.labels.get("kubernetes.io/os", "linux") != "linux":
            return ProbeResult(not_checked="it is not a Linux node")
        try:
            answer = self.writer.ask_whether_up(node.name)
            if not answer.alive:
                return ProbeResult(not_checked=answer.text, unreachable=True)
            return self._try_pod(node, checks, targets)
        except HostError as err:
            return ProbeResult(not_checked=str(err), unreachable=True)
        except ApiError as err:
            return _with_api_error(ProbeResult(), START, err)

    def _try_pod(self, node: Node, checks: Collection[str], targets: _Targets) -> ProbeResult:
        host_facts = sections(self.writer.ask(node.name, facts.PAUSE_IMAGE, node.container_runtime))
        if not host_facts.text("image"):
            return ProbeResult(not_checked="the runtime's pause image is unknown", unreachable=True)
        start_pod = self._start_pod_with_mount if MOUNT in checks else self._start_pod
        uid, started = start_pod(node.name, host_facts.text("image"))
        if START not in started.passed:
            return started
        if "lacks" in host_facts:
            missing_program = host_facts["lacks"][0].fields[0]  # bash or nsenter, which make the requests
            return replace(started, not_checked=f"the host has no {missing_program}")
        parts = (self._try_network, self._try_from_outside)
        return combine(started, *run_all(parts, lambda part: part(node, uid, checks, targets)).values())

    def _start_pod(self, node: str, image: str, *, with_mount: bool = False) -> tuple[str, ProbeResult]:
        """Return the UID of a new pod, and whether it has started."""
        uid = self.writer.probes().create_pod(self.owner, node, image, with_mount=with_mount)
        return uid, self._wait_for_start(uid)

    def _start_pod_with_mount(self, node: str, image: str) -> tuple[str, ProbeResult]:
        """If the volume is rejected or cannot be mounted, start a pod without it for the other checks."""
        try:
            uid, started = self._start_pod(node, image, with_mount=True)
        except ApiError as err:
            if err.status not in _REJECTED:
                raise
            mount = ProbeResult(left_out=(f"{MOUNT}: {err}",))
        else:
            if START in started.passed:
                return uid, ProbeResult(passed=(START, MOUNT))
            if PROBE_VOLUME not in started.failed.get(START, ""):
                return uid, started
            mount = ProbeResult(failed={MOUNT: started.failed[START]})
        uid, started = self._start_pod(node, image)
        return uid, combine(started, mount)

    def _wait_for_start(self, uid: str) -> ProbeResult:
        began = self.clock.now()
        while True:
            pods = pods_in(self.writer, SYSTEM_NAMESPACE, {PROBE_LABEL: self.owner})
            pod = next((pod for pod in pods if pod.uid == uid), None)
            if pod is None:
                return ProbeResult(failed={START: "it was deleted"})
            if pod.ready:
                return ProbeResult(passed=(START,))
            if pod.waiting_reason.startswith(_NOT_THE_NODES_FAULT):
                return ProbeResult(not_checked=pod.waiting_reason_and_message)
            if PROBE_VOLUME in pod.waiting_message:  # a new pod is a quicker retry than the kubelet's
                return ProbeResult(failed={START: pod.waiting_reason_and_message})
            waited_s = self.clock.now() - began
            if pod.finished or waited_s >= self.start_s:
                why = newest_warning(self.writer, pod.namespace, uid) or pod.waiting_reason_and_message
                return ProbeResult(failed={START: why or f"its kubelet has not started it in {elapsed(waited_s)}"})
            self.guard()
            self.clock.sleep(min(2.0, max(0.2, waited_s / 10)))  # poll less often as the wait gets longer

    def _try_from_outside(self, node: Node, uid: str, checks: Collection[str], targets: _Targets) -> ProbeResult:
        if OUTSIDE_CHECKS.isdisjoint(checks):
            return ProbeResult()
        before = (self.before or {}).get(node.name, ProbeResult())
        source_host = find_source(self.writer, node.name, targets.sources, before.source_host)
        if not source_host:
            why = f"requests from another host: {before.source_host} does not respond"
            return ProbeResult(left_out=(why,) if before.source_host else ())

        requests = OutsideRequests(self.writer, node, source_host)
        parts = [partial(requests.send_full_packets, uid, checks)]
        if NODE_PORT in checks:
            expected = None if self.before is None else before.node_ports
            parts.append(partial(requests.try_node_ports, targets.services, expected))
        left_out = (f"{NODE_PORT}: {targets.why_no_services}",) if targets.why_no_services else ()
        results = run_all(parts, lambda part: part()).values()
        return combine(ProbeResult(source_host=source_host, left_out=left_out), *results)

    def _try_network(self, node: Node, uid: str, checks: Collection[str], targets: _Targets) -> ProbeResult:
        service_error = targets.error if SERVICE in checks else None

        def with_service_error(result: ProbeResult) -> ProbeResult:
            return _with_api_error(result, SERVICE, service_error) if service_error else result

        if targets.dns is None:
            why = "kube-system has no DNS Service to connect to"
            return with_service_error(ProbeResult(passed=(START,), not_checked=why))

        dns_pods = pods_in(self.writer, SYSTEM_NAMESPACE, targets.dns.selector)
        ready_dns_pods = [pod for pod in dns_pods if pod.ready and pod.deleting_since is None]
        possible = facts.network_requests(node.name, targets.dns, ready_dns_pods, targets.service)
        requests = [request for request in possible if request.check in checks]
        if requests and not ready_dns_pods:  # nothing would respond, with or without the new Service
            failed = {request.check: "no DNS pod is Ready" for request in requests}
            return ProbeResult(passed=(START,), failed=failed, needs_workloads=True)

        arguments = [arg for request in requests for arg in request.arguments]
        answer = self.writer.ask(node.name, facts.TRY_NETWORK, uid, str(NETWORK_S), *arguments)
        return with_service_error(facts.parse_network(requests, answer))


def _with_api_error(result: ProbeResult, check: str, err: ApiError) -> ProbeResult:
    """Add the error of a request. A rejection says nothing about the cluster's health, but a failing webhook does."""
    if err.status in _REJECTED:
        return replace(result, not_checked=str(err))
    # `needs_workloads`: the webhook's pods may be waiting for a node to be uncordoned.
    return replace(result, failed={**result.failed, check: str(err)}, needs_workloads=True)
