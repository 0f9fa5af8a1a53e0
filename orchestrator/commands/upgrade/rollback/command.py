"""Prepare a rollback to the version before the last upgrade.

`prepare` delegates trials (`upgrade apply --trial`), systemd services, workers and whole upgrades to their own modules.
A control plane node gets the manifests that kubeadm backed up during the upgrade; a `RestorePoint` lists them. If the
older etcd cannot read the current data, kubeadm's copy of the data is restored too, and later changes are lost.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import cache

from orchestrator.cluster.cached import CachedCluster, load_cached_cluster
from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.emulation import configured_trial
from orchestrator.cluster.facts.host import parse_api
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.upgrade.prepared import PreparedRollback
from orchestrator.commands.upgrade.rollback import cluster, control_plane
from orchestrator.commands.upgrade.rollback import trial as trials
from orchestrator.commands.upgrade.rollback.checks import (
    check_kubectl,
    check_kubelets,
    is_kubelet_down,
    read_host,
    warn_about_unhealthy_api_servers,
)
from orchestrator.commands.upgrade.rollback.kubeadm_backups import RollbackTarget
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest, rollback, with_upgrade_cleanup
from orchestrator.commands.upgrade.rollback.restore_point import (
    RestorePoint,
    check_backups,
    check_restore_point,
    choose_restore_point,
)
from orchestrator.commands.upgrade.rollback.settings import (
    SettingsChoice,
    read_etcd_copy,
    read_manifests,
)
from orchestrator.commands.upgrade.services import rollback as services
from orchestrator.commands.upgrade.trial import record as trial_record
from orchestrator.engine import runs
from orchestrator.errors import ApiUnreachable, BadUsage
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.drain.forecast.command import read_and_forecast
from orchestrator.maintenance.drain.forecast.findings import APPLICATIONS_AT_RISK, forecast_findings
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd.hosts import foreign_data_findings
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.etcd.status import read_hosts
from orchestrator.maintenance.health.custom.settings import RollSettings
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.api_address.survey import find_address
from orchestrator.maintenance.kubeadm.edits.queries import read_file
from orchestrator.maintenance.preflight import (
    Check,
    Finding,
    Severity,
    refuse_unaccepted,
    unaccepted,
)
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.maintenance.runs.stored.earlier_runs import unfinished_run
from orchestrator.messages import suggest

OTHER_ETCD_MEMBERS = Check(
    "OtherEtcdMembers",
    Severity.FORBIDDEN,
    "etcd has or may have other members, but a rollback without the API, or with etcd's old data, needs the only one",
)
_COMMAND = "upgrade rollback"
_DEFAULT_CHOICE = SettingsChoice()
_DEFAULT_SETTINGS = RollSettings()


def prepare(  # noqa: PLR0913  one for each group of flags
    app: Connection,
    node: str,
    *,
    flags: DrainParams,
    drain_timeout_s: float | None,
    detour: bool | None = None,
    hooks: NodeHooks = NO_HOOKS,
    choice: SettingsChoice = _DEFAULT_CHOICE,
    settings: RollSettings = _DEFAULT_SETTINGS,
    say: Callable[[str], None],
) -> PreparedRollback:
    """Check that a node can be rolled back, and build the plan. Without a `node`, roll back the last upgrade.

    `detour` only applies to trials: it redirects new connections while an API server restarts.
    """
    reader = app.reader

    def options_with(api_address: ApiAddress | None) -> MaintenanceOptions:
        name = runs.plan_name("rollback", app.clock.wall())
        options = MaintenanceOptions(name, app.owner, flags, drain_timeout_s, hooks=hooks, api_address=api_address)
        return replace(options, accept=tuple(choice.accept), settings=settings)

    say("Reading the cluster")
    try:
        if app.settings.dry_run is DryRun.NONE:
            app.check_not_locked()
        nodes = app.reader.nodes()
    except ApiUnreachable as err:
        if node:
            prepared = _prepare_without_api(app, node, err, options_with(api_address=None), choice, say)
            return _with_cleanup_and_forecast(app, prepared)
        err.remedy = f"if the only API server is down, pass its node: {suggest.orchestrator(_COMMAND, 'NODE')}"
        raise

    app.machines.add_nodes(nodes)
    refuse_unfinished(reader, _COMMAND, _nodes_to_roll_back(nodes, node), nodes)
    control_planes = [n.name for n in nodes if n.control_plane]
    api_address = find_address(reader, control_planes, app.session.server) if len(control_planes) > 1 else None
    options = options_with(api_address)

    configuration = reader.kubeadm_configuration()
    if not node and not configuration:
        raise BadUsage(
            "this cluster was not set up with kubeadm, so its hosts are rolled back one at a time, workers first",
            remedy=suggest.orchestrator(_COMMAND, next((n.name for n in nodes if not n.control_plane), "HOST")),
        )
    may_be_trial = not node or (node in control_planes and configured_trial(configuration))
    if may_be_trial and (trial := trials.prepare(app, nodes, node, options, detour=detour, choice=choice, say=say)):
        return _with_cleanup_and_forecast(app, trial)
    if not node:
        return _with_forecast(app, cluster.prepare_last_upgrade(app, nodes, options, choice, say))
    if service_rollback := services.prepare(app, node, nodes, options, say):
        return _with_cleanup_and_forecast(app, _without_losses(service_rollback))
    if any(each.name == node and not each.control_plane for each in nodes):
        return _with_forecast(app, cluster.prepare_worker(app, nodes, node, options, say))
    return _with_cleanup_and_forecast(app, _prepare_node(app, node, nodes, options, choice, say))


def _with_cleanup_and_forecast(app: Connection, prepared: PreparedRollback) -> PreparedRollback:
    if upgrade := unfinished_run("upgrade", app):
        prepared = replace(prepared, plan=with_upgrade_cleanup(prepared.plan, upgrade.plan))
    return _with_forecast(app, prepared)


def _with_forecast(app: Connection, prepared: PreparedRollback) -> PreparedRollback:
    return replace(prepared, findings=tuple(forecast_findings(read_and_forecast(app, prepared.plan))))


def first_worker_hint(prepared: PreparedRollback) -> str:
    """Offer a way around a forecast that blocks. It cannot know that pods recover once they leave the first node."""
    plan = prepared.plan
    drained = [step.node for step in plan.steps_of(DrainParams)]
    blocking = {finding.check for finding in unaccepted(prepared.findings, accepted=())}
    if APPLICATIONS_AT_RISK.name in blocking and len(drained) > 1 and drained[0] not in plan.control_planes:
        return f"if pods fail on {drained[0]}, roll it back first: {suggest.orchestrator(_COMMAND, drained[0])}"
    return ""


def _prepare_without_api(
    app: Connection,
    node: str,
    api_error: ApiUnreachable,
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> PreparedRollback:
    """Prepare a rollback while the only API server is down. Host addresses come from an earlier run on this machine."""
    if service_rollback := services.prepare(app, node, nodes=None, options=options, say=say):
        return _without_losses(service_rollback)
    cached = load_cached_cluster(app, node, api_error, say)
    return _prepare_node(app, node, cached.nodes, options, choice, say, offline_cluster=cached)


def _without_losses(planned: services.ServiceRollback) -> PreparedRollback:
    return PreparedRollback(planned.to, planned.plan, losses=(), api_address=planned.api_address)


def _prepare_node(
    app: Connection,
    node: str,
    nodes: tuple[Node, ...],
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
    *,
    offline_cluster: CachedCluster | None = None,
) -> PreparedRollback:
    """Prepare the rollback of one of kubeadm's control plane nodes.

    While the only API server is down, `offline_cluster` is the cluster as an earlier run recorded it.
    """
    api_down = offline_cluster is not None
    reader = app.reader
    control_planes = (node,) if api_down else tuple(n.name for n in nodes if n.control_plane)
    by_name = {n.name: n for n in nodes}
    if node not in by_name:
        raise BadUsage(f'node "{node}" not found', remedy=f"the nodes are {', '.join(by_name)}")
    if api_down:  # otherwise `prepare` has checked this
        refuse_unfinished(reader, _COMMAND, [node])

    host, backups = read_host(reader, node, queries.HOST_VERSIONS)
    refuse_unaccepted(check_backups(host, backups), choice.accept, "the rollback")
    etcd = read_members(reader, control_planes)
    if offline_cluster:
        refuse_unaccepted(_check_only_member(node, etcd, offline_cluster), choice.accept, "the rollback")
    point = choose_restore_point(host, backups, etcd, say)
    to = point.version
    if offline_cluster:
        _warn_about_unreachable_nodes(offline_cluster, to, say)
    manifests = read_manifests(reader, node, to, point.manifest_paths)
    others = [n for n in control_planes if n != node]

    @cache  # not asked up front, so that an unreachable node does not hide the findings
    def is_last_to_roll_back() -> bool:
        return all(_api_server_version(reader, other) == to for other in others)

    def findings() -> Iterator[Finding]:
        yield from check_kubelets([n for n in nodes if n.name != node and not n.control_plane], to, node)
        yield from check_restore_point(reader, host, point, etcd)
        if point.etcd_data_copy:
            yield from _check_members_known(node, etcd, control_planes)
        yield from control_plane.check_node(app, host, manifests, choice, say, etcd_data_copy=point.etcd_data_copy)
        if not api_down and is_last_to_roll_back():
            yield from check_kubectl(reader, node, to)
        if point.target and point.etcd_data_copy:
            image = read_etcd_copy(reader, node, point.target.files["etcd"]).image
            yield from restore_tool.image_findings(reader, node, image)

    refuse_unaccepted(findings(), choice.accept, "the rollback")

    request = control_plane.describe(by_name[node], host, point, manifests, options, choice, say, api_down=api_down)
    warn_about_unhealthy_api_servers(reader, node, others, say)
    request = replace(
        request,
        control_planes=control_planes,
        takes_snapshot=bool(etcd.statuses),  # only if a member responds
        updates_kubeadm_config=is_last_to_roll_back(),
        ends_trial=api_down and bool(read_file(reader, node, trial_record.PATH)),
        kubelet_down=not api_down and is_kubelet_down(reader, by_name[node]),
    )
    return _plan_with_losses(reader, node, point, request)


def _warn_about_unreachable_nodes(cached: CachedCluster, to: Version, say: Callable[[str], None]) -> None:
    if cached.unreachable:
        unreachable = ", ".join(cached.unreachable)
        say(f"warning: cannot reach {unreachable}; make sure that no kubelet there is newer than {to}")


def _plan_with_losses(
    reader: ClusterReader, node: str, restore_point: RestorePoint, request: RollbackRequest
) -> PreparedRollback:
    data_dir = ""
    losses: tuple[str, ...] = ()
    if restore_point.target and restore_point.etcd_data_copy:
        data_dir = _require_data_directory(reader, node, restore_point.target)
        losses = _describe_losses(restore_point.etcd_data_copy)
    plan = rollback(node, restore_point.version, restore_point.target, request)
    return PreparedRollback(restore_point.version, plan, losses, request.api_address, data_dir)


def _api_server_version(reader: ClusterReader, node: str) -> Version | None:
    _, version = parse_api(reader.ask(node, queries.API, queries.CHECK_ONCE))
    return version


def _require_data_directory(reader: ClusterReader, node: str, target: RollbackTarget) -> str:
    """Return the directory that gets etcd's old data, with symlinks resolved. Raise if it has other contents."""
    hosts, _ = read_hosts(reader, [node])
    refuse_unaccepted(foreign_data_findings(hosts[node]), (), "the rollback")
    return hosts[node].data_path or read_etcd_copy(reader, node, target.files["etcd"]).data_dir


