"""Which hosts have the API's address, and which can take it over. Pure."""

from __future__ import annotations

import ipaddress
import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from orchestrator import suggest
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.cluster.facts.sections import define, sections
from orchestrator.errors import FactUnreadable
from orchestrator.shell import script

#: The arguments are URLs of the API.
ADDRESS = define("api-address", script(__file__, "describe_address.sh"), 30.0)

KEEPALIVED, KUBE_VIP = "keepalived", "kube-vip"
#: The kubelet would restart it at once, and it would take the address back. So it cannot be asked to hand over.
KEEPALIVED_POD = "a keepalived pod"
_HTTPS_PORT = 443


@dataclass(frozen=True, slots=True)
class VrrpPriority:
    """The priority of a keepalived while its health checks pass, and while they fail."""

    healthy: int
    failing: int


@dataclass(frozen=True, slots=True)
class HostAddresses:
    """What one host knows about the API's address."""

    endpoints: Mapping[str, int]  # IP address of the API -> its port
    own: Mapping[str, str]  # each of its addresses -> the interface
    managers: Mapping[str, str]  # address -> the program that would put it on this host
    configured: frozenset[str]  # the addresses in keepalived's configuration, even if keepalived is stopped
    keepalived_runs: bool  # as a service
    enabled: bool  # keepalived starts at a boot
    paused: bool  # this program has stopped keepalived, and a timer will start it
    #: keepalived would take the address after a boot, whether or not the API server is up.
    takes_blindly: bool
    priority: VrrpPriority | None  # None unless the priority alone decides whether keepalived takes the address
    interfaces: frozenset[str]  # with their alternative names; empty if they are unknown


def parse_addresses(node: str, answer: str) -> HostAddresses:
    """Parse the answer to `ADDRESS`."""
    parts = sections(answer)
    if "end" not in parts:
        raise FactUnreadable(f"{node}: cannot read its addresses", remedy=suggest.orchestrator("hosts check", node))
    endpoints: dict[str, int] = {}
    resolved: dict[str, frozenset[str]] = {}
    for section in parts.get("endpoint", ()):
        url, name = section.words[0], section.words[-1]
        port = re.search(r":(\d+)(/|$)", url)
        resolved[name] = _addresses([name, *section.text.split()])
        for address in sorted(resolved[name]):
            endpoints.setdefault(address, int(port[1]) if port else _HTTPS_PORT)

    words = parts.text("keepalived-words").split()
    # Other blocks have the addresses of nodes, such as `unicast_peer`.
    blocks = re.findall(r"virtual_ipaddress\w* ([^}]*)", " ".join(words))
    configured = _addresses(" ".join(blocks).split())
    runs, paused = parts.text("unit") == "active", "timer" in parts
    managers = {}
    if runs or paused:
        managers = dict.fromkeys(configured, KEEPALIVED)
    elif "keepalived" in parts:
        managers = dict.fromkeys(configured, KEEPALIVED_POD)
    # Source: kube-vip 1.2, `config_envvar.go`: `address` may be a DNS name, and `vip_address` is the older variable.
    for section in parts.get("kube-vip", ()):
        for value in re.findall(r"[=,]([^,\s]+)", section.text):
            managers |= dict.fromkeys(resolved.get(value) or _addresses([value]), KUBE_VIP)

    assigned = re.findall(r"(\S+) +inet6? ([^/\s]+)", parts.text("addresses"))
    own = {address: interface for interface, word in assigned for address in _addresses([word])}
    interfaces = frozenset(re.findall(r"(?:^\d+:|altname) ([^:@\s\\]+)", parts.text("links"), re.MULTILINE))
    is_careful = any(word == "nopreempt" or word.startswith("track_") for word in words)
    enabled = parts.text("enabled") == "enabled"
    return HostAddresses(
        endpoints,
        own,
        managers,
        configured,
        runs,
        enabled,
        paused,
        takes_blindly=not is_careful,
        priority=_priority(words),
        interfaces=interfaces,
    )


