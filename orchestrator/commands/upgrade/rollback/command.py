"""Prepare the rollback of a control plane node to the version before its last upgrade.

Trials (`upgrade apply --trial`) and systemd services have their own rollbacks, to which `prepare` delegates.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import replace

from orchestrator import suggest
from orchestrator.cluster.cached import CachedCluster, load_cached_cluster
from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.emulation import configured_trial
from orchestrator.cluster.facts.host import HostFacts, parse_api
from orchestrator.cluster.facts.kubeadm import BACKUPS, KubeadmBackup
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.commands.upgrade.prepared import PreparedRollback
from orchestrator.commands.upgrade.rollback import trial as trials
from orchestrator.commands.upgrade.rollback.checks import (
    MISSING_KUBECTL,
    check_kubectl,
    check_kubelets,
    check_old_binaries,
    read_control_plane,
    warn_about_gate,
)
from orchestrator.commands.upgrade.rollback.decryption import check_decryption
from orchestrator.commands.upgrade.rollback.kubeadm_backups import RollbackTarget, latest_version, rollback_target
from orchestrator.commands.upgrade.rollback.plan import RollbackRequest, rollback
from orchestrator.commands.upgrade.rollback.settings import (
    UNKNOWN_FLAGS,
    SettingsChoice,
    check_settings,
    read_etcd_copy,
    read_manifests,
)
from orchestrator.commands.upgrade.services import rollback as services
from orchestrator.engine import runs
from orchestrator.errors import ApiUnreachable, BadUsage, Refused
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.api_address.survey import find_address
from orchestrator.maintenance.backups.decryption import check as decryption
from orchestrator.maintenance.components.static_pods import find_other_data
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.etcd import restore_tool
from orchestrator.maintenance.etcd.hosts import refuse_foreign_data
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.etcd.quorum import read_members
from orchestrator.maintenance.etcd.status import read_hosts
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.rolling.plan import MaintenanceOptions
from orchestrator.transport.locate import network_address, provider_of

#: The values of --accept.
ACCEPTABLE = (decryption.ACCEPT, UNKNOWN_FLAGS, MISSING_KUBECTL)
_COMMAND = "upgrade rollback"
_DEFAULT_CHOICE = SettingsChoice()


def prepare(
    app: Connection,
    node: str,
    *,
    flags: DrainParams,
    drain_timeout_s: float | None,
    detour: bool | None = None,
    hooks: NodeHooks = NO_HOOKS,
    choice: SettingsChoice = _DEFAULT_CHOICE,
    say: Callable[[str], None],
) -> PreparedRollback:
    """Check that a node can be rolled back, and build the plan. Without a `node`, roll back the whole trial."""
    # If the only API server is down, host addresses come from an earlier run on this machine.
    reader = app.reader
    say("Reading the cluster")
    try:
        if app.settings.dry_run is DryRun.NONE:
            app.check_not_locked()
        nodes = reader.nodes()
        api_error = None
    except ApiUnreachable as err:
        if not node:
            err.remedy = f"if the only API server is down, pass its node: {suggest.orchestrator(_COMMAND, 'NODE')}"
            raise
        nodes = ()
        api_error = err
    app.machines.add_nodes(nodes)
    if not api_error:
        refuse_unfinished(reader, _COMMAND, _nodes_to_roll_back(nodes, node), nodes)
    control_planes = [n.name for n in nodes if n.control_plane]
    address = find_address(reader, control_planes, app.session.server) if len(control_planes) > 1 else None
    name = runs.plan_name("rollback", app.clock.wall())
    options = MaintenanceOptions(name, app.owner, flags, drain_timeout_s, hooks=hooks, api_address=address)
    is_control_plane = node in control_planes
    if not node or (is_control_plane and configured_trial(reader.kubeadm_configuration())):
        to, plan = trials.prepare(app, nodes, node, options, detour=detour, choice=choice, say=say)
        return PreparedRollback(to, plan, losses=(), api_address=address)
    if service_rollback := services.prepare(app, node, None if api_error else nodes, options, say):
        to, plan, address = service_rollback
        return PreparedRollback(to, plan, losses=(), api_address=address)
    cached = load_cached_cluster(app, node, api_error, say) if api_error else None
    return _prepare_node(app, node, cached.nodes if cached else nodes, cached, options, choice, say)


def _prepare_node(
    app: Connection,
    node: str,
    nodes: tuple[Node, ...],
    cached: CachedCluster | None,
    options: MaintenanceOptions,
    choice: SettingsChoice,
    say: Callable[[str], None],
) -> PreparedRollback:
    """Prepare the rollback of one of kubeadm's control plane nodes.

    `cached` is the cluster as an earlier run recorded it. It is only given if the only API server is down.
    """
    api_down = cached is not None
    reader = app.reader
    control_planes = (node,) if api_down else tuple(n.name for n in nodes if n.control_plane)
    by_name = {n.name: n for n in nodes}
    if node not in by_name:
        raise BadUsage(f'node "{node}" not found', remedy=f"the nodes are {', '.join(by_name)}")
    if api_down:  # otherwise `prepare` has checked this
        refuse_unfinished(reader, _COMMAND, [node])
    host, backup, to = _read_host_and_backup(reader, node, nodes, api_down=api_down)
    etcd = read_members(reader, control_planes)
    if cached:
        _check_only_member(node, etcd, cached)
        if cached.unreachable:
            say(
                f"warning: cannot reach {', '.join(cached.unreachable)}; "
                f"make sure that no kubelet there is newer than {to}"
            )
    # `only_etcd`: a run of kubeadm failed after it had replaced etcd, and left the other components as they were.
    if backup and backup.only_etcd and _needs_old_data(host, backup, etcd):
        say(f"etcd on {node} keeps its version, because downgrading it would lose data")
        backup = backup.without_etcd()
    _check_same_data_directory(reader, host, backup)
    check_old_binaries(host, to)
    etcd_data_copy = ""
    if backup and _needs_old_data(host, backup, etcd):
        _check_old_data_restorable(reader, host.node, backup, etcd)
        etcd_data_copy = backup.data
    manifests = read_manifests(reader, node, to, sorted(backup.files.values()) if backup else ())
    check_decryption(app, manifests, choice, say, data=etcd_data_copy)
    check_settings(reader, manifests, choice, say)
    missing_images = manifests.missing_images()
    if missing_images and api_down:
        say(f"warning: the kubelet of {node} will have to pull {', '.join(missing_images)}")
    others = [n for n in control_planes if n != node]
    warn_about_gate(reader, node, others, say)
    others_have_old_version = all(_api_server_version(reader, other) == to for other in others)
    request = RollbackRequest(
        name=options.name,
        owner=app.owner,
        control_planes=control_planes,
        api_address=options.api_address,
        flags=options.flags,
        drain_timeout_s=options.drain_timeout_s,
        etcd_data_copy=etcd_data_copy,
        takes_snapshot=bool(etcd.statuses),  # only if a member responds
        etcd=str(backup.etcd or "") if backup else "",
        updates_kubeadm_config=others_have_old_version,
        packages=host.install_method != "files",
        api_down=api_down,
        hooks=options.hooks,
        address=network_address(by_name[node]),
        provider=provider_of(by_name[node]),
        keep_settings=choice.keeps,
        lacks_images=bool(missing_images) and not api_down,  # kubeadm needs the API to list them
    )
    if request.updates_kubeadm_config and not api_down:
        check_kubectl(reader, node, to, choice.accept)
    data_dir = _require_data_directory(reader, node, backup) if backup and etcd_data_copy else ""
    losses = _describe_losses(etcd_data_copy) if etcd_data_copy else ()
    return PreparedRollback(to, rollback(node, to, backup, request), losses, options.api_address, data_dir)


def _api_server_version(reader: ClusterReader, node: str) -> Version | None:
    _, version = parse_api(reader.ask(node, queries.API, queries.CHECK_ONCE))
    return version


def _require_data_directory(reader: ClusterReader, node: str, backup: RollbackTarget) -> str:
    """Return the directory that gets etcd's old data, with symlinks resolved. Raise if it has other contents."""
    hosts, _ = read_hosts(reader, [node])
    refuse_foreign_data(hosts[node])
    return hosts[node].data or read_etcd_copy(reader, node, backup.files["etcd"]).data_dir


