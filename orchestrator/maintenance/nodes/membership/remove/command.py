"""Prepare `node remove`: check that the cluster works without the nodes, and build the plan."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterator, Sequence
from dataclasses import dataclass, field, replace

from orchestrator.accepting import accept_flag
from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.sections import Sections, sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import HostUnreachable
from orchestrator.kube.model import Node
from orchestrator.maintenance.drain.forecast.command import read_and_forecast
from orchestrator.maintenance.drain.forecast.findings import forecast_findings, workload_downtime
from orchestrator.maintenance.drain.rules.params import AT_RISK, DrainParams
from orchestrator.maintenance.etcd.members import Member
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.kubeadm.api_address import output as api_address
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.api_address.steps import DisableKeepalived
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.kubeadm.shared_checks import MISSING_BINARY
from orchestrator.maintenance.nodes.membership.distribution import refuse_rancher
from orchestrator.maintenance.nodes.membership.remove import plan as planner
from orchestrator.maintenance.nodes.membership.remove.control_plane_checks import (
    NO_API_SERVER_LEFT,
    api_client_findings,
    etcd_findings,
    fault_tolerance_warnings,
    members_to_remove,
    virtual_ip_findings,
)
from orchestrator.maintenance.nodes.membership.remove.plan import RemoveRequest, RemoveTarget
from orchestrator.maintenance.nodes.membership.remove.pod_checks import (
    fencing_findings,
    unschedulable_pod_findings,
)
from orchestrator.maintenance.nodes.membership.remove.replicas import forecast_replicas
from orchestrator.maintenance.nodes.membership.remove.site_files import find_site_files
from orchestrator.maintenance.nodes.membership.remove.steps import (
    LEFTOVERS,
    DeleteSiteFiles,
    LeaveEtcd,
    ResetHost,
    check_api_servers,
    repair_api_hint,
)
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity, refuse_unaccepted
from orchestrator.maintenance.rolling import safeguards
from orchestrator.messages import suggest
from orchestrator.messages.text import names as name_list
from orchestrator.output.text import wrap_to_terminal

UNREACHABLE = Check(
    "NodeUnreachable",
    Severity.ERROR,
    "the host of a removed node is down; if you accept this, only its etcd member and its Node object are removed",
)
NODE_STILL_UP = Check(
    "NodeStillUp", Severity.FORBIDDEN, "a node was accepted as unreachable, but its host or its kubelet responds"
)


@dataclass(frozen=True, slots=True)
class PreparedRemoval:
    """The plan, and what the operator should know before confirming it."""

    plan: Plan
    warnings: tuple[str, ...]
    findings: tuple[Finding, ...] = ()


@dataclass(slots=True)
class _Survey:
    """What the checks learn for the plan and for the confirmation."""

    targets: dict[str, RemoveTarget]  # in the order of removal
    warnings: list[str] = field(default_factory=list)
    api_address: ApiAddress | None = None
    storage_findings: tuple[Finding, ...] = ()


def prepare(
    app: Connection,
    names: Sequence[str],
    request: RemoveRequest,
    say: Callable[[str], None],
    *,
    unreachable: bool,
    accepted: Collection[str] = (),
) -> PreparedRemoval:
    """Run all safety checks, and build the plan.

    `unreachable` is for nodes whose hosts are down: only their etcd members and Node objects are removed.
    """
    nodes = app.reader.nodes()
    refuse_rancher(nodes)
    app.machines.add_nodes(nodes)
    survey = _Survey({name: RemoveTarget(name, reachable=not unreachable) for name in names})
    refuse_unaccepted(_findings(app, nodes, request, survey, say, unreachable=unreachable), accepted, "the removal")

    request = replace(request, api_address=survey.api_address)
    plan = planner.remove(runs.plan_name(planner.KIND, app.clock.wall()), list(survey.targets.values()), request)
    return PreparedRemoval(plan, tuple(survey.warnings), (*request.safeguards.findings, *survey.storage_findings))


def _findings(
    app: Connection,
    nodes: Sequence[Node],
    request: RemoveRequest,
    survey: _Survey,
    say: Callable[[str], None],
    *,
    unreachable: bool,
) -> Iterator[Finding]:
    """Run all checks, and fill in `survey`."""
    reader = app.reader
    names = list(survey.targets)
    removed = [node for node in nodes if node.name in names]
    remaining = [node for node in nodes if node.name not in names]
    removed_control_planes = [node for node in removed if node.control_plane]
    if removed_control_planes:
        if not any(node.control_plane for node in remaining):
            text = f"without {', '.join(node.name for node in removed_control_planes)}, no control plane node is left"
            remedy = f"add another one first: {suggest.orchestrator('node add HOST --role control-plane')}"
            yield NO_API_SERVER_LEFT.finding(CLUSTER, text, remedy)
            return
        yield from api_client_findings(app, removed_control_planes, remaining, say)
        yield from _remaining_control_plane_findings(reader, removed_control_planes, remaining, survey)

    say(f"Checking {', '.join(names)}")
    if unreachable:
        for node in removed:
            yield from _dead_host_findings(reader, node)
        return

    all_hosts_respond = True
    for node in removed:
        try:
            leftovers = sections(reader.ask(node.name, LEFTOVERS))
        except HostUnreachable as err:
            all_hosts_respond = False
            lost = suggest.orchestrator("node lost", node.name, "--fenced")
            remedy = f"if it is permanently gone, turn its power off, and move its pods: {lost}"
            yield UNREACHABLE.finding(node.name, f"its host is unreachable: {err}", remedy)
            continue
        if "lacks" in leftovers:
            yield MISSING_BINARY.finding(
                node.name, "it has no kubeadm", "remove the node with the tool that installed it"
            )
        survey.warnings += _kept_file_warnings(node.name, leftovers)
        yield from unschedulable_pod_findings(reader, node, remaining, request, app.clock.wall())
    if not all_hosts_respond:
        return  # the remaining checks do not apply to a dead node, which may also be why storage is degraded

    if removed_control_planes:
        control_planes = [node.name for node in nodes if node.control_plane]
        survey.api_address = find_address(reader, control_planes, app.session.server)
        yield from virtual_ip_findings(survey.api_address, names)
        survey.warnings += api_address.describe(survey.api_address, names)
        _note_site_files(reader, control_planes, survey)

    replicas = forecast_replicas(reader, request.safeguards.checks, names)
    survey.warnings += replicas.warnings
    survey.storage_findings = replicas.findings
    # Storage may stay degraded after the last removal, so the run must not wait for these checks then.
    last = names[-1]
    survey.targets[last] = replace(survey.targets[last], failing_checks=replicas.failing_checks)
    yield from request.safeguards.findings
    yield from replicas.findings


def _remaining_control_plane_findings(
    reader: ClusterReader, removed: Sequence[Node], remaining: Sequence[Node], survey: _Survey
) -> Iterator[Finding]:
    """Check that an API server and etcd's quorum are left, and note the etcd members of the removed nodes."""
    servers = check_api_servers(reader, [node.name for node in remaining if node.control_plane])
    if servers.problem:
        yield NO_API_SERVER_LEFT.finding(CLUSTER, servers.problem, repair_api_hint())
        return
    etcd = read_members(reader, servers.reachable_hosts)
    members_by_node = members_to_remove(etcd, removed)
    yield from etcd_findings(etcd, members_by_node)
    survey.warnings += fault_tolerance_warnings(etcd, members_by_node)
    survey.targets |= {name: _with_members(survey.targets[name], members) for name, members in members_by_node.items()}


