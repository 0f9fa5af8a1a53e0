"""Find the problems of a kubeadm control plane that its pods do not show: stray API servers, and outdated add-ons.

If a node loses etcd's data, its member can start a new, empty cluster. The API server on that node is still Ready, but
serves different data than the others. The API only gives hints of this; `with_strays` asks the members.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.status.overview import EtcdHealth, Overview
from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.kube.model import Node, Pod
from orchestrator.kube.versions import parse
from orchestrator.maintenance.kubeadm.components.addons import OutdatedAddons, outdated_addons
lazy from orchestrator.maintenance.etcd import status


def detached_api_servers(
    reader: ClusterReader, nodes: Sequence[Node], pods: Sequence[Pod], server_flags: Sequence[Mapping[str, str]]
) -> tuple[str, ...]:
    """Return the nodes whose API server is ready, but has not registered in this cluster's etcd.

    `pods` are the pods of the API servers, and `server_flags` their flags.
    """
    # Source: kube-apiserver, `reconcilers/lease.go`: each API server renews a key with its address in its own etcd. The
    # endpoints of the `kubernetes` Service are the keys that have not expired.
    advertised = {flags.get("--advertise-address") for flags in server_flags}
    by_lease = all(flags.get("--endpoint-reconciler-type", "lease") == "lease" for flags in server_flags)
    share_an_address = len(advertised) < len(server_flags)
    if len(server_flags) < 2 or share_an_address or not by_lease:
        return ()  # the endpoints cannot single out one API server
    try:
        registered = set(reader.api_server_addresses())
    except ApiForbidden, ApiNotFound:
        return ()
    if not advertised & registered:  # the endpoints use other addresses, so they prove nothing
        return ()
    unregistered = advertised - registered
    ready_nodes = {pod.node for pod in pods if pod.ready}
    detached = []
    for node in nodes:
        addresses = {each.address for each in node.addresses}
        if node.name in ready_nodes and addresses & unregistered:
            detached.append(node.name)
    return tuple(detached)


def looks_empty(overview: Overview, api_servers: Sequence[Pod]) -> bool:
    """Return whether the API server seems to run on a new, empty etcd, as after the loss of etcd's disk."""
    # A kubelet that restarts registers its node and its static pods again, but only kubeadm sets the node's role.
    if overview.applications or any(state.node.control_plane for state in overview.nodes):
        return False
    if api_servers:
        return True
    version = parse(overview.server_version)
    may_scale_to_zero = bool(version and version.vendor)  # a managed cluster
    return not overview.nodes and not may_scale_to_zero


def old_addons(reader: ClusterReader, overview: Overview) -> OutdatedAddons | None:
    """Return the outdated add-ons. They are upgraded last, so they only count once no control plane node is behind."""
    version = parse(overview.server_version)
    kubelets = [parse(state.node.kubelet_version) for state in overview.nodes if state.node.control_plane]
    if version is None or any(kubelet != version for kubelet in kubelets):
        return None
    return outdated_addons(reader, version)


def with_strays(app: Connection, overview: Overview, reachable: Sequence[str]) -> Overview:
    """Ask the etcd members on these hosts which cluster they serve, and add the strays: those of a different one."""
    names = [member.node for member in overview.etcd.members if member.pod and member.node in reachable]
    if len(names) < 2:  # nothing to compare
        return overview
    hosts, _ = status.read_hosts(app.read_client, names, all_may_be_off=True)
    strays = tuple(name for name, host in status.mark_strays(hosts).items() if host.is_stray)
    if not strays:
        return overview
    health = EtcdHealth.FAILING if overview.etcd.health is EtcdHealth.FAILING else EtcdHealth.DEGRADED
    return replace(overview, etcd=replace(overview.etcd, health=health, strays=strays))
