"""`certificates --fleet` and `--contexts`: one row for each cluster, with the certificate that expires first.

The column DUE counts the certificates that are not valid, or that expire within `--expires-within`.
"""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.cli import fleet
from orchestrator.cli.options import Common
from orchestrator.commands.certificates.schema import CertificateList, FleetCertificates, FleetCertificatesRow
from orchestrator.maintenance.automation.fleet.model import FleetCluster
from orchestrator.output.bodies import build


def show_fleet(clusters: Sequence[FleetCluster], common: Common) -> None:
    """Show the certificate that expires first in each cluster, and exit with the highest code."""
    rows = fleet.read_rows(clusters, _read, fleet.PROCESSES)
    fleet.show_rows(common, FleetCertificates, rows, ("EXPIRES", "DUE", "FIRST TO EXPIRE"), _cells)


def _read(cluster: FleetCluster) -> FleetCertificatesRow:
    result = fleet.repeat_for(cluster)  # runs this command for one cluster, in a child process
    listing = result.document(CertificateList)
    if listing is None:  # it failed before it printed the list
        return build(FleetCertificatesRow, cluster, result)  # copies the name, the exit code and the error
    # A certificate that the kubelet rotates only matters once it is overdue.
    candidates = (each for each in listing.certificates if each.due or not each.rotates)
    return build(
        FleetCertificatesRow,
        cluster,
        result,
        first=min(candidates, key=lambda each: each.ends, default=None),
        due=sum(each.due for each in listing.certificates),
        unread=len(listing.unread),
    )


def _cells(row: FleetCertificatesRow) -> tuple[str, str, str]:
    gaps = f"; hosts or files not read: {row.unread}" if row.unread else ""
    if row.first is None:
        return "-", "-", f"none found{gaps}"
    name = row.first.path.rpartition("/")[2] if row.first.node else "your kubeconfig"
    where = f" on {row.first.node}" if row.first.node else ""
    expiry_date, _, _time = row.first.ends.partition("T")
    return expiry_date, str(row.due), f"{name}{where}{gaps}"
