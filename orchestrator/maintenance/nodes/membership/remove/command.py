"""Prepare `node remove`: check that the cluster works without the nodes, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass, replace

from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import HostUnreachable, Refused
from orchestrator.kube.model import Node
from orchestrator.maintenance.drain.forecast.command import read_and_forecast
from orchestrator.maintenance.drain.forecast.findings import forecast_findings, workload_downtime
from orchestrator.maintenance.drain.rules.params import AT_RISK, DrainParams
from orchestrator.maintenance.etcd.members import Member
from orchestrator.maintenance.kubeadm.api_address import output as api_address
from orchestrator.maintenance.kubeadm.api_address.steps import DisableKeepalived
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.nodes.membership.distribution import refuse_rancher
from orchestrator.maintenance.nodes.membership.remove import plan as planner
from orchestrator.maintenance.nodes.membership.remove.control_plane_checks import (
    fault_tolerance_warnings,
    members_to_remove,
    read_remaining_members,
    refuse_api_loss,
    refuse_virtual_ip_loss,
)
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest, RemoveTarget
from orchestrator.maintenance.nodes.membership.remove.pod_checks import refuse_unfenced, refuse_unschedulable_pods
from orchestrator.maintenance.nodes.membership.remove.replicas import forecast_replicas
from orchestrator.maintenance.nodes.membership.remove.site_files import find_site_files
from orchestrator.maintenance.nodes.membership.remove.steps import LEFTOVERS, DeleteSiteFiles, LeaveEtcd, ResetHost
from orchestrator.maintenance.preflight import Finding
from orchestrator.maintenance.rolling import safeguards
from orchestrator.messages import suggest
from orchestrator.messages.text import names as name_list
from orchestrator.output.text import wrap_to_terminal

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
    remaining = [node for node in nodes if node.name not in names]
    removed_control_planes = [node for node in removed if node.control_plane]
    remaining_control_planes = [node.name for node in remaining if node.control_plane]
    warnings: list[str] = []
    targets = {name: RemoveTarget(name, reachable=not unreachable) for name in names}

    if removed_control_planes:
        refuse_api_loss(app, removed_control_planes, remaining, say)
        etcd = read_remaining_members(reader, remaining_control_planes)
        members_by_node = members_to_remove(etcd, removed_control_planes)
        warnings += fault_tolerance_warnings(etcd, members_by_node)
        targets |= {name: _with_members(targets[name], members) for name, members in members_by_node.items()}

    say(f"Checking {', '.join(names)}")
    for node in removed:
        if unreachable:
            _require_host_down(reader, node)
            refuse_unfenced(reader, node)
        else:
            leftovers = _require_resettable_host(reader, node.name)
            warnings += _kept_file_warnings(node.name, leftovers)
            refuse_unschedulable_pods(reader, node, remaining, request, app.clock.wall())

    if removed_control_planes and not unreachable:
        address = find_address(reader, [node.name for node in nodes if node.control_plane], app.session.server)
        refuse_virtual_ip_loss(address, names)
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


def forecast_downtime(app: Connection, plan: Plan) -> str:
    """Say which workloads the plan's drains take down; "" if it has no drain."""
    if not any(plan.steps_of(DrainParams)):
        return ""
    return workload_downtime(tuple(forecast_findings(read_and_forecast(app, plan))))


def summary(plan: Plan, cluster: str, downtime: str) -> str:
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
    if downtime:
        lines += wrap_to_terminal(f"Workload downtime: {downtime}", 2)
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


def _with_members(target: RemoveTarget, members: Sequence[Member]) -> RemoveTarget:
    return replace(
        target,
        member=target.name if members else "",
        peers=tuple(url for member in members for url in member.peer_urls),
        member_ids=tuple(member.hex_id for member in members),
    )


def _require_resettable_host(reader: ClusterReader, name: str) -> Sections:
    """Return the host's answer to `LEFTOVERS`. Raise Refused if it is unreachable, or has no kubeadm."""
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
    return answer


def _kept_file_warnings(node: str, leftovers: Sections) -> Iterator[str]:
    """Say which files the reset leaves alone, because they may also belong to something else."""
    texts = {
        "user-kubeconfig": f"these kubeconfigs stay on {node}, and may give access to this cluster",
        "other-network": f"these CNI files of other container engines stay on {node}",
    }
    for name, text in texts.items():
        if paths := [" ".join(section.fields) for section in leftovers.get(name, ())]:
            yield f"{text}: {name_list(paths)}"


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
