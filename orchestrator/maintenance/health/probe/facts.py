"""What a probe pod tries, and which of its checks have to pass. Pure.

A probe tests a node with a temporary pod: it has to start, and requests from its network namespace have to succeed.
Nodes are also probed before a run, so that a check that was already failing does not stop the run.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.sections import define, sections
from orchestrator.engine.plan import StepFacts
from orchestrator.kube.model import DNS_PORT, DnsService, Pod, ProbeService
from orchestrator.shell import script

PAUSE_IMAGE = define("pause-image", script(__file__, "pause_image.sh"), 30.0)
TRY_NETWORK = define("pod-network", script(__file__, "try_network.sh"), 60.0)
POD_INTERFACE = define("pod-interface", script(__file__, "pod_interface.sh"), 30.0)
SEND_PACKETS = define("send-packets", script(__file__, "send_packets.sh"), 30.0)

#: The checks. Journals store these names, followed by ` (IPv6)` for that address family.
START = "pod start"
OTHER_NODES = "pod network"
DNS = "DNS"
UDP = "UDP"
SERVICE = "new Service"
RECORD = "new DNS record"
UPSTREAM = "upstream DNS"
MOUNT = "subPath mount"
MTU_OUT = "outbound MTU"
MTU_IN = "inbound MTU"
NODE_PORT = "NodePort"
_IPV4_SUFFIX = ""
_IPV6_SUFFIX = " (IPv6)"
#: Causes come before their symptoms, because only the first failure is reported.
_FAILURE_MESSAGES = {
    START: "a new pod does not start",
    OTHER_NODES: "a new pod cannot reach pods on other nodes",
    DNS: "a new pod cannot resolve names",
    UDP: "a new pod gets no DNS response from pods on other nodes",
    # A wrong MTU also stalls kube-proxy's connection to the API server, and with it the Service rules.
    MTU_OUT: "small packets from a new pod arrive but full-size ones do not, so an MTU is wrong",
    MTU_IN: "small packets reach a new pod but full-size ones do not, so an MTU is wrong",
    SERVICE: "a new pod cannot reach a new Service, so the node's Service rules may be stale",
    RECORD: "a DNS server does not know a new Service, so its records may be stale",
    MOUNT: "a new pod cannot mount a volume with subPath",
    NODE_PORT: "a NodePort no longer responds although its pods do, so a firewall may block it",
    UPSTREAM: "a new pod cannot resolve names outside the cluster",
}
_MAX_PEERS = 3
#: What `large_packet_error` prints if small packets fail too. Other checks report that.
_UNREACHABLE = "unreachable"
#: What differs between the errors of nodes that fail in the same way: addresses, IDs, durations and the pod's name.
_PARTICULARS = re.compile(r"orchestrator-probe-\w+|\w*\d\w*")


class ProbeResult(StepFacts, frozen=True, kw_only=True):
    """What a probe found on one node. Checks that were not tried are in neither list."""

    passed: tuple[str, ...] = ()
    failed: dict[str, str] = {}  # check -> its error
    not_checked: str = ""  # why the other checks could not run
    unreachable: bool = False  # `not_checked` is due to a host or container runtime that did not respond
    needs_workloads: bool = False  # DNS or webhook pods are down; they may be Pending until a node is uncordoned
    left_out: tuple[str, ...] = ()  # single checks that could not run, each with the reason
    source_host: str = ""  # the other host that made the requests from outside the node
    node_ports: tuple[int, ...] = ()  # those that responded

    @property
    def first_failed(self) -> str:
        """The failed check that is the likeliest cause of the others; "" without one."""
        checks = (check + suffix for check in _FAILURE_MESSAGES for suffix in (_IPV4_SUFFIX, _IPV6_SUFFIX))
        return next((check for check in checks if check in self.failed), "")

    @property
    def problem(self) -> str:
        """The first failure, as a sentence; "" without one."""
        check = self.first_failed
        return f"{_FAILURE_MESSAGES[check.removesuffix(_IPV6_SUFFIX)]} ({self.failed[check]})" if check else ""


def combine(*parts: ProbeResult) -> ProbeResult:
    """Return the result of a probe from those of its parts, which have tried different checks."""
    return ProbeResult(
        passed=tuple(dict.fromkeys(check for part in parts for check in part.passed)),
        failed={check: error for part in parts for check, error in part.failed.items()},
        not_checked=next((part.not_checked for part in parts if part.not_checked), ""),
        unreachable=any(part.unreachable for part in parts),
        needs_workloads=any(part.needs_workloads for part in parts),
        left_out=tuple(why for part in parts for why in part.left_out),
        source_host=next((part.source_host for part in parts if part.source_host), ""),
        node_ports=tuple(port for part in parts for port in part.node_ports),
    )


def fail_alike(results: Collection[ProbeResult]) -> bool:
    """Return whether there are several results, and all have failed in the same way."""
    ways = {_PARTICULARS.sub("", result.problem) for result in results}
    return len(results) > 1 and len(ways) == 1 and "" not in ways


@dataclass(frozen=True, slots=True)
class NetworkRequest:
    """One request of `try_network.sh`."""

    check: str
    kind: str  # `tcp`, `dns`, `record:NAME`, `upstream` or `large`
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
            yield NetworkRequest(MTU_OUT + suffix, "large", addresses, port)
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
    return combine(ProbeResult(passed=(START,)), _result_of(errors))


def inbound_checks(answer: str) -> tuple[str, dict[str, str]]:
    """Return a pod's MTU, and check -> the pod's address for it, from the answer to POD_INTERFACE."""
    parts = sections(answer)
    mtu = parts.text("mtu").strip()
    addresses = parts.text("addresses").split() if mtu else []
    suffixes = (_IPV4_SUFFIX, _IPV6_SUFFIX)
    return mtu, {MTU_IN + suffix: address for suffix in suffixes for address in _of_family(addresses, suffix)[:1]}


def parse_packets(address_by_check: Mapping[str, str], source_host: str, answer: str) -> ProbeResult:
    """Return the result of the answer to SEND_PACKETS."""
    outputs = {section.fields[0]: section.text.strip() for section in sections(answer).get("packet", ())}
    errors = {check: outputs.get(address, _UNREACHABLE) for check, address in address_by_check.items()}
    return _result_of({check: error and f"from {source_host}: {error}" for check, error in errors.items()})


def _result_of(errors: Mapping[str, str]) -> ProbeResult:
    return ProbeResult(
        passed=tuple(check for check, error in errors.items() if not error),
        failed={check: error for check, error in errors.items() if error and not error.endswith(f": {_UNREACHABLE}")},
    )


def _in_both_families(checks: Iterable[str]) -> frozenset[str]:
    return frozenset(check + suffix for check in checks for suffix in (_IPV4_SUFFIX, _IPV6_SUFFIX))


#: Only repairs also wait for `RECORD`, because they can replace the data that the DNS servers have loaded.
BASELINE_CHECKS = _in_both_families(_FAILURE_MESSAGES.keys() - {RECORD})
#: These only fail while a simpler request succeeds: a pod without a volume, a small packet, a connection to a pod.
CONTROLLED_CHECKS = _in_both_families((MOUNT, MTU_OUT, MTU_IN, NODE_PORT))
#: The checks whose requests come from another host.
OUTSIDE_CHECKS = _in_both_families((MTU_IN, NODE_PORT))
SERVICE_CHECKS = _in_both_families((SERVICE,))
#: What every working cluster passes, even without internet access. Any other check needs a baseline.
BASIC_CHECKS = BASELINE_CHECKS - CONTROLLED_CHECKS - {UPSTREAM}


def required_checks(before: Mapping[str, ProbeResult], node: str) -> frozenset[str]:
    """Return the checks that a node has to pass, given each node's result before the run.

    - A check that passed on this node is required.
    - So is one that was not tried here, as on a new node, if it passed on every node that tried it.
      `CONTROLLED_CHECKS` are only inferred for a node without a result, and NodePorts never.
    - But if the node reported that it cannot run the remaining checks, those are not required.
    """
    node_result = before.get(node, ProbeResult())
    if node_result.not_checked:
        return frozenset(node_result.passed)
    passed = {check for result in before.values() for check in result.passed}
    failed = {check for result in before.values() for check in result.failed}
    not_inferred = CONTROLLED_CHECKS if node in before else {NODE_PORT}
    passed_wherever_tried = passed - failed - not_inferred
    return frozenset(node_result.passed) | passed_wherever_tried


def nodes_to_retry(results: Mapping[str, ProbeResult]) -> set[str]:
    """Return the nodes whose failure may be transient.

    With several nodes, a check that has passed on none of them is not worth repeating.
    """
    passed = {check for result in results.values() for check in result.passed}
    expected = BASIC_CHECKS | CONTROLLED_CHECKS if len(results) == 1 else passed
    return {node for node, result in results.items() if expected.intersection(result.failed)}


def why_checks_are_skipped(before: ProbeResult) -> str:
    """Return why later probes of a node leave out checks; "" if they only leave out upstream DNS."""
    if before.failed.keys() <= {UPSTREAM}:
        return before.not_checked or "; ".join(before.left_out)
    return f"even before the run, {before.problem}"
