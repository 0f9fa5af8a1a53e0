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
    etcd_version: Version | None  # the version of etcd's backed-up manifest; None if etcd stays
    etcd_data_copy: str  # a copy of the member's data from just before etcd was replaced; "" without one
    #: etcd was upgraded by a run of kubeadm that then failed or was killed, before the other components were upgraded.
    #: Source: kubeadm 1.36, `rollbackOldManifests`: if a component after etcd fails, the new etcd stays.
    etcd_from_separate_run: bool = False

    def without_etcd(self) -> RollbackTarget | None:
        """Return the target without etcd; None if nothing is left."""
        files = {name: path for name, path in self.files.items() if name != ETCD}
        return RollbackTarget(self.version, files, etcd_version=None, etcd_data_copy="") if files else None


def latest_version(current: Mapping[str, Version | None]) -> Version | None:
    """Return the latest version of Kubernetes among a node's manifests."""
    return max(filter(None, (current.get(name) for name in CONTROL_PLANE)), default=None)


def rollback_target(
    backups: Sequence[KubeadmBackup], current: Mapping[str, Version | None], kubeadm: Version | None
) -> RollbackTarget | None:
    """Return the files from before the last upgrade; None if the backups are incomplete, or no file was replaced.

    The target is the latest older version for which every component is backed up or still running. Backups of other
    versions may exist, because kubeadm may have run with other options, or for another patch.

    `backups` is ordered newest first. `current` has the version of each component's manifest, without a vendor's
    suffix. `kubeadm` is the version of the installed kubeadm.
    """
    newest = latest_version(current)
    if newest is None:
        return None
    if kubeadm and kubeadm > newest:
        # The upgrade stopped before any Kubernetes manifest changed, so only etcd may need restoring.
        return _build_target(newest, backup_by_component={}, backups=backups, current=current)
    backed_up_versions = {backup.versions.get(name) for backup in backups for name in CONTROL_PLANE}
    older_versions = [version for version in backed_up_versions if version and version < newest]
    for version in sorted(older_versions, reverse=True):
        replaced = [name for name in CONTROL_PLANE if current.get(name) != version]
        available = _newest_backup_by_component(backups, version)
        if all(name in available for name in replaced):
            return _build_target(version, {name: available[name] for name in replaced}, backups, current)
    return None


def _newest_backup_by_component(newest_first: Sequence[KubeadmBackup], version: Version) -> dict[str, KubeadmBackup]:
    newest: dict[str, KubeadmBackup] = {}
    for backup in newest_first:
        for name in CONTROL_PLANE:
            if name not in newest and backup.versions.get(name) == version:
                newest[name] = backup
    return newest


def _build_target(
    version: Version,
    backup_by_component: Mapping[str, KubeadmBackup],
    backups: Sequence[KubeadmBackup],
    current: Mapping[str, Version | None],
) -> RollbackTarget | None:
    """List the files to restore, including those of etcd; None if there are none."""
    files = {name: f"{backup.directory}/{name}.yaml" for name, backup in backup_by_component.items()}
    api_server_backup = backup_by_component.get("kube-apiserver")
    etcd_backup = _find_etcd_backup(backups, api_server_backup, current.get(ETCD))
    if etcd_backup is None:
        return RollbackTarget(version, files, etcd_version=None, etcd_data_copy="") if files else None
    return RollbackTarget(
        version,
        files={ETCD: f"{etcd_backup.directory}/{ETCD}.yaml", **files},
        etcd_version=etcd_backup.versions[ETCD],
        etcd_data_copy=etcd_backup.data,
        etcd_from_separate_run=etcd_backup is not api_server_backup,
    )


def _find_etcd_backup(
    newest_first: Sequence[KubeadmBackup], api_server_backup: KubeadmBackup | None, current_etcd: Version | None
) -> KubeadmBackup | None:
    """Return the backup with the older etcd: the API server's, or else an etcd-only backup just before it.

    For example, one run of kubeadm upgrades etcd and is killed, and a second run upgrades the API server. Without an
    `api_server_backup`, there was no second run, so the search starts at the newest backup.
    """
    if api_server_backup and ETCD in api_server_backup.versions:
        return api_server_backup
    etcd_backups = _etcd_only_backups_before(api_server_backup, newest_first)
    return next((backup for backup in etcd_backups if backup.versions[ETCD] != current_etcd), None)


def _etcd_only_backups_before(
    later: KubeadmBackup | None, newest_first: Sequence[KubeadmBackup]
) -> list[KubeadmBackup]:
    """Go back in time from `later`, until a backup has a Kubernetes manifest: that one is from an earlier upgrade."""
    older = newest_first[newest_first.index(later) + 1 :] if later else newest_first
    of_same_upgrade = takewhile(lambda backup: backup.kubernetes_version is None, older)
    return [backup for backup in of_same_upgrade if ETCD in backup.versions]
