"""Read the cluster for `status` and `unmanaged`. Nothing is changed."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.emulation import served_trial
from orchestrator.cluster.facts.queries import REBOOT
from orchestrator.cluster.facts.reboot import RebootNeed, parse_reboot
from orchestrator.commands.status import control_plane, unfinished
from orchestrator.commands.status.overview import LockHolder, NewestBackup, Overview, StatusReport, overview
from orchestrator.engine import runs
from orchestrator.engine.parallel import attempt_all
from orchestrator.errors import ApiForbidden
from orchestrator.kube.causes import MAX_CAUSES, newest_warning
from orchestrator.kube.model import Node, Pod, Workload
from orchestrator.kube.protocols import KubeReader
from orchestrator.kube.records import Records
from orchestrator.maintenance.custom_checks.ask import first_results
from orchestrator.maintenance.custom_checks.model import HealthCheck
from orchestrator.text import printable_line


def status(app: Connection, checks: Iterable[HealthCheck] = (), *, with_backup: bool = True) -> StatusReport:
    """Read everything that `status` shows.

    Raise an error if any list cannot be read, because an incomplete status would be misleading.
    """
    reader, info = app.read_only, app.server_info()
    nodes, pods, budgets = reader.nodes(), reader.pods(), reader.budgets()
    # Read after the pods, or a new controller would seem to be missing.
    workloads = _with_failures(reader, reader.workloads())
    seen = overview(
        nodes, pods, budgets, workloads,
        server_version=info.version(), etcd_answers=info.etcd_answers(), now=app.clock.wall(),
    )  # fmt: skip
    api_servers = [pod for pod in pods if _is_api_server(pod)]
    settings = info.server_settings() if api_servers else []
    trial = served_trial(settings)
    seen = replace(seen, detached=control_plane.detached_api_servers(reader, nodes, api_servers, settings))
    seen = replace(seen, empty=control_plane.looks_empty(seen, api_servers))
    if api_servers and not trial:  # a trial keeps the old add-ons on purpose
        seen = replace(seen, outdated_addons=control_plane.old_addons(reader, seen))
    return StatusReport(
        server=app.session.server,
        context=app.session.choice.context,
        at=app.clock.wall(),
        seen=replace(_with_warnings(reader, seen), checks=tuple(first_results(reader, checks))),
        server_expires=info.serving_certificate_expiry(),
        credentials=info.credentials(),
        backup=last_backup(app) if with_backup else NewestBackup(),
        stopped_runs=_stopped_runs({node.cordon.run for node in seen.nodes if node.cordon} - {""}),
        trial=trial,
        unfinished=unfinished.without_hosts(app, info, nodes, pods, trial),
        run=_lock_holder(app),
        records=_records(app),
    )


def _lock_holder(app: Connection) -> LockHolder | None:
    try:
        lease = app.read_lease()
    except ApiForbidden:
        return None
    if lease is None or lease.run == runs.playbook_step()[0]:
        return None
    run, title, owner, progress = map(printable_line, (lease.run, lease.title, lease.holder, lease.progress))
    return LockHolder(run, title, owner, progress, active=lease.is_held(app.clock.wall()))


def _records(app: Connection) -> Records:
    try:
        return app.records.read()
    except ApiForbidden:
        return {}


def _is_api_server(pod: Pod) -> bool:
    return pod.mirror and pod.key.startswith("kube-system/kube-apiserver-")


def _stopped_runs(cordoning: Collection[str]) -> dict[str, str]:
    """Map each of these runs that has not finished to the run that resumes it: itself, or its playbook."""
    if not cordoning:
        return {}
    open_runs = (run for run in runs.listing() if run.id in cordoning and run.open and run.state != "running")
    return {run.id: run.playbook or run.id for run in open_runs}


def _with_failures(reader: KubeReader, workloads: Iterable[Workload]) -> tuple[Workload, ...]:
    """Add events to the first StatefulSets and DaemonSets that lack pods: their status does not say why."""
    left, found = MAX_CAUSES, []
    for workload in workloads:
        lacks = workload.kind in ("StatefulSet", "DaemonSet") and workload.pods < (workload.wanted or 0)
        if lacks and left:
            left -= 1
            failure = newest_warning(reader, workload.namespace, workload.uid)
            found.append(replace(workload, failure=failure))
        else:
            found.append(workload)
    return tuple(found)


def _with_warnings(reader: KubeReader, seen: Overview) -> Overview:
    """Add events to the first few pods that are not ready, if their conditions have no message."""
    pods = (
        replace(pod, waiting_message=pod.waiting_message or newest_warning(reader, pod.namespace, pod.uid))
        if place < MAX_CAUSES and pod.deleting_since is None
        else pod
        for place, pod in enumerate(seen.unready)
    )
    return replace(seen, unready=tuple(pods))


def with_hosts(app: Connection, report: StatusReport) -> StatusReport:
    """Add pending reboots, stray etcd members and unfinished states. An unreachable host is reported with its error."""

    def ask(node: Node) -> RebootNeed:
        app.machines.add_nodes([node])  # its address is known
        return parse_reboot(app.read_only.ask(node.name, REBOOT))

    _ = app.pool  # one for all threads, so that a passphrase is asked for once
    answers = attempt_all([each.node for each in report.seen.nodes], ask)
    reboots = {each.item.name: each.value or RebootNeed(required=None, unknown=str(each.error)) for each in answers}
    answering = [each.item.name for each in answers if each.value]
    states = unfinished.with_hosts(app, report.unfinished, answering)
    return replace(
        report, seen=control_plane.with_strays(app, report.seen, answering), reboots=reboots, unfinished=states
    )


def last_backup(app: Connection) -> NewestBackup:
    """Return this cluster's newest snapshot in the user's state directory. Other destinations are not read."""
    if not runs.snapshots().is_dir():
        return NewestBackup()
    from orchestrator.maintenance.backups.offline_etcd import records_of_this_cluster  # noqa: PLC0415  slow, and only needed with backups
    from orchestrator.maintenance.backups.repository import Repository  # noqa: PLC0415

    found, failed = Repository(app, [str(runs.snapshots())]).catalogues()
    now = app.clock.wall()  # a snapshot that is dated in the future was taken with a wrong clock
    whole = [h.record for each in found for h in each.snapshots if not h.wrong and h.record.at <= now]
    newest = max(records_of_this_cluster(app, whole), key=lambda record: record.at, default=None)
    return (
        NewestBackup(newest.name, newest.at)
        if newest
        else NewestBackup(unread="; ".join(str(err) for _, err in failed))
    )
