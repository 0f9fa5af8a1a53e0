"""All preflight checks of an upgrade. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable

from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight import (
    addons,
    applications,
    cluster,
    edits,
    etcd,
    hosts,
    long_path,
    migrations,
    services,
    settings,
    version_skew,
)
from orchestrator.commands.upgrade.preflight.etcd_pin import pinned_tag
from orchestrator.commands.upgrade.runtime.checks import containerd
from orchestrator.maintenance.drain.forecast.findings import APPLICATIONS_AT_RISK
from orchestrator.maintenance.health.custom.preflight import HEALTH_CHECK_UNAVAILABLE, STORAGE_DEGRADED
from orchestrator.maintenance.kubeadm.packages.checks import UNUSABLE_REPOSITORY
from orchestrator.maintenance.kubeadm.shared_checks import HOST_UNKNOWN
from orchestrator.maintenance.preflight import Finding, unaccepted, worst_first
from orchestrator.maintenance.rolling.volume_steps import VOLUMES_ATTACHED
from orchestrator.maintenance.runs.stored.earlier_runs import BROKEN_SINCE_EARLIER_RUN

#: The checks of every upgrade.
_COMMON_CHECKS = (
    cluster.nodes,
    cluster.pods,
    etcd.members,
    etcd.sizes,
    version_skew.skew,
    hosts.clocks,
    hosts.survey_findings,
    long_path.untested,
    long_path.network_plugin,
    settings.apis,
    settings.unknown_removals,
    settings.old_runtimes,
    *migrations.CHECKS,
    *applications.CHECKS,
)
_KUBEADM_CHECKS = (
    cluster.servers,
    etcd.static_pods,
    pinned_tag,
    version_skew.downgrades,
    version_skew.kubelets,
    version_skew.kubelets_left_behind,
    containerd,
    *hosts.CHECKS,
    *settings.CHECKS,
    *edits.CHECKS,
    *addons.CHECKS,
)


def findings(facts: UpgradeFacts) -> tuple[Finding, ...]:
    """Run the checks that apply to the cluster."""
    checks: list[Callable[[UpgradeFacts], Iterable[Finding]]] = [*_COMMON_CHECKS]
    checks += _KUBEADM_CHECKS if facts.uses_kubeadm else services.CLUSTER_CHECKS
    if facts.checks_services:
        checks += services.SERVICE_CHECKS
    return worst_first(finding for check in checks for finding in check(facts))


#: Findings that may be the reason why no newer version was found.
MAY_HIDE_NEWER_VERSION = frozenset(
    check.name for check in (services.NO_FILES, services.ETCD_STAYS, HOST_UNKNOWN, UNUSABLE_REPOSITORY)
)
#: Findings that can block a run without a new version: those above, and those about drains, because OS updates and
#: reboots still drain nodes.
_BLOCK_WITHOUT_NEW_VERSION = MAY_HIDE_NEWER_VERSION | {
    check.name
    for check in (
        APPLICATIONS_AT_RISK,
        STORAGE_DEGRADED,
        HEALTH_CHECK_UNAVAILABLE,
        BROKEN_SINCE_EARLIER_RUN,
        VOLUMES_ATTACHED,
    )
}


def blocking(all_findings: Iterable[Finding], accept: Collection[str], *, has_new_version: bool) -> tuple[Finding, ...]:
    """Return the findings that block the run. Without a new version, only some count."""
    return unaccepted(
        (finding for finding in all_findings if has_new_version or finding.check in _BLOCK_WITHOUT_NEW_VERSION), accept
    )


def accepted_with_findings(all_findings: Iterable[Finding], accept: Collection[str]) -> tuple[str, ...]:
    """Return the accepted checks that have found something."""
    return tuple(sorted({finding.check for finding in all_findings}.intersection(accept)))
