"""The requests of a probe that come from another host: to the node's NodePorts, and a full-size packet to the pod.

A node does not notice what it fails to receive. Its own large packets still leave, in fragments, if its MTU is too low.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_connections
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.errors import ApiError, ApiForbidden, HostError
from orchestrator.kube.model import Node, Service
from orchestrator.maintenance.health.probe import facts
from orchestrator.maintenance.health.probe.facts import MTU_IN, NODE_PORT, ProbeResult

#: One host connects to this many NodePorts of up to 32 nodes at the same time.
MAX_NODE_PORTS = 16
#: How many of a Service's pods are tried, to find out whether they are why its NodePort fails.
_MAX_BACKENDS = 8
#: How many control plane nodes, and how many others, are tried as the source of the requests.
_MAX_SOURCES = 2
_CONTROL_PLANE = "node-role.kubernetes.io/control-plane"
_MASTER = "node-role.kubernetes.io/master"
_FIRST_NODES = 10


def source_candidates(reader: ClusterReader) -> list[Node]:
    """Return healthy nodes, control plane nodes first: those are never out of service together with another node."""
    control_planes = reader.nodes(_CONTROL_PLANE) or reader.nodes(_MASTER)
    nodes = (*control_planes, *reader.schedulable_nodes(_FIRST_NODES))
    return list({node.name: node for node in nodes if not node.problems}.values())


def find_source(reader: ClusterReader, node: str, candidates: Iterable[Node], previous: str) -> str:
    """Return the host that makes the requests to `node`; "" if none responds.

    If there was a `previous` one, only that will do, because a firewall may treat the others differently.
    """
    others = [each for each in candidates if each.name != node]
    control_planes = [each.name for each in others if each.control_plane][:_MAX_SOURCES]
    workers = [each.name for each in others if not each.control_plane][:_MAX_SOURCES]
    hosts = [previous] if previous else [*control_planes, *workers]
    return next((host for host in hosts if _is_up(reader, host)), "")


def _is_up(reader: ClusterReader, host: str) -> bool:
    try:
        return reader.ask_whether_up(host).alive
    except HostError, ApiError:  # its node may have been deleted
        return False


@dataclass(frozen=True, slots=True)
class OutsideRequests:
    """Requests from `source_host` to `node`. Trouble with that host says nothing about the node."""

    writer: ClusterWriter
    node: Node
    source_host: str

    def send_full_packets(self, pod_uid: str, checks: Collection[str]) -> ProbeResult:
        """Send a packet of the probe pod's MTU to each of its addresses."""
        if not any(check.startswith(MTU_IN) for check in checks):
            return ProbeResult()
        mtu, possible = facts.inbound_checks(self.writer.ask(self.node.name, facts.POD_INTERFACE, pod_uid))
        addresses = {check: address for check, address in possible.items() if check in checks}
        if not addresses:
            return ProbeResult()
        try:
            answer = self.writer.ask(self.source_host, facts.SEND_PACKETS, mtu, *addresses.values())
        except HostError as err:
            return ProbeResult(left_out=(f"{MTU_IN}: {err}",))
        return facts.parse_packets(addresses, self.source_host, answer)

    def try_node_ports(self, services: Iterable[Service], expected: Collection[int] | None) -> ProbeResult:
        """Connect to the `expected` NodePorts that still exist. With None, find out which ones respond."""
        service_by_port = {port: service for service in services for port in service.node_ports}
        try:
            if expected is None:
                errors = self._connect(sorted(service_by_port)[:MAX_NODE_PORTS])
            else:
                existing = {port: service_by_port[port] for port in expected if port in service_by_port}
                # Source: kube-proxy drops what arrives for `externalTrafficPolicy: Local` on a node without its pods.
                errors = self._connect(
                    [port for port, service in existing.items() if not service.local or self._backends(service, port)]
                )
                for port, error in errors.items():
                    if error and self._do_all_pods_respond(existing[port], port):
                        where = f"{existing[port].namespace}/{existing[port].name}, port {port}"
                        return ProbeResult(failed={NODE_PORT: f"{where}, from {self.source_host}: {error}"})
        except (HostError, ApiForbidden) as err:
            return ProbeResult(left_out=(f"{NODE_PORT}: {err}",))
        responding = tuple(port for port, error in errors.items() if not error)
        return ProbeResult(passed=(NODE_PORT,), node_ports=responding) if responding else ProbeResult()

    def _connect(self, ports: Collection[int]) -> dict[int, str]:
        """Return port -> the error of a connection to the node's address, or ""."""
        if not ports or not self.node.internal_ip:
            return {}
        arguments = [word for port in ports for word in (self.node.internal_ip, str(port))]
        attempts = parse_connections(self.writer.ask(self.source_host, queries.CONNECT, *arguments))
        return {port: error for (_, port), error in sorted(attempts.items())}

    def _backends(self, service: Service, port: int) -> list[tuple[str, int]]:
        """Return the addresses and ports to which the node forwards a NodePort."""
        backends = self.writer.probes().backends(service, service.node_ports[port])
        is_ipv6 = ":" in self.node.internal_ip
        of_family = [each for each in backends if (":" in each.address) == is_ipv6]
        return [(each.address, each.port) for each in of_family if not service.local or each.node == self.node.name]

    def _do_all_pods_respond(self, service: Service, port: int) -> bool:
        """Return whether the node itself reaches the Service's pods. A pod can be down and still be listed as ready."""
        arguments = [str(word) for backend in self._backends(service, port)[:_MAX_BACKENDS] for word in backend]
        attempts = parse_connections(self.writer.ask(self.node.name, queries.CONNECT, *arguments)) if arguments else {}
        return bool(attempts) and not any(attempts.values())
