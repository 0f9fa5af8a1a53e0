"""Read etcd's status over SSH when the API server is down.

`cluster.topology` finds the hosts. This module adds the hosts from snapshot records.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING
from urllib.parse import urlsplit

from orchestrator import suggest
from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.inventory import CONTROL_PLANE, node_at, runs_on
from orchestrator.cluster.topology import RecordedHosts, Topology
from orchestrator.errors import ApiError, ApiNotFound, ApiUnauthorized, ApiUnreachable, Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.transport.locate import destination_of

if TYPE_CHECKING:
    from orchestrator.maintenance.backups.repository import Repository

#: Addresses that refer to the local machine.
_LOOPBACK = re.compile(r"127\.|localhost$|::1$|0\.0\.0\.0$|::$")


def read_status(app: Connection, repository: Repository, named: Sequence[str], say: Callable[[str], None]) -> Etcd:
    """Read etcd's status. Use only the hosts if the API server does not respond, or if `named` lists hosts."""
    if named:
        why = ApiError("not using the API server", remedy="omit --via")
        return _ask(topology.only_named(app, why, named), None, str(why), say)
    try:
        return etcds.survey(app)
    except ApiError as err:
        return read_status_offline(app, repository, say, err, "status")


def read_status_offline(
    app: Connection,
    repository: Repository,
    say: Callable[[str], None],
    err: ApiError,
    command: str,
    named: Sequence[str] = (),
) -> Etcd:
    """Read etcd's status without the API server. The result may contain no hosts.

    `err` is the error of the API request, and `command` the `etcd` subcommand. `named` lists the hosts from its
    `--via`, which are queried too.
    """
    newest = cache(lambda: _newest_record(app, repository, say))

    def recorded() -> RecordedHosts | None:
        record = newest()
        return hosts_of_record(app, record) if record else None

    cluster = topology.discover_offline(app, err, named, recorded)
    if not cluster.hosts:
        via = suggest.orchestrator(f"etcd {command}", "--via", "HOST")
        err.remedy += f"\nor connect to a control plane node over SSH: {via}"
        raise err
    return _ask(cluster, newest(), _describe_api_error(err), say)


def _describe_api_error(err: ApiError) -> str:
    what = "rejects this kubeconfig" if isinstance(err, ApiUnauthorized) else "does not respond"
    return f"the API server {what} ({err})"


def _ask(cluster: Topology, record: Record | None, why: str, say: Callable[[str], None]) -> Etcd:
    """Query the control plane nodes. Query all hosts if their roles are unknown, or no control plane node has etcd."""
    app, nodes = cluster.app, cluster.hosts
    named = {host.name for host in cluster.named}
    control_planes = [host.name for host in cluster.control_planes]
    names = (
        control_planes
        if set(control_planes) - named or any(node.control_plane for node in cluster.nodes)
        else list(nodes)
    )
    say(f"{why}; using the control plane nodes from {cluster.source}: {', '.join(names)}")
    app.machines.add_nodes(list(topology.known_hosts(app).values()))  # a backup destination may be on any of them
    cluster.connect()
    known_cas = {ca_sha256 for ca_sha256 in (record and record.ca_sha256, app.session.ca_sha256) if ca_sha256}

    def read(names: Sequence[str]) -> Etcd:
        hosts, unreached = etcds.read_hosts(app.reader, names, all_may_be_off=True)
        if cluster.source != topology.NAMED:
            hosts, unreached = etcds.add_service_hosts(cluster, hosts, unreached)
        # If no host has a known CA, the cluster's CA may have been replaced.
        if any(host.ca_sha256 in known_cas for host in hosts.values()):
            for name in [n for n, host in hosts.items() if n not in named and host.foreign(known_cas)]:
                del hosts[name]
                unreached[name] = f"{name}: it now belongs to a different cluster (its CA has changed)"
        return etcds.with_members(app.reader, record.cluster if record else "", app.clock.wall(), hosts, unreached)

    etcd = read(names)
    if etcd.hosts and len(names) < len(nodes) and not any(host.how or host.external for host in etcd.hosts.values()):
        etcd = read(list(nodes))
    for name, host in etcd.hosts.items():
        if host.foreign(known_cas):
            say(f"{name}: its CA has changed: is this a different cluster, or was the CA replaced?")
    relevant = {name: host for name, host in etcd.hosts.items() if host.how or host.servers or name in control_planes}
    return replace(etcd, hosts=relevant or etcd.hosts)


# ---- one host --------------------------------------------------------------------------------------------------------


