"""Read etcd's status over SSH when the API server is down.

`cluster.topology` finds the hosts. This module adds the hosts from snapshot records: the JSON files that are stored
next to snapshots.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import replace
from functools import cache
from typing import TYPE_CHECKING

from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.topology import RecordedHosts, Topology
from orchestrator.errors import ApiError, ApiNotFound, ApiUnauthorized, ApiUnreachable, Refused
from orchestrator.maintenance.backups.recorded_nodes import recorded_nodes
from orchestrator.maintenance.backups.store.catalogue import all_copies
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.backups.this_cluster import records_of_this_cluster
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.hosts import Etcd, EtcdHost
from orchestrator.messages import suggest

if TYPE_CHECKING:
    from orchestrator.maintenance.backups.repository import Repository


def read_status(app: Connection, repository: Repository, via_hosts: Sequence[str], say: Callable[[str], None]) -> Etcd:
    """Read etcd's status. Use only SSH if the API server does not respond, or if the user has named `via_hosts`."""
    if via_hosts:
        reason = "not using the API server"
        cluster = _go_offline(app, via_hosts, reason)
        return _read_from_hosts(cluster, record=None, reason=reason, say=say)
    try:
        return etcd_status.survey(app)
    except ApiError as err:
        return read_status_offline(app, repository, say, err, command="status")


def _go_offline(app: Connection, via_hosts: Sequence[str], reason: str) -> Topology:
    """Return a topology of `via_hosts`. If `app` has no session yet, it gets one whose requests fail with `reason`."""
    return topology.start_offline_session(app, ApiError(reason, remedy="omit --via"), via_hosts)


def read_status_offline(
    app: Connection,
    repository: Repository,
    say: Callable[[str], None],
    err: ApiError,
    command: str,
    via_hosts: Sequence[str] = (),
) -> Etcd:
    """Read etcd's status without the API server. Raise `err` if no host is known.

    `err` is the error of the API request, and `command` the `etcd` subcommand. `via_hosts` lists the hosts from its
    `--via`, which are queried too. If no host responds, the result has no hosts.
    """
    newest_record = cache(lambda: _newest_record(app, repository, say))  # reads the destinations at most once

    def recorded_hosts() -> RecordedHosts | None:
        record = newest_record()
        return hosts_of_record(app, record) if record else None

    cluster = topology.discover_offline(app, err, via_hosts, recorded_hosts)
    if not cluster.hosts:
        via = suggest.orchestrator(f"etcd {command}", "--via", "HOST")
        err.remedy += f"\nor connect to a control plane node over SSH: {via}"
        raise err
    return _read_from_hosts(cluster, newest_record(), _describe_api_error(err), say)


def _describe_api_error(err: ApiError) -> str:
    what = "rejects this kubeconfig" if isinstance(err, ApiUnauthorized) else "does not respond"
    return f"the API server {what} ({err})"


def _read_from_hosts(cluster: Topology, record: Record | None, reason: str, say: Callable[[str], None]) -> Etcd:
    """Read etcd's status over SSH. `record` is the newest snapshot's, and `reason` says why the API is not used."""
    app = cluster.app
    all_hosts = list(cluster.hosts)
    hosts_to_query = [host.name for host in cluster.control_planes] if _knows_roles(cluster) else all_hosts
    say(f"{reason}; using the control plane nodes from {cluster.source}: {', '.join(hosts_to_query)}")
    app.machines.add_nodes(list(topology.known_hosts(app).values()))  # a backup destination may be on any of them
    cluster.connect()

    etcd = _query_hosts(cluster, hosts_to_query, record)
    found_etcd = any(_has_member(host) or host.uses_external_etcd for host in etcd.hosts.values())
    has_unqueried_hosts = len(hosts_to_query) < len(all_hosts)
    if etcd.hosts and not found_etcd and has_unqueried_hosts:
        etcd = _query_hosts(cluster, all_hosts, record)  # etcd may run on a worker node

    known_cas = _known_cas(app, record)
    for name, host in etcd.hosts.items():
        if host.is_foreign(known_cas):
            say(f"{name}: its CA has changed: is this a different cluster, or was the CA replaced?")
    return _without_workers(etcd, cluster)


def _without_workers(etcd: Etcd, cluster: Topology) -> Etcd:
    """Drop the hosts that were only queried in search of etcd."""
    control_planes = {host.name for host in cluster.control_planes}
    remaining = {
        name: host
        for name, host in etcd.hosts.items()
        if _has_member(host) or _has_api_server(host) or name in control_planes
    }
    if not remaining:  # a status without hosts would mean that none has responded
        return etcd
    return replace(etcd, hosts=remaining)


def _has_member(host: EtcdHost) -> bool:
    return bool(host.start_method)


def _has_api_server(host: EtcdHost) -> bool:
    return bool(host.api_server_etcd_urls)


def _knows_roles(cluster: Topology) -> bool:
    """Return whether any host is known to be a control plane node, and not just assumed to be one because of --via."""
    if any(node.control_plane for node in cluster.nodes):
        return True
    via_names = {host.name for host in cluster.via_hosts}
    return any(host.name not in via_names for host in cluster.control_planes)


