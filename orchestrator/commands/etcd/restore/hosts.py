"""Find the hosts of a restore, with or without the API, and refuse if a member's host is unknown.

A snapshot's record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import replace

from orchestrator import suggest
from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology
from orchestrator.commands.etcd.restore.origin import other_cluster
from orchestrator.engine.parallel import run_all
from orchestrator.errors import ApiError, BadUsage, HostError, HostUnreachable, OtherMachine, Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.backup_store.destinations.url import match_node_path
from orchestrator.maintenance.backup_store.records import Record
from orchestrator.maintenance.backups.offline_etcd import hosts_of_record
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.components.static_pod_steps import KUBE_COMPONENTS, ControlPlane
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import EtcdHost, parse_host
from orchestrator.maintenance.etcd.members import serves_reads_despite
from orchestrator.maintenance.etcd.queries import ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.findings import Finding
from orchestrator.maintenance.snapshot_format.snapshot import Snapshot
from orchestrator.transport.locate import destination_of, network_address

#: Makes the query also report manifests that were moved out of the kubelet's directory.
_INCLUDE_MOVED = "moved"


def read_hosts(
    app: Connection, verified: VerifiedSnapshot, skipped: Sequence[str], say: Callable[[str], None]
) -> tuple[Mapping[str, EtcdHost], bool]:
    """Return the API server and etcd hosts except those of --skip-node, and whether the API responds."""
    record = verified.record
    try:
        cluster = Topology(app, app.read_only.nodes())
    except ApiError as err:
        cluster = _discover_offline(app, verified, err)
        say(f"The API is down ({err}). Using the control plane nodes from {cluster.source}")
    api_answers = cluster.api_answers
    etcds.refuse_embedded(cluster.nodes)  # k3s and RKE2 manage their own datastore
    # With the API, hosts that are not nodes are looked up again below.
    control_planes = [node for node in cluster.nodes if node.control_plane] if api_answers else cluster.control_planes
    skippable = [node.name for node in control_planes]
    if api_answers:
        with contextlib.suppress(ApiError):  # no other run can continue without the API either
            app.check_not_locked()
    remaining = [name for name in skippable if name not in skipped]
    app.machines.add_nodes([node for node in control_planes if node.name in remaining])
    say(f"Checking {', '.join(remaining) or 'the API server and etcd hosts'}")
    hosts = run_all(remaining, lambda node: _read_host(app.reader, node))

    all_skipped = bool(skippable) and not remaining
    etcd_is_stacked = any(host.stacked for host in hosts.values())
    if not all_skipped and not etcd_is_stacked:
        hosts, more_skippable = _add_service_hosts(cluster, hosts, skipped)
        skippable += [*more_skippable, *_recorded_members_without_host(record, hosts)]
        skippable = list(dict.fromkeys(skippable))

    if api_answers:
        _check_skipped_names(skipped, skippable)
    if not hosts:
        raise Refused("no control plane node is left to restore on", remedy="rebuild one on a new machine with --onto")
    if not api_answers:
        if record:
            _refuse_later_members(hosts, skippable, record, skipped)
        else:
            _refuse_unknown_members(app.reader, hosts, skippable, verified.snapshot, skipped)
    return hosts, api_answers


def _member_names(hosts: Mapping[str, EtcdHost]) -> set[str]:
    return {host.member_name for host in hosts.values()}


def _peer_urls(hosts: Mapping[str, EtcdHost]) -> set[str]:
    return {url for host in hosts.values() for url in host.peer_urls}


def _recorded_members_without_host(record: Record | None, hosts: Mapping[str, EtcdHost]) -> list[str]:
    recorded = {member.name for member in record.members} if record else set()
    return sorted(recorded - _member_names(hosts))


def _discover_offline(app: Connection, verified: VerifiedSnapshot, err: ApiError) -> Topology:
    """Find the hosts without the API. Raise `err` if no control plane node is known."""
    if verified.record:
        return topology.only_recorded(app, err, hosts_of_record(app, verified.record))
    # The members in the snapshot are not used as addresses: without a record, it may belong to a different cluster.
    cluster = topology.discover_offline(app, err)
    if cluster.control_planes:
        return cluster
    if match := match_node_path(verified.location):
        return replace(topology.only_named(app, err, [match["node"]]), source="the snapshot's location")
    err.remedy += "\nif the API is down, copy the file to a control plane node, and restore NODE:/PATH"
    raise err


def _add_service_hosts(
    cluster: Topology, labelled: dict[str, EtcdHost], skipped: Sequence[str]
) -> tuple[dict[str, EtcdHost], Sequence[str]]:
    """Add the hosts without a control plane label. Also return the host and member names that --skip-node accepts."""
    hosts, unreachable = etcds.add_service_hosts(cluster, labelled, unreached={})
    if not hosts:
        raise etcds.no_control_plane(unreachable)
    for name in unreachable:
        if name in skipped:
            continue
        remedy = f"test the connection: {suggest.orchestrator('hosts check', name)}\n{skip_hint(name)}"
        raise HostUnreachable(f"{name} is unreachable: {unreachable[name]}", remedy=remedy)
    remaining = {name: host for name, host in hosts.items() if name not in skipped}
    return remaining, (*hosts, *unreachable, *members_without_host(cluster.app.reader, remaining))


def skip_hint(name: str) -> str:
    """Return how to restore without a host or member."""
    return f"if {name} is permanently gone, add --skip-node {name}"


def members_without_host(reader: ClusterReader, hosts: Mapping[str, EtcdHost]) -> dict[str, str]:
    """Return name -> peer URL of the members on none of these hosts. Without quorum, use --initial-cluster."""
    serving = [name for name, host in hosts.items() if host.status and serves_reads_despite(host.problem)]
    members = {member.label: member.peer_urls for member in read_members(reader, serving).members}
    if not members:
        members = {name: (url,) for host in hosts.values() for name, url in host.initial_cluster}
    urls = _peer_urls(hosts)
    names = _member_names(hosts)
    return {name: peers[0] for name, peers in members.items() if name not in names and not urls & set(peers)}


def _read_host(reader: ClusterReader, node: str) -> EtcdHost:
    try:
        return parse_host(node, reader.ask(node, ETCD_HOST, _INCLUDE_MOVED))
    except OtherMachine:  # a machine responds, so do not suggest --skip-node
        raise
    except HostError as err:
        err.remedy = f"{err.remedy}\n{skip_hint(node)}"
        raise


def control_plane(host: EtcdHost, location: tuple[str, str], *, api_serves: bool, is_stacked: bool) -> ControlPlane:
    """Return what the plan needs to know about a host. With a stacked etcd, every host has all components."""
    servers: tuple[str, ...] = KUBE_COMPONENTS
    api_server_is_service = API_SERVER in host.units
    has_no_api_server = not is_stacked and not host.api_server_etcd_urls
    if api_server_is_service or has_no_api_server:
        servers = tuple(name for name in KUBE_COMPONENTS if name in host.units)
    configured_data_dir = host.manifest.data_dir if host.manifest else host.data
    address, provider = location
    destination = destination_of(Node.at(host.node, address, provider))
    is_symlink = configured_data_dir != host.data
    return ControlPlane(
        name=host.node,
        member=host.member_name,
        peer=next(iter(host.peer_urls), ""),
        data=host.data,
        address=address or destination,  # `resume` finds hosts by the addresses in the steps
        provider=provider,
        api_serves=api_serves,
        components=("etcd", *servers) if host.has_etcd else servers,
        units=host.unit_args,
        link=configured_data_dir if is_symlink else "",
    )


def _check_skipped_names(skipped: Sequence[str], skippable: Sequence[str]) -> None:
    for name in skipped:
        if name not in skippable:
            raise BadUsage(
                f'invalid --skip-node "{name}": not a control plane node', remedy=f"use one of: {', '.join(skippable)}"
            )


def _refuse_later_members(
    hosts: Mapping[str, EtcdHost], skippable: Sequence[str], record: Record, skipped: Sequence[str]
) -> None:
    """Refuse if a member joined after the snapshot and the API cannot list it: it would keep its old data."""
    members = record.members
    names = {m.name for m in members} | _member_names(hosts)
    urls = {url for m in members for url in m.peer_urls} | _peer_urls(hosts)
    joined_later = {}
    for node, host in hosts.items():
        for name, url in host.initial_cluster:
            if name not in names and url not in urls:
                joined_later[name] = (node, url)
    _check_skipped_names(skipped, [*skippable, *joined_later])
    for name, (node, url) in joined_later.items():
        if name not in skipped:
            raise Refused(
                f"etcd member {name} ({url}) is listed in {hosts[node].settings} on {node}, but not in the snapshot's "
                "record, so it would keep its old data",
                remedy=f"use a snapshot from after it joined\n{skip_hint(name)}",
            )


def _refuse_unknown_members(
    reader: ClusterReader,
    hosts: Mapping[str, EtcdHost],
    skippable: Sequence[str],
    snapshot: Snapshot,
    skipped: Sequence[str],
) -> None:
    """Without the API and a record, refuse if etcd or the snapshot lists a member that is on none of the hosts."""
    names = _member_names(hosts)
    urls = _peer_urls(hosts)
    without_host = [m.name or m.id for m in snapshot.members if m.name not in names and not urls & set(m.peer_urls)]
    if len(without_host) == len(snapshot.members):  # a snapshot of a different cluster has its own check
        without_host = []
    without_host += members_without_host(reader, hosts)
    _check_skipped_names(skipped, [*skippable, *without_host])
    for name in without_host:
        if name not in skipped:
            raise Refused(
                f"the host of etcd member {name} is unknown while the API is down, so it would keep its old data",
                remedy=f"use a snapshot with a record: {suggest.orchestrator('etcd list')}\n{skip_hint(name)}",
            )


def foreign_host_findings(app: Connection, hosts: Mapping[str, EtcdHost]) -> Iterator[Finding]:
    """Check that the hosts belong to the kubeconfig's cluster. Without the API, they come from the snapshot."""
    if not app.session.ca_sha256:
        return
    # Behind a proxy, the kubeconfig has the proxy's CA. Then the saved node list shows that a host is the right one.
    saved = {(node.name, network_address(node)) for node in topology.saved_hosts(app).values()}
    addresses = {name: address for name, (address, _) in app.machines.locations().items()}
    for name, host in hosts.items():
        is_saved = name in addresses and (name, addresses[name]) in saved
        has_other_ca = host.ca_sha256 not in ("", app.session.ca_sha256)
        if has_other_ca and not is_saved:
            text = f"the host would be restored, but its CA differs from the kubeconfig's CA for {app.session.server}"
            yield other_cluster(name, text, "check --context and the snapshot")
