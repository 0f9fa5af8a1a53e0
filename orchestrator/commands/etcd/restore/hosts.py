"""Find the hosts of a restore, with or without the API, and the members whose host is unknown.

A snapshot's record is the .json file next to it, which describes its cluster. A service host runs etcd or an API
server as a systemd service, and need not be a Node.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster import topology
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology
from orchestrator.commands.etcd.checks import UNKNOWN_HOST
from orchestrator.commands.etcd.restore.origin import OTHER_CLUSTER
from orchestrator.engine.parallel import run_all
from orchestrator.errors import ApiError, BadUsage, HostError, HostUnreachable, OtherMachine, Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.backups.offline_etcd import hosts_of_record
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.backups.store.destinations.url import match_node_path
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import EtcdHost, parse_host
from orchestrator.maintenance.etcd.members import serves_reads_despite
from orchestrator.maintenance.etcd.queries import ETCD_HOST
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.components.static_pod_steps import KUBE_COMPONENTS, ControlPlane
from orchestrator.maintenance.preflight import CLUSTER, Finding
from orchestrator.messages import suggest
from orchestrator.transport.locate import destination_of, network_address

#: Makes the query also report manifests that were moved out of the kubelet's directory.
_INCLUDE_MOVED = "moved"


@dataclass(frozen=True, slots=True)
class RestoreHosts:
    """The API server and etcd hosts that take part in a restore."""

    hosts: Mapping[str, EtcdHost]
    is_api_up: bool
    missing_members: tuple[Finding, ...] = ()  # while the API is down: one for each member that is on none of them


@dataclass(frozen=True, slots=True)
class _FoundHosts:
    hosts: Mapping[str, EtcdHost]  # without the skipped ones
    skippable: Sequence[str]  # the names of hosts and members that --skip-node accepts


def read_hosts(
    app: Connection, verified: VerifiedSnapshot, skipped: Sequence[str], say: Callable[[str], None]
) -> RestoreHosts:
    """Return the API server and etcd hosts except those of --skip-node, and whether the API responds."""
    cluster = _discover(app, verified, say)
    etcds.refuse_embedded(cluster.nodes)  # k3s and RKE2 manage their own datastore
    if cluster.api_answers:
        return _read_hosts_with_api(cluster, verified, skipped, say)
    return _read_hosts_without_api(cluster, verified, skipped, say)


def _read_hosts_with_api(
    cluster: Topology, verified: VerifiedSnapshot, skipped: Sequence[str], say: Callable[[str], None]
) -> RestoreHosts:
    with contextlib.suppress(ApiError):  # no other run can continue without the API either
        cluster.app.check_not_locked()
    # `cluster.control_planes` would include hosts that are not Nodes. Those are found later, as service hosts.
    control_plane_nodes = [node for node in cluster.nodes if node.control_plane]
    found = _read_unskipped_hosts(cluster, control_plane_nodes, verified.record, skipped, say)
    _check_skipped_names(skipped, found.skippable)
    _require_a_host(found)
    return RestoreHosts(found.hosts, is_api_up=True)


def _read_hosts_without_api(
    cluster: Topology, verified: VerifiedSnapshot, skipped: Sequence[str], say: Callable[[str], None]
) -> RestoreHosts:
    """Read the known hosts. There may be more, so each member must be on one of them, or be skipped."""
    found = _read_unskipped_hosts(cluster, cluster.control_planes, verified.record, skipped, say)
    _require_a_host(found)
    if verified.record:
        missing = _members_that_joined_later(found.hosts, verified.record)
    else:
        missing = _members_on_unknown_hosts(cluster.app.reader, found.hosts, verified.snapshot)
    _check_skipped_names(skipped, [*found.skippable, *(member.name for member in missing)])
    return RestoreHosts(found.hosts, is_api_up=False, missing_members=tuple(_missing_member_findings(missing, skipped)))


def _discover(app: Connection, verified: VerifiedSnapshot, say: Callable[[str], None]) -> Topology:
    try:
        return Topology(app, app.read_client.nodes())
    except ApiError as err:
        cluster = _discover_offline(app, verified, err)
        say(f"The API is down ({err}). Using the control plane nodes from {cluster.source}")
        return cluster


def _discover_offline(app: Connection, verified: VerifiedSnapshot, err: ApiError) -> Topology:
    """Find the hosts without the API. Raise `err` if no control plane node is known."""
    if verified.record:
        return topology.only_recorded(app, err, hosts_of_record(app, verified.record))
    # The members in the snapshot are not used as addresses: without a record, it may belong to a different cluster.
    cluster = topology.discover_offline(app, err)
    if cluster.control_planes:
        return cluster
    if match := match_node_path(verified.location):
        return replace(topology.start_offline_session(app, err, [match["node"]]), source="the snapshot's location")
    err.remedy += "\nif the API is down, copy the file to a control plane node, and restore NODE:/PATH"
    raise err


def _read_unskipped_hosts(
    cluster: Topology,
    control_planes: Sequence[Node],
    record: Record | None,
    skipped: Sequence[str],
    say: Callable[[str], None],
) -> _FoundHosts:
    """Read the control plane nodes that are not skipped. Unless etcd is stacked on them, add the service hosts."""
    app = cluster.app
    control_plane_names = [node.name for node in control_planes]
    unskipped = [name for name in control_plane_names if name not in skipped]
    app.machines.add_nodes([node for node in control_planes if node.name in unskipped])
    say(f"Checking {', '.join(unskipped) or 'the API server and etcd hosts'}")
    hosts = run_all(unskipped, lambda node: _read_host(app.reader, node))

    all_skipped = bool(control_planes) and not unskipped
    etcd_is_stacked = any(host.stacked for host in hosts.values())
    if all_skipped or etcd_is_stacked:
        return _FoundHosts(hosts, skippable=control_plane_names)

    reached, unreachable = etcds.add_service_hosts(cluster, hosts, unreached={})
    if not reached:
        raise etcds.no_control_plane_error(unreachable)
    _refuse_unreachable_hosts(unreachable, skipped)
    hosts = {name: host for name, host in reached.items() if name not in skipped}
    # A member whose host is unknown can only be skipped by its member name.
    hostless_members = [*members_without_host(app.reader, hosts), *_recorded_members_without_host(record, hosts)]
    skippable = [*control_plane_names, *reached, *unreachable, *hostless_members]
    return _FoundHosts(hosts, skippable=list(dict.fromkeys(skippable)))


def _refuse_unreachable_hosts(unreachable: Mapping[str, object], skipped: Sequence[str]) -> None:
    for name, why in unreachable.items():
        if name not in skipped:
            remedy = f"test the connection: {suggest.orchestrator('hosts check', name)}\n{skip_hint(name)}"
            raise HostUnreachable(f"{name} is unreachable: {why}", remedy=remedy)


def _require_a_host(found: _FoundHosts) -> None:
    if not found.hosts:
        raise Refused("no control plane node is left to restore on", remedy="rebuild one on a new machine with --onto")


def _member_names(hosts: Mapping[str, EtcdHost]) -> set[str]:
    return {host.member_name for host in hosts.values()}


def _has_host(member_name: str, peer_urls: Iterable[str], hosts: Mapping[str, EtcdHost]) -> bool:
    """Return whether one of the hosts has this member, judging by its name or its address."""
    urls_of_hosts = {url for host in hosts.values() for url in host.peer_urls}
    return member_name in _member_names(hosts) or any(url in urls_of_hosts for url in peer_urls)


def _recorded_members_without_host(record: Record | None, hosts: Mapping[str, EtcdHost]) -> list[str]:
    recorded = {member.name for member in record.members} if record else set()
    return sorted(recorded - _member_names(hosts))


def skip_hint(name: str) -> str:
    """Return how to restore without a host or member."""
    return f"if {name} is permanently gone, add --skip-node {name}"


def members_without_host(reader: ClusterReader, hosts: Mapping[str, EtcdHost]) -> dict[str, str]:
    """Return name -> peer URL of the members on none of these hosts. Without quorum, use --initial-cluster."""
    serving = [name for name, host in hosts.items() if _can_list_members(host)]
    members = {member.label: member.peer_urls for member in read_members(reader, serving).members}
    if not members:
        members = {name: (url,) for host in hosts.values() for name, url in host.initial_cluster}
    return {name: peers[0] for name, peers in members.items() if not _has_host(name, peers, hosts)}


def _can_list_members(host: EtcdHost) -> bool:
    """Return whether the host's member responds, and is healthy or only has an alarm."""
    return host.status is not None and serves_reads_despite(host.problem)


