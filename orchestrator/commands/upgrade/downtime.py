"""Describe the downtime of the API and of workloads that an upgrade or a rollback causes."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING

from orchestrator.maintenance.api_address.output import holders_causing_downtime
from orchestrator.maintenance.drain_rules.params import AT_RISK
from orchestrator.maintenance.findings import Finding
from orchestrator.maintenance.rolling.durations import restarts_api
from orchestrator.text import names

if TYPE_CHECKING:
    from orchestrator.commands.upgrade.prepared import PreparedRollback, PreparedUpgrade
    from orchestrator.engine.plan import Plan
    from orchestrator.maintenance.api_address.facts import ApiAddress

MAX_NAMES = 3


def upgrade_api_downtime(upgrade: PreparedUpgrade) -> str:
    """Say when the API is down during an upgrade."""
    by_check = {finding.check: finding for finding in upgrade.findings}
    restarts = any(map(restarts_api, upgrade.plan.steps()))
    outages = []
    if restarts and (single_control_plane := by_check.get("SingleControlPlane")):
        per_version = " for each version" if len(upgrade.hops) > 1 else ""
        outages.append(f"15-45s{per_version} while {single_control_plane.where} is upgraded")
    elif restarts and "EtcdQuorum" in by_check:
        outages.append("up to a minute each time an etcd member restarts")
    rebooting_nodes = upgrade.host_updates.api_downtime_nodes  # only those whose reboot takes the API down
    if rebooting_nodes:
        outages.append(f"while {names(list(rebooting_nodes), MAX_NAMES)} reboots")
    outages += _address_outages(upgrade.api_address, upgrade.plan)
    is_single_restart_outage = len(outages) == 1 and not rebooting_nodes  # a reboot also stops the node's pods
    if is_single_restart_outage:
        return f"{outages[0]}; pods keep running"
    return ", and ".join(outages) or "none expected"


def rollback_api_downtime(rollback: PreparedRollback) -> str:
    """Say when the API is down during a rollback."""
    plan = rollback.plan
    restarted = [step.node for step in plan.steps() if restarts_api(step)]
    if any(step.params.without_api for step in plan.steps()):
        return "the API is already down"
    if restarted and len(plan.control_planes) == 1:
        return f"yes, while the API server on {restarted[0]} restarts"
    return ", and ".join(_address_outages(rollback.api_address, plan)) or "none expected"


def _address_outages(address: ApiAddress | None, plan: Plan) -> list[str]:
    """Describe the downtime of an address on the control plane nodes that cannot be handed over."""
    restarted = {step.node for step in plan.steps() if restarts_api(step)}
    if address and (holders := holders_causing_downtime(address, restarted)):
        return [f"for clients of {address.address} while the API server on {names(holders, MAX_NAMES)} restarts"]
    return []


def workload_downtime(findings: Sequence[Finding]) -> str:
    """Say which workloads go down, according to the preflight checks."""
    if down := affected_workloads(findings, "ApplicationsDown", AT_RISK):
        return ", ".join(down)
    if unknown := affected_workloads(findings, "ApplicationsUnknown"):
        return f"possible for {names(unknown, MAX_NAMES)}"
    if any(finding.check in ("ForecastIncomplete", "PodsRefused") for finding in findings):
        return "unknown"
    return "none expected"


def rollback_workload_downtime(rollback: PreparedRollback) -> str:
    """Say which workloads go down during a rollback."""
    if rollback.data_dir:
        return "possible for all applications, because etcd's data is replaced"
    return workload_downtime(rollback.findings)


def affected_workloads(findings: Iterable[Finding], *checks: str) -> list[str]:
    """Return the workloads that these checks have reported."""
    return [name for finding in findings if finding.check in checks for name in finding.workloads]
