"""Find the problems of a kubeadm control plane that its pods do not show: stray API servers, and outdated add-ons."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.status.overview import EtcdHealth, Overview
from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.kube.model import Node, Pod
from orchestrator.kube.versions import parse
from orchestrator.maintenance.components.addons import OutdatedAddons, outdated_addons


def detached_api_servers(
    reader: ClusterReader, nodes: Sequence[Node], pods: Sequence[Pod], settings: Sequence[Mapping[str, str]]
) -> tuple[str, ...]:
    """Return the nodes whose API server is ready, but has not registered in this cluster's etcd.

    `pods` are the pods of the API servers, and `settings` their flags.
    """
    # Source: kube-apiserver, `reconcilers/lease.go`: each API server renews a key with its address in its own etcd. The
    # endpoints of the `kubernetes` Service are the keys that have not expired.
    advertised = {flags.get("--advertise-address") for flags in settings}
    by_lease = all(flags.get("--endpoint-reconciler-type", "lease") == "lease" for flags in settings)
    if len(settings) < 2 or len(advertised) < len(settings) or not by_lease:
        return ()
    try:
        registered = set(reader.api_server_addresses())
    except (ApiForbidden, ApiNotFound):
        return ()
    if not advertised & registered:
        return ()
    missing, ready = advertised - registered, {pod.node for pod in pods if pod.ready}
    return tuple(n.name for n in nodes if n.name in ready and any(each.address in missing for each in n.addresses))


def looks_empty(seen: Overview, api_servers: Sequence[Pod]) -> bool:
    """Return whether the API server has no more than it would have on a new etcd, as after the loss of its disk."""
    # A kubelet that restarts registers its node and its static pods again, but only kubeadm sets the node's role.
    if seen.applications or any(state.node.control_plane for state in seen.nodes):
        return False
    version = parse(seen.server_version)
    may_scale_to_zero = bool(version and version.vendor)
    return bool(api_servers) or not (seen.nodes or may_scale_to_zero)


def old_addons(reader: ClusterReader, seen: Overview) -> OutdatedAddons | None:
    """Return the outdated add-ons. They are upgraded last, so they only count once no control plane node is behind."""
    version = parse(seen.server_version)
    kubelets = [parse(state.node.kubelet_version) for state in seen.nodes if state.node.control_plane]
    if version is None or any(kubelet != version for kubelet in kubelets):
        return None
    return outdated_addons(reader, version)


def with_strays(app: Connection, seen: Overview, answering: Sequence[str]) -> Overview:
    """Ask the etcd members on these hosts which cluster they serve."""
    names = [member.node for member in seen.etcd.members if member.pod and member.node in answering]
    if len(names) < 2:
        return seen
    from orchestrator.maintenance.etcd import members, status  # noqa: PLC0415  slow, and only needed with --hosts

    hosts, _ = status.read_hosts(app.read_only, names, all_may_be_off=True)
    strays = tuple(name for name, host in status.mark_strays(hosts).items() if host.health == members.STRAY)
    if not strays:
        return seen
    health = EtcdHealth.FAILING if seen.etcd.health is EtcdHealth.FAILING else EtcdHealth.DEGRADED
    return replace(seen, etcd=replace(seen.etcd, health=health, strays=strays))
