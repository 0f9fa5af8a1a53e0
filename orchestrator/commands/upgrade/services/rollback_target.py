"""Decide which services of a host can be rolled back to the binaries that an upgrade kept. Pure."""

from __future__ import annotations

from dataclasses import dataclass
from typing import TYPE_CHECKING

from orchestrator import suggest
from orchestrator.cluster.facts.services import API_SERVER, ETCD
from orchestrator.errors import Refused
from orchestrator.kube.versions import Version, parse
from orchestrator.text import names

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestrator.commands.upgrade.services.facts import HostService
    from orchestrator.commands.upgrade.services.plan import ServiceLayout
    from orchestrator.kube.model import Node
    from orchestrator.maintenance.etcd.members import EtcdFacts


@dataclass(frozen=True, slots=True)
class ServiceRollbackTarget:
    """The services of a host to roll back, and to which version."""

    to: Version
    services: tuple[HostService, ...]
    note: str = ""  # what is not rolled back, and why


def kept_version(placed: HostService) -> Version | None:
    """Return the version before the service's last switch; that of its binary if a rollback stopped halfway."""
    installed, running = placed.service.installed, placed.service.running
    if installed and running and installed < running:
        return installed
    return max((version for version in placed.program.kept if installed and version < installed), default=None)


def rollback_target(layout: ServiceLayout, host: str, etcd: EtcdFacts, nodes: Sequence[Node]) -> ServiceRollbackTarget:
    """Return what to roll back: the newest Kubernetes components; etcd if it is down, or nothing else is left."""
    own = [placed for placed in layout.services if placed.host == host]
    member = next((placed for placed in own if placed.component == ETCD), None)
    kubernetes = [placed for placed in own if placed is not member]
    newest = max(filter(None, (placed.service.version for placed in kubernetes)), default=None)
    back = {p.component: (p, v) for p in kubernetes if p.service.version == newest and (v := kept_version(p))}
    if member and (to := kept_version(member)) and (not back or not member.service.runs):
        _check_data(member, to, etcd)
        return ServiceRollbackTarget(to, (member,))
    if not back:
        raise Refused(
            f"{host} has no older binaries to roll back to",
            remedy="only binaries that `upgrade apply` replaced can be rolled back, and only by one version",
        )
    to = max(version for _, version in back.values())
    services = tuple(placed for placed, version in back.values() if version == to)
    # Source: "Version Skew Policy": nothing may be newer than any API server.
    clients = [
        (p.host, p.service.version)
        for p in layout.services
        if p.component not in (ETCD, API_SERVER) and p not in services
    ]
    clients += [(node.name, parse(node.kubelet_version)) for node in nodes if node.name != host]
    newer = list(dict.fromkeys(name for name, version in clients if version and version.line > to.line))
    if not newer or not any(placed.component == API_SERVER for placed in services):
        return ServiceRollbackTarget(to, services)
    why = f"components on {names(newer)} would be newer than its API server"
    if len(services) == 1:
        remedy = f"continue the upgrade, or roll those back first: {suggest.orchestrator('upgrade rollback', newer[0])}"
        raise Refused(f"cannot roll back {host} to {to}: {why}", remedy=remedy)
    note = f"The API server on {host} stays at {newest}: {why}. Roll those back, then {host} again."
    return ServiceRollbackTarget(to, tuple(placed for placed in services if placed.component != API_SERVER), note)


def _check_data(member: HostService, to: Version, etcd: EtcdFacts) -> None:
    """Raise if the older etcd cannot read the data. Source: etcd, "Upgrade etcd from 3.5 to 3.6", "Downgrade"."""
    # The cluster keeps to the older minor version until its last member has the new one.
    lines = {version.line for status in etcd.statuses if (version := parse(status.version))}
    if lines and min(lines) > to.line:
        raise Refused(
            f"{member.host}: only etcd is left to roll back, but all members are already upgraded, and "
            f"etcd {to} cannot read their data",
            remedy="keep it, because a newer etcd works with older API servers; or follow etcd's downgrade guide",
        )
