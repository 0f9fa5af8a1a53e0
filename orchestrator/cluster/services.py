"""Find the hosts on which components run as services, whether or not those hosts are nodes.

The API servers advertise their addresses, and their flags list those of etcd. The settings file lists any others. Hosts
that are not nodes are saved next to the node list, for `resume` and for when the API server is down.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace
from typing import TYPE_CHECKING

from orchestrator.cluster.facts.services import (
    API_SERVER,
    ETCD,
    SERVICES,
    ClusterServices,
    HostServices,
    SystemdService,
    known_units,
    parse_services,
    parse_unit,
    without_other_etcds,
)
from orchestrator.cluster.inventory import save_other_hosts, saved_other_hosts
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiForbidden, BadUsage
from orchestrator.formats.addresses import is_loopback, split_url
from orchestrator.kube.model import Node
from orchestrator.messages import suggest
from orchestrator.transport.locate import destination_of, format_destination, node_at_destination, parse_destination

if TYPE_CHECKING:
    from orchestrator.cluster.connection import Connection
    from orchestrator.cluster.protocols import ClusterReader


def check_destination(text: str) -> str:
    """Return an entry of `services.hosts` as `[USER@]HOST[:PORT]`, or raise BadUsage."""
    if parse_destination(text) is None or len(text.split()) != 1:
        remedy = f"fix services.hosts; see: {suggest.orchestrator('help settings')}"
        raise BadUsage(f'invalid host "{text}": must be [USER@]HOST[:PORT]', remedy=remedy)
    return text.removeprefix("ssh://")


def read_service(reader: ClusterReader, host: str, component: str, unit: str) -> SystemdService | None:
    """Read one service whose unit is known; None if the unit is gone."""
    answer = reader.ask(host, SERVICES, "only", f"{component}={unit}")  # `only`: do not search for other units
    return parse_services(host, answer).of(component)


def find_services(
    app: Connection, nodes: Sequence[Node], *, include_workers: bool = True, api_is_up: bool = True
) -> ClusterServices:
    """Read the services of a cluster. Afterwards, `ask` and steps reach each host by its name in the result.

    Pass the complete node list. With `include_workers=False`, a worker is only asked if it may run an API server or
    etcd. If the API is down, the saved hosts replace the addresses that it advertises.
    """
    search = _HostSearch(app, nodes)
    configured_hosts = [check_destination(text) for text in app.settings.service_hosts]
    _check_unit_settings(app.settings.service_units)
    api_addresses = _api_server_addresses(app) if api_is_up else ()

    search.ask_nodes(node for node in nodes if include_workers or node.control_plane)
    search.ask_ssh_destinations(configured_hosts)
    saved = saved_other_hosts(app.session)
    # A stopped API server does not advertise its address, so the saved hosts are always asked. While the API is up,
    # their errors are ignored, because a host that is permanently gone must not block anything.
    search.ask_saved(saved, ignore_errors=api_is_up)
    search.ask_addresses(api_addresses)
    etcd_urls = ClusterServices(search.hosts).etcd_servers  # of the API servers found so far
    search.ask_addresses([_host_of(url) for url in etcd_urls if not url.startswith("unix")])

    candidates = {name: without_other_etcds(host, etcd_urls) for name, host in search.hosts.items()}
    # Without the API, there are no advertised addresses to check the saved hosts against.
    assumed_in_cluster = [] if api_is_up else [host.name for host in saved]
    cluster_hosts = _cluster_hosts(candidates, api_addresses, app.session.ca_sha256, assumed_in_cluster)
    if api_is_up:
        _save_non_node_hosts(search, cluster_hosts, saved)

    nodes_by_host = {node.name: node for node in nodes} | search.non_nodes
    return ClusterServices(cluster_hosts, search.unreached, {name: nodes_by_host[name] for name in cluster_hosts})


def _save_non_node_hosts(search: _HostSearch, cluster_hosts: dict[str, HostServices], saved: Sequence[Node]) -> None:
    """Save the cluster's hosts that are not nodes, and keep the saved ones that did not answer."""
    found = [search.non_nodes[name] for name, host in cluster_hosts.items() if not host.is_node]
    unreached = [host for host in saved if host.name not in search.hosts]
    save_other_hosts(search.app.session, [*found, *unreached])


