"""Which hosts have the API's address, and which can take it over. Pure.

The address is usually a virtual IP. Its manager is the program that assigns it to a host: keepalived or kube-vip.
In a *handover*, a run makes a node pass the address on to another node.
"""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import Sections, define, sections
from orchestrator.errors import FactUnreadable
from orchestrator.formats.addresses import join_host_port
from orchestrator.messages import suggest
from orchestrator.shell import script

#: The arguments are URLs of the API. It prints these sections:
#:
#:     endpoint URL HOSTNAME   the addresses that the hostname resolves to
#:     addresses, links        the output of `ip -o address show` and `ip -o link show`
#:     connected               the local addresses of TCP connections, as `ss` prints them
#:     kube-vip                the address settings of a kube-vip process
#:     balancer                the `ADDRESS:PORT` of each socket on which a load balancer's process listens
#:     unit, enabled           the output of `systemctl is-active` and `is-enabled` for keepalived
#:     timer                   only if a handover has set a timer that will start keepalived
#:     keepalived              only if a keepalived process exists
#:     keepalived-words        its configuration, reduced to addresses, `}`, keywords, and settings such as `priority=N`
ADDRESS = define("api-address", script(__file__, "describe_address.sh"), 30.0)

KEEPALIVED = "keepalived"
KUBE_VIP = "kube-vip"
#: keepalived in a pod cannot hand over: the kubelet would restart it at once, and it would take the address back.
KEEPALIVED_POD = "a keepalived pod"
_HTTPS_PORT = 443
#: The VRRP priority of the host that owns an address.
_OWNER_PRIORITY = 255
#: The interface and the address in a line of `ip -o address show`, such as `2: eth0    inet 10.0.0.5/24 …`.
_ASSIGNED_ADDRESS = re.compile(r"(\S+) +inet6? ([^/\s]+)")
#: The names in a line of `ip -o link show`, such as `2: eth0@if7: … altname enp0s3`.
_INTERFACE_NAME = re.compile(r"(?:^\d+:|altname) ([^:@\s\\]+)", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class VrrpPriority:
    """The priority of a keepalived while its health checks pass, and while they fail."""

    healthy: int
    failing: int


@dataclass(frozen=True, slots=True)
class HostAddresses:
    """What one host knows about the API's address."""

    endpoints: Mapping[str, int]  # IP address of the API -> its port
    assigned: Mapping[str, str]  # each of its addresses -> the interface
    manager_by_address: Mapping[str, str]  # address -> the program that would put it on this host
    keepalived_addresses: frozenset[str]  # those in its configuration, even if it is stopped
    keepalived_runs: bool  # as a service
    keepalived_enabled: bool  # it starts at a boot
    keepalived_paused: bool  # a handover has stopped keepalived, and a timer will start it
    #: keepalived would take the address after a boot, whether or not the API server is up.
    preempts_without_health_check: bool
    priority: VrrpPriority | None  # None unless the priority alone decides whether keepalived takes the address
    interfaces: frozenset[str]  # with their alternative names; empty if they are unknown
    balanced: frozenset[str] = frozenset()  # the endpoints on whose port a load balancer of this host listens
    connected: frozenset[str] = frozenset()  # the local addresses of its TCP connections


@dataclass(frozen=True, slots=True)
class _Endpoint:
    """A URL of the API, as a host resolves it."""

    hostname: str
    addresses: frozenset[str]
    port: int


def parse_addresses(node: str, answer: str) -> HostAddresses:
    """Parse the answer to `ADDRESS`."""
    parts = sections(answer)
    if "end" not in parts:
        raise FactUnreadable(f"{node}: cannot read its addresses", remedy=suggest.orchestrator("hosts check", node))
    endpoints = _parse_endpoints(parts)
    tokens = parts.text("keepalived-words").split()
    keepalived_addresses = _virtual_ips(tokens)
    keepalived_runs = parts.text("unit") == "active"
    keepalived_paused = "timer" in parts

    manager_by_address = _managed_by_keepalived(
        parts, keepalived_addresses, is_service=keepalived_runs or keepalived_paused
    )
    manager_by_address |= _managed_by_kube_vip(parts, {each.hostname: each.addresses for each in endpoints})
    port_by_address = _port_by_address(endpoints)
    preempts = any(_preempts(instance) for instance in _instances_with(port_by_address.keys(), tokens))
    has_health_check = any(token.startswith("track_") for token in tokens)
    return HostAddresses(
        endpoints=port_by_address,
        assigned=_parse_assigned(parts.text("addresses")),
        manager_by_address=manager_by_address,
        keepalived_addresses=keepalived_addresses,
        keepalived_runs=keepalived_runs,
        keepalived_enabled=parts.text("enabled") == "enabled",
        keepalived_paused=keepalived_paused,
        preempts_without_health_check=preempts and not has_health_check,
        priority=_priority(tokens),
        interfaces=frozenset(_INTERFACE_NAME.findall(parts.text("links"))),
        balanced=_balanced_endpoints(parts, port_by_address),
        # An IPv6 socket shows an IPv4 connection as `[::ffff:10.0.0.5]`.
        connected=_parse_ips(text.strip("[]").removeprefix("::ffff:") for text in parts.text("connected").split()),
    )


def _parse_endpoints(parts: Sections) -> list[_Endpoint]:
    endpoints = []
    for section in parts.get("endpoint", ()):
        url = section.fields[0]
        hostname = section.fields[-1]
        addresses = _parse_ips([hostname, *section.text.split()])  # the hostname may itself be an IP address
        port = re.search(r":(\d+)(/|$)", url)
        endpoints.append(_Endpoint(hostname, addresses, int(port[1]) if port else _HTTPS_PORT))
    return endpoints


def _port_by_address(endpoints: Iterable[_Endpoint]) -> dict[str, int]:
    ports: dict[str, int] = {}
    for endpoint in endpoints:
        for address in sorted(endpoint.addresses):
            ports.setdefault(address, endpoint.port)
    return ports


def _parse_assigned(ip_output: str) -> dict[str, str]:
    """Return the interface of each of the host's addresses."""
    return {
        address: interface for interface, text in _ASSIGNED_ADDRESS.findall(ip_output) for address in _parse_ips([text])
    }


def _virtual_ips(tokens: Sequence[str]) -> frozenset[str]:
    """Return the addresses in blocks such as `virtual_ipaddress 10.0.0.100 }`."""
    # Other blocks, such as `unicast_peer`, contain the nodes' own addresses.
    blocks = re.findall(r"virtual_ipaddress\w* ([^}]*)", " ".join(tokens))
    return _parse_ips(" ".join(blocks).split())


def _instances_with(addresses: Iterable[str], tokens: Sequence[str]) -> list[Sequence[str]]:
    """Return the tokens of each VRRP instance that has one of these addresses; if none has, all tokens as one."""
    wanted = set(addresses)
    instances = (text.split() for text in " ".join(tokens).split("vrrp_instance"))
    return [instance for instance in instances if wanted & _virtual_ips(instance)] or [tokens]


def _preempts(instance: Sequence[str]) -> bool:
    """Return whether a VRRP instance takes its address from a host with a lower priority."""
    # Source: keepalived 2.3, `vrrp_complete_instance`: `state MASTER` and the owner's priority clear `nopreempt`.
    return "nopreempt" not in instance or "state=MASTER" in instance or f"priority={_OWNER_PRIORITY}" in instance


def _balanced_endpoints(parts: Sections, port_by_address: Mapping[str, int]) -> frozenset[str]:
    """Return the API's addresses whose connections a load balancer on the host would accept."""
    sockets = {socket for section in parts.get("balancer", ()) for socket in section.text.split()}

    def is_balanced(address: str, port: int) -> bool:
        # Source: ss(8) shows a socket for both address families as `*`.
        any_address = "::" if ":" in address else "0.0.0.0"  # noqa: S104  nothing is bound here
        return any(join_host_port(host, port) in sockets for host in (address, any_address, "*"))

    return frozenset(address for address, port in port_by_address.items() if is_balanced(address, port))


def _managed_by_keepalived(parts: Sections, configured: Iterable[str], *, is_service: bool) -> dict[str, str]:
    """Map keepalived's addresses to their manager. A keepalived process without a service is in a pod."""
    if is_service:
        return dict.fromkeys(configured, KEEPALIVED)
    if "keepalived" in parts:
        return dict.fromkeys(configured, KEEPALIVED_POD)
    return {}


def _managed_by_kube_vip(parts: Sections, resolved: Mapping[str, frozenset[str]]) -> dict[str, str]:
    """Map kube-vip's addresses to their manager. `resolved` has the addresses of the API's DNS names."""
    # Source: kube-vip 1.2, `config_envvar.go`: `address` may be a DNS name, and `vip_address` is the older variable.
    managers: dict[str, str] = {}
    for section in parts.get("kube-vip", ()):
        for value in re.findall(r"[=,]([^,\s]+)", section.text):  # the values in `address=A,B`
            managers |= dict.fromkeys(resolved.get(value) or _parse_ips([value]), KUBE_VIP)
    return managers


def _priority(tokens: Sequence[str]) -> VrrpPriority | None:
    """Return the priority of keepalived's only instance, if its checks are scripts that all have a weight."""
    # Source: keepalived.conf(5), `vrrp_script`: a positive weight is added on success, and a negative one on failure.
    # A failing script without a weight takes the instance out of the election.
    priorities = _numbers_after("priority=", tokens)  # one for each instance
    weights = _numbers_after("weight=", tokens)
    script_count = tokens.count("vrrp_script")
    all_have_weights = len(weights) == script_count and 0 not in weights  # 0 is the same as no weight
    has_other_criteria = not _preempts(tokens) or "track_process" in tokens or "track_file" in tokens
    priority_alone_decides = all_have_weights and not has_other_criteria
    has_one_instance = len(priorities) == 1
    if not (has_one_instance and priority_alone_decides):
        return None
    if priorities[0] == _OWNER_PRIORITY:  # Source: `vrrp_complete_instance` drops the owner's weighted scripts
        return VrrpPriority(healthy=_OWNER_PRIORITY, failing=_OWNER_PRIORITY)
    return VrrpPriority(
        healthy=priorities[0] + sum(weight for weight in weights if weight > 0),
        failing=priorities[0] + sum(weight for weight in weights if weight < 0),
    )


def _numbers_after(prefix: str, tokens: Iterable[str]) -> list[int]:
    return [int(token.removeprefix(prefix)) for token in tokens if token.startswith(prefix)]


def kube_vip_interface(pod: Manifest) -> str:
    """Return the interface that a kube-vip pod is set to use; "" if it finds one itself, or for any other pod."""
    if KUBE_VIP not in pod.image and pod.pod_name != KUBE_VIP:
        return ""
    return pod.variables.get("vip_interface") or pod.flag("interface")


def _parse_ips(tokens: Iterable[str]) -> frozenset[str]:
    """Return the tokens that are IP addresses, in standard form. Skip loopback addresses, which every host has."""
    addresses = set()
    for token in tokens:
        try:
            address = ipaddress.ip_address(token)
        except ValueError:
            continue
        if not address.is_loopback:
            addresses.add(str(address))
    return frozenset(addresses)


@dataclass(frozen=True, slots=True)
class ApiAddress:
    """An address of the API that is on the control plane nodes themselves, and not on a load balancer."""

    address: str
    port: int
    holders: tuple[str, ...]  # the nodes that have it now
    manager_by_node: Mapping[str, str]  # node -> the program that would put the address there
    configured_nodes: tuple[str, ...] = ()  # the nodes whose keepalived has the address, even if it is stopped
    #: The nodes whose keepalived may take the address before their API server is up.
    nodes_ignoring_api_health: tuple[str, ...] = ()
    #: The nodes with a load balancer behind keepalived. There the address also works without the node's API server.
    #: Source: kubeadm, `docs/ha-considerations.md`, "keepalived and haproxy". kube-vip needs its node's API server.
    balancing_nodes: tuple[str, ...] = ()

    def successors(self, node: str) -> tuple[str, ...]:
        """Return the other nodes that can hold the address."""
        return tuple(other for other in self.manager_by_node if other != node)

    def can_hand_over(self, node: str) -> bool:
        """Return whether the node can be made to pass the address on."""
        return self.manager_by_node.get(node) in (KEEPALIVED, KUBE_VIP) and bool(self.successors(node))


def find_api_address(hosts: Mapping[str, HostAddresses]) -> ApiAddress | None:
    """Return the API's address if these control plane nodes provide it. A managed address takes precedence."""
    endpoints: dict[str, int] = {}
    for host in hosts.values():
        endpoints |= host.endpoints
    candidates = [_locate_address(address, port, hosts) for address, port in endpoints.items()]
    managed = [candidate for candidate in candidates if candidate.manager_by_node]
    held = [candidate for candidate in candidates if candidate.holders and _is_shared(candidate.address, hosts)]
    best_first = managed + held
    return best_first[0] if best_first else None


def _is_shared(address: str, hosts: Mapping[str, HostAddresses]) -> bool:
    """Return whether all hosts reach the API at this address. Some installers point each admin.conf at its own node."""
    return len(hosts) > 1 and all(address in host.endpoints for host in hosts.values())


def _locate_address(address: str, port: int, hosts: Mapping[str, HostAddresses]) -> ApiAddress:
    """Return which nodes have an address, and which could take it."""
    manager_by_node = {
        node: host.manager_by_address[address] for node, host in hosts.items() if address in host.manager_by_address
    }
    configured_nodes = tuple(node for node, host in hosts.items() if address in host.keepalived_addresses)
    competing = {node: hosts[node] for node in configured_nodes if node in manager_by_node}
    balancing_nodes = tuple(
        node for node, manager in manager_by_node.items() if manager == KEEPALIVED and address in hosts[node].balanced
    )
    return ApiAddress(
        address,
        port,
        holders=tuple(node for node, host in hosts.items() if address in host.assigned),
        manager_by_node=manager_by_node,
        configured_nodes=configured_nodes,
        nodes_ignoring_api_health=tuple(
            node
            for node, host in competing.items()
            if node not in balancing_nodes and (host.preempts_without_health_check or _always_wins(node, competing))
        ),
        balancing_nodes=balancing_nodes,
    )


def _always_wins(node: str, hosts: Mapping[str, HostAddresses]) -> bool:
    """Return whether a node has the highest priority even while its health checks fail."""
    priority = hosts[node].priority
    others = [host.priority for name, host in hosts.items() if name != node]
    return bool(others) and all(_outranks_while_failing(priority, other) for other in others)


def _outranks_while_failing(priority: VrrpPriority | None, other: VrrpPriority | None) -> bool:
    """Return whether a failing keepalived beats a healthy one. False if either priority is unknown."""
    return priority is not None and other is not None and priority.failing > other.healthy
