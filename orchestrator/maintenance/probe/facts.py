"""What a probe pod tries, and which of its checks have to pass. Pure.

A probe tests a node with a temporary pod: it has to start, and requests from its network namespace have to succeed.
Nodes are also probed before a run, so that a check that was already failing does not stop the run.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.engine.plan import StepFacts
from orchestrator.kube.model import DNS_PORT, DnsService, Pod, ProbeService
from orchestrator.shell import script

PAUSE_IMAGE = define("pause-image", script(__file__, "pause_image.sh"), 30.0)
TRY_NETWORK = define("pod-network", script(__file__, "try_network.sh"), 60.0)

#: The checks. Journals store these names, followed by ` (IPv6)` for that address family.
START = "pod start"
OTHER_NODES = "pod network"
DNS = "DNS"
UDP = "UDP"
SERVICE = "new Service"
RECORD = "new DNS record"
UPSTREAM = "upstream DNS"
_IPV4_SUFFIX = ""
_IPV6_SUFFIX = " (IPv6)"
#: Causes come before their symptoms, because only the first failure is reported.
_FAILURE_MESSAGES = {
    START: "a new pod does not start",
    OTHER_NODES: "a new pod cannot reach pods on other nodes",
    DNS: "a new pod cannot resolve names",
    UDP: "a new pod gets no DNS response from pods on other nodes",
    SERVICE: "a new pod cannot reach a new Service, so the node's Service rules may be stale",
    RECORD: "a DNS server does not know a new Service, so its records may be stale",
    UPSTREAM: "a new pod cannot resolve names outside the cluster",
}
_MAX_PEERS = 3


class ProbeResult(StepFacts, frozen=True, kw_only=True):
    """What a probe found on one node. Checks that were not tried are in neither list."""

    passed: tuple[str, ...] = ()
    failed: dict[str, str] = {}  # check -> its error
    not_checked: str = ""  # why the other checks could not run
    unreachable: bool = False  # `not_checked` is due to a host or container runtime that did not respond
    needs_workloads: bool = False  # DNS or webhook pods are down; they may be Pending until a node is uncordoned

    @property
    def problem(self) -> str:
        """The first failure, as a sentence; "" without one."""
        for check, text in _FAILURE_MESSAGES.items():
            if error := self.failed.get(check) or self.failed.get(check + _IPV6_SUFFIX):
                return f"{text} ({error})"
        return ""


@dataclass(frozen=True, slots=True)
class NetworkRequest:
    """One request of `try_network.sh`."""

    check: str
    kind: str  # `tcp`, `dns`, `record:NAME` or `upstream`
    addresses: tuple[str, ...] = ()  # one has to respond; without any, the pod's own name server is asked
    port: int = DNS_PORT

    @property
    def arguments(self) -> tuple[str, str, str]:
        """The script's arguments for this request."""
        return self.kind, " ".join(self.addresses), str(self.port)


def network_requests(
    node: str, dns: DnsService, dns_pods: Sequence[Pod], service: ProbeService | None
) -> Iterator[NetworkRequest]:
    """Yield the requests of a pod on `node`. They all go to DNS servers, which no NetworkPolicy should block."""
    yield NetworkRequest(DNS, "dns")
    yield NetworkRequest(UPSTREAM, "upstream")
    peers = sorted({address for pod in dns_pods if pod.node != node for address, _ in pod.endpoints})
    port = dns.target_port if isinstance(dns.target_port, int) else DNS_PORT
    for suffix in (_IPV4_SUFFIX, _IPV6_SUFFIX):
        if addresses := _of_family(peers, suffix)[:_MAX_PEERS]:
            yield NetworkRequest(OTHER_NODES + suffix, "tcp", addresses, port)
            yield NetworkRequest(UDP + suffix, "dns", addresses, port)
        if service and (addresses := _of_family(service.addresses, suffix)):
            yield NetworkRequest(SERVICE + suffix, "tcp", addresses)
    if service:
        for pod in dns_pods:  # each server has its own copy of the Services
            addresses = tuple(dict.fromkeys(address for address, _ in pod.endpoints))
            yield NetworkRequest(RECORD, f"record:{service.name}", addresses, port)


def _of_family(addresses: Iterable[str], suffix: str) -> tuple[str, ...]:
    if suffix == _IPV6_SUFFIX:
        return tuple(address for address in addresses if ":" in address)
    return tuple(address for address in addresses if ":" not in address)


def parse_network(requests: Sequence[NetworkRequest], answer: str) -> ProbeResult:
    """Return the result of a pod that has started, from the answer to TRY_NETWORK."""
    parts = sections(answer)
    if "impossible" in parts:  # the script could not enter the pod's network namespace
        return ProbeResult(passed=(START,), not_checked=parts.text("impossible"))
    # Each request prints its number, and then its error or nothing.
    outputs = {int(section.fields[0]): section.text.strip() for section in parts.get("request", ())}
    errors: dict[str, str] = {}
    for number, request in enumerate(requests):  # a check with several requests keeps its first error
        errors[request.check] = errors.get(request.check) or outputs.get(number, "no result")
    return ProbeResult(
        passed=(START, *(check for check, error in errors.items() if not error)),
        failed={check: error for check, error in errors.items() if error},
    )


#: Only repairs also wait for `RECORD`, because they can replace the data that the DNS servers have loaded.
BASELINE_CHECKS = frozenset(
    check + suffix for check in _FAILURE_MESSAGES.keys() - {RECORD} for suffix in (_IPV4_SUFFIX, _IPV6_SUFFIX)
)
#: What every working cluster passes, even without internet access.
BASIC_CHECKS = BASELINE_CHECKS - {UPSTREAM}


def required_checks(before: Mapping[str, ProbeResult], node: str) -> frozenset[str]:
    """Return the checks that a node has to pass, given each node's result before the run.

    - A check that passed on this node is required.
    - So is one that was not tried here, as on a new node, if it passed on every node that tried it.
    - But if the node reported that it cannot run the remaining checks, those are not required.
    """
    node_result = before.get(node, ProbeResult())
    if node_result.not_checked:
        return frozenset(node_result.passed)
    passed = {check for result in before.values() for check in result.passed}
    failed = {check for result in before.values() for check in result.failed}
    passed_wherever_tried = passed - failed
    return frozenset(node_result.passed) | passed_wherever_tried


def nodes_to_retry(results: Mapping[str, ProbeResult]) -> set[str]:
    """Return the nodes whose failure may be transient.

    With several nodes, a check that has passed on none of them is not worth repeating.
    """
    passed = {check for result in results.values() for check in result.passed}
    expected = BASIC_CHECKS if len(results) == 1 else passed
    return {node for node, result in results.items() if expected.intersection(result.failed)}


def why_checks_are_skipped(before: ProbeResult) -> str:
    """Return why later probes of a node leave out checks; "" if they leave out none of the basic ones."""
    if BASIC_CHECKS.isdisjoint(before.failed):
        return before.not_checked
    return f"even before the run, {before.problem}"
