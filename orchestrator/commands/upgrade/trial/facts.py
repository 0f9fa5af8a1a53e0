"""What a trial allows, and what it means for the preflight checks. Pure.

In a trial, the control plane runs the next minor version but emulates the current one, so it can still be rolled back.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from orchestrator.cluster.facts.emulation import Trial, configured_trial, trial_in_manifests
from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import BACKUPS, CONTROL_PLANE, KubeadmBackup, with_version
from orchestrator.cluster.unfinished.trial_output import ways_to_end
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.options import TrialPhase
from orchestrator.commands.upgrade.preflight.cluster import CORDONED, NO_DISRUPTION_ALLOWED, SINGLE_REPLICA
from orchestrator.commands.upgrade.preflight.version_skew import MIXED_VERSIONS
from orchestrator.errors import Refused
from orchestrator.kube.versions import UpgradePath, Version, minor, parse
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

TRIAL_ON = Check("TrialOn", Severity.FORBIDDEN, "a [trial](../how-to/rollback.md) is in progress")
ALPHA_IN_TRIAL = Check("AlphaInTrial", Severity.WARNING, "a trial begins while alpha APIs are enabled")

#: Source: Kubernetes 1.32 is the first with version emulation, and with phases in `kubeadm upgrade apply`.
FIRST_WITH_EMULATION = (1, 32)
#: Findings about drains. A trial drains no node.
_DRAIN_FINDINGS = frozenset(check.name for check in (CORDONED, MIXED_VERSIONS, NO_DISRUPTION_ALLOWED, SINGLE_REPLICA))
#: A key of `--runtime-config` that covers alpha APIs, such as `resource.k8s.io/v1alpha3`, with or without a resource.
_ALPHA_API = re.compile(r"(.*alpha\d*(/\w+)?|api/all)$")


@dataclass(frozen=True, slots=True)
class TrialRollbackNode:
    """A control plane node whose trial is rolled back."""

    name: str
    version: Version
    manifests: tuple[str, ...]  # the paths of kubeadm's copies; () if its static pods have the old version
    lacks_images: bool = False  # the kubelet has deleted images of the old version
    packages: bool = True  # its binaries come from packages
    without_backup: tuple[str, ...] = ()  # components whose old manifest is missing from kubeadm's backup
    address: str = ""  # its address and provider ID, to undo the run while the API server is down
    provider: str = ""


@dataclass(frozen=True, slots=True)
class _ManifestBackup:
    path: str
    version: Version


def find_trial(configuration: str, control_planes: Iterable[HostFacts]) -> Trial | None:
    """Return the trial in progress. While it is being finished, or after a restore, only the manifests show it."""
    manifests = (manifest for host in control_planes for manifest in host.manifests.values())
    return configured_trial(configuration) or trial_in_manifests(manifests)


def unemulated(host: HostFacts, emulated: Version) -> list[str]:
    """Return the components on a control plane node that run a newer version without emulation."""
    newer = (
        manifest
        for manifest in host.manifests.values()
        if manifest.name in CONTROL_PLANE and _is_newer_minor(manifest.version, emulated)
    )
    return [manifest.name for manifest in newer if not trial_in_manifests([manifest])]


def _is_newer_minor(version: Version | None, emulated: Version) -> bool:
    return version is not None and version.major_minor > emulated.major_minor


def target(phase: TrialPhase, trial: Trial | None, control_planes: Sequence[HostFacts], to: str) -> str:
    """Return the `--to` of a command that starts or finishes a trial. Raise if the cluster does not allow that."""
    servers = sorted(host.api_server_version for host in control_planes if host.api_server_version)
    oldest_server, newest_server = servers[0], servers[-1]
    old = trial.emulated if trial else oldest_server
    new = Version(old.major, old.minor + 1, 0)
    if phase is TrialPhase.FINISH:
        _check_can_finish(trial, newest_server, new)
    _check_versions(old, new, to)
    if phase is TrialPhase.BEGIN:
        _check_can_begin(trial, control_planes, old, new)
    if to:
        return to
    # Keep the patch version that an API server already runs. A bare minor version selects the newest patch.
    return str(newest_server) if _is_newer_minor(newest_server, old) else minor(new)


def _check_can_finish(trial: Trial | None, newest_server: Version, new: Version) -> None:
    if trial is None:
        apply = suggest.orchestrator("upgrade apply --to", minor(newest_server))
        raise Refused("there is no trial to finish", remedy=f"to complete a partial upgrade: {apply}")
    if not _is_newer_minor(newest_server, trial.emulated):
        raise Refused(
            f"the trial stopped before any control plane node reached {minor(new)}",
            remedy=f"to continue the trial: {suggest.orchestrator('upgrade apply --trial')}\n"
            f"to roll it back: {suggest.orchestrator('upgrade rollback')}",
        )


def _check_versions(old: Version, new: Version, to: str) -> None:
    wanted = parse(to)
    if wanted and wanted.major_minor != new.major_minor:
        raise Refused(
            f'invalid --to "{to}": a trial can only go from {minor(old)} to {minor(new)}',
            remedy=f"use --to {minor(new)}",
        )
    if new.major_minor < FIRST_WITH_EMULATION:
        raise Refused(f"Kubernetes {minor(new)} cannot emulate {minor(old)}", remedy="upgrade without --trial")


def _check_can_begin(trial: Trial | None, control_planes: Sequence[HostFacts], old: Version, new: Version) -> None:
    if upgraded := [host.node for host in control_planes if unemulated(host, old)]:
        raise Refused(
            f"too late for a trial: {minor(new)} already runs on {names(upgraded)} without emulation",
            remedy=suggest.orchestrator("upgrade finish" if trial else f"upgrade apply --to {minor(new)}"),
        )


def remaining_path(path: UpgradePath, control_planes: Sequence[HostFacts], configuration: str) -> UpgradePath:
    """Return the path of `upgrade apply --trial`; () if all control plane nodes already run the trial's version."""
    # A path has one hop for each minor version. A trial is one hop, so any earlier ones are for outdated kubelets.
    if len(path) > 1:
        raise Refused(
            f"some kubelets are too old for {path[-1].to}",
            remedy=f"upgrade them first: {suggest.orchestrator('upgrade apply --to', path[0].to)}",
        )
    running = {host.components.get(name) for host in control_planes for name in CONTROL_PLANE}
    return tuple(hop for hop in path if running != {hop.to} or _needs_version_update(configuration, hop.to))


