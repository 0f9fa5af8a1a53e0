"""What has been read about a cluster before it is known how its control plane is upgraded."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import ClusterServices
from orchestrator.commands.upgrade.situation import HostSurvey
from orchestrator.maintenance.findings import Finding

#: Asks the user whether to trust a new signing key.
ConfirmKey = Callable[[str], bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeInputs:
    """The common start of upgrades with kubeadm and with systemd services."""

    app: Connection
    survey: HostSurvey
    services: ClusterServices
    host_findings: tuple[Finding, ...]
    log: Callable[[str], None]
    confirm_key: ConfirmKey | None  # None without a terminal