def ensure_address_known(
    app: Connection, node: str, record: Record | None, say: Callable[[str], None], *, chosen: bool
) -> None:
    """Make sure that the node's SSH address is known, even if the API server is down.

    A snapshot's record contains the addresses of its members. If the user has `chosen` the node and no address is
    known, its name is used. A host that belongs to a different cluster is refused.
    """
    try:
        app.host(node)
    except ApiNotFound:  # control plane hosts and etcd hosts may not be nodes
        if node not in Topology(app, app.reader.nodes()).services(all_nodes=False).hosts:
            raise
    except (ApiUnreachable, ApiUnauthorized) as err:
        cluster = topology.only_named(app, err, [node])
        sure = bool(record and records_of_this_cluster(app, [record]))
        if record and not sure and app.session.ca_sha256 and record.ca_sha256:
            record = None  # it belongs to another cluster
        found = topology.find_host(app, node, replace(hosts_of_record(app, record), certain=sure) if record else None)
        if not found and not chosen:
            err.remedy += "\nor pass --via HOST with a control plane node, or --here to use this machine"
            raise
        host, source = found or (cluster.named[0], "its name")
        say(f"{_describe_api_error(err)}: the address of {node} comes from {source}")
        app.machines.add_nodes([host])
        _refuse_foreign(cluster, node, {app.session.ca_sha256, record.ca_sha256 if record else ""} - {""}, say)


def _refuse_foreign(cluster: Topology, node: str, known: Collection[str], say: Callable[[str], None]) -> None:
    """Raise if the host has none of these CAs. Warn if the CAs cannot be compared."""
    ca_file = f"{cluster.layout(node).pki}/ca.crt"
    done = cluster.app.host(node).run(["sha256sum", ca_file], timeout_s=30.0, repeatable=True)
    ca_sha256 = done.text.partition(" ")[0] if done.rc == 0 else ""
    if not ca_sha256 or not known:
        say(f"{node}: cannot determine which cluster it belongs to")
    elif ca_sha256 not in known:
        raise Refused(
            f"{node} has an unknown CA ({ca_sha256[:16]}…): it belongs to a different cluster, or the CA was replaced",
            remedy="choose another host with --via HOST, or use this machine with --here",
        )


# ---- snapshot records ------------------------------------------------------------------------------------------------


def hosts_of_record(app: Connection, record: Record) -> RecordedHosts:
    """Return the hosts of API servers and members at the time of a snapshot."""
    # Other sources may know more about a host, such as its boot ID, or that it is a kind container.
    return RecordedHosts(f"snapshot {record.name}", _members(record, topology.known_hosts(app)))


def _members(record: Record, known: Mapping[str, Node]) -> tuple[Node, ...]:
    if record.hosts:
        recorded = (node_at(host.name, host.address, host.provider, control_plane=True) for host in record.hosts)
        return tuple(_same(node, known.get(node.name)) for node in recorded)
    nodes, names = [], {member.name for member in record.members}
    at = {node.internal_ip or destination_of(node): node for node in known.values()}
    for member in (m for m in record.members if m.name):
        address = urlsplit(member.peer_urls[0]).hostname or ""
        if _LOOPBACK.match(address):  # the address would refer to this machine
            continue
        node = known.get(member.name)
        if node is None or node.internal_ip != address:
            # Only kubeadm names a member after its node. Such a member's address may now belong to another node.
            node = (at.get(address) if record.node not in names else None) or Node.at(member.name, address)
        nodes.append(replace(node, roles=(CONTROL_PLANE,)))
    return tuple(nodes)


def _same(recorded: Node, known: Node | None) -> Node:
    """Return the known host if it is still at the recorded address, or else the recorded host."""
    same = known and (known.internal_ip, known.provider_id) == (recorded.internal_ip, recorded.provider_id)
    return replace(known, roles=recorded.roles) if known and same else recorded


def _newest_record(app: Connection, repository: Repository, say: Callable[[str], None]) -> Record | None:
    """Return the record of this cluster's newest snapshot that has members."""
    catalogues, failed = repository.catalogues()
    for url, err in failed:
        say(f"cannot read {url}: {err}")
    records = (held.record for catalogue in catalogues for held in catalogue.snapshots if _members(held.record, {}))
    return max(records_of_this_cluster(app, records), key=lambda record: record.at, default=None)


def records_of_this_cluster(app: Connection, records: Iterable[Record]) -> list[Record]:
    """Return the records with the kubeconfig's CA, or else those from runs against this API server."""
    records, ca_sha256 = list(records), app.session.ca_sha256
    if same := [record for record in records if ca_sha256 and record.ca_sha256 == ca_sha256]:
        return same
    known = {run.run for run in runs_on(app.session)} if records else set()
    return [record for record in records if record.run in known]