def _check_unit_settings(units: Iterable[str]) -> None:
    """Raise BadUsage for an invalid unit, which would otherwise be reported as a host's failure."""
    for text in units:
        parse_unit(text)


def _api_server_addresses(app: Connection) -> tuple[str, ...]:
    try:
        return app.reader.api_server_addresses()
    except ApiForbidden:
        return ()


def _cluster_hosts(
    hosts: dict[str, HostServices], api_addresses: Sequence[str], ca_sha256: str, assumed_in_cluster: Sequence[str]
) -> dict[str, HostServices]:
    """Return the hosts that belong to the cluster: nodes, its API servers, their etcd, and the peers of that etcd.

    Other hosts can answer too: the settings file does not say which cluster it is for, and a saved host may have moved.
    The hosts in `assumed_in_cluster` count without that check.
    """

    def is_api_server(host: HostServices) -> bool:
        has_cluster_ca = bool(ca_sha256) and host.ca_sha256 == ca_sha256
        return any(_owns_address(host, address) for address in api_addresses) or has_cluster_ca

    nodes_and_api_servers = {
        name for name, host in hosts.items() if host.is_node or name in assumed_in_cluster or is_api_server(host)
    }
    with_etcd = nodes_and_api_servers | _etcd_hosts_used_by(nodes_and_api_servers, hosts)
    with_etcd_peers = with_etcd | _etcd_hosts_used_by(with_etcd, hosts)
    return {name: host for name, host in hosts.items() if name in with_etcd_peers}


def _etcd_hosts_used_by(names: Iterable[str], hosts: dict[str, HostServices]) -> set[str]:
    """Return the hosts in the `--etcd-servers` and `--initial-cluster` flags of the named hosts."""
    urls: set[str] = set()
    for name in names:
        urls.update(hosts[name].etcd_servers)
        if etcd := hosts[name].of(ETCD):
            urls.update(peer.partition("=")[2] for peer in etcd.urls("initial-cluster"))  # each is `NAME=URL`
    return {name for name, host in hosts.items() if any(_owns_address(host, _host_of(url)) for url in urls)}


def _host_of(url: str) -> str:
    host, _port = split_url(url)
    return host


def _owns_address(host: HostServices, address: str) -> bool:
    """Return whether an address belongs to the host, or is advertised by its API server or etcd."""
    etcd = host.of(ETCD)
    server = host.of(API_SERVER)
    advertised = [_host_of(url) for url in etcd.urls("advertise-client-urls")] if etcd else []
    if server:
        advertised += server.urls("advertise-address")
    return host.has_address(address) or (address in advertised and not is_loopback(address))


