"""Format the result of `status`, as text and as a document.

`at` is always the time at which the cluster was read.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping

from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.cluster.unfinished import trial_output as trials
from orchestrator.cluster.unfinished.facts import UnfinishedWork
from orchestrator.commands.status import decisions, schema
from orchestrator.commands.status.attention_lines import SKEW_SUFFIXES, attention_lines
from orchestrator.commands.status.document_items import application_item, missing_pods_item, node_item, unready_pod_item
from orchestrator.commands.status.overview import (
    EtcdHealth,
    EtcdOverview,
    LockHolder,
    NewestBackup,
    NodeState,
    Overview,
    PlacementReason,
    StatusReport,
)
from orchestrator.commands.status.tables import applications_table, nodes_table
from orchestrator.kube.server_info import Credentials
from orchestrator.messages import suggest
from orchestrator.messages.text import names
from orchestrator.output.bodies import build, iso
from orchestrator.output.text import bullets, count, limited, short_duration, wrap_to_terminal

#: The number of rows in a section before the rest is only counted: by default, and with `-v`.
BRIEF_ROWS = 6
VERBOSE_ROWS = 40
_LABEL_WIDTH = 14

ALL_CLEAR = "Nothing needs attention."
HIGHLIGHTS = {
    r"\b(NotReady|FAILS|EXPIRED)\b|(?<=^etcd {10})failing": "red",
    r"^(ATTENTION|UNFINISHED)$|(?<![\w-])cordoned\b|(?<=^etcd {10})(degraded|health unknown)": "yellow",
    r"^Nothing needs attention\.|(?<=  )Ready(?=  )|(?<=^etcd {10})healthy": "green",
}


def status(result: StatusReport, *, verbose: bool = False, everything: bool = False, wide: bool = False) -> str:
    """Format the result of `status`. `verbose` adds sections, and `everything` also shows all of their rows."""
    overview = result.overview
    at = result.at
    max_rows: int | None = VERBOSE_ROWS if verbose else BRIEF_ROWS
    if everything:
        max_rows = None
    attention = bullets(attention_lines(overview, result.stopped_runs, at, max_rows))
    sections = {
        "UNFINISHED": _unfinished(result.unfinished),
        "ATTENTION": attention,
        "REBOOTS": bullets(limited(_reboots(result.reboots), max_rows)),
        "NODES": nodes_table(overview.nodes, at, max_rows, wide=wide),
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
        "PODS ON CONTROL PLANE NODES": bullets(limited(list(_control_plane_pod_lines(overview.nodes)), max_rows)),
        "APPLICATIONS": applications_table(overview.applications, max_rows, wide=wide),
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


def _kubelet_versions(overview: Overview) -> str:
    nodes_by_version = Counter((state.node.kubelet_version or "unknown", state.skew) for state in overview.nodes)
    parts = []
    for (version, skew), node_count in sorted(nodes_by_version.items()):
        parts.append(f"{version} on {count(node_count, 'node')}{SKEW_SUFFIXES[skew]}")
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


_ETCD_HEALTH_TEXTS = {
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
    return f"{_ETCD_HEALTH_TEXTS[etcd.health]} ({', '.join(details)})"


def _expiry(expires: float | None, at: float) -> str:
    if expires is None:
        return "expiry unknown"
    if expires > at:
        return f"expires in {short_duration(expires - at)}"
    return f"EXPIRED {short_duration(at - expires)} ago"


def _credentials(credentials: Credentials, at: float) -> str:
    if credentials.kind == "none":
        return "you have no credentials"
    subject = "yours" if credentials.kind == "client certificate" else f"your {credentials.kind}"
    return f"{subject}: {'renewed automatically' if credentials.renews else _expiry(credentials.expires, at)}"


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


_PLACEMENT_TEXTS = {
    PlacementReason.STATIC: "static, run by the kubelet",
    PlacementReason.DAEMON_SET: "DaemonSet that tolerates the taint",
    PlacementReason.TOLERATES: "toleration for the taint",
    PlacementReason.NO_TAINT: "the node is not tainted",
    PlacementReason.NO_TOLERATION: "no toleration; older than the taint, or bound without the scheduler",
}


def _control_plane_pod_lines(nodes: Iterable[NodeState]) -> Iterator[str]:
    for state in nodes:
        for placement in state.placements:
            pods = count(len(placement.pods), "pod")
            yield f"{state.node.name}: {pods} ({_PLACEMENT_TEXTS[placement.why]}): {names(placement.pods)}"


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
        nodes=[node_item(n, (status.reboots or {}).get(n.node.name)) for n in overview.nodes],
        applications=[application_item(application) for application in overview.applications],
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
        unready_pods=[unready_pod_item(pod) for pod in overview.unready],
        missing_pods=[missing_pods_item(missing) for missing in overview.missing],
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
