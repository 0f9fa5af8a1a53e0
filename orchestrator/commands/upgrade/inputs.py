"""The facts that every upgrade starts from.

`command.prepare` reads them first, because they show whether the control plane runs as kubeadm's static pods or as
systemd services. It then passes them to the code that plans that kind of upgrade.
"""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass

from orchestrator.cluster.connection import Connection
from orchestrator.cluster.facts.services import ClusterServices
from orchestrator.commands.upgrade.situation import HostSurvey
from orchestrator.maintenance.preflight import Finding

#: Asks the user whether to trust a new signing key.
ConfirmKey = Callable[[str], bool]


@dataclass(frozen=True, slots=True, kw_only=True)
class UpgradeInputs:
    """The connection, what has been read through it, and the callbacks that talk to the user."""

    app: Connection
    survey: HostSurvey  # the nodes, and the facts of their hosts
    services: ClusterServices  # the components that run as systemd services
    host_findings: tuple[Finding, ...]  # other work that is running on the hosts, and what a reboot would break
    log: Callable[[str], None]  # shows a progress message
    confirm_key: ConfirmKey | None  # None without a terminal
