"""`upgrade plan` for several clusters: run it once for each, and summarize each JSON result as a row of a table."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cli import fleet
from orchestrator.cli.options import Common
from orchestrator.commands.upgrade.schema import FleetUpgradePlan, FleetUpgradeRow, UpgradePlan
from orchestrator.maintenance.automation.fleet.model import FleetCluster
from orchestrator.maintenance.preflight import Severity
from orchestrator.output.bodies import build


def show_fleet(clusters: Sequence[FleetCluster], common: Common) -> None:
    """Show what blocks each cluster's upgrade, and exit with the highest code."""
    rows = fleet.read_rows(clusters, _read_row, fleet.PROCESSES)
    fleet.show_rows(common, FleetUpgradePlan, rows, ("CURRENT", "TARGET", "RESULT"), _cells)


def _read_row(cluster: FleetCluster) -> FleetUpgradeRow:
    result = fleet.repeat_for(cluster)  # runs the same command line in a child process
    plan = result.document(UpgradePlan)
    if plan is None:
        return build(FleetUpgradeRow, cluster, exit_code=result.exit_code, error=result.error)

    def unaccepted_checks(*severities: Severity) -> list[str]:
        return sorted({each.check for each in plan.findings if each.severity in severities and not each.accepted})

    return build(
        FleetUpgradeRow,
        cluster,
        exit_code=result.exit_code,
        error="",  # a blocked upgrade is reported in `blocking`
        current=plan.current,
        managed_by=plan.managed_by,
        target=plan.hops[-1].to if plan.hops else "",
        blocking=unaccepted_checks(Severity.FORBIDDEN, Severity.ERROR) if result.exit_code else [],
        warnings=unaccepted_checks(Severity.WARNING),
    )


def _cells(row: FleetUpgradeRow) -> tuple[str, str, str]:
    parts = [f"managed by {row.managed_by}"] if row.managed_by else []
    if row.blocking:
        parts.append(f"blocked by {', '.join(row.blocking)}")
    if not parts:
        parts.append("ready" if row.target else "up to date")
    if row.warnings and row.target:
        parts.append(f"warnings: {', '.join(row.warnings)}")
    return row.current, row.target or "-", "; ".join(parts)