def _priority(words: Sequence[str]) -> VrrpPriority | None:
    """Return the priority of keepalived's only instance, if its checks are scripts that all have a weight."""
    # Source: keepalived.conf(5), `vrrp_script`: a positive weight is added on success, and a negative one on failure.
    # A failing script without a weight takes the instance out of the election.
    priorities = [int(word.partition("=")[2]) for word in words if word.startswith("priority=")]
    weights = [int(word.partition("=")[2]) for word in words if word.startswith("weight=")]
    all_have_weights = len(weights) == words.count("vrrp_script") and all(weights)
    if len(priorities) != 1 or not all_have_weights or {"nopreempt", "track_process", "track_file"} & set(words):
        return None
    return VrrpPriority(
        healthy=priorities[0] + sum(weight for weight in weights if weight > 0),
        failing=priorities[0] + sum(weight for weight in weights if weight < 0),
    )


def kube_vip_interface(pod: Manifest) -> str:
    """Return the interface that a kube-vip pod is set to use; "" if it finds one itself, or for any other pod."""
    if KUBE_VIP not in pod.image and pod.pod_name != KUBE_VIP:
        return ""
    return pod.variables.get("vip_interface") or pod.flag("interface")


def _addresses(words: Iterable[str]) -> frozenset[str]:
    """Return the words that are IP addresses, in their standard form. Every host has the loopback addresses."""
    found = set()
    for word in words:
        try:
            address = ipaddress.ip_address(word)
        except ValueError:
            continue
        if not address.is_loopback:
            found.add(str(address))
    return frozenset(found)


@dataclass(frozen=True, slots=True)
class ApiAddress:
    """An address of the API that is on the control plane nodes themselves, and not on a load balancer."""

    address: str
    port: int
    holders: tuple[str, ...]  # the nodes that have it now
    managers: Mapping[str, str]  # node -> the program that would put the address there
    configured: tuple[str, ...] = ()  # the nodes whose keepalived has the address, even if it is stopped
    blind: tuple[str, ...] = ()  # the nodes whose keepalived may take it before their API server is up

    def successors(self, node: str) -> tuple[str, ...]:
        """Return the other nodes that can hold the address."""
        return tuple(other for other in self.managers if other != node)

    def can_hand_over(self, node: str) -> bool:
        """Return whether the node can be made to pass the address on."""
        return self.managers.get(node) in (KEEPALIVED, KUBE_VIP) and bool(self.successors(node))


def find_api_address(hosts: Mapping[str, HostAddresses]) -> ApiAddress | None:
    """Return the API's address if these control plane nodes provide it. A managed address takes precedence."""
    found = []
    for address, port in {a: port for host in hosts.values() for a, port in host.endpoints.items()}.items():
        holders = tuple(node for node, host in hosts.items() if address in host.own)
        managers = {node: host.managers[address] for node, host in hosts.items() if address in host.managers}
        # Some installers point each admin.conf at its own node. That is not a shared address.
        is_shared = len(hosts) > 1 and all(address in host.endpoints for host in hosts.values())
        if managers or (holders and is_shared):
            configured = tuple(node for node, host in hosts.items() if address in host.configured)
            running = {node: hosts[node] for node in configured if node in managers}
            blind = tuple(node for node, host in running.items() if host.takes_blindly or _always_wins(node, running))
            found.append(ApiAddress(address, port, holders, managers, configured, blind))
    return max(found, key=lambda each: bool(each.managers), default=None)


def _always_wins(node: str, hosts: Mapping[str, HostAddresses]) -> bool:
    """Return whether a node has the highest priority even while its health checks fail."""
    own = hosts[node].priority
    others = [host.priority for name, host in hosts.items() if name != node]
    return bool(others) and all(own and other and own.failing > other.healthy for other in others)
