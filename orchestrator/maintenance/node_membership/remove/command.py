"""Prepare `node remove`: check that the cluster works without the nodes, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, replace
from urllib.parse import urlsplit

from orchestrator import suggest
from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.kubeadm import control_plane_endpoint
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine import runs
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import HostUnreachable, Refused
from orchestrator.kube.model import Node, Pod
from orchestrator.maintenance.api_address import output as api_address
from orchestrator.maintenance.api_address.facts import ApiAddress
from orchestrator.maintenance.api_address.steps import DisableKeepalived
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.drain_rules.fencing import out_of_service, pods_evicted_by_taint
from orchestrator.maintenance.drain_rules.params import AT_RISK, DrainParams
from orchestrator.maintenance.drain_rules.placement import why_no_node
from orchestrator.maintenance.etcd.member_changes import refuse_own_api_server
from orchestrator.maintenance.etcd.members import EtcdFacts, Member, quorum
from orchestrator.maintenance.etcd.membership import why_removal_loses_quorum
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.findings import Finding
from orchestrator.maintenance.forecast.facts import NodeStage, Verdict
from orchestrator.maintenance.forecast.plan import drain_stages
from orchestrator.maintenance.forecast.survey import read_nodes, survey
from orchestrator.maintenance.node_membership.distribution import refuse_rancher
from orchestrator.maintenance.node_membership.remove import plan as planner
from orchestrator.maintenance.node_membership.remove.plan import RemoveRequest, RemoveTarget
from orchestrator.maintenance.node_membership.remove.replicas import forecast_replicas
from orchestrator.maintenance.node_membership.remove.site_files import find_site_files
from orchestrator.maintenance.node_membership.remove.steps import (
    LEFTOVERS,
    SERVER,
    DeleteSiteFiles,
    LeaveEtcd,
    ResetHost,
    check_api_servers,
    repair_api_hint,
)
from orchestrator.maintenance.rolling import safeguards
from orchestrator.output.text import count

#: The name for --accept that removes a node whose host is down.
UNREACHABLE = "NodeUnreachable"


@dataclass(frozen=True, slots=True)
class PreparedRemoval:
    """The plan, and what the operator should know before confirming it."""

    plan: Plan
    warnings: tuple[str, ...]
    findings: tuple[Finding, ...] = ()


def prepare(
    app: Connection, names: Sequence[str], request: RemoveRequest, say: Callable[[str], None], *, unreachable: bool
) -> PreparedRemoval:
    """Run all safety checks, and build the plan.

    `unreachable` is for nodes whose hosts are down: only their etcd members and Node objects are removed.
    """
    reader = app.reader
    nodes = reader.nodes()
    refuse_rancher(nodes)
    app.machines.add_nodes(nodes)
    removed = [node for node in nodes if node.name in names]
    staying = [node for node in nodes if node.name not in names]
    removed_control_planes = [node for node in removed if node.control_plane]
    remaining_control_planes = [node.name for node in staying if node.control_plane]
    warnings: list[str] = []
    targets = {name: RemoveTarget(name, reachable=not unreachable) for name in names}

    if removed_control_planes:
        _refuse_api_loss(app, removed_control_planes, staying, say)
        etcd = _read_remaining_members(reader, remaining_control_planes)
        members_by_node = _members_to_remove(etcd, removed_control_planes)
        warnings += _fault_tolerance_warnings(etcd, members_by_node)
        targets |= {name: _with_members(targets[name], members) for name, members in members_by_node.items()}

    say(f"Checking {', '.join(names)}")
    for node in removed:
        if unreachable:
            _require_host_down(reader, node)
            _refuse_unfenced(reader, node)
        else:
            _require_resettable_host(reader, node.name)
            _refuse_unschedulable_pods(reader, node, staying, request, app.clock.wall())

    if removed_control_planes and not unreachable:
        address = find_address(reader, [node.name for node in nodes if node.control_plane], app.session.server)
        _refuse_last_holder(address, names)
        warnings += api_address.describe(address, names)
        request = replace(request, api_address=address)
        for node in removed_control_planes:
            files, file_warnings = find_site_files(reader, node.name, remaining_control_planes)
            targets[node.name] = replace(targets[node.name], files=files)
            warnings += file_warnings

    replicas = forecast_replicas(reader, request.safeguards.checks, names)
    warnings += replicas.warnings
    # Storage may stay degraded after the last removal, so the run must not wait for these checks then.
    last = names[-1]
    targets[last] = replace(targets[last], failing_checks=replicas.failing_checks)

    plan = planner.remove(runs.plan_name(planner.KIND, app.clock.wall()), [targets[name] for name in names], request)
    return PreparedRemoval(plan, tuple(warnings), replicas.findings)


def summary(plan: Plan, cluster: str) -> str:
    """Return the text above the confirmation. It lists every node, because a selector may have chosen them."""
    nodes = plan.nodes()
    resets_hosts = any(plan.steps_of(ResetHost.Params))  # false only if the hosts were accepted as unreachable
    steps = _step_descriptions(plan, resets_hosts=resets_hosts)
    accepted = [] if resets_hosts else [UNREACHABLE]
    if drain := next(plan.steps_of(DrainParams), None):  # all drains have the same flags
        accepted += [f"{AT_RISK}={subject}" for subject in drain.params.accepted_risks]
    lines = [f"Cluster {cluster}: permanently remove {', '.join(nodes)}"]
    if len(nodes) > 1:
        lines.append(f"For each of the {len(nodes)} nodes, one at a time:")
    lines += [f"  {number}. {step}" for number, step in enumerate(steps, start=1)]
    lines += [f"{label}: {text}" for label, text in safeguards.describe(plan).items()]
    if accepted:
        lines.append(f"Accepted: {', '.join(accepted)}")
    return "\n".join([*lines, "This cannot be undone.", ""])


def _step_descriptions(plan: Plan, *, resets_hosts: bool) -> list[str]:
    control_plane_steps = []
    if members := [step.node for step in plan.steps_of(LeaveEtcd.Params)]:
        control_plane_steps.append(f"Remove its etcd member ({', '.join(members)})")
    if disabled := [step.node for step in plan.steps_of(DisableKeepalived.Params)]:
        control_plane_steps.append(f"Disable keepalived ({', '.join(disabled)})")
    if not resets_hosts:
        return [*control_plane_steps, "Delete the Node object and its pods; the host is not reset"]

    steps = ["Drain the node", *control_plane_steps, "Clean the host with kubeadm reset"]
    files = dict.fromkeys(path for step in plan.steps_of(DeleteSiteFiles.Params) for path in step.params.files)
    if files:
        indent = " " * len("  1. ")
        file_lines = "\n".join(indent + path for path in files)
        steps.append(f"Delete these files, which a remaining node also has:\n{file_lines}")
    return [*steps, "Delete the Node object"]


# ---- control plane nodes --------------------------------------------------------------------------------------------


def _refuse_api_loss(
    app: Connection, removed_control_planes: Sequence[Node], staying: Sequence[Node], say: Callable[[str], None]
) -> None:
    """Refuse if the cluster, this command or a kubelet depends on an API server that would be removed."""
    remaining_control_planes = [node.name for node in staying if node.control_plane]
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
    _refuse_api_servers_in_use(app.reader, removed_control_planes, [node.name for node in staying])


def _members_to_remove(etcd: EtcdFacts, nodes: Sequence[Node]) -> dict[str, list[Member]]:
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


def _with_members(target: RemoveTarget, members: Sequence[Member]) -> RemoveTarget:
    return replace(
        target,
        member=target.name if members else "",
        peers=tuple(url for member in members for url in member.peer_urls),
        member_ids=tuple(member.hex_id for member in members),
    )


def _refuse_last_holder(address: ApiAddress | None, removed: Sequence[str]) -> None:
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


def _refuse_api_servers_in_use(reader: ClusterReader, control_planes: Sequence[Node], staying: Sequence[str]) -> None:
    """Refuse if remaining kubelets use one of these API servers: a kubelet keeps the address that it joined with."""
    answers = attempt_all(staying, lambda name: sections(reader.ask(name, SERVER)).text("server").strip())
    servers = {answer.item: urlsplit(answer.value).hostname for answer in answers if answer.value}
    for control_plane in control_planes:
        addresses = {control_plane.name, *(address.address for address in control_plane.addresses)}
        if users := [name for name, server in servers.items() if server in addresses]:
            raise Refused(
                f"{count(len(users), 'kubelet')} would lose the API, because /etc/kubernetes/kubelet.conf points to "
                f"{control_plane.name} on {', '.join(users[:5])}",
                remedy=f'follow "Shared address" in `{suggest.orchestrator("help nodes")}`',
            )


def _read_remaining_members(reader: ClusterReader, names: Sequence[str]) -> EtcdFacts:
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


def _is_member_of(member: Member, node: Node) -> bool:
    """Return whether a member is the node's. A learner has no name before it starts."""
    # Source: kubeadm 1.37, `GetEtcdPodSpec`: the name of a member is that of its node.
    addresses = {address.address for address in node.addresses}
    return member.name == node.name or any(urlsplit(url).hostname in addresses for url in member.peer_urls)


