"""Read etcd's members and their hosts, and plan etcd maintenance."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.services import API_SERVER, ETCD
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.errors import HostError, Refused
from orchestrator.kube import rancher
from orchestrator.kube.managed import managed_cluster
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.hosts import Etcd, EtcdHost, parse_hash, parse_host
from orchestrator.maintenance.etcd.members import MemberHash
from orchestrator.maintenance.etcd.queries import ETCD_HASH, ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_external_members, read_members
from orchestrator.transport.locate import destination_of

NAME_HOSTS = "list its hosts under services.hosts in the settings file"


def survey(app: Connection) -> Etcd:
    """Read all members and their hosts. Refuse a managed cluster, which has no such hosts.

    Worker nodes are queried only if no etcd is found elsewhere.
    """
    reader = app.reader
    nodes = reader.nodes()
    refuse_embedded(nodes)
    app.machines.add_nodes(nodes)
    planes = [n.name for n in nodes if n.control_plane]
    hosts, unreached = add_service_hosts(Topology(app, nodes), *read_hosts(reader, planes))
    if not hosts:
        raise no_control_plane(unreached)
    if not any(host.how for host in hosts.values()):
        others, more = read_hosts(reader, [n.name for n in nodes if n.name not in (*hosts, *unreached)])
        hosts |= {name: host for name, host in others.items() if host.how}
        unreached |= more
    return with_members(reader, cluster_name(reader.kubeadm_configuration()), app.clock.wall(), hosts, unreached)


def refuse_embedded(nodes: Sequence[Node]) -> None:
    """Refuse k3s and RKE2, which have their own commands for their datastore."""
    if found := rancher.distribution(nodes):
        raise Refused(f"{found.name} manages the datastore of this cluster", remedy=rancher.datastore_advice(nodes))


def no_control_plane(unreached: Mapping[str, str]) -> Refused:
    """Return the error for a cluster in which no API server host or etcd host is found."""
    export = suggest.orchestrator("resources export DIR")
    error = Refused(
        "cannot find etcd: no node has the control-plane role",
        remedy=f"if you run etcd yourself, {NAME_HOSTS}\nif a provider runs it, export the objects instead: {export}",
    )
    for why in unreached.values():
        error.add_note(why)
    return error


def add_service_hosts(
    cluster: Topology, hosts: dict[str, EtcdHost], unreached: dict[str, str]
) -> tuple[dict[str, EtcdHost], dict[str, str]]:
    """Add API server and etcd hosts that have no role label, unless `hosts` run kubeadm's stacked etcd."""
    if any(host.stacked for host in hosts.values()) or (unreached and not hosts):
        return hosts, unreached
    if not hosts and managed_cluster(cluster.nodes):  # the addresses of its API servers are the provider's
        return hosts, unreached
    found = cluster.services(all_nodes=False)
    names = dict.fromkeys((*found.hosts_of(API_SERVER), *found.hosts_of(ETCD)))
    unread = [name for name in names if name not in (*hosts, *unreached)]
    more, failed = read_hosts(cluster.app.reader, unread, all_may_be_off=True)
    # While the API is down, a host may be known by its member's name as well.
    known = {host.addresses for host in hosts.values() if host.addresses}
    saved = {destination_of(host): host.name for host in cluster.other_hosts}
    silent = {saved.get(name, name): why for name, (why, _) in found.unreached.items()}
    hosts = hosts | {name: host for name, host in more.items() if host.addresses not in known}
    return hosts, {name: why for name, why in (silent | failed | unreached).items() if name not in hosts}


def read_hosts(
    reader: ClusterReader, names: Sequence[str], *, all_may_be_off: bool = False
) -> tuple[dict[str, EtcdHost], dict[str, str]]:
    """Return the hosts that responded, and the error for each of the others."""
    outcomes = attempt_all(names, lambda name: parse_host(name, reader.ask(name, ETCD_HOST)))
    hosts = {o.item: o.value for o in outcomes if o.value is not None}
    errors = {o.item: o.error for o in outcomes if o.error is not None}
    for error in errors.values():
        if not (hosts or all_may_be_off) or not isinstance(error, HostError):
            raise error
    return hosts, {name: str(error) for name, error in errors.items()}


def with_members(
    reader: ClusterReader, cluster: str, at: float, hosts: dict[str, EtcdHost], unreached: dict[str, str]
) -> Etcd:
    """Add the members that these hosts report. If none lists any, use the API servers' etcd endpoints."""
    servers = {name: host for name, host in hosts.items() if host.servers}
    connected = {} if any(h.how for h in servers.values()) else {name: h for name, h in servers.items() if h.external}
    external = next((host.servers for host in connected.values()), "")
    facts = read_members(reader, [name for name, host in hosts.items() if host.runs])
    for name in () if facts.members else connected:
        if (theirs := read_external_members(reader, name)).members:
            return Etcd(cluster, at, hosts, theirs, external, name, unreached)
    return Etcd(cluster, at, hosts, facts, external, unreached=unreached)


def hashes(reader: ClusterReader, names: Sequence[str], revision: int) -> dict[str, MemberHash | None]:
    """Read the hash of each node's keys at a revision; None if a member does not return it."""
    return run_all(names, lambda name: parse_hash(reader.ask(name, ETCD_HASH, str(revision))))
