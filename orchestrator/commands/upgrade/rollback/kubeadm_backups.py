"""Choose the files to restore from kubeadm's backups on a control plane node. Pure.

An upgrade may have needed several runs of kubeadm. Each run keeps only the files that it replaced itself.
Source: kubeadm 1.36, `phases/upgrade/staticpods.go`: each run has its own directory, and leaves a component alone whose
manifest is current; it copies the data of etcd when it starts, even if etcd is already upgraded. Seen: kubeadm was
killed after the API server and ran again; then two directories had two manifests each.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from itertools import takewhile

from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE, KubeadmBackup
from orchestrator.kube.versions import Version

ETCD = "etcd"


@dataclass(frozen=True, slots=True)
class RollbackTarget:
    """The files to restore on a control plane node."""

    version: Version  # the version of Kubernetes
    files: Mapping[str, str]  # component -> the path of its backed-up manifest, if it was replaced
    etcd: Version | None  # the version of etcd's backed-up manifest; None if etcd stays
    data: str  # a copy of the member's data from just before etcd was replaced; "" without one
    #: A run of kubeadm replaced only etcd: it was killed then, or restored the rest. Source: kubeadm 1.36,
    #: `rollbackOldManifests`: if a component after etcd fails, the new etcd stays.
    only_etcd: bool = False

    def without_etcd(self) -> RollbackTarget | None:
        """Return the target without etcd; None if nothing is left."""
        files = {name: path for name, path in self.files.items() if name != ETCD}
        return RollbackTarget(self.version, files, etcd=None, data="") if files else None


def latest_version(current: Mapping[str, Version | None]) -> Version | None:
    """Return the latest version of Kubernetes among a node's manifests."""
    return max(filter(None, (current.get(name) for name in CONTROL_PLANE)), default=None)


def rollback_target(
    backups: Sequence[KubeadmBackup], current: Mapping[str, Version | None], kubeadm: Version | None
) -> RollbackTarget | None:
    """Return the files from before the last upgrade; None if the backups are incomplete.

    The target is the latest older version for which every component is backed up or still running. Backups of other
    versions may exist, because kubeadm may have run with other options, or for another patch.

    `backups` is ordered newest first. `current` has the version of each component's manifest, without a vendor's
    suffix. `kubeadm` is the version of the installed kubeadm.
    """
    newest = latest_version(current)
    if newest is None:
        return None
    if kubeadm and kubeadm > newest:
        # This kubeadm replaced at most etcd's manifest, so the Kubernetes backups are from an earlier upgrade.
        return _build_target(newest, backup_by_component={}, backups=backups, current=current)
    backed_up = {backup.versions.get(name) for backup in backups for name in CONTROL_PLANE}
    older_versions = [version for version in backed_up if version and version < newest]
    for version in sorted(older_versions, reverse=True):
        replaced = [name for name in CONTROL_PLANE if current.get(name) != version]
        backup_by_component = {}
        for name in replaced:
            if matching := [backup for backup in backups if backup.versions.get(name) == version]:
                backup_by_component[name] = matching[0]
        if len(backup_by_component) == len(replaced):
            return _build_target(version, backup_by_component, backups, current)
    return None


def _build_target(
    version: Version,
    backup_by_component: Mapping[str, KubeadmBackup],
    backups: Sequence[KubeadmBackup],
    current: Mapping[str, Version | None],
) -> RollbackTarget | None:
    """List the files. etcd's come from the API server's backup, or else from an etcd-only backup just before it."""
    files = {name: f"{backup.directory}/{name}.yaml" for name, backup in backup_by_component.items()}
    server_backup = backup_by_component.get("kube-apiserver")
    if server_backup and ETCD in server_backup.versions:
        files = {ETCD: f"{server_backup.directory}/{ETCD}.yaml", **files}
        return RollbackTarget(version, files, server_backup.versions[ETCD], server_backup.data)
    earlier = backups[backups.index(server_backup) + 1 :] if server_backup else backups
    backup = _find_etcd_only_backup(earlier, current.get(ETCD))
    if backup is None:
        return RollbackTarget(version, files, etcd=None, data="") if files else None
    files = {ETCD: f"{backup.directory}/{ETCD}.yaml", **files}
    return RollbackTarget(version, files, backup.versions[ETCD], backup.data, only_etcd=True)


def _find_etcd_only_backup(backups: Sequence[KubeadmBackup], current_etcd: Version | None) -> KubeadmBackup | None:
    """Return the newest backup of a different etcd version. Stop at the first backup that has a Kubernetes version."""
    without_kubernetes = takewhile(lambda backup: backup.version is None, backups)
    etcd_backups = [backup for backup in without_kubernetes if ETCD in backup.versions]
    return next((backup for backup in etcd_backups if backup.versions[ETCD] != current_etcd), None)
