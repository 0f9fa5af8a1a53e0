"""Read etcd's status over SSH when the API server is down.

`cluster.topology` finds the hosts. This module adds what the records of snapshots know.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import CONTROL_PLANE, node_at, runs_on
from orchestrator.cluster.topology import RecordedHosts, Topology
from orchestrator.errors import ApiError, ApiNotFound, ApiUnauthorized, ApiUnreachable, Refused
from orchestrator.etcd import status as etcds
from orchestrator.etcd.backup.records import Record
from orchestrator.etcd.hosts import Etcd
from orchestrator.hosts.locate import destination_of
from orchestrator.kube.model import Node

if TYPE_CHECKING:
    from orchestrator.etcd.backup.repository import Repository

#: Addresses that mean the machine that connects.
_LOOPBACK = re.compile(r"127\.|localhost$|::1$|0\.0\.0\.0$|::$")


def read_status(app: Connection, library: Repository, named: Sequence[str], say: Callable[[str], None]) -> Etcd:
    """Read etcd's status, from the hosts alone if the API server does not answer, or if control planes are named."""
    if named:
        why = ApiError("the API is not asked", remedy="leave --node out")
        return _ask(topology.only_named(app, why, named), None, str(why), say)
    try:
        return etcds.survey(app)
    except ApiError as err:
        return read_status_offline(app, library, say, err, "status")


def read_status_offline(
    app: Connection,
    library: Repository,
    say: Callable[[str], None],
    err: ApiError,
    command: str,
    named: Sequence[str] = (),
) -> Etcd:
    """Read etcd's status from the hosts alone. It may tell of no host at all.

    `err` is the error of the API request. `command` is the command of `orchestrator etcd`, and `named` the hosts of its
    `--node`, which are asked, too.
    """
    newest = cache(lambda: _newest_record(app, library, say))

    def recorded() -> RecordedHosts | None:
        record = newest()
        return hosts_of_record(app, record) if record else None

    cluster = topology.discover_offline(app, err, named, recorded)
    if not cluster.hosts:
        err.remedy += f"\nor name control planes, which are asked over SSH: orchestrator etcd {command} --node NAME"
        raise err
    return _ask(cluster, newest(), _silence(err), say)


def _silence(err: ApiError) -> str:
    what = "takes no request of this kubeconfig" if isinstance(err, ApiUnauthorized) else "does not answer"
    return f"the API {what} ({err})"


def _ask(cluster: Topology, record: Record | None, why: str, say: Callable[[str], None]) -> Etcd:
    """Ask the control planes, or all hosts if it is not known which of them are, or if no control plane has etcd."""
    app, nodes = cluster.app, cluster.hosts
    named = {host.name for host in cluster.named}
    planes = [host.name for host in cluster.control_planes]
    names = planes if set(planes) - named or any(node.control_plane for node in cluster.nodes) else list(nodes)
    say(f"{why}: control planes are those of {cluster.source}: {', '.join(names)}")
    app.machines.add_nodes(list(topology.known_hosts(app).values()))  # a backup destination may be on any of them
    cluster.connect()
    authorities = {authority for authority in (record and record.authority, app.session.authority) if authority}

    def read(names: Sequence[str]) -> Etcd:
        hosts, unreached = etcds.read_hosts(app.reader, names, all_may_be_off=True)
        if cluster.source != topology.NAMED:
            hosts, unreached = etcds.add_service_hosts(cluster, hosts, unreached)
        # Without any host that has a known authority, the cluster's may have been renewed.
        if any(host.authority in authorities for host in hosts.values()):
            for name in [n for n, host in hosts.items() if n not in named and host.foreign(authorities)]:
                del hosts[name]
                unreached[name] = f"{name}: it belongs to a different cluster now: its CA has changed"
        return etcds.with_members(app.reader, record.cluster if record else "", app.clock.wall(), hosts, unreached)

    etcd = read(names)
    if etcd.hosts and len(names) < len(nodes) and not any(host.how or host.external for host in etcd.hosts.values()):
        etcd = read(list(nodes))
    for name, host in etcd.hosts.items():
        if host.foreign(authorities):
            say(f"{name}: its CA has changed: is this a different cluster, or was the CA replaced?")
    relevant = {name: host for name, host in etcd.hosts.items() if host.how or host.servers or name in planes}
    return replace(etcd, hosts=relevant or etcd.hosts)


# ---- one host --------------------------------------------------------------------------------------------------------