def _needs_version_update(configuration: str, to: Version) -> bool:
    """Return whether setting `kubernetesVersion` would change kubeadm's ClusterConfiguration."""
    return with_version(configuration, str(to)) != configuration


# ---- preflight ------------------------------------------------------------------------------------------------------


def in_progress(trial: Trial) -> Finding:
    """Return the finding that blocks any other upgrade."""
    text = f"cannot start another upgrade while the control plane emulates {minor(trial.emulated)}"
    return TRIAL_ON.finding(CLUSTER, text, ways_to_end())


def findings(phase: TrialPhase, facts: UpgradeFacts, upgrade_findings: Iterable[Finding]) -> Iterator[Finding]:
    """Adapt the findings of the whole upgrade. What would block `upgrade finish` is reported before a trial starts."""
    if phase is not TrialPhase.BEGIN:
        yield from upgrade_findings
        return
    yield from (finding for finding in upgrade_findings if finding.check not in _DRAIN_FINDINGS)
    yield from _alpha_apis(facts.control_plane_hosts)


def _alpha_apis(control_planes: Sequence[HostFacts]) -> Iterator[Finding]:
    # Source: Kubernetes 1.36, `server/options/api_enablement.go`: "alpha api enabled with emulated version … this is
    # unsupported".
    for host in control_planes:
        server = host.manifests.get("kube-apiserver")
        if apis := _enabled_alpha_apis(server.flag("runtime-config") if server else ""):
            text = f"alpha APIs are enabled ({names(apis)}): their objects may be unreadable after a rollback"
            yield ALPHA_IN_TRIAL.finding(host.node, text, "disable them in --runtime-config")


