"""Find which versions a kubeadm upgrade installs, on which nodes, and where they come from.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.services import ETCD
from orchestrator.commands.upgrade import kubeadm_cluster, offers
from orchestrator.commands.upgrade.inputs import UpgradeInputs
from orchestrator.commands.upgrade.kubeadm_cluster import KubeadmCluster, OfferedPath
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.services import command as services
from orchestrator.commands.upgrade.signing_key import command as signing_key
from orchestrator.commands.upgrade.situation import parse_target
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.errors import Refused
from orchestrator.kube.versions import (
    Stage,
    UpgradePath,
    Version,
    downgrade_error,
    minor,
)
from orchestrator.maintenance.kubeadm.components.addons import OutdatedAddons
from orchestrator.maintenance.kubeadm.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from orchestrator.maintenance.nodes.membership.add.plan import AddRequest
from orchestrator.maintenance.nodes.membership.replace.command import find_machines
from orchestrator.maintenance.nodes.membership.replace.plan import Replacement
from orchestrator.maintenance.rolling.provisioning import version_suffix


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeScope:
    """What an upgrade covers."""

    cluster: KubeadmCluster  # its `selected` nodes are those that are upgraded in place
    path: UpgradePath  # empty if Kubernetes stays at its version
    missing_minor: str  # the next minor version, if no repository offers it
    files: ReleaseFiles
    key_renewals: signing_key.KeyRenewals  # the repositories' signing keys that are renewed first
    etcd_service: services.ServiceUpgrade  # without services if etcd is a static pod
    outdated_addons: OutdatedAddons | None
    replacements: tuple[Replacement, ...] = ()


def find_scope(inputs: UpgradeInputs, options: UpgradeOptions, cluster: KubeadmCluster) -> UpgradeScope:
    """Read the repositories or `--files`, and choose the upgrade path."""
    inputs.log("Reading --files" if options.files else "Checking the package repositories")
    wanted = parse_target(options.to, cluster.current)
    if wanted.major_minor < cluster.current.major_minor:
        raise downgrade_error(cluster.current, wanted)

    scope = _read_offered_scope(inputs, options, cluster, wanted)
    if options.trial_phase is TrialPhase.BEGIN:
        scope = _for_trial(scope)
    elif options.trial_phase is TrialPhase.FINISH and not scope.path:  # the emulation still has to end
        scope = replace(scope, path=(Stage(cluster.current, workers=True),))
    elif scope.outdated_addons and not scope.path:
        scope = _for_addons_only(scope)
    if options.strategy == "replace":
        scope = _with_replaced_workers(inputs.app, options, scope)
    return scope


def _read_offered_scope(
    inputs: UpgradeInputs, options: UpgradeOptions, cluster: KubeadmCluster, wanted: Version
) -> UpgradeScope:
    """Return the scope of an ordinary upgrade to what the repositories or `--files` offer."""
    app = inputs.app
    # New workers get the same packages as the control plane nodes, so the old workers' repositories do not matter.
    nodes_needing_packages = cluster.control_planes if options.strategy == "replace" else cluster.selected
    hosts = [cluster.hosts[name] for name in nodes_needing_packages if name in cluster.hosts]

    # `--files` can supply etcd, Kubernetes or both. The choice of a Kubernetes version ignores files for etcd alone.
    kubernetes_options = _without_etcd_files(inputs, options, hosts)
    offers.check_files_given(hosts, kubernetes_options.files)

    all_files = ReleaseFiles(options.files, inputs.log)
    etcd_service = services.read_services(app.reader, inputs.services, options, all_files)
    packages = kubeadm_cluster.read_packages(app.reader, cluster, all_files, options.to, nodes_needing_packages)
    key_renewals = signing_key.find_renewals(
        app.reader, packages, options.trusted_keys, inputs.confirm_key, app.clock.wall()
    )

    offered = OfferedPath()
    if cluster.selected:
        offered = kubeadm_cluster.find_path(cluster, kubernetes_options, wanted, key_renewals.packages_after_renewal)
    involves_trial = options.trial_phase is not TrialPhase.NONE
    return UpgradeScope(
        cluster=cluster,
        path=offered.path,
        missing_minor=offered.missing_minor,
        files=all_files,
        key_renewals=key_renewals,
        etcd_service=etcd_service,
        outdated_addons=None if involves_trial else kubeadm_cluster.find_outdated_addons(app.reader, cluster),
    )


def _without_etcd_files(inputs: UpgradeInputs, options: UpgradeOptions, hosts: list[HostFacts]) -> UpgradeOptions:
    """Drop `--files` if it can only be meant for etcd, so that errors about the Kubernetes version do not blame it."""
    etcd_is_service = bool(inputs.services.units_by_host(ETCD))
    all_use_packages = all(host.install_method != FILES.name for host in hosts)
    return replace(options, files=()) if etcd_is_service and all_use_packages else options


def _for_trial(scope: UpgradeScope) -> UpgradeScope:
    """Keep what remains to be done to start the trial. etcd stays at its version."""
    path = trials.remaining_path(scope.path, scope.cluster.control_plane_hosts, scope.cluster.configuration)
    return replace(scope, path=path, etcd_service=replace(scope.etcd_service, etcd_path=()))


def _for_addons_only(scope: UpgradeScope) -> UpgradeScope:
    """Repeat `kubeadm upgrade apply` with the current version on one node, which brings the addons up to date."""
    cluster = replace(scope.cluster, selected=_selected_control_planes(scope.cluster)[:1])
    return replace(scope, cluster=cluster, path=(Stage(cluster.current, workers=False),))


def _with_replaced_workers(app: Connection, options: UpgradeOptions, scope: UpgradeScope) -> UpgradeScope:
    """Upgrade only the control plane nodes in place, and find new machines for the workers."""
    replacements = _find_replacements(app, options, scope.cluster, scope.path, scope.files) if scope.path else ()
    cluster = replace(scope.cluster, selected=_selected_control_planes(scope.cluster))
    return replace(scope, cluster=cluster, replacements=replacements)


def _selected_control_planes(cluster: KubeadmCluster) -> tuple[str, ...]:
    return tuple(name for name in cluster.selected if name in cluster.control_planes)


def _find_replacements(
    app: Connection, options: UpgradeOptions, cluster: KubeadmCluster, path: UpgradePath, files: ReleaseFiles
) -> tuple[Replacement, ...]:
    """Find a new machine for each selected worker that is older than the target version."""
    to = path[-1].to

    def is_outdated(name: str) -> bool:
        version = cluster.hosts[name].installed_version if name in cluster.hosts else None
        return version is None or version < to

    # Workers are replaced once, at the end. An earlier hop includes them only if the version skew policy requires it.
    if intermediate := next((hop.to for hop in path[:-1] if hop.workers), None):
        raise Refused(
            f"the workers are too old for a control plane at {to}",
            remedy=f"upgrade to {minor(intermediate)} first",
            with_flags=(f"--to {minor(intermediate)}",),
        )
    old_workers = [
        node
        for node in cluster.nodes
        if node.name in cluster.selected and node.name not in cluster.control_planes and is_outdated(node.name)
    ]
    behind = [name for name in cluster.control_planes if name not in cluster.selected and is_outdated(name)]
    if old_workers and behind:
        raise Refused(
            f"new workers would be newer than {', '.join(behind)}",
            remedy="upgrade the control plane nodes first, or select them too",
        )
    request = AddRequest(str(to), cluster.control_planes, accept=tuple(options.accept))
    suffix = version_suffix(to)
    return find_machines(
        app, old_workers, options.machines, suffix, request, plan_name=options.name, nodes=cluster.nodes, files=files
    )
