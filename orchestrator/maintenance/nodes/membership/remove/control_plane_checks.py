"""Check that the API and etcd keep working without the control plane nodes that are removed."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from urllib.parse import urlsplit

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import control_plane_endpoint
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.member_changes import refuse_own_api_server
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, quorum
from orchestrator.maintenance.etcd.membership import why_removal_loses_quorum
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.nodes.membership.remove.steps import SERVER, check_api_servers, repair_api_hint
from orchestrator.messages import suggest
from orchestrator.output.text import count


def refuse_api_loss(
    app: Connection, removed_control_planes: Sequence[Node], remaining: Sequence[Node], say: Callable[[str], None]
) -> None:
    """Refuse if the cluster, this command or a kubelet depends on an API server that would be removed."""
    remaining_control_planes = [node.name for node in remaining if node.control_plane]
    if not remaining_control_planes:
        named = ", ".join(node.name for node in removed_control_planes)
        raise Refused(
            f"{named}: no control plane node would be left",
            remedy=f"add another one first: {suggest.orchestrator('node add HOST --role control-plane')}",
        )
    endpoint = control_plane_endpoint(app.reader.kubeadm_configuration())
    for node in removed_control_planes:
        refuse_own_api_server(app, node, "which would be removed")
        if endpoint in (node.name, *(a.address for a in node.addresses)):
            raise Refused(
                f"all nodes reach the API at {endpoint}, which is {node.name} (controlPlaneEndpoint)",
                remedy="move that address to another control plane node or a load balancer first",
            )
    say(f"Checking {', '.join(remaining_control_planes)}, and which API server each kubelet uses")
    _refuse_api_servers_in_use(app.reader, removed_control_planes, [node.name for node in remaining])


def _refuse_api_servers_in_use(reader: ClusterReader, control_planes: Sequence[Node], remaining: Sequence[str]) -> None:
    """Refuse if remaining kubelets use one of these API servers: a kubelet keeps the address that it joined with."""
    answers = attempt_all(remaining, lambda name: sections(reader.ask(name, SERVER)).text("server").strip())
    servers = {answer.item: urlsplit(answer.value).hostname for answer in answers if answer.value}
    for control_plane in control_planes:
        addresses = {control_plane.name, *(address.address for address in control_plane.addresses)}
        if users := [name for name, server in servers.items() if server in addresses]:
            raise Refused(
                f"{count(len(users), 'kubelet')} would lose the API, because /etc/kubernetes/kubelet.conf points to "
                f"{control_plane.name} on {', '.join(users[:5])}",
                remedy=f'follow "Shared address" in `{suggest.orchestrator("help nodes")}`',
            )


def refuse_virtual_ip_loss(address: ApiAddress | None, removed: Sequence[str]) -> None:
    """Refuse if no remaining node could hold the API's virtual IP."""
    if address is None:
        return
    # The nodes that have the address now, and those to which kube-vip or keepalived could move it.
    candidates = dict.fromkeys((*address.holders, *address.manager_by_node))
    unmanaged = [node for node in address.holders if node in removed and node not in address.manager_by_node]
    if unmanaged:
        raise Refused(
            f"{unmanaged[0]} holds the API's address {address.address}, and neither kube-vip nor keepalived moves it",
            remedy="move that address to another control plane node or a load balancer first",
        )
    if any(node not in removed for node in candidates):
        return
    manager = next(iter(address.manager_by_node.values()))
    raise Refused(
        f"no remaining node could hold the API's address {address.address}: "
        f"{manager} only runs on {', '.join(candidates)}",
        remedy=f"first set up {manager} for that address on a control plane node that stays",
    )


def read_remaining_members(reader: ClusterReader, names: Sequence[str]) -> EtcdFacts:
    """Read etcd's members from the remaining control plane nodes. One of them needs a working API server."""
    servers = check_api_servers(reader, names)
    if servers.problem:
        raise Refused(servers.problem, remedy=repair_api_hint())
    facts = read_members(reader, servers.reachable_hosts)
    if facts.stacked and not facts.members:
        raise Refused(
            "cannot list the etcd members: none responds on the remaining control plane nodes, or quorum is lost",
            remedy=suggest.orchestrator("etcd status"),
        )
    return facts


def members_to_remove(etcd: EtcdFacts, nodes: Sequence[Node]) -> dict[str, list[Member]]:
    """Return the etcd members of each node. Refuse if removing them in turn would cost etcd its quorum."""
    members_by_node = {}
    removed_ids = []
    for node in nodes:
        members = [member for member in etcd.members if _is_member_of(member, node)]
        removed_ids += [member.hex_id for member in members]
        if members and (why := why_removal_loses_quorum(etcd, removed_ids)):
            raise Refused(
                f"{node.name} cannot leave etcd: {why}", remedy=f"fix etcd first: {suggest.orchestrator('etcd status')}"
            )
        members_by_node[node.name] = members
    return members_by_node


def _is_member_of(member: Member, node: Node) -> bool:
    """Return whether a member is the node's. A learner has no name before it starts."""
    # Source: kubeadm 1.37, `GetEtcdPodSpec`: the name of a member is that of its node.
    addresses = {address.address for address in node.addresses}
    return member.name == node.name or any(urlsplit(url).hostname in addresses for url in member.peer_urls)


def fault_tolerance_warnings(etcd: EtcdFacts, removed_by_node: Mapping[str, Sequence[Member]]) -> list[str]:
    """Warn if etcd will not survive the loss of a member."""
    removed_ids = {member.id for members in removed_by_node.values() for member in members}
    if not removed_ids:
        return []
    voters = [member.label for member in etcd.members if not member.learner and member.id not in removed_ids]
    if len(voters) - 1 >= quorum(len(voters)):
        return []
    return [f"etcd will have {count(len(voters), 'member')} ({', '.join(voters)}): if one fails, the API goes down"]
