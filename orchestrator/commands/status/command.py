"""Read the cluster for `status`. Nothing is changed."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.emulation import trial_in_pods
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
from orchestrator.kube.server_info import ServerInfo
from orchestrator.local.paths import is_dir
from orchestrator.maintenance.health.custom.ask import validate_and_run
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.health.probe.cleanup_steps import is_probe_of_a_run
from orchestrator.messages.text import printable_line
lazy from orchestrator.maintenance.backups.repository import Repository
lazy from orchestrator.maintenance.backups.store.catalogue import all_copies
lazy from orchestrator.maintenance.backups.this_cluster import records_of_this_cluster

#: Without permission to read the lock: a move or a probe takes minutes, so older ones were left behind.
_MAX_MOVE_S = 900.0


def status(app: Connection, checks: Iterable[HealthCheck] = (), *, with_backup: bool = True) -> StatusReport:
    """Read everything that `status` shows.

    Raise an error if any list cannot be read, because an incomplete status would be misleading.
    """
    reader = app.read_client
    info = app.server_info()
    nodes = reader.nodes()
    pods = reader.pods()
    cluster_overview = _read_overview(app, info, nodes, pods)

    api_servers = [pod for pod in pods if _is_api_server(pod)]
    server_flags = info.server_settings() if api_servers else []
    trial = trial_in_pods(server_flags)  # an upgrade in which the new control plane still emulates the old version
    checks_addons = bool(api_servers) and not trial  # a trial keeps the old add-ons on purpose
    detached = control_plane.detached_api_servers(reader, nodes, api_servers, server_flags)
    outdated_addons = control_plane.old_addons(reader, cluster_overview) if checks_addons else None

    read_at = app.clock.wall()
    cluster_overview = replace(
        cluster_overview,
        detached_api_servers=detached,
        left_behind=_left_behind(app, pods),
        etcd_looks_empty=control_plane.looks_empty(cluster_overview, api_servers),
        outdated_addons=outdated_addons,
        unready=_with_pod_events(reader, cluster_overview.unready),
        checks=tuple(validate_and_run(reader, checks)),
    )
    cordoning_runs = {state.cordon.run for state in cluster_overview.nodes if state.cordon and state.cordon.run}
    return StatusReport(
        server=app.session.server,
        context=app.session.choice.context,
        at=read_at,
        overview=cluster_overview,
        server_expires=info.serving_certificate_expiry(),
        credentials=info.credentials(),
        backup=last_backup(app) if with_backup else NewestBackup(),
        stopped_runs=_stopped_runs(cordoning_runs),
        trial=trial,
        unfinished=unfinished.without_hosts(app, info, nodes, pods, trial),
        lock_holder=_lock_holder(app),
        records=_holds_and_rollouts(app),
    )


def _read_overview(app: Connection, info: ServerInfo, nodes: Sequence[Node], pods: Sequence[Pod]) -> Overview:
    reader = app.read_client
    budgets = reader.budgets()
    # Read after the pods, or a new controller would seem to be missing.
    workloads = _with_workload_events(reader, reader.workloads())
    return overview(
        nodes,
        pods,
        budgets,
        workloads,
        server_version=info.version(),
        etcd_check_passes=info.etcd_answers(),
        now=app.clock.wall(),
    )


def _left_behind(app: Connection, pods: Sequence[Pod]) -> tuple[Pod, ...]:
    """Return the detached pods and the probe pods of runs that no longer hold the cluster's lock."""
    found = {pod.uid: pod for pod in pods if _belongs_to_a_run(pod)}
    if not found:
        return ()
    now = app.clock.wall()
    try:
        lease = app.read_lease()
    except ApiForbidden:
        since = {uid: pod.move_record.at if pod.move_record else pod.created for uid, pod in found.items()}
        return tuple(pod for uid, pod in found.items() if now - since[uid] > _MAX_MOVE_S)
    if lease and lease.is_held(now):
        return ()  # its run is using them, and cleans up after earlier runs
    # List them again, because the run may just have ended.
    return tuple(pod for pod in app.read_client.loose_pods() if pod.uid in found and _belongs_to_a_run(pod))