def _nodes_to_roll_back(nodes: Sequence[Node], node: str) -> list[str]:
    """Return the node to roll back; without a name, all control plane nodes."""
    return [each.name for each in nodes if each.name == node or (each.control_plane and not node)]


def _check_only_member(node: str, etcd: EtcdFacts, cached: CachedCluster) -> None:
    """Raise if etcd may have other members: their API servers may be up, and they have the cluster's data."""
    if len(etcd.members) > 1:
        raise Refused(
            f"{node} is one of {len(etcd.members)} etcd members, and no API server is responding",
            remedy="point --kubeconfig at the API server of another control plane node\n"
            f"to list the members: {suggest.orchestrator('etcd status')}",
        )
    if not etcd.members and cached.no_upgrade_in_progress:
        raise Refused(
            f"{node}: neither the API server nor etcd is responding, and other control plane nodes may have joined "
            f"since {cached.source}",
            remedy=f"check etcd's log on {node}; if it is the only member, roll back manually:\n"
            f"{suggest.orchestrator('help rollback')}",
        )


def _read_host_and_backup(
    reader: ClusterReader, node: str, nodes: tuple[Node, ...], *, api_down: bool
) -> tuple[HostFacts, RollbackTarget | None, Version]:
    """Return the host's facts, the backup to restore (None if only packages changed), and the old version."""
    host, backups = read_control_plane(reader, node, queries.HOST_VERSIONS)
    # An interrupted rollback may have left the host without an API server manifest.
    if not host.control_plane and not api_down:
        raise BadUsage(
            f"{node} is a worker, and only control plane nodes can be rolled back",
            remedy="resume the upgrade, or leave the node as it is: a kubelet may be up to three minor versions behind",
        )
    backup = _choose_backup(host, backups)
    to = backup.version if backup else host.api_server_version
    if to is None:
        raise Refused(f"{node}: cannot determine the previous version", remedy=f"check {BACKUPS} on {node}")
    check_kubelets([n for n in nodes if n.name != node and not n.control_plane], to, node)
    return host, backup, to