def _fault_tolerance_warnings(etcd: EtcdFacts, removed_by_node: Mapping[str, Sequence[Member]]) -> list[str]:
    """Warn if etcd will not survive the loss of a member."""
    removed_ids = {member.id for members in removed_by_node.values() for member in members}
    if not removed_ids:
        return []
    voters = [member.label for member in etcd.members if not member.learner and member.id not in removed_ids]
    if len(voters) - 1 >= quorum(len(voters)):
        return []
    return [f"etcd will have {count(len(voters), 'member')} ({', '.join(voters)}): if one fails, the API goes down"]


# ---- hosts and pods -------------------------------------------------------------------------------------------------


def _require_resettable_host(reader: ClusterReader, name: str) -> None:
    try:
        answer = sections(reader.ask(name, LEFTOVERS))
    except HostUnreachable as err:
        raise Refused(
            f"{name} is unreachable: {err}",
            remedy="if it is permanently gone, turn its power off, and move its pods: "
            f"{suggest.orchestrator('node lost', name, '--fenced')}\nthen run:",
            with_flags=[accept_flag(UNREACHABLE)],
        ) from err
    lacks_kubeadm = "lacks" in answer
    if lacks_kubeadm:
        raise Refused(f"{name} has no kubeadm", remedy="remove the node with the tool that installed it")