def _nodes_to_roll_back(nodes: Sequence[Node], node: str) -> list[str]:
    if node:
        return [each.name for each in nodes if each.name == node]
    return [each.name for each in nodes if each.control_plane]


def _check_only_member(node: str, etcd: EtcdFacts, cached: CachedCluster) -> Iterator[Finding]:
    """Report if etcd may have other members: their API servers may be up, and they have the cluster's data."""
    if len(etcd.members) > 1:
        yield OTHER_ETCD_MEMBERS.finding(
            node,
            f"this is one of {len(etcd.members)} etcd members, and no API server is responding",
            "point --kubeconfig at the API server of another control plane node\n"
            f"to list the members: {suggest.orchestrator('etcd status')}",
        )
    # The saved node list is only known to be current if it belongs to an unfinished upgrade of this node.
    if not etcd.members and cached.node_list_may_be_stale:
        yield OTHER_ETCD_MEMBERS.finding(
            node,
            "neither the API server nor etcd is responding, and other control plane nodes may have joined "
            f"since {cached.source}",
            f"check etcd's log on {node}; if it is the only member, roll back manually:\n"
            f"{suggest.orchestrator('help rollback')}",
        )


def _check_members_known(node: str, etcd: EtcdFacts, control_planes: Sequence[str]) -> Iterator[Finding]:
    """Report if other nodes may run etcd members. Restoring the old data on only one member would split the cluster."""
    if not etcd.members and len(control_planes) > 1:
        yield OTHER_ETCD_MEMBERS.finding(
            node,
            "cannot list etcd's members, and its old data can only be restored if it is the only member",
            f"check etcd, then try again: {suggest.orchestrator('etcd status')}",
        )


def _describe_losses(etcd_data_copy: str) -> tuple[str, ...]:
    # The path looks like …/kubeadm-backup-etcd-2026-11-24-02-10-05/etcd.
    backup_time = etcd_data_copy.rpartition("kubeadm-backup-etcd-")[2].partition("/")[0]
    return (
        f"all changes since kubeadm's backup of etcd ({backup_time})",
        "Newer pods are replaced by the pods from that time, possibly all replicas of a workload at once",
    )
