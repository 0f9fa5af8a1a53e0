"""Work out which version the last upgrade installed, and what a worker had before. Pure.

All runs that install the same version count as one upgrade. The evidence is on the hosts, which keep a copy of their
files from before each run, and in this machine's journals. Runs of 0.3.0 and earlier left no copies.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace
from datetime import UTC, datetime
from posixpath import basename

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import CONTROL_PLANE
from orchestrator.cluster.facts.packages import KUBERNETES_BINARIES
from orchestrator.commands.upgrade.steps import KubeletFacts, UpgradeKubelet, UpgradeWithKubeadm
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import recorded
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.kubeadm.edits.unplanned import ComparedState
from orchestrator.maintenance.kubeadm.packages.steps import InstallPackages

#: A host's copies by directory, the newest first.
Copies = Mapping[str, ComparedState]
#: See `runs.plan_name`.
_TIME_IN_NAME = re.compile(r"\d{8}T\d{6}")


def kubelet_versions(host: HostFacts) -> set[Version]:
    """Return the versions of the running kubelet, its binary, and the packages that are installed with it."""
    packages = [each.version for name, each in host.packages.items() if name in ("kubelet", "kubectl")]
    return _known([host.running_kubelet_version, host.kubelet, *packages])


def control_plane_versions(host: HostFacts) -> set[Version]:
    """Return the versions of the static pods' manifests, without etcd's."""
    return _known(manifest.version for name, manifest in host.manifests.items() if name in CONTROL_PLANE)


def versions_on(host: HostFacts) -> set[Version]:
    """Return every version of Kubernetes that a host has."""
    packages = [each.version for name, each in host.packages.items() if name in KUBERNETES_BINARIES]
    return kubelet_versions(host) | control_plane_versions(host) | _known([host.kubeadm, *packages])


def versions_to_leave(host: HostFacts, stopped: Contents | None) -> set[Version]:
    """Return a host's versions, without packages that a worker had ahead of the cluster before a stopped upgrade."""
    if stopped and not host.control_plane and host.running_kubelet_version:
        installs = [step.id for step in stopped.plan.steps_of(InstallPackages.Params) if step.node == host.node]
        if installs and installs[0] not in stopped.history:
            return _known([host.running_kubelet_version])
    return versions_on(host)


def _known(versions: Iterable[Version | None]) -> set[Version]:
    return {replace(version, vendor="") for version in versions if version}


def last_upgrade_versions(directories: Iterable[str], upgrades: Sequence[Contents]) -> list[Version]:
    """Return the versions on the path of the last upgrade, the oldest first. `directories` are those of the copies."""
    versions_by_plan: dict[str, list[Version | None]] = defaultdict(list)
    for directory in directories:
        plan, _, version = basename(directory).rpartition("-v")
        versions_by_plan[plan].append(parse(version))
    for upgrade in upgrades:
        for step in upgrade.plan.steps_of(UpgradeWithKubeadm.Params) if upgrade.history.has_started else ():
            versions_by_plan[step.params.plan].append(parse(step.params.version))
    # A plan's name begins with its kind and its time.
    return sorted(_known(versions_by_plan[max(versions_by_plan)])) if versions_by_plan else []


def last_activity(directories: Iterable[str], upgrades: Sequence[Contents]) -> float:
    """Return when an upgrade was last known to be running, in seconds since the epoch; 0 if none is known."""
    began = (match[0] for directory in directories if (match := _TIME_IN_NAME.search(basename(directory))))
    times = [datetime.fromisoformat(text).replace(tzinfo=UTC).timestamp() for text in began]
    return max([*times, *(upgrade.active_at for upgrade in upgrades if upgrade.history.has_started)], default=0.0)


def copy_before(upgraded_to: Version, copies: Copies) -> tuple[str, Version] | None:
    """Return the directory with the files from before the upgrade to a version, and the kubelet that ran with them."""
    kubelets = {directory: parse(state.versions.get("kubelet", "")) for directory, state in copies.items()}
    older = {directory: kubelet for directory, kubelet in kubelets.items() if kubelet and kubelet < upgraded_to}
    last = next((directory for directory in older if directory.endswith(f"-{upgraded_to}")), None)
    if last is None:
        return None
    # A run that repeats a stopped one saves what the new kubeadm has already rewritten.
    with_same_kubelet = [directory for directory, kubelet in older.items() if kubelet == older[last]]
    untouched = (each for each in with_same_kubelet if parse(copies[each].versions.get("kubeadm", "")) == older[last])
    return next(untouched, last), replace(older[last], vendor="")


def kubelet_before(upgraded_to: Version, node: str, upgrades: Sequence[Contents]) -> Version | None:
    """Return the kubelet that an upgrade has replaced, according to the journals. They are ordered newest first."""
    for upgrade in upgrades:
        for step in upgrade.plan.steps_of(UpgradeKubelet.Params):
            is_wanted_step = step.node == node and parse(step.params.version) == upgraded_to
            if is_wanted_step and (facts := recorded(upgrade.history, step.id, KubeletFacts)):
                found = _known([parse(facts.running), parse(facts.installed.get("kubelet", ""))])
                if older := [version for version in found if version < upgraded_to]:
                    return min(older)
    return None