def _query_hosts(cluster: Topology, names: Sequence[str], record: Record | None) -> Etcd:
    """Query these hosts. One that has joined another cluster counts as unreachable."""
    app = cluster.app
    hosts, unreached = etcd_status.read_hosts(app.reader, names, all_may_be_off=True)
    is_limited_to_via = cluster.source == topology.VIA
    if not is_limited_to_via:  # also look for hosts that run etcd or an API server under systemd
        hosts, unreached = etcd_status.add_service_hosts(cluster, hosts, unreached)
    for name in _hosts_of_other_clusters(cluster, hosts, record):
        del hosts[name]
        unreached[name] = f"{name}: it now belongs to a different cluster (its CA has changed)"
    cluster_name = record.cluster if record else ""
    return etcd_status.read_etcd(app.reader, cluster_name, app.clock.wall(), hosts, unreached)


def _hosts_of_other_clusters(cluster: Topology, hosts: Mapping[str, EtcdHost], record: Record | None) -> list[str]:
    """Return the hosts with an unknown CA, except those that the user has chosen with --via."""
    known_cas = _known_cas(cluster.app, record)
    if not any(host.ca_sha256 in known_cas for host in hosts.values()):
        return []  # the cluster's CA may have been replaced
    via_names = {host.name for host in cluster.via_hosts}
    return [name for name, host in hosts.items() if name not in via_names and host.is_foreign(known_cas)]


def _known_cas(app: Connection, record: Record | None) -> set[str]:
    """Return the SHA-256 of the cluster's CA according to the kubeconfig, and according to the snapshot."""
    checksums = set()
    if app.session.ca_sha256:
        checksums.add(app.session.ca_sha256)
    if record and record.ca_sha256:
        checksums.add(record.ca_sha256)
    return checksums


# ---- one host --------------------------------------------------------------------------------------------------------


def ensure_address_known(
    app: Connection, node: str, record: Record | None, say: Callable[[str], None], *, from_via: bool
) -> None:
    """Make sure that the node's SSH address is known, even if the API server is down.

    A snapshot's record contains the addresses of its members. If the user has named the node with --via (`from_via`)
    and no address is known, its name is used. A host that belongs to a different cluster is refused.
    """
    try:
        app.host(node)  # raises if its address cannot be looked up
    except ApiNotFound:  # control plane hosts and etcd hosts need not be Kubernetes Nodes
        # This search also registers the address of each host that it finds.
        service_hosts = Topology(app, app.reader.nodes()).services(include_workers=False).hosts
        if node not in service_hosts:
            raise
    except (ApiUnreachable, ApiUnauthorized) as err:
        _add_address_offline(app, node, record, say, err, from_via=from_via)


def _add_address_offline(
    app: Connection,
    node: str,
    record: Record | None,
    say: Callable[[str], None],
    api_error: ApiError,
    *,
    from_via: bool,
) -> None:
    """Take the node's address from the locally saved hosts, earlier runs or the record; or else raise `api_error`."""
    cluster = topology.start_offline_session(app, api_error, [node])
    if record and _is_from_other_cluster(app, record):
        record = None  # neither its addresses nor its CA apply here
    recorded_hosts = None
    if record:
        # If the record's cluster is uncertain, `find_host` prefers the addresses from earlier runs.
        is_certain = bool(records_of_this_cluster(app, [record]))
        recorded_hosts = replace(hosts_of_record(app, record), is_from_this_cluster=is_certain)

    if match := topology.find_host(app, node, recorded_hosts):
        host, source = match
    elif from_via:
        (host,) = cluster.via_hosts  # `node` itself, as passed above
        source = "its name"
    else:
        api_error.remedy += "\nor pass --via HOST with a control plane node, or --here to use this machine"
        raise api_error
    say(f"{_describe_api_error(api_error)}: the address of {node} comes from {source}")
    app.machines.add_nodes([host])
    _refuse_other_cluster(cluster, node, _known_cas(app, record), say)


def _is_from_other_cluster(app: Connection, record: Record) -> bool:
    both_cas_are_known = bool(app.session.ca_sha256 and record.ca_sha256)
    return both_cas_are_known and not records_of_this_cluster(app, [record])


def _refuse_other_cluster(cluster: Topology, node: str, known_cas: Collection[str], say: Callable[[str], None]) -> None:
    """Raise if the host has none of these CAs. Warn if the CAs cannot be compared."""
    ca_file = f"{cluster.layout(node).pki}/ca.crt"
    result = cluster.app.host(node).run(["sha256sum", ca_file], timeout_s=30.0, repeatable=True)
    ca_sha256 = result.text.partition(" ")[0] if result.rc == 0 else ""
    if not ca_sha256 or not known_cas:
        say(f"{node}: cannot determine which cluster it belongs to")
    elif ca_sha256 not in known_cas:
        raise Refused(
            f"{node} has an unknown CA ({ca_sha256[:16]}…): it belongs to a different cluster, or the CA was replaced",
            remedy="choose another host with --via HOST, or use this machine with --here",
        )


# ---- snapshot records ------------------------------------------------------------------------------------------------


def hosts_of_record(app: Connection, record: Record) -> RecordedHosts:
    """Return the hosts of API servers and members at the time of a snapshot."""
    # Other sources may know more about a host, such as its boot ID, or that it is a kind container.
    return RecordedHosts(f"snapshot {record.name}", recorded_nodes(record, topology.known_hosts(app)))


def _newest_record(app: Connection, repository: Repository, say: Callable[[str], None]) -> Record | None:
    """Return the record of this cluster's newest snapshot that lists any hosts."""
    catalogues, failed = repository.catalogues()
    for url, err in failed:
        say(f"cannot read {url}: {err}")
    records = [copy.record for copy in all_copies(catalogues) if _lists_hosts(copy.record)]
    return max(records_of_this_cluster(app, records), key=lambda record: record.at, default=None)


def _lists_hosts(record: Record) -> bool:
    return bool(recorded_nodes(record, known={}))