def ensure_address_known(
    app: Connection, node: str, record: Record | None, say: Callable[[str], None], *, chosen: bool
) -> None:
    """Make sure that the node's SSH address is known, even if the API server is down.

    The record of a snapshot has the addresses of its members. If the user has `chosen` the node, its name is the
    address if nothing else is known. A host of another cluster is refused.
    """
    try:
        app.host(node)
    except ApiNotFound:  # control planes and hosts of etcd need not be nodes
        if node not in Topology(app, app.reader.nodes()).services(all_nodes=False).hosts:
            raise
    except (ApiUnreachable, ApiUnauthorized) as err:
        cluster = topology.only_named(app, err, [node])
        sure = bool(record and records_of_this_cluster(app, [record]))
        if record and not sure and app.session.authority and record.authority:
            record = None  # it belongs to another cluster
        found = topology.find_host(app, node, replace(hosts_of_record(app, record), certain=sure) if record else None)
        if not found and not chosen:
            err.remedy += "\nor name a control plane of this cluster: --node NAME; or use this machine: --here"
            raise
        host, source = found or (cluster.named[0], "its name")
        say(f"{_silence(err)}: the address of {node} comes from {source}")
        app.machines.add_nodes([host])
        _refuse_foreign(cluster, node, {app.session.authority, record.authority if record else ""} - {""}, say)


def ensure_destination_known(app: Connection, node: str) -> None:
    """Make sure that the node in `NODE:/PATH` can be reached, even if the API server is down or has lost its data."""
    try:
        app.host(node)
    except ApiError as err:
        cluster = topology.only_named(app, err, [node])
        if isinstance(err, ApiNotFound) and node not in topology.known_hosts(app):
            raise
        cluster.connect()


def _refuse_foreign(cluster: Topology, node: str, known: Collection[str], say: Callable[[str], None]) -> None:
    """Raise if the host has none of these CAs. Say so if they cannot be compared."""
    ca_file = f"{cluster.layout(node).pki}/ca.crt"
    done = cluster.app.host(node).run(["sha256sum", ca_file], timeout_s=30.0, repeatable=True)
    authority = done.text.partition(" ")[0] if done.rc == 0 else ""
    if not authority or not known:
        say(f"{node}: cannot determine which cluster it belongs to")
    elif authority not in known:
        raise Refused(
            f"{node} has an unknown CA ({authority[:16]}…): it belongs to a different cluster, or the CA was replaced",
            remedy="name another host: --node NAME; or use this machine: --here",
        )


# ---- the records of snapshots ----------------------------------------------------------------------------------------


def hosts_of_record(app: Connection, record: Record) -> RecordedHosts:
    """Return the hosts of API servers and members at the time of a snapshot."""
    # More may be known of a host from elsewhere, such as its boot ID, or that it is a container of kind.
    return RecordedHosts(f"snapshot {record.name}", _members(record, topology.known_hosts(app)))


def _members(record: Record, known: Mapping[str, Node]) -> tuple[Node, ...]:
    if record.hosts:
        recorded = (node_at(host.name, host.address, host.provider, control_plane=True) for host in record.hosts)
        return tuple(_same(node, known.get(node.name)) for node in recorded)
    nodes, names = [], {member.name for member in record.members}
    at = {node.internal_ip or destination_of(node): node for node in known.values()}
    for member in (m for m in record.members if m.name):
        address = urlsplit(member.peer_urls[0]).hostname or ""
        if _LOOPBACK.match(address):  # not a control plane: the address would mean this machine
            continue
        node = known.get(member.name)
        if node is None or node.internal_ip != address:
            # Only kubeadm names a member after its node. An address of such a member may be another node's by now.
            node = (at.get(address) if record.node not in names else None) or Node.at(member.name, address)
        nodes.append(replace(node, roles=(CONTROL_PLANE,)))
    return tuple(nodes)


def _same(recorded: Node, known: Node | None) -> Node:
    """Return what is known of a host if it is at the recorded place, else the recorded one."""
    same = known and (known.internal_ip, known.provider_id) == (recorded.internal_ip, recorded.provider_id)
    return replace(known, roles=recorded.roles) if known and same else recorded


def _newest_record(app: Connection, library: Repository, say: Callable[[str], None]) -> Record | None:
    """Return the record of this cluster's newest snapshot that has members."""
    catalogues, failed = library.catalogues()
    for url, err in failed:
        say(f"{url} could not be read: {err}")
    records = (held.record for catalogue in catalogues for held in catalogue.snapshots if _members(held.record, {}))
    return max(records_of_this_cluster(app, records), key=lambda record: record.at, default=None)


def records_of_this_cluster(app: Connection, records: Iterable[Record]) -> list[Record]:
    """Return the records with the kubeconfig's authority; if there are none, those of runs on this server."""
    records, authority = list(records), app.session.authority
    if same := [record for record in records if authority and record.authority == authority]:
        return same
    known = {run.run for run in runs_on(app.session)} if records else set()
    return [record for record in records if record.run in known]