def _enabled_alpha_apis(runtime_config: str) -> list[str]:
    """Return the alpha APIs that are listed as `NAME` or `NAME=true`."""
    items = runtime_config.split(",")
    enabled = [item.removesuffix("=true") for item in items if "=" not in item or item.endswith("=true")]
    return [api for api in enabled if _ALPHA_API.search(api)]


# ---- rollback -------------------------------------------------------------------------------------------------------


def rollback_target(host: HostFacts, backups: Sequence[KubeadmBackup], emulated: Version) -> TrialRollbackNode:
    """Choose the manifest backups from before the trial. `backups` is ordered newest first."""
    if unemulated(host, emulated):
        raise Refused(
            f"the trial has already ended on {host.node}, so etcd may contain data in new formats",
            remedy=suggest.orchestrator("upgrade finish"),
        )
    current_versions = _manifest_versions(host)
    # An interrupted trial or rollback leaves some components at the old version.
    still_old = {
        name: version for name, version in current_versions.items() if version.major_minor == emulated.major_minor
    }
    to_roll_back = [name for name in CONTROL_PLANE if name not in still_old]

    backup_by_component = _latest_backups(backups, emulated, to_roll_back)
    without_backup = tuple(name for name in to_roll_back if name not in backup_by_component)
    # Without a backup, the old image is put into the component's current manifest, so that has to exist.
    unrecoverable = [name for name in without_backup if name not in current_versions]

    old_manifest_versions = {*still_old.values(), *(backup.version for backup in backup_by_component.values())}
    old_version = _version_before_trial(host, old_manifest_versions, emulated)
    if old_version is None or unrecoverable:
        raise Refused(
            f"{host.node}: {BACKUPS} has no complete set of {minor(emulated)} manifests",
            remedy=f"restore kubeadm's backups, or keep the new version: {suggest.orchestrator('upgrade finish')}",
        )
    version = replace(old_version, vendor="")
    return TrialRollbackNode(
        name=host.node,
        version=version,
        manifests=tuple(backup.path for backup in backup_by_component.values()),
        lacks_images=bool(to_roll_back) and not _has_images(host, version),
        packages=host.install_method != "files",
        without_backup=without_backup,
    )


def _manifest_versions(host: HostFacts) -> dict[str, Version]:
    """Return the version in the manifest of each control plane component that has one."""
    versions = {name: host.manifests[name].version for name in CONTROL_PLANE if name in host.manifests}
    return {name: version for name, version in versions.items() if version}


def _version_before_trial(host: HostFacts, old_manifest_versions: set[Version], emulated: Version) -> Version | None:
    """Return the version that the old manifests agree on; None if it is ambiguous or unknown."""
    if not old_manifest_versions and host.kubelet and host.kubelet.major_minor == emulated.major_minor:
        return host.kubelet  # a trial does not upgrade the kubelet
    return next(iter(old_manifest_versions)) if len(old_manifest_versions) == 1 else None


def _has_images(host: HostFacts, version: Version) -> bool:
    """Return whether a host still has the control plane's images of a version."""
    images = (
        f"{manifest.image.rpartition(':')[0]}:{version}"
        for manifest in host.manifests.values()
        if manifest.name in CONTROL_PLANE
    )
    # The kubelet deletes images that no pod uses when the disk fills up. Source: Kubernetes, "Garbage Collection".
    return set(images).issubset(host.images)


def _latest_backups(
    backups: Sequence[KubeadmBackup], emulated: Version, components: Sequence[str]
) -> Mapping[str, _ManifestBackup]:
    """Return each component's latest backup of the emulated minor version, if it has one."""
    copies = {}
    for name in components:
        for backup in backups:
            version = backup.versions.get(name)
            if version and version.major_minor == emulated.major_minor:
                copies[name] = _ManifestBackup(f"{backup.directory}/{name}.yaml", version)
                break
    return copies
