"""Read etcd's members and their hosts.

`unreached` maps the name of each unreachable host to its error. A *stray* is a member that serves a different etcd
cluster, usually because it lost its data.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts import kubeadm
from orchestrator.cluster.facts.services import API_SERVER, ETCD, ClusterServices
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology, saved_hosts
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.errors import ApiError, HostError, Refused
from orchestrator.kube import rancher
from orchestrator.kube.managed import managed_cluster
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.hosts import Etcd, EtcdHost, parse_hash, parse_host
from orchestrator.maintenance.etcd.members import STRAY_MESSAGE, MemberHash, is_stray, main_cluster, quorum
from orchestrator.maintenance.etcd.queries import ETCD_HASH, ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_external_members, read_members
from orchestrator.messages import suggest
from orchestrator.transport.locate import destination_of

LIST_HOSTS_HINT = "list its hosts under services.hosts in the settings file"


def survey(app: Connection) -> Etcd:
    """Read all members and their hosts. Refuse a managed cluster, which has no such hosts.

    Worker nodes are queried only if no etcd is found elsewhere.
    """
    reader = app.reader
    nodes = read_nodes(app)
    refuse_embedded(nodes)
    app.machines.add_nodes(nodes)
    control_planes = [n.name for n in nodes if n.control_plane]
    topology = Topology(app, nodes)
    hosts, unreached = read_hosts(reader, control_planes)
    hosts, unreached = add_service_hosts(topology, hosts, unreached)
    if not hosts:
        raise no_control_plane_error(unreached)
    if not any(host.has_etcd for host in hosts.values()):
        already_tried = {*hosts, *unreached}
        workers, unreached_workers = read_hosts(reader, [n.name for n in nodes if n.name not in already_tried])
        hosts |= {name: host for name, host in workers.items() if host.has_etcd}
        unreached |= unreached_workers
    return read_etcd(reader, kubeadm.cluster_name(reader.kubeadm_configuration()), app.clock.wall(), hosts, unreached)


def read_nodes(app: Connection) -> tuple[Node, ...]:
    """List the nodes. Raise ApiError if the cluster had control plane nodes, and now seems to have no node at all."""
    nodes = app.reader.nodes()
    if not nodes and _had_control_plane_nodes(app):
        raise ApiError(
            f"{app.session.server} lists no nodes: the etcd behind the API server that responded may be empty",
            remedy=f"check the members: {suggest.orchestrator('etcd status')}\n"
            "behind a load balancer, try again, or use a kubeconfig for another control plane node",
        )
    return nodes


def _had_control_plane_nodes(app: Connection) -> bool:
    # A saved boot ID shows that the host had a Node object. Hosts that run the control plane as services may not.
    return any(host.control_plane and host.boot_id for host in saved_hosts(app).values())


def refuse_embedded(nodes: Sequence[Node]) -> None:
    """Refuse k3s and RKE2, which have their own commands for their datastore."""
    if distribution := rancher.distribution(nodes):
        raise Refused(
            f"{distribution.name} manages the datastore of this cluster", remedy=rancher.datastore_advice(nodes)
        )


def no_control_plane_error(unreached: Mapping[str, str]) -> Refused:
    """Return the error for a cluster in which no API server host or etcd host is found."""
    export = suggest.orchestrator("resources export DIR")
    error = Refused(
        "cannot find etcd: no node has the control-plane role",
        remedy=f"if you run etcd yourself, {LIST_HOSTS_HINT}\n"
        f"if a provider runs it, export the objects instead: {export}",
    )
    for why in unreached.values():
        error.add_note(why)
    return error


def add_service_hosts(
    topology: Topology, hosts: dict[str, EtcdHost], unreached: dict[str, str]
) -> tuple[dict[str, EtcdHost], dict[str, str]]:
    """Add the hosts that run an API server or etcd without a role label, such as in a systemd service."""
    if not _should_discover_hosts(topology, hosts, unreached):
        return hosts, unreached

    services = topology.services(include_workers=False)
    discovered = dict.fromkeys((*services.hosts_of(API_SERVER), *services.hosts_of(ETCD)))
    untried = [name for name in discovered if name not in hosts and name not in unreached]
    service_hosts, read_errors = read_hosts(topology.app.reader, untried, all_may_be_off=True)
    reached = hosts | _without_duplicates(service_hosts, known=hosts)

    # If several attempts to reach a host failed, the rightmost error is reported. If any succeeded, none is.
    errors = _discovery_errors(topology, services) | read_errors | unreached
    return reached, {name: why for name, why in errors.items() if name not in reached}


def _should_discover_hosts(topology: Topology, hosts: Mapping[str, EtcdHost], unreached: Mapping[str, str]) -> bool:
    if hosts:
        return not any(host.stacked for host in hosts.values())  # kubeadm's stacked etcd has no other hosts
    if unreached:  # the control plane nodes are known, but none of them responds
        return False
    return not managed_cluster(topology.nodes)  # the API servers of a managed cluster are the provider's


def _without_duplicates(hosts: Mapping[str, EtcdHost], known: Mapping[str, EtcdHost]) -> dict[str, EtcdHost]:
    """Drop the machines that are known under another name.

    Without the API, a host may already be listed under its etcd member's name, so compare addresses.
    """
    known_addresses = {host.addresses for host in known.values() if host.addresses}
    return {name: host for name, host in hosts.items() if host.addresses not in known_addresses}


def _discovery_errors(topology: Topology, services: ClusterServices) -> dict[str, str]:
    """Return host name -> why discovery could not reach it. Discovery itself may list a host by its SSH destination."""
    name_by_destination = {destination_of(host): host.name for host in topology.other_hosts}
    return {name_by_destination.get(name, name): why for name, (why, _) in services.unreached.items()}


def read_hosts(
    reader: ClusterReader, names: Sequence[str], *, all_may_be_off: bool = False
) -> tuple[dict[str, EtcdHost], dict[str, str]]:
    """Return the hosts that responded, and the errors of the others. Raise if none did, unless `all_may_be_off`."""
    outcomes = attempt_all(names, lambda name: parse_host(name, reader.ask(name, ETCD_HOST)))
    hosts = {outcome.item: outcome.value for outcome in outcomes if outcome.value is not None}
    errors = {outcome.item: outcome.error for outcome in outcomes if outcome.error is not None}
    tolerates_unreachable = bool(hosts) or all_may_be_off
    for error in errors.values():
        is_tolerated = tolerates_unreachable and isinstance(error, HostError)
        if not is_tolerated:
            raise error
    return hosts, {name: str(error) for name, error in errors.items()}


def mark_strays(hosts: Mapping[str, EtcdHost]) -> dict[str, EtcdHost]:
    """Group the hosts by the ID of their etcd cluster, and mark those outside the main one as stray."""
    statuses = {name: host.status for name, host in hosts.items() if host.status and host.is_static_pod_or_service}
    main_cluster_id = main_cluster(statuses.values())
    strays = {name for name, status in statuses.items() if is_stray(status, main_cluster_id)}
    return {
        name: replace(host, is_stray=True, problem=STRAY_MESSAGE) if name in strays else host
        for name, host in hosts.items()
    }


def stray_nodes(etcd: Etcd) -> tuple[str, ...]:
    """Return the nodes that should have a member, but serve a different etcd cluster."""
    reported_by_peers = {etcd.node_of(member) for member in etcd.facts.strays}
    # Without an entry in the member list, only a stacked control plane node is known to need a member of this cluster.
    self_reported = {name for name, host in etcd.hosts.items() if host.stacked and host.is_stray}
    return tuple(name for name in etcd.hosts if name in reported_by_peers or name in self_reported)


def _has_more_writes(stray: EtcdHost, etcd: Etcd) -> bool:
    if stray.status is None or not etcd.facts.statuses:
        return False
    return stray.status.revision > max(status.revision for status in etcd.facts.statuses)


def describe_stray(etcd: Etcd, node: str) -> str:
    """Say what it means that a node serves a different etcd cluster, and how to repair it."""
    guide = suggest.orchestrator("help disaster-recovery")
    if _has_more_writes(etcd.hosts[node], etcd):
        return (
            f"{node} serves a different etcd cluster with more writes, so the other members may be the ones that lost "
            f"their data. Before you replace any, see: {guide}"
        )
    voters = [member for member in etcd.facts.members if not member.learner]
    has_quorum = len(etcd.facts.status_by_id) >= quorum(len(voters))
    if has_quorum:
        repair = f"To repair it: {suggest.orchestrator('etcd replace-member', node)}"
    else:
        repair = f"Too few members are left to replace it; see: {guide}"
    return (
        f"{node} serves a different etcd cluster, probably because it lost its data; writes that go there will be "
        f"lost. {repair}"
    )


def read_etcd(
    reader: ClusterReader, cluster_name: str, at: float, hosts: dict[str, EtcdHost], unreached: dict[str, str]
) -> Etcd:
    """Ask the etcd hosts for the members. If none lists any, ask the external etcd from the API server hosts."""
    hosts = mark_strays(hosts)
    member_hosts = [name for name, host in hosts.items() if host.is_running and not host.is_stray]
    facts = read_members(reader, member_hosts)
    api_server_hosts = _external_etcd_clients(hosts)
    external_urls = hosts[api_server_hosts[0]].api_server_etcd_urls if api_server_hosts else ""
    etcd = Etcd(cluster_name, at, hosts, facts, external=external_urls, unreached=unreached)
    if facts.members:
        return etcd
    for name in api_server_hosts:
        external_facts = read_external_members(reader, name)
        if external_facts.members:
            return replace(etcd, facts=external_facts, queried_from=name)
    return etcd


def _external_etcd_clients(hosts: Mapping[str, EtcdHost]) -> list[str]:
    """Return the hosts whose API server uses an external etcd; none if any API server has etcd on its own host."""
    if any(host.api_server_etcd_urls and host.has_etcd for host in hosts.values()):
        return []
    return [name for name, host in hosts.items() if host.uses_external_etcd]


def hashes(reader: ClusterReader, names: Sequence[str], revision: int) -> dict[str, MemberHash | None]:
    """Read the hash of each node's keys at a revision; None if a member does not return it."""
    return run_all(names, lambda name: parse_hash(reader.ask(name, ETCD_HASH, str(revision))))
