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
    files: Mapping[str, str]  # component -> the path of its kept manifest, if it was replaced
    etcd: Version | None  # the version of etcd's kept manifest; None if etcd stays
    data: str  # a copy of the member's data from just before etcd was replaced; "" without one
    #: A run of kubeadm replaced only etcd: it was killed then, or restored the rest. Source: kubeadm 1.36,
    #: `rollbackOldManifests`: if a component after etcd fails, the new etcd stays.
    only_etcd: bool = False

    def without_etcd(self) -> RollbackTarget | None:
        """Return the target without etcd; None if nothing is left."""
        files = {name: path for name, path in self.files.items() if name != ETCD}
        return RollbackTarget(self.version, files, None, "") if files else None


def latest_version(now: Mapping[str, Version | None]) -> Version | None:
    """Return the latest version of Kubernetes among a node's manifests."""
    return max((v for name in CONTROL_PLANE if (v := now.get(name))), default=None)


def rollback_target(
    kept: Sequence[KubeadmBackup], now: Mapping[str, Version | None], kubeadm: Version | None
) -> RollbackTarget | None:
    """Return the files from before the last upgrade; None if the backups are incomplete.

    The target is the latest older version for which every component is backed up or still running. Backups of other
    versions may exist, because kubeadm may have run with other options, or for another patch.

    `kept` is ordered newest first. `now` has the version of each component's manifest, without a vendor's
    suffix. If the installed `kubeadm` is newer than all manifests, its upgrade replaced only etcd's, or restored
    the others. In that case, the Kubernetes backups are from an earlier upgrade.
    """
    newest = latest_version(now)
    if newest is None:
        return None
    if kubeadm and kubeadm > newest:
        return _with_etcd(newest, {}, kept, now)
    versions = {v for run in kept for name in CONTROL_PLANE if (v := run.versions.get(name)) and v < newest}
    for version in sorted(versions, reverse=True):
        replaced = [name for name in CONTROL_PLANE if now.get(name) != version]
        sources = {name: run for name in replaced for run in reversed(kept) if run.versions.get(name) == version}
        if len(sources) == len(replaced):
            return _with_etcd(version, sources, kept, now)
    return None


def _with_etcd(
    version: Version,
    sources: Mapping[str, KubeadmBackup],
    kept: Sequence[KubeadmBackup],
    now: Mapping[str, Version | None],
) -> RollbackTarget | None:
    """Add etcd, from the run that replaced the API server, or from runs just before that replaced only etcd."""
    files = {name: f"{run.directory}/{name}.yaml" for name, run in sources.items()}
    server = sources.get(CONTROL_PLANE[0])
    if server and ETCD in server.versions:
        files = {ETCD: f"{server.directory}/{ETCD}.yaml", **files}
        return RollbackTarget(version, files, server.versions[ETCD], server.data)
    before = kept[kept.index(server) + 1 :] if server else kept
    runs = [run for run in takewhile(lambda run: run.version is None, before) if ETCD in run.versions]
    run = next((run for run in runs if run.versions[ETCD] != now.get(ETCD)), None)
    if run is None:
        return RollbackTarget(version, files, None, "") if files else None
    files = {ETCD: f"{run.directory}/{ETCD}.yaml", **files}
    return RollbackTarget(version, files, run.versions[ETCD], run.data, only_etcd=True)