def _note_site_files(reader: ClusterReader, control_planes: Sequence[str], survey: _Survey) -> None:
    remaining = [name for name in control_planes if name not in survey.targets]
    for name in control_planes:
        if name in survey.targets:
            files, warnings = find_site_files(reader, name, remaining)
            survey.targets[name] = replace(survey.targets[name], files=files)
            survey.warnings += warnings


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
    accepted = [] if resets_hosts else [UNREACHABLE.name]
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


def _kept_file_warnings(node: str, leftovers: Sections) -> Iterator[str]:
    """Say which files the reset leaves alone, because they may also belong to something else."""
    texts = {
        "user-kubeconfig": f"these kubeconfigs stay on {node}, and may give access to this cluster",
        "other-network": f"these CNI files of other container engines stay on {node}",
    }
    for name, text in texts.items():
        if paths := [" ".join(section.fields) for section in leftovers.get(name, ())]:
            yield f"{text}: {name_list(paths)}"


def _dead_host_findings(reader: ClusterReader, node: Node) -> Iterator[Finding]:
    """Verify the user's claim that the host is down: it must not answer, and its kubelet must not report."""
    try:
        reader.ask(node.name, LEFTOVERS)
    except HostUnreachable as err:
        if node.lost:
            yield from fencing_findings(reader, node)
        else:
            text = f"its host is unreachable, but still up, because its kubelet reports to the API: {err}"
            remedy = f"fix the connection: {suggest.orchestrator('hosts check', node.name)}"
            yield NODE_STILL_UP.finding(node.name, text, remedy)
    else:
        remedy = f"remove it without {accept_flag(UNREACHABLE.name)} (or --unreachable), so that its host is reset"
        yield NODE_STILL_UP.finding(node.name, "its host is reachable", remedy)
