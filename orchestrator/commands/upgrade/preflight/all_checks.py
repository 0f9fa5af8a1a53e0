"""All preflight checks of an upgrade. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from orchestrator.accepting import accepted_names
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight import (
    addons,
    applications,
    cluster,
    edits,
    etcd,
    hosts,
    services,
    settings,
    version_skew,
)
from orchestrator.commands.upgrade.preflight.etcd_pin import pinned_tag
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.preflight import Finding, unaccepted, worst_first
from orchestrator.maintenance.rolling import safeguards

#: The checks of every upgrade.
_COMMON_CHECKS = (
    cluster.nodes,
    cluster.pods,
    etcd.members,
    etcd.sizes,
    version_skew.skew,
    hosts.clocks,
    hosts.survey_findings,
    settings.apis,
    settings.unknown_removals,
    settings.old_runtimes,
    *applications.CHECKS,
)
_KUBEADM_CHECKS = (
    cluster.servers,
    etcd.static_pods,
    pinned_tag,
    version_skew.kubelets,
    *hosts.CHECKS,
    *settings.CHECKS,
    *edits.CHECKS,
    *addons.CHECKS,
)
#: The checks whose errors `--accept` can override. docs/reference/checks.md describes them.
ACCEPTABLE = (
    "AddonRefused", "AddonReturns", "CertificatesUnread", "CgroupV1", "ClockSkew", "ClusterConfiguration", "CreateJob",
    "DataRefused", "DataUnreadable", "DiskSpace", "EditedAddons", "EditedManifests", "EditedUnits", "EditsNotPutBack",
    "EtcdHealth", "EtcdMemberUnknown", "EtcdPinned", "EtcdQuorum", "EtcdSize", "EtcdUnknown", "EtcdV2", "EtcdVersion",
    "FlagsRefused", "FstabDevice", "HealthCheck", "Hostname", "ImagesUnknown", "KubeadmPreflight", "KubeletConfig",
    "KubeletSettings", "LockedFeatureGates", "ManifestsNotCompared", "MountedByHand", "NewAddress", "NewProxy",
    "NoService", "NodesReady", "NotEnabled", "NotPackaged", "OtherAuthority", "PackageLock", "Packaged",
    "ProgramUnknown", "RebootDaemonAtWork", "RemovedApis", "RemovedFeatureGates", "RemovedFlags", "Repository",
    "ServiceDown", "SharedProgram", "ShutdownBlocked", "ShutdownPlanned", "Skew", "StrayManifest", "SwapOn",
    "SwapReturns", "SystemVerification", "UnfinishedPackages", "UnitChanged", "UnreadableObjects", "WouldNotStart",
)  # fmt: skip
_OWN_CHECK_NAMES = (*ACCEPTABLE, *safeguards.ACCEPTABLE, AT_RISK)


def accepted_checks(values: Collection[str] | None) -> tuple[str, ...]:
    """Return the checks that `--accept` names, without `ApplicationsAtRisk`, which drains handle.

    Our own checks match regardless of case and hyphens: `disk-space` becomes `DiskSpace`. Any other name is kept as
    typed, because it may be one of kubeadm's checks, of which there is no list.
    """
    presumed_kubeadm_checks = _unknown_names(values or ())
    names = accepted_names(values, known=(*_OWN_CHECK_NAMES, *presumed_kubeadm_checks), with_subject=(AT_RISK,))
    return tuple(name for name in names if name != AT_RISK)


def _unknown_names(values: Iterable[str]) -> list[str]:
    """Return the items of `--accept` that are neither NAME=WORKLOAD nor one of our own checks."""
    items = [item.strip() for value in values for item in value.split(",")]
    return [item for item in items if "=" not in item and not _is_own_check(item)]


def _is_own_check(name: str) -> bool:
    return name.replace("-", "").lower() in map(str.lower, _OWN_CHECK_NAMES)


def findings(facts: UpgradeFacts) -> tuple[Finding, ...]:
    """Run the checks that apply to the cluster."""
    checks: list[Callable[[UpgradeFacts], Iterable[Finding]]] = [*_COMMON_CHECKS]
    checks += _KUBEADM_CHECKS if facts.uses_kubeadm else services.CLUSTER_CHECKS
    if facts.checks_services:
        checks += services.SERVICE_CHECKS
    return worst_first(finding for check in checks for finding in check(facts))


#: Findings that may be the reason why no newer version was found.
MAY_HIDE_NEWER_VERSION = frozenset({"NoFiles", "EtcdStays", "HostUnknown", "Repository"})
#: Findings that can block a run without a new version: those above, and those about drains, because OS updates and
#: reboots still drain nodes.
_BLOCK_WITHOUT_NEW_VERSION = MAY_HIDE_NEWER_VERSION | {AT_RISK, *safeguards.ACCEPTABLE}


def blocking(all_findings: Iterable[Finding], accept: Collection[str], *, has_new_version: bool) -> tuple[Finding, ...]:
    """Return the findings that block the run. Without a new version, only some count."""
    return unaccepted(
        (finding for finding in all_findings if has_new_version or finding.check in _BLOCK_WITHOUT_NEW_VERSION), accept
    )


def accepted_with_findings(all_findings: Iterable[Finding], accept: Collection[str]) -> tuple[str, ...]:
    """Return the accepted checks that have found something."""
    return tuple(sorted({finding.check for finding in all_findings}.intersection(accept)))
