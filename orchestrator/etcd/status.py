"""Read etcd's members and their hosts, and plan etcd maintenance."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Mapping, Sequence

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import cluster_name
from orchestrator.cluster.facts.services import API_SERVER, ETCD
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology, saved_hosts
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, HostError, Refused
from orchestrator.etcd import maintenance_plan as planner
from orchestrator.etcd.backup.records import RecordedHost
from orchestrator.etcd.hosts import Etcd, EtcdHost, parse_hash, parse_host
from orchestrator.etcd.members import NOSPACE, MemberHash
from orchestrator.etcd.queries import ETCD_HASH, ETCD_HOST
from orchestrator.etcd.quorum import read_external_members, read_members
from orchestrator.hosts.locate import destination_of
from orchestrator.kube import rancher
from orchestrator.kube.managed import managed_cluster
from orchestrator.kube.model import Node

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


def recorded_hosts(
    app: Connection, hosts: Mapping[str, EtcdHost], unreached: Iterable[str] = ()
) -> tuple[RecordedHost, ...]:
    """Return the hosts' addresses for a snapshot's record. With kubeadm, the member list already has them."""
    if any(host.stacked for host in hosts.values()):
        return ()
    others = (host for host in saved_hosts(app).values() if destination_of(host))
    places = {host.name: ("", host.provider_id) for host in others} | app.machines.places()
    return tuple(RecordedHost(name, *places[name]) for name in (*hosts, *unreached) if name in places)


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


def maintenance_order(etcd: Etcd) -> tuple[str, ...]:
    """Return the members' nodes, the leader's last. Refuse if a member does not respond, or its node is unknown."""
    order = []
    for member in etcd.facts.members:
        status, node = etcd.facts.answered.get(member.id), etcd.node_of(member)
        if not status or not node or not etcd.hosts[node].tools.get("etcdctl"):
            why = f"is on {node or 'an unknown node'}, which has no etcdctl" if status else "does not respond"
            raise Refused(f"etcd member {member.label} {why}", remedy=suggest.orchestrator("etcd status"))
        order.append((status.leader == status.id, node))
    if not order:
        raise Refused("no etcd member responds", remedy=suggest.orchestrator("etcd status"))
    return tuple(node for _, node in sorted(order))


def defragment(app: Connection, *, share: float, least_bytes: int) -> Plan:
    """Return the plan that defragments all members. Raises like `maintenance_order`."""
    return planner.defragment(maintenance_order(survey(app)), share=share, least_bytes=least_bytes)


def disarm(app: Connection, say: Callable[[str], None]) -> Plan:
    etcd = survey(app)
    others = [alarm for alarm in etcd.facts.alarms if not alarm.startswith(NOSPACE)]
    if others:
        # Source: etcd, `corrupt.go`: the alarm is for member 0 if no majority has the same data.
        no_majority = any(alarm.endswith(" 0") for alarm in others)
        replace = suggest.orchestrator("etcd replace-member NODE")
        if no_majority:
            raise Refused(
                f"etcd raised the alarm {', '.join(others)}: the members' data differs, and no majority agrees",
                remedy=f"restore a snapshot: {suggest.orchestrator('etcd restore last')}\n"
                f"or, if only one member is wrong, replace it: {replace}",
            )
        raise Refused(
            f"etcd raised the alarm {', '.join(others)}: that member's data differs from the others'",
            remedy=f"replace that member: {replace}",
        )
    if not etcd.facts.alarms:
        return Plan("disarm", "clear etcd's NOSPACE alarm", ())
    with contextlib.suppress(ApiError):  # if the API is down, no other run can make progress either
        app.check_not_locked()
    for alarm in etcd.facts.alarms:
        say(f"etcd raised the alarm {alarm}: it accepts only reads and deletes")
    revision = min(s.revision for s in etcd.facts.statuses)
    return planner.disarm(maintenance_order(etcd), revision=revision)
