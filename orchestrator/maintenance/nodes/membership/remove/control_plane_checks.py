"""Check that the API and etcd keep working without the control plane nodes that are removed."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from urllib.parse import urlsplit

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import control_plane_endpoint
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd.checks import ETCD_HEALTH, ETCD_QUORUM
from orchestrator.maintenance.etcd.member_changes import own_api_server_findings
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, quorum
from orchestrator.maintenance.etcd.membership import why_removal_loses_quorum
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.nodes.membership.remove.steps import SERVER
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.output.text import count

NO_API_SERVER_LEFT = Check(
    "NoApiServerLeft", Severity.FORBIDDEN, "no working API server would be left without the removed nodes"
)
API_ADDRESS_IN_USE = Check(
    "ApiAddressInUse",
    Severity.FORBIDDEN,
    "the control plane endpoint, its virtual IP or a kubelet depends on a control plane node that would be removed",
)
_MOVE_ADDRESS_HINT = "move that address to another control plane node or a load balancer first"


def api_client_findings(
    app: Connection, removed_control_planes: Sequence[Node], remaining: Sequence[Node], say: Callable[[str], None]
) -> Iterator[Finding]:
    """Report it if the cluster, this command or a kubelet depends on an API server that would be removed."""
    endpoint = control_plane_endpoint(app.reader.kubeadm_configuration())
    not_the_endpoint = []  # that kubelets use the endpoint goes without saying
    for node in removed_control_planes:
        yield from own_api_server_findings(app, node, "which would be removed")
        if endpoint in (node.name, *(a.address for a in node.addresses)):
            text = f"all nodes reach the API at {endpoint}, which is this node (controlPlaneEndpoint)"
            yield API_ADDRESS_IN_USE.finding(node.name, text, _MOVE_ADDRESS_HINT)
        else:
            not_the_endpoint.append(node)
    remaining_control_planes = [node.name for node in remaining if node.control_plane]
    say(f"Checking {', '.join(remaining_control_planes)}, and which API server each kubelet uses")
    if not_the_endpoint:
        yield from _api_servers_in_use(app.reader, not_the_endpoint, [node.name for node in remaining])


def _api_servers_in_use(
    reader: ClusterReader, control_planes: Sequence[Node], remaining: Sequence[str]
) -> Iterator[Finding]:
    """Report the API servers that remaining kubelets use: a kubelet keeps the address that it joined with."""
    answers = attempt_all(remaining, lambda name: sections(reader.ask(name, SERVER)).text("server").strip())
    servers = {answer.item: urlsplit(answer.value).hostname for answer in answers if answer.value}
    for control_plane in control_planes:
        addresses = {control_plane.name, *(address.address for address in control_plane.addresses)}
        if users := [name for name, server in servers.items() if server in addresses]:
            yield API_ADDRESS_IN_USE.finding(
                control_plane.name,
                f"{count(len(users), 'kubelet')} would lose the API, because /etc/kubernetes/kubelet.conf points to "
                f"{control_plane.name} on {', '.join(users[:5])}",
                remedy=f"follow `{suggest.orchestrator('help api-address')}`",
            )


def virtual_ip_findings(address: ApiAddress | None, removed: Sequence[str]) -> Iterator[Finding]:
    """Report it if no remaining node could hold the API's virtual IP."""
    if address is None:
        return
    # The nodes that have the address now, and those to which kube-vip or keepalived could move it.
    candidates = dict.fromkeys((*address.holders, *address.manager_by_node))
    unmanaged = [node for node in address.holders if node in removed and node not in address.manager_by_node]
    if unmanaged:
        text = f"it holds the API's address {address.address}, and neither kube-vip nor keepalived moves it"
        yield API_ADDRESS_IN_USE.finding(unmanaged[0], text, _MOVE_ADDRESS_HINT)
    elif all(node in removed for node in candidates):
        manager = next(iter(address.manager_by_node.values()))
        yield API_ADDRESS_IN_USE.finding(
            CLUSTER,
            f"no remaining node could hold the API's address {address.address}: "
            f"{manager} only runs on {', '.join(candidates)}",
            f"first set up {manager} for that address on a control plane node that stays",
        )


def members_to_remove(etcd: EtcdFacts, nodes: Sequence[Node]) -> dict[str, list[Member]]:
    """Return the etcd members of each node."""
    return {node.name: [member for member in etcd.members if _is_member_of(member, node)] for node in nodes}


def etcd_findings(etcd: EtcdFacts, members_by_node: Mapping[str, Sequence[Member]]) -> Iterator[Finding]:
    """Report the first node whose removal would cost etcd its quorum, if the nodes are removed in turn."""
    status = suggest.orchestrator("etcd status")
    if etcd.stacked and not etcd.members:
        text = "cannot list the etcd members: none responds on the remaining control plane nodes, or quorum is lost"
        yield ETCD_HEALTH.finding(CLUSTER, text, status, severity=Severity.FORBIDDEN)
    removed_ids = []
    for node, members in members_by_node.items():
        removed_ids += [member.hex_id for member in members]
        if members and (why := why_removal_loses_quorum(etcd, removed_ids)):
            remedy = f"fix etcd first: {status}"
            yield ETCD_QUORUM.finding(node, f"cannot leave etcd: {why}", remedy, severity=Severity.FORBIDDEN)
            return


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