def _require_host_down(reader: ClusterReader, node: Node) -> None:
    """Verify the user's claim that the host is down: it must not answer, and its kubelet must not report."""
    try:
        reader.ask(node.name, LEFTOVERS)
    except HostUnreachable as err:
        if node.lost:
            return
        raise Refused(
            f"{node.name} is unreachable, but still up, because its kubelet reports to the API: {err}",
            remedy=f"fix the connection: {suggest.orchestrator('hosts check', node.name)}",
        ) from err
    raise Refused(
        f"{node.name} is reachable",
        remedy=f"remove it without {accept_flag(UNREACHABLE)} (or --unreachable), so that its host is reset",
    )


def _refuse_unfenced(reader: ClusterReader, node: Node) -> None:
    """Refuse an unreachable host that was not marked as lost: without its Node object, its pods start elsewhere."""
    if out_of_service(node):  # the taint that `node lost` sets
        return
    evicted_by_taint = pods_evicted_by_taint(reader.pods_on(node.name).pods)
    if pods := [pod for pod in evicted_by_taint if _restarts_elsewhere(pod)]:
        raise Refused(
            f"{node.name} may still be running, and its {count(len(pods), 'pod')} would start a second time elsewhere",
            remedy=f"turn its power off, run `{suggest.orchestrator('node lost', node.name, '--fenced')}`, and try "
            "again",
        )


def _restarts_elsewhere(pod: Pod) -> bool:
    return not pod.finished and pod.controller is not None and pod.controller.kind != "DaemonSet"


def _refuse_unschedulable_pods(
    reader: ClusterReader, node: Node, staying: Sequence[Node], request: RemoveRequest, now: float
) -> None:
    """Refuse if evicted pods fit on no remaining node, unless `--accept ApplicationsAtRisk` allows that.

    This is stricter than the forecast, which does not block if there is an autoscaler or another scheduler.
    """
    forecast = survey(reader, _simulated_removal(reader, node, staying), request.flags, now).forecast
    accepted = {*request.flags.accepted_risks}
    accepts_all_blocked = Verdict.BLOCKED in accepted  # `--accept ApplicationsAtRisk=blocked`
    unschedulable = []
    for workload in forecast.applications:
        is_accepted = accepts_all_blocked or workload.name in accepted
        if not is_accepted:
            # An impact is one evicted pod. Cordons, taints or selectors can exclude it from every remaining node.
            unschedulable += [impact.name for impact in workload.impacts if impact.excluded_from_all_nodes]
    if unschedulable:
        raise Refused(
            f"{node.name} cannot be removed: {count(len(unschedulable), 'pod')} would fit on no other node: "
            f"{', '.join(unschedulable[:5])}"
            f" ({why_no_node(staying)})",
            remedy=f"uncordon a node, or add one: {suggest.orchestrator('node add HOST --role worker')}\n"
            "to remove it anyway, run:",
            with_flags=[accept_flag(AT_RISK, "blocked")],
        )


def _simulated_removal(reader: ClusterReader, node: Node, staying: Sequence[Node]) -> tuple[NodeStage, ...]:
    """Return what the forecast simulates: cordon the other nodes that are removed, and then drain this one."""
    staying_names = {other.name for other in staying}
    removed_names = [other.name for other in read_nodes(reader) if other.name not in staying_names]
    cordon_the_others = NodeStage(cordoned=tuple(name for name in removed_names if name != node.name))
    only_batch = [node.name]
    return cordon_the_others, *drain_stages([only_batch], removed=True)