class _HostSearch:
    """Collects the services of hosts, and queries each host only once.

    Every host is asked either as a node, or at an SSH destination (`[USER@]HOST[:PORT]`). Saved hosts have a
    destination. An IP address or DNS name that a component advertises is first looked up among the nodes.
    """

    def __init__(self, app: Connection, nodes: Sequence[Node]) -> None:
        self.app = app
        self.nodes = nodes
        self.hosts: dict[str, HostServices] = {}
        self.unreached: dict[str, tuple[str, str]] = {}  # name or destination -> the error and its remedy
        self.non_nodes: dict[str, Node] = {}  # how to reach the hosts that are not nodes

    def _ask(self, name: str, *other_names: str) -> HostServices:
        units = known_units(self.app.settings.service_units, name, *other_names)
        return parse_services(name, self.app.reader.ask(name, SERVICES, *units))

    def ask_nodes(self, nodes: Iterable[Node]) -> None:
        new = [node for node in nodes if node.name not in self.hosts and node.name not in self.unreached]
        self.app.machines.add_nodes(new)
        for outcome in attempt_all([node.name for node in new], self._ask):
            if outcome.value:
                self.hosts[outcome.item] = outcome.value
            elif outcome.error:
                self.unreached[outcome.item] = (str(outcome.error), outcome.error.remedy)

    def ask_saved(self, saved: Sequence[Node], *, ignore_errors: bool) -> None:
        destinations = [destination_of(host) for host in saved if host.name not in self.hosts]
        self.ask_ssh_destinations(destinations, ignore_errors=ignore_errors)

    def ask_addresses(self, addresses: Iterable[str]) -> None:
        """Ask the hosts with these addresses or names, unless they have answered."""
        new = [address for address in addresses if self._is_new_address(address)]
        node_by_address = self._nodes_at(new)
        unique_nodes = {node.name: node for node in node_by_address.values()}  # a node can have several addresses
        self.ask_nodes(unique_nodes.values())

        others = [address for address in new if address not in node_by_address]
        # An IPv6 address is only a valid destination in brackets, which `format_destination` adds along with a port.
        self.ask_ssh_destinations(format_destination(address, 22) if ":" in address else address for address in others)

    def _nodes_at(self, addresses: Sequence[str]) -> dict[str, Node]:
        """Return the node of each of these addresses or names that belongs to one."""
        node_by_address = {}
        for node in self.nodes:
            for address in (node.name, *(each.address for each in node.addresses)):
                if address in addresses:
                    node_by_address[address] = node
        return node_by_address

    def _is_new_address(self, address: str) -> bool:
        if not address or is_loopback(address):
            return False
        return not any(_owns_address(host, address) for host in self.hosts.values())

    def ask_ssh_destinations(self, destinations: Iterable[str], *, ignore_errors: bool = False) -> None:
        """Ask hosts by `[USER@]HOST[:PORT]`. Each is named after its hostname, unless that name is taken.

        With `ignore_errors`, those that do not respond are left out of `unreached`.
        """
        new = [destination for destination in dict.fromkeys(destinations) if destination not in self.unreached]
        for outcome in attempt_all(new, self._ask_destination):
            destination = outcome.item
            if outcome.value:
                self._add_host(destination, outcome.value)
            elif outcome.error and not ignore_errors:
                hint = (
                    "if SSH knows the host by another name, list that name under services.hosts; see: "
                    f"{suggest.orchestrator('help settings')}"
                )
                self.unreached[destination] = (str(outcome.error), f"{outcome.error.remedy}\n{hint}".strip())

    def _ask_destination(self, destination: str) -> HostServices:
        # The destination serves as the name until the hostname is known.
        self.app.machines.add_nodes([node_at_destination(name=destination, destination=destination)])
        host = self._ask(destination)
        # The settings may list units under the hostname, which only the first answer reveals.
        units = self.app.settings.service_units
        if known_units(units, destination, host.hostname) != known_units(units, destination):
            return self._ask(destination, host.hostname)
        return host

    def _add_host(self, destination: str, host: HostServices) -> None:
        """Record a host that responded at a destination. It may turn out to be a known host, or a node."""
        if any(known.machine_id == host.machine_id for known in self.hosts.values()):
            return
        name = host.hostname.lower()
        for node in self.nodes:
            if node.name == name and host.has_address(node.internal_ip):
                self.ask_nodes([node])
                return
        is_taken = name in self.hosts or any(node.name == name for node in self.nodes)
        if is_taken or name in ("", "localhost"):
            name = destination
        self.non_nodes[name] = node_at_destination(name, destination)
        self.app.machines.add_nodes([self.non_nodes[name]])
        self.hosts[name] = replace(host, name=name, is_node=False)
