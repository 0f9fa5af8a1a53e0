"""Read the hosts and the member list of the etcd cluster in which a member is to be replaced.

A stray is an etcd that responds at a member's address, but serves a different cluster.
"""

from __future__ import annotations

import difflib
from collections.abc import Callable, Mapping, Sequence

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.topology import Topology
from orchestrator.commands.etcd.replace_member.hints import (
    REINSTALL_HINT,
    moved_manifest_hint,
    replace_machine_hint,
    status_or_restore_hint,
)
from orchestrator.commands.etcd.replace_member.state import ClusterState, data_directory_of, members_on
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd import status as etcds
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import first_responding_member_list
from orchestrator.maintenance.etcd.status import read_hosts
from orchestrator.messages import suggest


def read_all_hosts(
    app: Connection, nodes: tuple[Node, ...], say: Callable[[str], None]
) -> tuple[Mapping[str, EtcdHost], Mapping[str, str]]:
    """Return the API server and etcd hosts that respond, and the errors of those that are unreachable."""
    control_planes = [node.name for node in nodes if node.control_plane]
    say(f"Checking {', '.join(control_planes) or 'the API server and etcd hosts'}")
    topology = Topology(app, nodes)
    hosts, unreachable = read_hosts(app.reader, control_planes, all_may_be_off=True)
    return etcds.add_service_hosts(topology, hosts, unreachable)


def find_host(name: str, hosts: Mapping[str, EtcdHost], unreachable: Mapping[str, str]) -> str:
    """Return the host that has this name, or whose member has it."""
    control_planes = [*hosts, *unreachable]
    if not control_planes:
        raise etcds.no_control_plane_error(unreached={})
    if name in control_planes:
        return name
    for host in hosts.values():
        if host.service and host.member_name == name:
            return host.node
    close = difflib.get_close_matches(name, control_planes, n=1)
    hint = f"did you mean {close[0]}?" if close else f"use one of: {', '.join(control_planes)}"
    raise BadUsage(f'control plane node "{name}" not found', remedy=hint)


def read_and_check_state(
    reader: ClusterReader, node: str, hosts: Mapping[str, EtcdHost], unreachable: Mapping[str, str]
) -> ClusterState:
    """Read the member list, and find the members of `node` in it. Refuse if either is impossible."""
    etcd_is_service = any(host.service for host in hosts.values())
    if node in unreachable:
        remedy = REINSTALL_HINT if etcd_is_service else replace_machine_hint(node)
        raise Refused(f"{node} is unreachable: {unreachable[node]}", remedy=remedy)
    hosts = etcds.mark_strays(hosts)
    host = hosts[node]
    other_hosts = {name: other for name, other in hosts.items() if name != node}
    _check_member_setup(node, host, other_hosts, etcd_is_service=etcd_is_service)

    others_with_etcd = {name: other for name, other in other_hosts.items() if other.has_etcd}
    facts = _read_member_list(reader, host, others_with_etcd, unreachable, etcd_is_service=etcd_is_service)
    # A control plane node whose member was removed, and not yet replaced, does not count.
    other_member_hosts = {name: other for name, other in others_with_etcd.items() if members_on(other, facts)}
    return ClusterState(node, host, other_member_hosts, facts, target_members=members_on(host, facts))


def _check_member_setup(
    node: str, host: EtcdHost, other_hosts: Mapping[str, EtcdHost], *, etcd_is_service: bool
) -> None:
    """Refuse unless the node's member is a static pod or a systemd service, with known settings."""
    if etcd_is_service and not host.is_static_pod_or_service:
        others = ", ".join(name for name, other in other_hosts.items() if other.is_static_pod_or_service)
        what = "its etcd is not a systemd service" if host.has_etcd else "it has no etcd member"
        raise Refused(f"{node}: {what}", remedy=f"the members are on {others}: {suggest.orchestrator('etcd status')}")
    if not host.is_static_pod_or_service:
        where = (
            f"runs on other machines ({host.api_server_etcd_urls})"
            if host.uses_external_etcd
            else "is not a static pod there"
        )
        raise Refused(f"{node} has no etcd.yaml: etcd {where}", remedy=moved_manifest_hint(node))
    if not host.member_name or not host.peer_urls or not data_directory_of(host):
        raise Refused(
            f"{node}: etcd's name, peer URL or data directory is unknown",
            remedy=f"check {host.config_source} on {node}",
        )


def _read_member_list(
    reader: ClusterReader,
    host: EtcdHost,
    others_with_etcd: Mapping[str, EtcdHost],
    unreachable: Mapping[str, str],
    *,
    etcd_is_service: bool,
) -> EtcdFacts:
    """Ask the other hosts for the members. Refuse if none can list them, or a working member is out of reach."""
    reachable = (host, *others_with_etcd.values())
    _require_etcdctl(reachable)
    _, facts = first_responding_member_list(
        reader, [name for name, other in others_with_etcd.items() if not other.is_stray]
    )
    _refuse_unreachable_hosts(unreachable, reachable, facts, etcd_is_service=etcd_is_service)
    if not facts.members:
        raise Refused(
            "cannot list the etcd members: no other member responds, or quorum is lost",
            remedy=status_or_restore_hint(),
        )
    return facts


def _require_etcdctl(reachable: Sequence[EtcdHost]) -> None:
    for host in reachable:
        if host.service and "etcdctl" not in host.tools:
            raise Refused(f"{host.node} has no etcdctl, which a replacement needs", remedy=host.install_hint("etcdctl"))


def _refuse_unreachable_hosts(
    unreachable: Mapping[str, str], reachable: Sequence[EtcdHost], facts: EtcdFacts, *, etcd_is_service: bool
) -> None:
    """Refuse an unreachable host, unless its member is down too."""
    # A service's member may not be named after its host, so it is matched by its peer URL first.
    if etcd_is_service and _all_working_members_are_on(reachable, facts):
        return
    down_members = {m.name for m in facts.members if m.started and m.id not in facts.status_by_id}
    for name, error in unreachable.items():
        if name not in down_members:
            raise Refused(
                f"{name} is unreachable: {error}",
                remedy="the hosts of all working members must be reachable: "
                f"{suggest.orchestrator('hosts check', name)}",
            )


def _all_working_members_are_on(reachable: Sequence[EtcdHost], facts: EtcdFacts) -> bool:
    urls = {url for host in reachable for url in host.peer_urls}
    working = [member for member in facts.members if member.id in facts.status_by_id]
    return all(urls.intersection(member.peer_urls) for member in working)
