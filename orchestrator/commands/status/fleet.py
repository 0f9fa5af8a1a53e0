"""`status` for several clusters. They are read in threads: starting a process would take longer than the reading."""

from __future__ import annotations

from collections.abc import Sequence
from functools import cache

from orchestrator.cli import fleet
from orchestrator.cli.options import READ_ONLY_RETRY_TIMEOUT_S, Common
from orchestrator.cli.roll_settings import roll_settings_of
from orchestrator.commands.status import attention, decisions, output
from orchestrator.commands.status.command import status
from orchestrator.commands.status.schema import FleetStatus, FleetStatusRow
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.maintenance.automation.fleet.connection import connected
from orchestrator.maintenance.automation.fleet.model import FleetCluster
from orchestrator.output.bodies import build

#: How many clusters are read at the same time. This bounds the memory, since only a row is kept of each.
AT_ONCE = 32


def show_fleet(clusters: Sequence[FleetCluster], common: Common, *, check: bool) -> None:
    """Show a row for each cluster, and exit with the highest code."""
    settings_of = cache(roll_settings_of)
    checks = {cluster.name: settings_of(cluster.config).enabled_checks for cluster in clusters}

    def read(cluster: FleetCluster) -> FleetStatusRow:
        try:
            with connected(cluster, READ_ONLY_RETRY_TIMEOUT_S) as connection:
                report = status(connection, checks[cluster.name], with_backup=False)
        except OrchestratorError as err:
            return build(FleetStatusRow, cluster, exit_code=err.exit_code, error=str(err))
        problems = attention.summary(report.overview)
        return build(
            FleetStatusRow,
            cluster,
            exit_code=Refused.exit_code if check and problems else 0,
            error="",
            version=report.overview.server_version,
            summary=output.object_counts(report.overview),
            attention="; ".join(filter(None, (*map(str, report.unfinished), problems))),
            run=report.lock_holder,
            hold=decisions.cluster_hold(report.records),
            rollouts=decisions.open_rollouts(report.records),
        )

    rows = fleet.read_rows(clusters, read, AT_ONCE)
    fleet.show_rows(common, FleetStatus, rows, ("VERSION", "READY", "STATUS"), _cells)


def _cells(row: FleetStatusRow) -> tuple[str, str, str]:
    ready = f"{row.summary.ready}/{row.summary.nodes}" if row.summary else "-"
    notes = (output.describe_run(row.run) if row.run else "", decisions.summary(row.hold, row.rollouts), row.attention)
    return row.version or "unknown", ready, "; ".join(filter(None, notes)) or "ok"
