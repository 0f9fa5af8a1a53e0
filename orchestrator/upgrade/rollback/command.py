"""Prepare the rollback of a control plane to the version that it had before its last upgrade."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.emulation import configured_trial
from orchestrator.cluster.facts.host import HostFacts, parse_api
from orchestrator.cluster.facts.kubeadm import BACKUPS, KubeadmBackup
from orchestrator.cluster.inventory import BY_HAND, CachedCluster, load_cached_cluster
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished.check import refuse_unfinished
from orchestrator.drain.maintenance_plan import MaintenanceOptions
from orchestrator.drain.params import DrainParams
from orchestrator.engine import runs
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiUnreachable, BadUsage, Refused
from orchestrator.etcd import restore_tool
from orchestrator.etcd.decryption import check as decryption
from orchestrator.etcd.members import EtcdFacts
from orchestrator.etcd.quorum import read_members
from orchestrator.hosts.locate import network_address, provider_of
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.steps.static_pods import find_other_data
from orchestrator.upgrade.rollback.checks import (
    MISSING_KUBECTL,
    check_kubectl,
    check_kubelets,
    check_spare_programs,
    read_control_plane,
    warn_about_gate,
)
from orchestrator.upgrade.rollback.decryption import check_decryption
from orchestrator.upgrade.rollback.kubeadm_backups import RollbackTarget, latest_version, rollback_target
from orchestrator.upgrade.rollback.plan import RollbackRequest, rollback
from orchestrator.upgrade.rollback.settings import UNKNOWN_FLAGS, SettingsChoice, check_settings, read_manifests
from orchestrator.upgrade.services import rollback as services
from orchestrator.upgrade.trial import rollback as trials

#: The values of --accept.
ACCEPTABLE = (decryption.ACCEPT, UNKNOWN_FLAGS, MISSING_KUBECTL)
_COMMAND = "upgrade rollback"
_DEFAULT_CHOICE = SettingsChoice()


@dataclass(frozen=True, slots=True)
class PreparedRollback:
    """The plan of a rollback."""

    to: Version
    plan: Plan
    losses: tuple[str, ...]  # descriptions of the data that the rollback loses


def prepare(
    app: Connection,
    node: str,
    *,
    flags: DrainParams,
    drain_timeout_s: float | None,
    detour: bool = True,
    choice: SettingsChoice = _DEFAULT_CHOICE,
    say: Callable[[str], None],
) -> PreparedRollback:
    """Check that a control plane can go back, and make the plan. Without a `node`, a trial goes back as a whole."""
    # If its API server is the only one and is down, the addresses of hosts come from an earlier run on this machine.
    reader = app.reader
    say("reading the cluster")
    try:
        if app.settings.dry_run is DryRun.NONE:
            app.check_not_locked()
        nodes, down = reader.nodes(), None
    except ApiUnreachable as err:
        if not node:
            err.remedy = "if the only API server is down, name its node: orchestrator upgrade rollback NODE"
            raise
        nodes, down = (), err
    app.machines.add_nodes(nodes)
    if not down:
        refuse_unfinished(reader, _COMMAND, _concerned(nodes, node), nodes)
    options = MaintenanceOptions(runs.plan_name("rollback", app.clock.wall()), app.owner, flags, drain_timeout_s)
    is_control_plane = any(n.name == node and n.control_plane for n in nodes)
    if not node or (is_control_plane and configured_trial(reader.kubeadm_configuration())):
        return PreparedRollback(
            *trials.prepare(app, nodes, node, options.name, detour=detour, choice=choice, say=say), ()
        )
    if of_services := services.prepare(app, node, None if down else nodes, options, say):
        return PreparedRollback(*of_services, ())
    cached = load_cached_cluster(app, node, down, say) if down else None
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
    """Prepare the rollback of one of kubeadm's control plane nodes. With `cached`, the only API server is down."""
    reader = app.reader
    planes = (node,) if cached else tuple(n.name for n in nodes if n.control_plane)
    by_name = {n.name: n for n in nodes}
    if node not in by_name:
        raise BadUsage(f"there is no node {node!r}", remedy=f"known nodes: {', '.join(by_name)}")
    if cached:
        refuse_unfinished(reader, _COMMAND, [node])
    host, kept, to = _target(reader, node, nodes, cached=cached is not None)
    etcd = read_members(reader, planes)
    if cached:
        _check_only_member(node, etcd, cached)
        if cached.unseen:
            say(f"not reached: {', '.join(cached.unseen)}; no kubelet there may be newer than {to}")
    if kept and kept.only_etcd and _needs_old_data(host, kept, etcd):
        say(f"etcd of {node} stays at its version: the older one would need older data, without later changes")
        kept = kept.without_etcd()
    _check_data_directory(reader, host, kept)
    check_spare_programs(host, to)
    data, losses = _old_data(reader, host, kept, etcd)
    manifests = read_manifests(reader, node, to, sorted(kept.files.values()) if kept else ())
    check_decryption(app, manifests, choice, say, data=data)
    check_settings(reader, manifests, choice, say)
    missing_images = manifests.missing_images()
    if missing_images and cached:
        say(f"warning: the kubelet of {node} will have to pull {', '.join(missing_images)}")
    others = [n for n in planes if n != node]
    warn_about_gate(reader, node, others, say)
    request = RollbackRequest(
        name=options.name,
        owner=app.owner,
        planes=planes,
        flags=options.flags,
        drain_timeout_s=options.drain_timeout_s,
        data=data,
        snapshot=bool(etcd.statuses),
        etcd=str(kept.etcd or "") if kept else "",
        settings=all(parse_api(reader.ask(n, queries.API, "0"))[1] == to for n in others),
        packages=host.source != "files",
        away=bool(cached),
        address=network_address(by_name[node]),
        provider=provider_of(by_name[node]),
        keep_settings=choice.keeps,
        lacks_images=bool(missing_images) and not cached,  # kubeadm needs the API to list them
    )
    if request.settings and not cached:
        check_kubectl(reader, node, to, choice.accept)
    return PreparedRollback(to, rollback(node, to, kept, request), losses)


