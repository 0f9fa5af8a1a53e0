"""All preflight checks of an upgrade. Pure."""

from __future__ import annotations

from collections.abc import Collection, Iterable

from orchestrator.accepting import accepted_names
from orchestrator.commands.upgrade.preflight import addons as checks_addons
from orchestrator.commands.upgrade.preflight import applications as checks_applications
from orchestrator.commands.upgrade.preflight import cluster as checks_cluster
from orchestrator.commands.upgrade.preflight import edits as checks_edits
from orchestrator.commands.upgrade.preflight import hosts as checks_hosts
from orchestrator.commands.upgrade.preflight import settings as checks_settings
from orchestrator.commands.upgrade.preflight.etcd_pin import pinned_tag
from orchestrator.commands.upgrade.preflight.facts import Situation
from orchestrator.maintenance.drain.rules.params import AT_RISK
from orchestrator.maintenance.preflight import Finding, unaccepted, worst_first
from orchestrator.maintenance.rolling import safeguards

_CHECKS = (
    *checks_cluster.CHECKS,
    *checks_hosts.CHECKS,
    *checks_settings.CHECKS,
    pinned_tag,
    *checks_edits.CHECKS,
    *checks_addons.CHECKS,
    *checks_applications.CHECKS,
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


def findings(situation: Situation) -> tuple[Finding, ...]:
    """Run all checks."""
    return worst_first(finding for check in _CHECKS for finding in check(situation))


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
