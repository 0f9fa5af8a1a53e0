"""Decide which services of a host can be rolled back to the binaries that an upgrade kept. Pure.

An upgrade stores each replaced binary next to the new one (`binary.kept`). It upgrades etcd before Kubernetes, so a
rollback goes the other way: one command rolls back the host's Kubernetes components, and a second one its etcd.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestrator.cluster.facts.services import API_SERVER, ETCD
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.preflight import Check, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import names

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestrator.commands.upgrade.facts import HostService, ServiceLayout
    from orchestrator.kube.model import Node
    from orchestrator.maintenance.etcd.members import EtcdFacts

# The rollback of a node with kubeadm reports these too.
OLD_BINARIES_MISSING = Check(
    "OldBinariesMissing", Severity.FORBIDDEN, "a host without packages no longer has the binaries to roll back to"
)
ROLLBACK_SKEW = Check("RollbackSkew", Severity.FORBIDDEN, "the rollback would violate the version skew policy")
ETCD_DOWNGRADE = Check(
    "EtcdDowngrade",
    Severity.FORBIDDEN,
    "the older etcd cannot read the current data, and the rollback cannot restore its old data",
)


@dataclass(frozen=True, slots=True)
class ServiceRollbackTarget:
    """The services of a host to roll back, and to which version."""

    to: Version
    services: tuple[HostService, ...]
    note: str = ""  # what is not rolled back, and why


def previous_version(instance: HostService) -> Version | None:
    """Return the version before the service's last switch; None if the host has kept no older binary."""
    installed = instance.service.installed_version
    running = instance.service.running_version
    if installed and running and installed < running:  # the old binary is back, but the service has not restarted
        return installed
    return max((version for version in instance.binary.kept if installed and version < installed), default=None)


def rollback_target(
    layout: ServiceLayout, host: str, etcd: EtcdFacts, nodes: Sequence[Node]
) -> ServiceRollbackTarget | Finding:
    """Return what to roll back: the newest Kubernetes components; etcd if it is down, or nothing else is left.

    If that cannot be rolled back, return the finding that says why.
    """
    host_services = [instance for instance in layout.services if instance.host == host]
    kubernetes = [instance for instance in host_services if instance.component != ETCD]
    newest = max((instance.service.version for instance in kubernetes if instance.service.version), default=None)
    last_upgraded = [instance for instance in kubernetes if instance.service.version == newest]
    previous_kubernetes = max(filter(None, map(previous_version, last_upgraded)), default=None)

    if etcd_target := _etcd_target(host_services, etcd, only_etcd_is_left=previous_kubernetes is None):
        return etcd_target
    if previous_kubernetes is None:
        return OLD_BINARIES_MISSING.finding(
            host,
            "there are no older binaries to roll back to",
            "only binaries that `upgrade apply` replaced can be rolled back, and only by one version",
        )
    services = tuple(instance for instance in last_upgraded if previous_version(instance) == previous_kubernetes)
    return _within_skew_policy(layout, services, nodes, current=newest, to=previous_kubernetes)


def _etcd_target(
    host_services: Sequence[HostService], etcd: EtcdFacts, *, only_etcd_is_left: bool
) -> ServiceRollbackTarget | Finding | None:
    """Return the rollback of the host's etcd; None if it has no older binary, or Kubernetes goes first."""
    member = next((instance for instance in host_services if instance.component == ETCD), None)
    is_down = member is not None and not member.service.is_running
    is_next = only_etcd_is_left or is_down
    if member is None or not is_next:
        return None
    previous = previous_version(member)
    if previous is None:
        return None
    return _unreadable_data(member, previous, etcd) or ServiceRollbackTarget(previous, (member,))


def _within_skew_policy(
    layout: ServiceLayout,
    services: tuple[HostService, ...],
    nodes: Sequence[Node],
    *,
    current: Version | None,
    to: Version,
) -> ServiceRollbackTarget | Finding:
    """Return a host's `services` as the target, without the API server if it would be older than its clients."""
    host = services[0].host
    newer_hosts = _hosts_with_newer_clients(layout, services, [node for node in nodes if node.name != host], to)
    violates_skew_policy = bool(newer_hosts) and any(instance.component == API_SERVER for instance in services)
    if not violates_skew_policy:
        return ServiceRollbackTarget(to, services)
    why = f"components on {names(newer_hosts)} would be newer than its API server"
    only_api_server_is_left = len(services) == 1
    if only_api_server_is_left:
        command = suggest.orchestrator("upgrade rollback", newer_hosts[0])
        remedy = f"continue the upgrade, or roll those back first: {command}"
        return ROLLBACK_SKEW.finding(host, f"cannot roll back to {to}: {why}", remedy)
    note = f"The API server on {host} stays at {current}: {why}. Roll those back, then {host} again."
    return ServiceRollbackTarget(to, tuple(instance for instance in services if instance.component != API_SERVER), note)


def _hosts_with_newer_clients(
    layout: ServiceLayout, rolled_back: Sequence[HostService], other_nodes: Sequence[Node], to: Version
) -> list[str]:
    """Return the hosts with a component that would be newer than an API server at `to`."""
    # Source: "Version Skew Policy": nothing may be newer than any API server.
    clients = [
        (instance.host, instance.service.version)
        for instance in layout.services
        if instance.component not in (ETCD, API_SERVER) and instance not in rolled_back
    ]
    clients += [(node.name, parse(node.kubelet_version)) for node in other_nodes]
    return list(dict.fromkeys(name for name, version in clients if version and version.major_minor > to.major_minor))


def _unreadable_data(member: HostService, to: Version, etcd: EtcdFacts) -> Finding | None:
    """Return a finding if the older etcd cannot read the data."""
    # Source: etcd, "Upgrade etcd from 3.5 to 3.6", "Downgrade". The cluster keeps to the older minor version until its
    # last member has the new one.
    minor_versions = {version.major_minor for status in etcd.statuses if (version := parse(status.version))}
    if not minor_versions or min(minor_versions) <= to.major_minor:
        return None
    if not member.service.is_running:
        return ETCD_DOWNGRADE.finding(
            member.host,
            "etcd is down, but cannot be rolled back: the members that respond are already upgraded, and "
            f"etcd {to} cannot read their data",
            f"start etcd on {member.host} at the new version, then check it: {suggest.orchestrator('etcd status')}",
        )
    return ETCD_DOWNGRADE.finding(
        member.host,
        f"only etcd is left to roll back, but all members are already upgraded, and etcd {to} cannot read their data",
        "keep it, because a newer etcd works with older API servers; or follow etcd's downgrade guide",
    )