def _belongs_to_a_run(pod: Pod) -> bool:
    is_detached = pod.move_record is not None and not pod.finished
    return pod.deleting_since is None and (is_detached or is_probe_of_a_run(pod))


def _lock_holder(app: Connection) -> LockHolder | None:
    try:
        lease = app.read_lease()
    except ApiForbidden:
        return None
    if lease is None:
        return None
    own_playbook_run, _ = runs.playbook_step()
    if lease.run == own_playbook_run:  # this `status` is a step of the playbook that holds the lock
        return None
    run, title, owner, progress = map(printable_line, (lease.run, lease.title, lease.holder, lease.progress))
    is_active = lease.is_held(app.clock.wall()) and not runs.has_stopped_here(lease.run)
    return LockHolder(run, title, owner, progress, active=is_active)


def _holds_and_rollouts(app: Connection) -> Records:
    try:
        return app.records.read()
    except ApiForbidden:
        return {}


def _is_api_server(pod: Pod) -> bool:
    return pod.mirror and pod.key.startswith("kube-system/kube-apiserver-")


def _stopped_runs(run_ids: Collection[str]) -> dict[str, str]:
    """Map each of these runs that has not finished to the run that resumes it: itself, its playbook, or none ("")."""
    if not run_ids:
        return {}
    open_runs = (run for run in runs.listing() if run.id in run_ids and run.open and run.state != "running")
    return {run.id: "" if run.superseded or run.abandoned else run.playbook or run.id for run in open_runs}


def _with_workload_events(reader: KubeReader, workloads: Iterable[Workload]) -> tuple[Workload, ...]:
    """Add events to the first StatefulSets and DaemonSets that lack pods: their status does not say why."""
    remaining_lookups = MAX_CAUSES
    result = []
    for workload in workloads:
        lacks_pods = workload.kind in ("StatefulSet", "DaemonSet") and workload.pods < (workload.wanted or 0)
        if lacks_pods and remaining_lookups:
            remaining_lookups -= 1
            failure = newest_warning(reader, workload.namespace, workload.uid)
            result.append(replace(workload, failure=failure))
        else:
            result.append(workload)
    return tuple(result)


def _with_pod_events(reader: KubeReader, unready: Iterable[Pod]) -> tuple[Pod, ...]:
    """Add events to the first few pods that are not ready, if their conditions have no message."""
    pods = list(unready)
    for index, pod in enumerate(pods[:MAX_CAUSES]):
        if pod.deleting_since is None and not pod.waiting_message:
            pods[index] = replace(pod, waiting_message=newest_warning(reader, pod.namespace, pod.uid))
    return tuple(pods)


def with_hosts(app: Connection, report: StatusReport) -> StatusReport:
    """Add pending reboots, stray etcd members and unfinished states. An unreachable host is reported with its error."""

    def ask(node: Node) -> RebootNeed:
        app.machines.add_nodes([node])  # saves looking up the node's address
        return parse_reboot(app.read_client.ask(node.name, REBOOT))

    _ = app.pool  # create the SSH pool before the threads start, so that a passphrase is asked for once
    reboots = {}
    reachable = []
    for outcome in attempt_all([state.node for state in report.overview.nodes], ask):
        name = outcome.item.name
        if outcome.value:
            reboots[name] = outcome.value
            reachable.append(name)
        else:
            reboots[name] = RebootNeed(required=None, unknown=str(outcome.error))
    states = unfinished.with_hosts(app, report.unfinished, reachable)
    return replace(
        report, overview=control_plane.with_strays(app, report.overview, reachable), reboots=reboots, unfinished=states
    )


def last_backup(app: Connection) -> NewestBackup:
    """Return this cluster's newest good snapshot in the user's state directory. Other destinations are not read."""
    if not is_dir(runs.snapshots()):
        return NewestBackup()
    catalogues, failed = Repository(app, [str(runs.snapshots())]).catalogues()
    now = app.clock.wall()  # a snapshot that is dated in the future was taken with a wrong clock
    good = [copy.record for copy in all_copies(catalogues) if copy.is_good and copy.record.at <= now]
    newest = max(records_of_this_cluster(app, good), key=lambda record: record.at, default=None)
    if newest:
        return NewestBackup(newest.name, newest.at)
    return NewestBackup(why_unreadable="; ".join(str(err) for _, err in failed))