def _concerned(nodes: Sequence[Node], node: str) -> list[str]:
    """Return the node that goes back; without a name, all control plane nodes."""
    return [each.name for each in nodes if each.name == node or (each.control_plane and not node)]


def _check_only_member(node: str, etcd: EtcdFacts, cached: CachedCluster) -> None:
    """Raise if etcd may have other members: their API servers may be up, and they have the cluster's data."""
    if len(etcd.members) > 1:
        raise Refused(
            f"{node} is one of {len(etcd.members)} members of etcd, and no API server answers",
            remedy="use another control plane's API server: --kubeconfig; orchestrator etcd status shows the members",
        )
    if not etcd.members and cached.over:
        raise Refused(
            f"{node}: neither its API server nor etcd answers, and since {cached.source} other control planes may have "
            "joined the cluster",
            remedy=f"see etcd's log on {node}; if it is the only member, {BY_HAND}",
        )


def _target(
    reader: ClusterReader, node: str, nodes: tuple[Node, ...], *, cached: bool
) -> tuple[HostFacts, RollbackTarget | None, Version]:
    """Return the control plane as it is, the files to restore, and their version."""
    host, backups = read_control_plane(reader, node, queries.LOOK)
    # An interrupted rollback may have left the host without a manifest of the API server.
    if not host.control_plane and not cached:
        raise BadUsage(
            f"{node} is no control plane: only those can go back",
            remedy="a worker's kubelet may be up to three minor versions older; to go on, resume the upgrade",
        )
    kept = _kept(host, backups)
    to = kept.version if kept else host.server
    if to is None:
        raise Refused(f"{node}: the version before the upgrade is not known", remedy=f"see {BACKUPS} there")
    check_kubelets([n for n in nodes if n.name != node and not n.control_plane], to, node)
    return host, kept, to


def _kept(host: HostFacts, kept: tuple[KubeadmBackup, ...]) -> RollbackTarget | None:
    """Return the manifests from before the last upgrade; None if only packages were upgraded."""
    now = {name: m.version and replace(m.version, vendor="") for name, m in host.manifests.items()}
    before, newest = rollback_target(kept, now, host.kubeadm), latest_version(now)
    if before or (newest and host.kubeadm and host.kubeadm > newest):
        return before
    raise Refused(
        f"{host.node}: no whole set of manifests older than {newest} is in {BACKUPS}",
        remedy="restore a snapshot of etcd, or continue the upgrade: `orchestrator upgrade plan`",
    )


def _check_data_directory(reader: ClusterReader, host: HostFacts, kept: RollbackTarget | None) -> None:
    """Raise if etcd's older manifest has another data directory: etcd was restored by hand since, or lost its data."""
    path = kept.files.get("etcd", "") if kept else ""
    if other := find_other_data(reader, host, path):
        raise Refused(
            f"{host.node}: etcd's data are in {other.now}; the manifest from before the upgrade would start it on "
            f"{other.then}, {other.state}",
            remedy=f"to keep the present data, on {host.node}: sed -i 's#{other.then}$#{other.now}#' {path}",
        )


def _needs_old_data(host: HostFacts, kept: RollbackTarget, etcd: EtcdFacts) -> bool:
    """Return whether the older etcd cannot read the present data."""
    # Source: etcd refuses data whose storage version is newer than itself; with members of several versions, the
    # storage version is that of the oldest.
    running = host.components.get("etcd") or (host.manifests["etcd"].version if "etcd" in host.manifests else None)
    if kept.etcd is None or (running and kept.etcd.line == running.line):
        return False
    storage = {s.storage_version for s in etcd.statuses if s.storage_version}
    return not (storage and all(v.startswith(f"{kept.etcd.major}.{kept.etcd.minor}.") for v in storage))


def _old_data(
    reader: ClusterReader, host: HostFacts, kept: RollbackTarget | None, etcd: EtcdFacts
) -> tuple[str, tuple[str, ...]]:
    """Return the copy of etcd's data that the older etcd needs, and what is lost with it."""
    node = host.node
    if kept is None or not _needs_old_data(host, kept, etcd):
        return "", ()
    if len(etcd.members) > 1:
        raise Refused(
            f"{node}: all members of etcd run a version whose data etcd {kept.etcd} cannot read",
            remedy="continue the upgrade; or restore the snapshot from before the upgrade on all members",
        )
    if not kept.data:
        text = f"{node}: kubeadm kept no data of etcd {kept.etcd}"
        raise Refused(text, remedy="restore a snapshot from before the upgrade")
    restore_tool.require_for_image(reader, node, kept.files["etcd"])
    time = kept.data.rpartition("kubeadm-backup-etcd-")[2].partition("/")[0]
    return kept.data, (
        f"all changes to the cluster since {time}: etcd's data go back to the copy of that time",
        "newer pods: those of that time replace them, maybe all of an application at once",
    )