def _read_host(reader: ClusterReader, node: str) -> EtcdHost:
    try:
        return parse_host(node, reader.ask(node, ETCD_HOST, _INCLUDE_MOVED))
    except OtherMachine:  # a machine responds, so do not suggest --skip-node
        raise
    except HostError as err:
        err.remedy = f"{err.remedy}\n{skip_hint(node)}"
        raise


def describe_control_plane(
    host: EtcdHost, address_and_provider: tuple[str, str], *, api_server_up: bool, is_stacked: bool
) -> ControlPlane:
    """Return what the plan needs to know about a host."""
    kube_components = _kube_components(host, is_stacked=is_stacked)
    configured_data_dir = host.manifest.data_dir if host.manifest else host.data_path
    address, provider = address_and_provider
    if not address:  # the host may be known only by an SSH destination, which its provider ID contains
        address = destination_of(Node.at(host.node, "", provider))
    is_symlink = configured_data_dir != host.data_path
    return ControlPlane(
        name=host.node,
        member=host.member_name,
        peer_url=next(iter(host.peer_urls), ""),
        data_dir=host.data_path,
        address=address,  # `resume` finds hosts by the addresses in the steps
        provider_id=provider,
        api_server_up=api_server_up,
        components=("etcd", *kube_components) if host.has_etcd else kube_components,
        units=host.unit_args,
        data_dir_symlink=configured_data_dir if is_symlink else "",
    )


