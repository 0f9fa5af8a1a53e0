"""Find which versions a kubeadm upgrade installs, on which nodes, and where they come from.

In a trial, the control plane runs the new version but emulates the old one, so that a rollback loses no data.
"""

from __future__ import annotations

from dataclasses import dataclass, replace

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import ETCD
from orchestrator.commands.upgrade import kubeadm_cluster, offers
from orchestrator.commands.upgrade.inputs import UpgradeInputs
from orchestrator.commands.upgrade.kubeadm_cluster import KubeadmCluster
from orchestrator.commands.upgrade.options import TrialPhase, UpgradeOptions
from orchestrator.commands.upgrade.services import command as services
from orchestrator.commands.upgrade.signing_key import command as signing_key
from orchestrator.commands.upgrade.situation import parse_target
from orchestrator.commands.upgrade.trial import facts as trials
from orchestrator.errors import Refused
from orchestrator.kube.versions import (
    Stage,
    UpgradePath,
    downgrade_error,
    minor,
)
from orchestrator.maintenance.components.addons import OutdatedAddons
from orchestrator.maintenance.node_membership.add.plan import AddRequest
from orchestrator.maintenance.node_membership.replace.command import find_machines
from orchestrator.maintenance.node_membership.replace.plan import Replacement
from orchestrator.maintenance.packages.files.locations import ReleaseFiles
from orchestrator.maintenance.packages.sources import FILES
from orchestrator.maintenance.rolling.provisioning import version_suffix


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeScope:
    """What an upgrade covers."""

    cluster: KubeadmCluster  # its `selected` nodes are those that are upgraded in place
    path: UpgradePath  # empty if Kubernetes stays at its version
    missing_minor: str  # the next minor version, if no repository offers it
    files: ReleaseFiles
    keys: signing_key.KeyRenewals
    etcd: services.ServiceUpgrade
    addons: OutdatedAddons | None
    replacements: tuple[Replacement, ...]


def find_scope(inputs: UpgradeInputs, options: UpgradeOptions, cluster: KubeadmCluster) -> UpgradeScope:
    """Read the repositories or `--files`, and choose the upgrade path."""
    app = inputs.app
    inputs.log("Reading --files" if options.files else "Checking the package repositories")
    wanted = parse_target(options.to, cluster.current)
    if wanted.major_minor < cluster.current.major_minor:
        raise downgrade_error(cluster.current, wanted)

    # New workers get the same packages as the control plane nodes, so the old workers' repositories do not matter.
    replaces_workers = options.strategy == "replace"
    installing = cluster.control_planes if replaces_workers else cluster.selected
    hosts = [cluster.hosts[name] for name in installing if name in cluster.hosts]
    # If all nodes use packages, `--files` can only be meant for an etcd that runs as a systemd service.
    files_are_for_etcd = inputs.services.of(ETCD) and all(host.install_method != FILES.name for host in hosts)
    kubernetes_options = replace(options, files=()) if files_are_for_etcd else options
    offers.check_files_given(hosts, kubernetes_options.files)
    files = ReleaseFiles(options.files, inputs.log)
    etcd = services.read_services(app.reader, inputs.services, options, files)
    packages = kubeadm_cluster.read_packages(app.reader, cluster, files, options.to, installing)
    keys = signing_key.find_renewals(app.reader, packages, options.trusted_keys, inputs.confirm_key, app.clock.wall())

    path: UpgradePath = ()
    missing_minor = ""
    if cluster.selected:
        path, missing_minor = kubeadm_cluster.find_path(cluster, kubernetes_options, wanted, keys.packages)
    outdated_addons = None if options.trial else kubeadm_cluster.find_outdated_addons(app.reader, cluster)
    if options.trial is TrialPhase.BEGIN:
        path = trials.remaining_path(path, cluster.control_plane_hosts, cluster.configuration)
        etcd = replace(etcd, path=())  # etcd keeps its version during a trial
    elif options.trial is TrialPhase.FINISH and not path:  # the emulation still has to end
        path = (Stage(cluster.current, workers=True),)
    elif outdated_addons and not path:  # `kubeadm upgrade apply` on one node brings them up to date
        path = (Stage(cluster.current, workers=False),)
        cluster = replace(cluster, selected=_selected_control_planes(cluster)[:1])

    replacements = _find_replacements(app, options, cluster, path, files) if replaces_workers and path else ()
    upgraded_in_place = _selected_control_planes(cluster) if replaces_workers else cluster.selected
    return UpgradeScope(
        cluster=replace(cluster, selected=upgraded_in_place),
        path=path,
        missing_minor=missing_minor,
        files=files,
        keys=keys,
        etcd=etcd,
        addons=outdated_addons,
        replacements=replacements,
    )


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

    if intermediate := next((hop.to for hop in path[:-1] if hop.workers), None):
        raise Refused(
            f"the workers are too old for a control plane at {to}",
            remedy=f"upgrade to {minor(intermediate)} first",
            with_flags=(f"--to {minor(intermediate)}",),
        )
    if behind := [name for name in cluster.control_planes if name not in cluster.selected and is_outdated(name)]:
        raise Refused(
            f"new workers would be newer than {', '.join(behind)}",
            remedy="upgrade the control plane nodes first, or select them too",
        )
    old_workers = [
        node
        for node in cluster.nodes
        if node.name in cluster.selected and node.name not in cluster.control_planes and is_outdated(node.name)
    ]
    request = AddRequest(str(to), cluster.control_planes, accept=tuple(options.accept))
    suffix = version_suffix(to)
    return find_machines(
        app, old_workers, options.machines, suffix, request, plan=options.name, nodes=cluster.nodes, files=files
    )