def _choose_backup(host: HostFacts, backups: tuple[KubeadmBackup, ...]) -> RollbackTarget | None:
    """Return the manifests from before the last upgrade; None if only packages were upgraded."""
    current_versions = {
        name: replace(manifest.version, vendor="") if manifest.version else None
        for name, manifest in host.manifests.items()
    }
    backup = rollback_target(backups, current_versions, host.kubeadm)
    if backup:
        return backup
    newest = latest_version(current_versions)
    kubeadm_is_ahead = newest and host.kubeadm and host.kubeadm > newest
    if kubeadm_is_ahead:  # the upgrade installed kubeadm, but left no newer manifest
        return None
    raise Refused(
        f"{host.node}: {BACKUPS} has no complete set of manifests older than {newest}",
        remedy=f"restore an etcd snapshot, or continue the upgrade: {suggest.orchestrator('upgrade plan')}",
    )


def _check_same_data_directory(reader: ClusterReader, host: HostFacts, backup: RollbackTarget | None) -> None:
    """Raise if etcd's older manifest uses a different data directory, for example after a manual restore."""
    path = backup.files.get("etcd", "") if backup else ""
    if path and (other := find_other_data(reader, host, read_etcd_copy(reader, host.node, path).data_dir)):
        raise Refused(
            f"{host.node}: etcd's data is in {other.current_dir}, but the manifest from before the upgrade "
            f"would start it on {other.new_dir}, {other.state}",
            remedy=f"to keep the current data, run on {host.node}: "
            f"`sed -i 's#{other.new_dir}$#{other.current_dir}#' {path}`",
        )


def _needs_old_data(host: HostFacts, backup: RollbackTarget, etcd: EtcdFacts) -> bool:
    """Return whether the older etcd cannot read the current data."""
    # Source: etcd refuses data whose storage version is newer than itself; with members of several versions, the
    # storage version is that of the oldest.
    running = host.components.get("etcd") or (host.manifests["etcd"].version if "etcd" in host.manifests else None)
    if backup.etcd is None or (running and backup.etcd.major_minor == running.major_minor):
        return False
    storage = {s.storage_version for s in etcd.statuses if s.storage_version}
    if not storage:
        return True  # no member reports its storage version, so assume the newer one
    older_minor_prefix = f"{backup.etcd.major}.{backup.etcd.minor}."
    return any(not version.startswith(older_minor_prefix) for version in storage)


def _check_old_data_restorable(reader: ClusterReader, node: str, backup: RollbackTarget, etcd: EtcdFacts) -> None:
    """Raise unless kubeadm's copy of etcd's data can replace the current data."""
    if len(etcd.members) > 1:
        raise Refused(
            f"{node}: all etcd members have been upgraded, and etcd {backup.etcd} cannot read their data",
            remedy="continue the upgrade, or restore the pre-upgrade snapshot on all members",
        )
    if not backup.data:
        text = f"{node}: kubeadm has no backup of the etcd {backup.etcd} data"
        raise Refused(text, remedy="restore a snapshot from before the upgrade")
    restore_tool.require_for_image(reader, node, read_etcd_copy(reader, node, backup.files["etcd"]).image)


def _describe_losses(etcd_data_copy: str) -> tuple[str, ...]:
    # The path looks like …/kubeadm-backup-etcd-2026-11-24-02-10-05/etcd.
    backup_time = etcd_data_copy.rpartition("kubeadm-backup-etcd-")[2].partition("/")[0]
    return (
        f"all changes since kubeadm's backup of etcd ({backup_time})",
        "Newer pods are replaced by the pods from that time, possibly all replicas of a workload at once",
    )