def _kube_components(host: EtcdHost, *, is_stacked: bool) -> tuple[str, ...]:
    """Return which of the API server, the controller manager and the scheduler the host has."""
    has_api_server = is_stacked or bool(host.api_server_etcd_urls)
    uses_static_pods = has_api_server and API_SERVER not in host.units
    if uses_static_pods:
        return KUBE_COMPONENTS
    return tuple(name for name in KUBE_COMPONENTS if name in host.units)  # none on a host that only has etcd


def _check_skipped_names(skipped: Sequence[str], skippable: Sequence[str]) -> None:
    for name in skipped:
        if name not in skippable:
            raise BadUsage(
                f'invalid --skip-node "{name}": not a control plane node', remedy=f"use one of: {', '.join(skippable)}"
            )


@dataclass(frozen=True, slots=True)
class _MissingMember:
    """A member that is on none of the hosts, so that the restore would not reach it."""

    name: str
    why: str
    remedy: str


def _missing_member_findings(missing: Iterable[_MissingMember], skipped: Sequence[str]) -> Iterator[Finding]:
    for member in missing:
        if member.name not in skipped:
            text = f"{member.why}, so it would keep its old data"
            yield UNKNOWN_HOST.finding(CLUSTER, text, f"{member.remedy}\n{skip_hint(member.name)}")


def _members_that_joined_later(hosts: Mapping[str, EtcdHost], record: Record) -> list[_MissingMember]:
    """Return the members that only appear in a host's --initial-cluster."""
    missing = {}
    for node, host in hosts.items():
        for name, url in host.initial_cluster:
            is_recorded = any(name == member.name or url in member.peer_urls for member in record.members)
            if is_recorded or _has_host(name, [url], hosts):
                continue
            source = f"{host.config_source} on {node}"
            why = f"etcd member {name} ({url}) is listed in {source}, but not in the snapshot's record"
            missing[name] = _MissingMember(name, why, remedy="use a snapshot from after it joined")
    return list(missing.values())


def _members_on_unknown_hosts(
    reader: ClusterReader, hosts: Mapping[str, EtcdHost], snapshot: Snapshot
) -> list[_MissingMember]:
    """Return the members that the snapshot or etcd lists, but that are on none of the hosts."""
    snapshot_members_without_host = [m for m in snapshot.members if not _has_host(m.name, m.peer_urls, hosts)]
    some_member_has_host = len(snapshot_members_without_host) < len(snapshot.members)
    names: list[str] = []
    # If no member matches, the snapshot is from another cluster. `origin_findings` reports that instead.
    if some_member_has_host:
        names += [member.name or member.id for member in snapshot_members_without_host]
    names += members_without_host(reader, hosts).keys()
    remedy = f"use a snapshot with a record: {suggest.orchestrator('etcd list')}"
    return [
        _MissingMember(name, f"the host of etcd member {name} is unknown while the API is down", remedy)
        for name in names
    ]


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
            yield OTHER_CLUSTER.finding(name, text, "check --context and the snapshot")
