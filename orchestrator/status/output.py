"""Format the results of `status`, `unmanaged` and `doctor`, as text and as documents."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import TypeVar

from orchestrator.cluster.facts.reboot import RebootNeed
from orchestrator.cluster.unfinished.facts import Unfinished
from orchestrator.drain.moves.pods import way_back
from orchestrator.drain.placement import OUT_OF_SERVICE, NodeCordon
from orchestrator.drain.unmanaged import Consequence, Unmanaged, UnmanagedResult
from orchestrator.kube.model import CLUSTER_STOPPED, Pod
from orchestrator.kube.server_info import Credentials
from orchestrator.kube.versions import Skew
from orchestrator.kube.workloads import Application
from orchestrator.output.bodies import build, iso
from orchestrator.output.text import ago, bullets, columns, count, day, limited, wrapped
from orchestrator.status import checks, schema
from orchestrator.status.checks import CheckResult
from orchestrator.status.overview import (
    EtcdHealth,
    EtcdOverview,
    MissingPods,
    NewestBackup,
    NodeState,
    Overview,
    StatusReport,
)
from orchestrator.text import names, shorten
from orchestrator.upgrade.trial import output as trials

T = TypeVar("T")

#: The number of rows in a section before the rest is only counted.
ROWS = 40
_LABEL = 14
#: The longest message of Kubernetes in a line. The document has all of it.
SENTENCE = 120


# ---- status ---------------------------------------------------------------------------------------------------


def status(result: StatusReport, *, everything: bool) -> str:
    """Format the result of `status`; `everything` shows all rows."""
    seen, at = result.seen, result.at
    rows = None if everything else ROWS
    head = (
        ("cluster", f"{result.server} (context {result.context or 'in-cluster'})"),
        ("API server", seen.server_version or "version unknown"),
        *([("trial", trials.describe(result.trial, at))] if result.trial else []),
        ("nodes", _nodes_line(seen)),
        ("kubelets", _versions_line(seen)),
        ("applications", _applications_line(seen)),
        ("etcd", _etcd_line(seen.etcd)),
        ("certificates", f"API server's {_end(result.serving_end, at)}; {_credentials(result.credentials, at)}"),
        ("last backup", _backup_line(result.backup, at)),
    )
    lines = [line for label, text in head for line in wrapped(f"{label:<{_LABEL}}{text}", _LABEL)]
    sections = (
        ("UNFINISHED", _unfinished(result.unfinished)),
        ("ATTENTION", bullets(_attention(seen, result.stopped_runs, at, rows))),
        ("REBOOTS", bullets(limited(_reboots(result.reboots), rows))),
        ("NODES", _nodes_table(seen.nodes, at, rows)),
        ("EMPTY NODES", bullets(limited([f"{n.node.name}: {n.empty}" for n in seen.nodes if n.empty], rows))),
        ("WHY PODS ARE ON CONTROL PLANES", bullets(limited(list(_placements(seen.nodes)), rows))),
        ("APPLICATIONS", _applications_table(seen.applications, rows)),
    )
    return "\n".join(lines + [line for title, section in sections if section for line in ("", title, *section)])


def _unfinished(states: Iterable[Unfinished]) -> list[str]:
    """List each state with the commands that end it. Commands are not wrapped, so that they can be pasted."""
    return [line for each in states for line in (*bullets([str(each)]), *(f"    {way}" for way in each.remedies))]


def _backup_line(last: NewestBackup, at: float) -> str:
    if last.unread:
        return f"not known: {last.unread}"
    return f"{ago(at - last.at)} ago, {last.name}" if last.at is not None else "none on this machine"


def _nodes_line(seen: Overview) -> str:
    s = summary(seen)
    parts = [f"{s.ready} ready"]
    if s.nodes > s.ready:
        parts.append(f"{s.nodes - s.ready} not ready")
    if s.cordoned:
        parts.append(f"{s.cordoned} cordoned")
    parts.append(f"{s.take_workloads} can take workloads")
    return f"{s.nodes}: {', '.join(parts)}"


_SKEW = {
    Skew.WITHIN: "",
    Skew.NEWER: " (newer than the API server)",
    Skew.TOO_OLD: " (too old for the API server)",
    Skew.UNKNOWN: " (whether it fits the API server is not known)",
}


def _versions_line(seen: Overview) -> str:
    counted = sorted(Counter((n.node.kubelet_version or "unknown", n.skew) for n in seen.nodes).items())
    return ", ".join(f"{version} on {count(n, 'node')}{_SKEW[skew]}" for (version, skew), n in counted) or "none"


def _applications_line(seen: Overview) -> str:
    s = summary(seen)
    hosts = {node for a in seen.applications for node, _ in a.nodes}
    kinds = Counter(a.identity.kind for a in seen.applications)
    alone = kinds.pop("Pod", 0)
    counted = [count(n, kind) for kind, n in sorted(kinds.items())]
    counted += [f"{count(alone, 'pod')} without a controller"] if alone else []
    text = f"{s.applications} on {count(len(hosts), 'node')}"
    if counted:
        text += f" ({', '.join(counted)}), {s.system_applications} of them in kube-system"
    return text + (f"; also {count(s.static_pods, 'static pod')}" if s.static_pods else "")


_ETCD = {
    EtcdHealth.HEALTHY: "healthy",
    EtcdHealth.DEGRADED: "degraded",
    EtcdHealth.FAILING: "failing",
    EtcdHealth.ANSWERS: "answers the API server; the health of its members is not known from here",
    EtcdHealth.UNKNOWN: "health not known from here",
}
_CHECK = {
    True: "the API server's own check passes",
    False: "the API server's own check fails",
    None: "the API server's own check cannot be read",
}


def _etcd_line(etcd: EtcdOverview) -> str:
    ready = sum(m.ready for m in etcd.members)
    kind = "member pod" if all(m.pod for m in etcd.members) else "member"
    pods = f"{ready} of {count(len(etcd.members), kind)} ready" if etcd.members else "no static etcd pods"
    without = [f"no member on {names(etcd.without)}"] if etcd.without else []
    return f"{_ETCD[etcd.health]} ({', '.join([pods, *without, _CHECK[etcd.answers]])})"


def _end(end: float | None, at: float) -> str:
    if end is None:
        return "end is not known from here"
    return f"ends {day(end)} (in {ago(end - at)})" if end > at else f"ended {day(end)} ({ago(at - end)} ago)"


def _credentials(credentials: Credentials, at: float) -> str:
    if credentials.kind == "none":
        return "no credentials of yours"
    if credentials.renews:
        return f"your {credentials.kind} is renewed by its plugin"
    of = "'s" if credentials.end is None else ""
    return f"your {credentials.kind}{of} {_end(credentials.end, at)}"


def _attention(seen: Overview, stopped_runs: Mapping[str, str], at: float, rows: int | None) -> list[str]:
    shut = [
        f"budget {s.budget.key} ({s.budget.rule}) allows no eviction: {s.why}"
        + (f"; not ready: {names(s.unready)}" if s.unready else "")
        for s in sorted(seen.shut, key=lambda s: not s.never)
    ]
    overlapping = [
        f"budgets {' and '.join(o.budgets)} of {o.namespace} cover the same {count(len(o.pods), 'pod')}: the API can"
        f" evict no such pod ({names(o.pods)})"
        for o in seen.overlapping
    ]
    kinds = (
        list(_node_troubles(seen.nodes, stopped_runs, at)),
        [f"etcd is {seen.etcd.health.value}"] if seen.etcd.health in (EtcdHealth.DEGRADED, EtcdHealth.FAILING) else [],
        shut,
        overlapping,
        [_missing_line(each) for each in seen.missing],
        [_unready_line(p, at) for p in seen.unready],
        [
            f"pod {p.key} on {p.node} left its ReplicaSet in run {p.move.run}, which did not end; back: {way_back(p)}"
            for p in seen.left_behind
            if p.move
        ],
    )
    return [line for kind in kinds for line in limited(kind, rows)]


def _node_troubles(nodes: Iterable[NodeState], stopped_runs: Mapping[str, str], at: float) -> Iterator[str]:
    for state in nodes:
        name = state.node.name
        if not state.node.ready:
            yield f"node {name} is not ready{_since(state.node.ready_since, at)} ({state.node.ready_reason})"
        if state.cordon:
            run = stopped_runs.get(state.cordon.run)
            unfinished = f"; its run has not finished: orchestrator resume {run}, or release it" if run else ""
            yield f"node {name} is {state.cordon}{_since(state.cordon.since, at)}{unfinished}"
        if any(taint.key == CLUSTER_STOPPED for taint in state.node.taints):
            yield f"node {name} was stopped with the cluster: orchestrator cluster start"
        elif state.shut_out:
            back = f"; it has returned: orchestrator node found {name}" if OUT_OF_SERVICE in state.shut_out else ""
            yield f"node {name} is ready, but takes no pods: taint {state.shut_out}{back}"
        if state.skew is Skew.NEWER:
            yield f"node {name}: kubelet {state.node.kubelet_version} is newer than the API server: not supported"
        if state.skew is Skew.TOO_OLD:
            yield f"node {name}: kubelet {state.node.kubelet_version} is too old for the API server: not supported"


def _reboots(reboots: Mapping[str, RebootNeed] | None) -> list[str]:
    """List the nodes that need a reboot, then those where it is not known."""
    if reboots is None:
        return []
    due = [
        f"node {name} needs a reboot" + (f" ({names(reboot.packages)})" if reboot.packages else "")
        for name, reboot in reboots.items()
        if reboot.required
    ]
    unknown = [f"node {name}: not known: {reboot.unknown}" for name, reboot in reboots.items() if reboot.unknown]
    return due + unknown or ["no node needs a reboot"]


def _since(since: float | None, at: float) -> str:
    return "" if since is None else f" for {ago(at - since)}"


def _unready_line(pod: Pod, at: float) -> str:
    where = f" on {pod.node}" if pod.node else " (no node)"
    why = unready_why(pod)
    says = f": {shorten(pod.waiting_message, SENTENCE)}" if pod.waiting_message and pod.deleting_since is None else ""
    return f"pod {pod.key}{where} is not ready{_since(unready_since(pod), at)}" + (f" ({why}{says})" if why else "")


def _missing_line(missing: MissingPods) -> str:
    application, count = missing.application, missing.count
    name, wanted = application.identity, application.wanted or 0
    why = f": {shorten(missing.why, SENTENCE)}" if missing.why else ""
    return f"{name.kind} {name.namespace}/{name.name} has {wanted - count} of {wanted} pods{why}"


def _nodes_table(nodes: Sequence[NodeState], at: float, rows: int | None) -> list[str]:
    shown, rest = _notable_first(nodes, lambda n: not n.node.ready or n.cordon or n.skew is not Skew.WITHIN, rows)
    header = ("NAME", "ROLES", "STATE", "FOR", "KUBELET", "PODS", "APPS", "TAKES WORKLOADS")
    return columns(header, (_node_row(n, at) for n in shown)) + rest


def _node_row(state: NodeState, at: float) -> tuple[str, ...]:
    node = state.node
    return (
        node.name,
        ",".join(node.roles) or "-",
        "ready" if node.ready else "NOT READY",
        "?" if node.ready_since is None else ago(at - node.ready_since),
        node.kubelet_version or "?",
        str(state.pods),
        str(state.applications),
        "yes" if state.takes_workloads else f"no: {'; '.join(state.obstacles)}",
    )


def _placements(nodes: Iterable[NodeState]) -> Iterator[str]:
    for state in nodes:
        for placed in state.placements:
            yield f"{state.node.name}: {placed.why.value}: {count(len(placed.pods), 'pod')} ({names(placed.pods)})"


def _applications_table(applications: Sequence[Application], rows: int | None) -> list[str]:
    shown, rest = _notable_first(applications, lambda a: a.ready < max(a.pods, a.wanted or 0), rows)
    table = (
        (a.identity.namespace, a.identity.kind, a.identity.name, _ready(a), names([n for n, _ in a.nodes]) or "-")
        for a in shown
    )
    return columns(("NAMESPACE", "KIND", "NAME", "READY", "ON NODES"), table) + rest if shown else []


def _ready(application: Application) -> str:
    wanted = application.pods if application.wanted is None else application.wanted
    return f"{application.ready}/{wanted}"


def _notable_first(
    items: Sequence[T], notable: Callable[[T], object], rows: int | None
) -> tuple[Sequence[T], list[str]]:
    """Return at most `rows` items, the notable ones first, and a line that counts the rest."""
    if rows is None or len(items) <= rows:
        return items, []
    order = sorted(items, key=lambda item: not notable(item))
    return order[:rows], [f"... and {len(items) - rows} more (--all shows them)"]


# ---- unmanaged ------------------------------------------------------------------------------------------------


_FORECAST = "Jobs and local data can still be lost: see `orchestrator forecast NODE`"


def unmanaged(result: UnmanagedResult) -> str:
    """Format the result of `unmanaged`. Static pods are only counted."""
    where = f" on {names(result.nodes)}" if result.nodes else ""
    pods = [u for u in result.pods if u.kind != "static"]
    static = len(result.pods) - len(pods)
    looked_at = result.looked_at - static
    but = " but static ones" if static else ""
    text = _without_controller(pods, looked_at, where) if looked_at else f"there are no pods{where}{but}"
    return text + (f"\n\nstatic pods, which come back with their node: {static}" if static else "")


def _without_controller(pods: Sequence[Unmanaged], looked_at: int, where: str) -> str:
    """List the `pods` without a controller. `looked_at` is the number of checked pods, without static ones."""
    if not pods:
        subject = "the only pod" if looked_at == 1 else f"each of the {looked_at} pods"
        return f"{subject}{where} has a controller, or has ended\n{_FORECAST}"
    them = "it" if len(pods) == 1 else "them"
    title = f"{len(pods)} of {count(looked_at, 'pod')}{where}: no controller brings {them} back"
    header = ("NODE", "POD", "WHY", "DRAIN", "--FORCE", "NODE LOST", "A DRAIN NEEDS")
    rows = (
        (u.pod.node or "-", u.pod.key, _why(u), _fate(u.drain), _fate(u.forced), _fate(u.lost), " ".join(u.drain.flags))
        for u in pods
    )
    return "\n".join([title, "", *columns(header, rows)])


def _why(what: Unmanaged) -> str:
    owner = what.pod.controller
    if what.kind == "custom" and owner:
        return f"{owner.kind} {owner.name}"
    if what.pod.move and not owner:
        return "left its ReplicaSet"
    return "controller gone" if owner else "no controller"


def _fate(what: Consequence) -> str:
    return what.fate.replace("-", " ") + (", data too" if what.data_lost else "")


# ---- doctor ---------------------------------------------------------------------------------------------------


def doctor(findings: Sequence[CheckResult]) -> str:
    """Format the result of `doctor`."""
    width = max((len(f.check) for f in findings), default=0)
    indent = 9 + width + 2
    lines = []
    for f in findings:
        lines += wrapped(f"{f.level.value:<9}{f.check:<{width}}  {f.evidence}", indent)
        lines += wrapped(f"{' ' * indent}hint: {f.remedy}", indent) if f.remedy else []
    counted = Counter(f.level.value for f in findings)
    numbers = ", ".join(f"{n} {level}" for level, n in counted.items())
    return "\n".join([*lines, "", f"{numbers}; of hosts: orchestrator hosts check"])


# ---- documents ------------------------------------------------------------------------------------------------


def cluster_status(status: StatusReport) -> schema.ClusterStatus:
    """Return the document of `status`."""
    seen, credentials = status.seen, status.credentials
    return build(
        schema.ClusterStatus,
        read_at=iso(status.at),
        server=schema.ServerShape(status.server, status.context, seen.server_version),
        summary=summary(seen),
        nodes=[_node(n, (status.reboots or {}).get(n.node.name)) for n in seen.nodes],
        applications=[build(schema.ApplicationShape, a, a.identity, nodes=dict(a.nodes)) for a in seen.applications],
        budgets=[build(schema.BudgetShape, s, s.budget, unready_pods=s.unready) for s in seen.shut],
        overlapping_budgets=seen.overlapping,
        unready_pods=[_unready(p) for p in seen.unready],
        missing_pods=[
            build(schema.MissingShape, m, m.application.identity, wanted=m.application.wanted or 0, missing=m.count)
            for m in seen.missing
        ],
        etcd=build(
            schema.EtcdShape, seen.etcd, api_server_check=seen.etcd.answers, control_planes_without=seen.etcd.without
        ),
        certificates=schema.CertificatesShape(
            iso(status.serving_end), schema.CredentialsShape(credentials.kind, iso(credentials.end), credentials.renews)
        ),
        backup=schema.BackupShape(iso(status.backup.at), status.backup.name),
        trial=trials.document(status.trial),
        unfinished=[
            schema.UnfinishedShape(each.state.value, each.text, list(each.nodes), list(each.remedies))
            for each in status.unfinished
        ],
    )


def summary(seen: Overview) -> schema.Summary:
    """Return the summary of an overview."""
    return schema.Summary(
        nodes=len(seen.nodes),
        ready=sum(n.node.ready for n in seen.nodes),
        cordoned=sum(n.cordon is not None for n in seen.nodes),
        take_workloads=sum(n.takes_workloads for n in seen.nodes),
        applications=len(seen.applications),
        system_applications=sum(a.system for a in seen.applications),
        static_pods=seen.static_pods,
        finished_pods=seen.finished_pods,
        unready_pods=len(seen.unready),
    )


def _node(state: NodeState, reboot: RebootNeed | None) -> schema.NodeShape:
    node = state.node
    return build(
        schema.NodeShape,
        state,
        node,
        ready_since=iso(node.ready_since),
        cordon=_cordon(state.cordon) if state.cordon else None,
        empty=state.empty or None,
        reboot=reboot,
    )


def _cordon(cordon: NodeCordon) -> schema.CordonShape:
    since = iso(cordon.since)
    return schema.CordonShape(cordon.owner or None, cordon.reason, cordon.run or None, cordon.manager or None, since)


def _unready(pod: Pod) -> schema.UnreadyShape:
    return schema.UnreadyShape(
        pod.key, pod.node or None, pod.phase, iso(unready_since(pod)), unready_why(pod), pod.waiting_message
    )


def unready_since(pod: Pod) -> float | None:
    """Return since when a pod is not ready: by default since its creation."""
    return pod.ready_since or pod.created or None


def unready_why(pod: Pod) -> str:
    """Return why a pod is not ready, or ""."""
    return "terminating" if pod.deleting_since is not None else pod.waiting_reason


def unmanaged_pods(result: UnmanagedResult) -> schema.UnmanagedPods:
    """Return the document of `unmanaged`."""
    pods = [
        build(schema.UnmanagedShape, u, u.pod, node=u.pod.node or None, drain_force=u.forced, node_lost=u.lost)
        for u in result.pods
    ]
    return build(schema.UnmanagedPods, result, pods=pods)


def doctor_report(findings: Sequence[CheckResult]) -> schema.DoctorReport:
    """Return the document of `doctor`."""
    return build(schema.DoctorReport, outcome=checks.worst(findings), findings=findings)
