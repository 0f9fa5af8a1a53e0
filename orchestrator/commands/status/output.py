"""Format the result of `status`, as text and as a document.

`at` is always the time at which the cluster was read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TypeVar

from orchestrator import suggest
from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.cluster.unfinished import trial_output as trials
from orchestrator.cluster.unfinished.facts import UnfinishedWork
from orchestrator.commands.status import decisions, schema
from orchestrator.commands.status.overview import (
    BlockingBudget,
    EtcdHealth,
    EtcdOverview,
    LockHolder,
    MissingPods,
    NewestBackup,
    NodeState,
    Overview,
    PlacementReason,
    StatusReport,
)
from orchestrator.kube.model import CLUSTER_STOPPED, Pod
from orchestrator.kube.server_info import Credentials
from orchestrator.kube.versions import Skew
from orchestrator.kube.workloads import Application
from orchestrator.maintenance.drain_rules.moved_pods import reattach_command
from orchestrator.maintenance.drain_rules.placement import OUT_OF_SERVICE, NodeCordon
from orchestrator.output.bodies import build, iso
from orchestrator.output.text import bullets, columns, count, limited, short_duration, wrap_to_terminal
from orchestrator.text import names, shorten

T = TypeVar("T")

#: The number of rows in a section before the rest is only counted: by default, and with `-v`.
BRIEF_ROWS = 6
VERBOSE_ROWS = 40
_LABEL_WIDTH = 14
#: The longest Kubernetes message in a line. JSON output has the whole message.
_MAX_MESSAGE = 120

ALL_CLEAR = "Nothing needs attention."


def status(result: StatusReport, *, verbose: bool = False, everything: bool = False, wide: bool = False) -> str:
    """Format the result of `status`. `verbose` adds sections, and `everything` also shows all of their rows."""
    overview = result.overview
    at = result.at
    max_rows: int | None = VERBOSE_ROWS if verbose else BRIEF_ROWS
    if everything:
        max_rows = None
    attention = bullets(_attention(overview, result.stopped_runs, at, max_rows))
    sections = {
        "UNFINISHED": _unfinished(result.unfinished),
        "ATTENTION": attention,
        "REBOOTS": bullets(limited(_reboots(result.reboots), max_rows)),
        "NODES": _nodes_table(overview.nodes, at, max_rows, wide=wide),
    }
    footer = f"To see which applications run where, and more: {suggest.orchestrator('status -v')}"
    if verbose or everything:
        sections |= _details(overview, max_rows, wide=wide)
        footer = f"For etcd's version, endpoints and certificates: {suggest.orchestrator('etcd status')}"
    lines = _header_lines(result)
    if not attention and not result.unfinished:
        lines += ["", ALL_CLEAR]
    for title, section in sections.items():
        if section:
            lines += ["", title, *section]
    return "\n".join([*lines, "", footer])


def _header_lines(result: StatusReport) -> list[str]:
    lines: list[str] = []
    for label, text in _header_fields(result):
        lines += wrap_to_terminal(label.ljust(_LABEL_WIDTH) + text, _LABEL_WIDTH)
    return lines


def _header_fields(result: StatusReport) -> Iterator[tuple[str, str]]:
    """Yield the label and the text of each line at the top of the screen."""
    overview = result.overview
    at = result.at
    yield "cluster", f"{result.server} (context {result.context or 'in-cluster'})"
    yield "version", f"API server {overview.server_version or 'unknown'}, kubelet {_kubelet_versions(overview)}"
    if result.trial:
        yield "trial", trials.describe(result.trial, at)
    if result.lock_holder:
        yield "run", describe_run(result.lock_holder)
    yield from decisions.labeled_lines(result.records)
    yield "nodes", _nodes_line(overview)
    yield "applications", _applications_line(overview)
    yield "etcd", _etcd_line(overview.etcd)
    if overview.checks:
        yield "checks", _checks_line(overview)
    yield "certificates", f"API server: {_expiry(result.server_expires, at)}; {_credentials(result.credentials, at)}"
    yield "last backup", _backup_line(result.backup, at)


def describe_run(run: LockHolder | schema.LockHolderShape) -> str:
    """Return a line such as `upgrade to v1.35.2 by ops@jump: node 7 of 12`."""
    text = f"{run.title or run.id} by {run.owner}" + (f": {run.progress}" if run.progress else "")
    return text if run.active else f"{text} (no longer running: {run.id})"


def _checks_line(overview: Overview) -> str:
    return ", ".join(f"{each.check.name} {'FAILS' if each.failure else 'passes'}" for each in overview.checks)


def _details(overview: Overview, max_rows: int | None, *, wide: bool) -> dict[str, list[str]]:
    """Return the sections that only `-v` shows."""
    unschedulable = [f"{n.node.name}: {'; '.join(n.obstacles)}" for n in overview.nodes if n.obstacles]
    empty = [f"{n.node.name}: {why_empty}" for n in overview.nodes if (why_empty := n.why_empty)]
    return {
        "UNSCHEDULABLE NODES": bullets(limited(unschedulable, max_rows)),
        "EMPTY NODES": bullets(limited(empty, max_rows)),
        "PODS ON CONTROL PLANE NODES": bullets(limited(list(_placements(overview.nodes)), max_rows)),
        "APPLICATIONS": _applications_table(overview.applications, max_rows, wide=wide),
    }


def _unfinished(states: Iterable[UnfinishedWork]) -> list[str]:
    """List each state with the commands that resolve it. Commands are not wrapped, so that they can be pasted."""
    lines: list[str] = []
    for state in states:
        lines += bullets([str(state)])
        lines += [f"    {remedy}" for remedy in state.remedies]
    return lines


def _backup_line(last: NewestBackup, at: float) -> str:
    if error := last.why_unreadable:
        return f"unknown: {error}"
    return f"{short_duration(at - last.at)} ago, {last.name}" if last.at is not None else "none on this machine"


def _nodes_line(overview: Overview) -> str:
    counts = object_counts(overview)
    parts = [f"{counts.ready} Ready"]
    if counts.nodes > counts.ready:
        parts.append(f"{counts.nodes - counts.ready} NotReady")
    if counts.cordoned:
        parts.append(f"{counts.cordoned} cordoned")
    parts.append(f"{counts.take_workloads} schedulable")
    return f"{counts.nodes} total: {', '.join(parts)}"


_SKEW = {
    Skew.WITHIN: "",
    Skew.NEWER: " (newer than the API server)",
    Skew.TOO_OLD: " (too old for the API server)",
    Skew.UNKNOWN: " (version skew unknown)",
}


def _kubelet_versions(overview: Overview) -> str:
    nodes_by_version = Counter((state.node.kubelet_version or "unknown", state.skew) for state in overview.nodes)
    parts = []
    for (version, skew), node_count in sorted(nodes_by_version.items()):
        parts.append(f"{version} on {count(node_count, 'node')}{_SKEW[skew]}")
    return ", ".join(parts) or "none"


def _applications_line(overview: Overview) -> str:
    counts = object_counts(overview)
    hosts = {node for application in overview.applications for node, _ in application.nodes}
    text = f"{counts.applications} on {count(len(hosts), 'node')}"
    if counts.system_applications:
        text += f" ({counts.system_applications} in kube-system)"
    if counts.static_pods:
        text += f", plus {count(counts.static_pods, 'static pod')}"
    return text


_ETCD = {
    EtcdHealth.HEALTHY: "healthy",
    EtcdHealth.DEGRADED: "degraded",
    EtcdHealth.FAILING: "failing",
    EtcdHealth.ANSWERS: "responding",
    EtcdHealth.UNKNOWN: "health unknown",
}


def _etcd_line(etcd: EtcdOverview) -> str:
    if etcd.members:
        details = [f"{sum(member.ready for member in etcd.members)} of {count(len(etcd.members), 'member')} ready"]
    else:
        details = ["its members are not visible in the API"]
    if etcd.nodes_without_member:
        details.append(f"no member on {names(etcd.nodes_without_member)}")
    if etcd.strays:
        details.append(f"a different cluster on {names(etcd.strays)}")
    if etcd.api_check_passes is None:
        details.append("the API server's etcd check cannot be read")
    elif not etcd.api_check_passes:
        details.append("the API server's etcd check fails")
    return f"{_ETCD[etcd.health]} ({', '.join(details)})"


def _expiry(expires: float | None, at: float) -> str:
    if expires is None:
        return "expiry unknown"
    return (
        f"expires in {short_duration(expires - at)}" if expires > at else f"EXPIRED {short_duration(at - expires)} ago"
    )


def _credentials(credentials: Credentials, at: float) -> str:
    if credentials.kind == "none":
        return "you have no credentials"
    subject = "yours" if credentials.kind == "client certificate" else f"your {credentials.kind}"
    return f"{subject}: {'renewed automatically' if credentials.renews else _expiry(credentials.expires, at)}"


def _attention(overview: Overview, stopped_runs: Mapping[str, str], at: float, max_rows: int | None) -> list[str]:
    permanent_first = sorted(overview.blocking_budgets, key=lambda pdb: pdb.is_permanent, reverse=True)
    blocking = [_blocking_line(pdb) for pdb in permanent_first if not pdb.opened_by_operator]
    overlapping = [
        f"PDBs {' and '.join(overlap.budgets)} in {overlap.namespace} overlap,"
        f" so {count(len(overlap.pods), 'pod')} cannot be evicted ({names(overlap.pods)})"
        for overlap in overview.overlapping
    ]
    left_behind = [
        f"pod {pod.key} on {pod.node} was detached from its ReplicaSet by the unfinished run {pod.move_record.run}."
        f" To reattach it: {reattach_command(pod)}"
        for pod in overview.left_behind
        if pod.move_record
    ]
    is_etcd_unhealthy = overview.etcd.health in (EtcdHealth.DEGRADED, EtcdHealth.FAILING)
    line_groups = (
        list(_control_plane_problems(overview)),
        list(_node_problems(overview.nodes, stopped_runs, at)),
        [f"etcd is {overview.etcd.health.value}"] if is_etcd_unhealthy else [],
        [f"health check {each.check.name}: {each.failure}" for each in overview.checks if each.failure],
        blocking,
        overlapping,
        [_missing_line(each) for each in overview.missing],
        [_unready_line(pod, at) for pod in overview.unready],
        left_behind,
    )
    return [line for group in line_groups for line in limited(group, max_rows)]


def _blocking_line(pdb: BlockingBudget) -> str:
    text = f"PDB {pdb.budget.key} ({pdb.budget.rule}) blocks evictions: {pdb.why}"
    return f"{text}; not ready: {names(pdb.unready)}" if pdb.unready else text


def _control_plane_problems(overview: Overview) -> Iterator[str]:
    if overview.etcd_looks_empty:
        yield (
            "the API server that answered has no workloads and no control plane nodes: its etcd member may have lost "
            f"its data, and started an empty cluster. To check: {suggest.orchestrator('etcd status')}"
        )
    for node in overview.etcd.strays:
        repair = suggest.orchestrator("etcd replace-member", node)
        yield f"node {node} serves a different etcd cluster, whose writes will be lost. To repair it: {repair}"
    for node in overview.detached_api_servers:
        if node not in overview.etcd.strays:
            yield (
                f"the API server on {node} is not an endpoint of the kubernetes Service: it has just stopped, or it "
                f"serves a different etcd cluster. To check: {suggest.orchestrator('etcd status')}"
            )
    if overview.outdated_addons:
        yield f"{overview.outdated_addons}. To upgrade them: {overview.outdated_addons.remedy}"


def _node_problems(nodes: Iterable[NodeState], stopped_runs: Mapping[str, str], at: float) -> Iterator[str]:
    for state in nodes:
        name = state.node.name
        if not state.node.ready:
            yield f"node {name} {_is_or_has_been('NotReady', state.node.ready_since, at)} ({state.node.ready_reason})"
        if state.cordon:
            text = f"node {name} {_is_or_has_been(str(state.cordon), state.cordon.since, at)}"
            if run := stopped_runs.get(state.cordon.run):
                resume, undo = suggest.orchestrator("resume", run), suggest.orchestrator("undo", run)
                text += f"; its run has not finished: `{resume}` or `{undo}`"
            yield text
        if state.left_out_of_balancers:
            yield f"node {name} was left out of load balancers. To return it: {suggest.orchestrator('uncordon', name)}"
        if any(taint.key == CLUSTER_STOPPED for taint in state.node.taints):
            yield f"node {name} was stopped with the cluster. To start it: {suggest.orchestrator('cluster start')}"
        elif state.system_taints_text:
            text = f"node {name} is Ready, but unschedulable: taint {state.system_taints_text}"
            if OUT_OF_SERVICE in state.system_taints_text:
                text += f". To return it to service: {suggest.orchestrator('node found', name)}"
            yield text
        if state.skew in (Skew.NEWER, Skew.TOO_OLD):
            yield f"node {name} has an unsupported kubelet: {state.node.kubelet_version}{_SKEW[state.skew]}"


def _reboots(reboots: Mapping[str, RebootNeed] | None) -> list[str]:
    """List the nodes that need a reboot, then those for which that is unknown."""
    if reboots is None:  # without --hosts
        return []
    due = [
        f"node {name} needs a reboot" + (f" ({names(reboot.packages)})" if reboot.packages else "")
        for name, reboot in reboots.items()
        if reboot.required
    ]
    unknown = [f"node {name}: unknown: {reboot.unknown}" for name, reboot in reboots.items() if reboot.unknown]
    return [*due, *unknown] or ["no node needs a reboot"]


def _is_or_has_been(description: str, since: float | None, at: float) -> str:
    return f"is {description}" if since is None else f"has been {description} for {short_duration(at - since)}"


def _unready_line(pod: Pod, at: float) -> str:
    where = f"on {pod.node}" if pod.node else "(no node)"
    text = f"pod {pod.key} {where} is not ready"
    if why := unready_why(pod):
        if pod.waiting_message and pod.deleting_since is None:
            why += f": {shorten(pod.waiting_message, _MAX_MESSAGE)}"
        text += f" ({why})"
    if (since := unready_since(pod)) is not None:
        text += f"; began {short_duration(at - since)} ago"
    return text


def _missing_line(missing: MissingPods) -> str:
    identity = missing.application.identity
    wanted = missing.application.wanted or 0
    why = f": {shorten(missing.why, _MAX_MESSAGE)}" if missing.why else ""
    return f"{identity.kind} {identity.namespace}/{identity.name} has {wanted - missing.count} of {wanted} pods{why}"


def _nodes_table(nodes: Sequence[NodeState], at: float, max_rows: int | None, *, wide: bool) -> list[str]:
    shown, overflow_lines = _notable_first(nodes, _needs_attention, max_rows)
    header = ("NAME", "ROLES", "STATUS", "SINCE", "KUBELET", "PODS", "APPS", "SCHEDULABLE")
    optional = ("APPS", "SINCE", "PODS", "ROLES", "KUBELET")
    return columns(header, (_node_row(n, at) for n in shown), optional=optional, wide=wide) + overflow_lines


def _needs_attention(state: NodeState) -> bool:
    return not state.node.ready or state.cordon is not None or state.skew is not Skew.WITHIN


def _node_row(state: NodeState, at: float) -> tuple[str, ...]:
    node = state.node
    return (
        node.name,
        ",".join(node.roles) or "-",
        "Ready" if node.ready else "NotReady",
        "?" if node.ready_since is None else short_duration(at - node.ready_since),
        node.kubelet_version or "?",
        str(state.pods),
        str(state.applications),
        _schedulable(state),
    )


def _schedulable(state: NodeState) -> str:
    if state.takes_workloads:
        return "yes"
    if state.cordon:
        return "no (cordoned)"
    return "no (tainted)" if state.node.ready else "no (NotReady)"


_PLACEMENTS = {
    PlacementReason.STATIC: "static, run by the kubelet",
    PlacementReason.DAEMON_SET: "DaemonSet that tolerates the taint",
    PlacementReason.TOLERATES: "toleration for the taint",
    PlacementReason.NO_TAINT: "the node is not tainted",
    PlacementReason.NO_TOLERATION: "no toleration; older than the taint, or bound without the scheduler",
}


def _placements(nodes: Iterable[NodeState]) -> Iterator[str]:
    for state in nodes:
        for placement in state.placements:
            pods = count(len(placement.pods), "pod")
            yield f"{state.node.name}: {pods} ({_PLACEMENTS[placement.why]}): {names(placement.pods)}"


def _applications_table(applications: Sequence[Application], max_rows: int | None, *, wide: bool) -> list[str]:
    shown, overflow_lines = _notable_first(applications, _lacks_ready_pods, max_rows)
    if not shown:
        return []
    header = ("NAMESPACE", "NAME", "KIND", "READY", "ON NODES")
    return columns(header, map(_application_row, shown), optional=("KIND",), wide=wide) + overflow_lines


def _application_row(application: Application) -> tuple[str, ...]:
    identity = application.identity
    node_names = [node for node, _pod_count in application.nodes]
    return identity.namespace, identity.name, identity.kind, _ready(application), names(node_names) or "-"


def _lacks_ready_pods(application: Application) -> bool:
    return application.ready < max(application.pod_count, application.wanted or 0)


def _ready(application: Application) -> str:
    wanted = application.pod_count if application.wanted is None else application.wanted
    return f"{application.ready}/{wanted}"


def _notable_first(
    items: Sequence[T], notable: Callable[[T], bool], max_rows: int | None
) -> tuple[Sequence[T], list[str]]:
    """Return at most `max_rows` items, the notable ones first, and a line that counts the rest."""
    if max_rows is None or len(items) <= max_rows:
        return items, []
    order = sorted(items, key=lambda item: not notable(item))
    return order[:max_rows], [f"... and {len(items) - max_rows} more (--all shows them)"]


# ---- documents ------------------------------------------------------------------------------------------------


def cluster_status(status: StatusReport) -> schema.ClusterStatus:
    """Return the document of `status`."""
    overview = status.overview
    credentials = status.credentials
    addons = overview.outdated_addons
    # `build` copies the fields that are not passed from its positional sources, of which there may be several.
    return build(
        schema.ClusterStatus,
        read_at=iso(status.at),
        server=schema.ServerShape(status.server, status.context, overview.server_version),
        summary=object_counts(overview),
        nodes=[_node(n, (status.reboots or {}).get(n.node.name)) for n in overview.nodes],
        applications=[_application(application) for application in overview.applications],
        budgets=[
            build(
                schema.BudgetShape,
                pdb,
                pdb.budget,
                unready_pods=pdb.unready,
                never=pdb.is_permanent,
                on_demand=pdb.opened_by_operator,
            )
            for pdb in overview.blocking_budgets
        ],
        overlapping_budgets=overview.overlapping,
        unready_pods=[_unready(pod) for pod in overview.unready],
        missing_pods=[_missing(missing) for missing in overview.missing],
        etcd=build(
            schema.EtcdShape,
            overview.etcd,
            api_server_check=overview.etcd.api_check_passes,
            control_planes_without=overview.etcd.nodes_without_member,
        ),
        certificates=schema.CertificatesShape(
            iso(status.server_expires),
            schema.CredentialsShape(credentials.kind, iso(credentials.expires), credentials.renews),
        ),
        backup=schema.BackupShape(iso(status.backup.at), status.backup.name),
        trial=trials.document(status.trial),
        run=status.lock_holder,
        hold=decisions.cluster_hold(status.records),
        rollouts=decisions.open_rollouts(status.records),
        detached_api_servers=list(overview.detached_api_servers),
        outdated_kube_proxy=str(addons.kube_proxy) if addons and addons.kube_proxy else None,
        outdated_core_dns=str(addons.coredns) if addons and addons.coredns else None,
        empty=overview.etcd_looks_empty,
        health_checks=[
            schema.HealthCheckShape(each.check.name, not each.failure, list(each.problems.values()), each.error)
            for each in overview.checks
        ],
        unfinished=[
            schema.UnfinishedShape(each.state.value, each.text, list(each.nodes), list(each.remedies))
            for each in status.unfinished
        ],
    )


def object_counts(overview: Overview) -> schema.Summary:
    """Count the nodes, applications and pods."""
    return schema.Summary(
        nodes=len(overview.nodes),
        ready=sum(n.node.ready for n in overview.nodes),
        cordoned=sum(n.cordon is not None for n in overview.nodes),
        take_workloads=sum(n.takes_workloads for n in overview.nodes),
        applications=len(overview.applications),
        system_applications=sum(a.system for a in overview.applications),
        static_pods=overview.static_pods,
        finished_pods=overview.finished_pods,
        unready_pods=len(overview.unready),
    )


def _node(state: NodeState, reboot: RebootNeed | None) -> schema.NodeShape:
    node = state.node
    return build(
        schema.NodeShape,
        state,
        node,
        ready_since=iso(node.ready_since),
        cordon=_cordon(state.cordon) if state.cordon else None,
        empty=state.why_empty or None,
        reboot=reboot,
    )


def _cordon(cordon: NodeCordon) -> schema.CordonShape:
    return schema.CordonShape(
        owner=cordon.owner or None,
        reason=cordon.reason,
        run=cordon.run or None,
        manager=cordon.manager or None,
        since=iso(cordon.since),
    )


def _application(application: Application) -> schema.ApplicationShape:
    return build(
        schema.ApplicationShape,
        application,
        application.identity,
        pods=application.pod_count,
        nodes=dict(application.nodes),
    )


def _missing(missing: MissingPods) -> schema.MissingShape:
    application = missing.application
    return build(
        schema.MissingShape, missing, application.identity, wanted=application.wanted or 0, missing=missing.count
    )


def _unready(pod: Pod) -> schema.UnreadyShape:
    return schema.UnreadyShape(
        pod=pod.key,
        node=pod.node or None,
        phase=pod.phase,
        since=iso(unready_since(pod)),
        why=unready_why(pod),
        message=pod.waiting_message,
    )


def unready_since(pod: Pod) -> float | None:
    """Return since when a pod is not ready: by default since its creation."""
    return pod.ready_since or pod.created or None


def unready_why(pod: Pod) -> str:
    """Return why a pod is not ready, or ""."""
    return "terminating" if pod.deleting_since is not None else pod.waiting_reason
