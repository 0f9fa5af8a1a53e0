"""Parse the table of packages that dnf prints before a transaction. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from orchestrator.maintenance.nodes.updates.disk_space import BYTES_PER_UNIT

# Source of the format: dnf 4.14 and 5.4, seen. In dnf 4, a long name has a line of its own. dnf 5 prints an epoch
# of 0, and the sizes of installed packages; for the download it prints only the total.
#: A heading of the transaction table, and its indented rows.
_DNF_TABLE = re.compile(r"^(Installing|Upgrading)[\w ]*:\n((?: .*\n)*)", re.MULTILINE)
#: ` NAME ARCH VERSION REPOSITORY SIZE UNIT`, as in ` curl  x86_64  7.76.1-31.el9  baseos  294 k`.
_DNF_ROW = re.compile(r"^ (\S+)\s+(\w+)\s+(?:0:)?(\S+)\s+\S+\s+([\d.]+) *([kKMG]?i?)B?$", re.MULTILINE)
_DNF_DOWNLOAD_TOTAL = re.compile(r"Need to download (?P<number>[\d.]+) (?P<unit>[KMG]i|)B")


class DnfRow(NamedTuple):
    """A package in dnf's transaction table."""

    name: str
    arch: str
    version: str
    size_bytes: float
    is_upgrade: bool


def dnf_rows(output: str) -> Iterator[DnfRow]:
    """Yield the packages that dnf would install or upgrade."""
    for heading, table in _DNF_TABLE.findall(output):
        for name, arch, version, number, unit in _DNF_ROW.findall(table):
            yield DnfRow(name, arch, version, float(number) * BYTES_PER_UNIT[unit], is_upgrade=heading == "Upgrading")


def download_sizes(rows: Sequence[DnfRow], output: str) -> list[float]:
    """Return the download size of each row. dnf 5 only prints the total, which is split by installed size."""
    total = _DNF_DOWNLOAD_TOTAL.search(output)
    if not total:
        return [row.size_bytes for row in rows]
    total_bytes = float(total["number"]) * BYTES_PER_UNIT[total["unit"]]
    weights = [row.size_bytes + 1 for row in rows]  # packages can be empty, and the sum must not be zero
    return [total_bytes * weight / sum(weights) for weight in weights]
