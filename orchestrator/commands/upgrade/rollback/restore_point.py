"""Choose what a control plane node rolls back to: the version, the manifests, and etcd's data.

kubeadm backs up the manifests and etcd's data during an upgrade. Restoring that data loses all later changes, so it is
only chosen if the older etcd cannot read the current data.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import BACKUPS, KubeadmBackup
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.rollback.kubeadm_backups import RollbackTarget, latest_version, rollback_target
from orchestrator.commands.upgrade.rollback.settings import read_etcd_copy
from orchestrator.commands.upgrade.services.rollback_target import ETCD_DOWNGRADE
from orchestrator.kube.versions import Version
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.kubeadm.components.static_pods import data_dir_mismatch
from orchestrator.maintenance.preflight import (
    Check,
    Finding,
    Severity,
)
from orchestrator.messages import suggest

MANIFEST_BACKUPS = Check(
    "ManifestBackups", Severity.FORBIDDEN, "kubeadm's backups lack the manifests from before the upgrade"
)
DATA_DIR_CHANGED = Check(
    "DataDirChanged",
    Severity.FORBIDDEN,
    "the manifest from before the upgrade would start etcd on a different data directory",
)


@dataclass(frozen=True, slots=True)
class RestorePoint:
    """What a node returns to."""

    version: Version
    target: RollbackTarget | None  # None if only packages have to be rolled back
    etcd_data_copy: str = ""  # kubeadm's copy of etcd's data, if it has to replace the current data

    @property
    def manifest_paths(self) -> list[str]:
        """The backed-up manifests to restore."""
        return sorted(self.target.files.values()) if self.target else []

    @property
    def etcd_version(self) -> str:
        """The older version of etcd; "" if etcd stays as it is."""
        return str(self.target.etcd_version) if self.target and self.target.etcd_version else ""


def check_backups(host: HostFacts, backups: tuple[KubeadmBackup, ...]) -> Iterator[Finding]:
    """Report if the version and the manifests from before the upgrade are unknown. Other checks depend on them."""
    if find_manifests(host, backups):
        return
    newest = latest_version(_manifest_versions(host))
    # The upgrade may have installed kubeadm, but left no newer manifest. Then only packages are rolled back.
    kubeadm_is_ahead = newest and host.kubeadm and host.kubeadm > newest
    if not kubeadm_is_ahead:
        yield MANIFEST_BACKUPS.finding(
            host.node,
            f"{BACKUPS} has no complete set of manifests older than {newest}",
            f"restore an etcd snapshot, or continue the upgrade: {suggest.orchestrator('upgrade plan')}",
        )
    elif host.api_server_version is None:
        text = "cannot determine the previous version"
        yield MANIFEST_BACKUPS.finding(host.node, text, f"check {BACKUPS} on {host.node}")


def find_manifests(host: HostFacts, backups: tuple[KubeadmBackup, ...]) -> RollbackTarget | None:
    """Return the manifests from before the last upgrade, if kubeadm's backups have them."""
    return rollback_target(backups, _manifest_versions(host), host.kubeadm)


def _manifest_versions(host: HostFacts) -> dict[str, Version | None]:
    return {
        name: replace(manifest.version, vendor="") if manifest.version else None
        for name, manifest in host.manifests.items()
    }


def choose_restore_point(
    host: HostFacts,
    backups: tuple[KubeadmBackup, ...],
    etcd: EtcdFacts,
    say: Callable[[str], None],
    *,
    keeps_data: bool = False,
) -> RestorePoint:
    """Choose the old version and manifests of a host that has passed `check_backups`, and what happens to etcd.

    With `keeps_data`, etcd keeps its version instead of getting its old data.
    """
    target = find_manifests(host, backups)
    to = target.version if target else host.api_server_version
    assert to is not None  # noqa: S101  `check_backups` reports this
    # Source: kubeadm upgrades etcd first, so each API server has run with the etcd of the next version. "Version Skew
    # Policy": API servers of two consecutive minor versions may share their data.
    if keeps_data and target and _needs_old_data(host, target, etcd):
        target = target.without_etcd()
    target = _keep_etcd_if_possible(host, target, etcd, say) if target else None
    if target and _needs_old_data(host, target, etcd) and len(etcd.members) <= 1:
        return RestorePoint(to, target, etcd_data_copy=target.etcd_data_copy)
    return RestorePoint(to, target)


def _keep_etcd_if_possible(
    host: HostFacts, target: RollbackTarget, etcd: EtcdFacts, say: Callable[[str], None]
) -> RollbackTarget | None:
    """Leave etcd out if its downgrade would lose data, and the old API server has already run with the new etcd.

    That is the case if one run of kubeadm upgraded etcd, and stopped before it upgraded the API server.
    """
    if _needs_old_data(host, target, etcd) and target.etcd_from_separate_run:
        say(f"etcd on {host.node} keeps its version, because downgrading it would lose data")
        return target.without_etcd()
    return target


def check_restore_point(
    reader: ClusterReader, host: HostFacts, point: RestorePoint, etcd: EtcdFacts
) -> Iterator[Finding]:
    """Check that the older etcd would start on data that it can read."""
    target = point.target
    if target is None:
        return
    yield from _check_same_data_directory(reader, host, target)
    if not _needs_old_data(host, target, etcd):
        return
    if len(etcd.members) > 1:
        yield ETCD_DOWNGRADE.finding(
            host.node,
            f"all etcd members have been upgraded, and etcd {target.etcd_version} cannot read their data",
            "continue the upgrade, or restore the pre-upgrade snapshot on all members",
        )
    elif not target.etcd_data_copy:
        text = f"kubeadm has no backup of the etcd {target.etcd_version} data"
        yield ETCD_DOWNGRADE.finding(host.node, text, "restore a snapshot from before the upgrade")


def _check_same_data_directory(reader: ClusterReader, host: HostFacts, target: RollbackTarget) -> Iterator[Finding]:
    """Report if etcd's older manifest uses a different data directory, for example after a manual restore."""
    if "etcd" not in target.files:
        return
    path = target.files["etcd"]
    old_data_dir = read_etcd_copy(reader, host.node, path).data_dir
    if other := data_dir_mismatch(reader, host, old_data_dir):
        yield DATA_DIR_CHANGED.finding(
            host.node,
            f"etcd's data is in {other.current_dir}, but the manifest from before the upgrade "
            f"would start it on {other.new_dir}, {other.new_dir_description}",
            f"to keep the current data, run on {host.node}: `sed -i 's#{other.new_dir}$#{other.current_dir}#' {path}`",
        )


def _needs_old_data(host: HostFacts, target: RollbackTarget, etcd: EtcdFacts) -> bool:
    """Return whether the older etcd cannot read the current data."""
    older = target.etcd_version
    if older is None:  # etcd is not rolled back
        return False
    current = _current_etcd_version(host)
    if current and current.major_minor == older.major_minor:
        return False
    # Source: etcd refuses data whose storage version is newer than itself; with members of several versions, the
    # storage version is that of the oldest.
    storage_versions = {status.storage_version for status in etcd.statuses if status.storage_version}
    if not storage_versions:
        return True  # no member reports it, so assume the newer one
    return any(not version.startswith(f"{older.major}.{older.minor}.") for version in storage_versions)


def _current_etcd_version(host: HostFacts) -> Version | None:
    """Return the version of the running etcd, or else the one in its manifest."""
    running = host.components.get("etcd")
    if running is None and "etcd" in host.manifests:
        return host.manifests["etcd"].version
    return running
