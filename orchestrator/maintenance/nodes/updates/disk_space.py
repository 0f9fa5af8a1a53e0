"""Check that a host has the disk space for its updates. Pure."""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterable, Iterator, Sequence

from orchestrator.cluster.facts.sections import Sections
from orchestrator.maintenance.kubeadm.shared_checks import DISK_SPACE
from orchestrator.maintenance.preflight import Finding, Severity
from orchestrator.messages.text import size

#: Source: Debian, RHEL, Oracle Linux and ELRepo: the packages that contain a kernel and generate its initrd.
_KERNEL = re.compile(r"linux-image-.*|kernel(-rt|-64k|-uek|-ml|-lt)?(-core)?")

_KIB = 1024
BYTES_PER_UNIT = {"": 1.0, "k": 1e3, "M": 1e6, "G": 1e9, "Ki": 2.0**10, "Mi": 2.0**20, "Gi": 2.0**30}
#: Source: apt 2.6, `private-install.cc`.
_APT_DISK_GROWTH = re.compile(
    r"^After this operation, (?P<number>[\d.,]+) (?P<unit>[kMG]?)B of additional", re.MULTILINE
)


def space_findings(node: str, parts: Sections, packages: Sequence[str], *, download_bytes: int) -> Iterator[Finding]:
    """Report updates that do not fit. `parts` is the output of `updates.sh`."""
    _header, cache_row, usr_row, boot_row = parts.text("free").splitlines()  # from `df`
    demands = (
        (cache_row, download_bytes),
        (usr_row, _apt_growth_bytes(parts)),
        (boot_row, _new_kernel_bytes(parts, packages)),
    )
    needed: Counter[str] = Counter()  # bytes by mount point: the three directories may share a file system
    free: dict[str, int] = {}
    for row, size_bytes in demands:
        *_device_size_and_used, available_kib, _use_percent, mount = row.split()
        needed[mount] += size_bytes
        free[mount] = int(available_kib) * _KIB
    for mount, free_bytes in free.items():
        if needed[mount] > free_bytes:
            if mount == "/boot":
                remedy = "remove old kernels with `apt-get autoremove --purge` or `dnf remove --oldinstallonly`"
            else:
                remedy = f"free up space on {node}, for example with `apt-get clean` or `dnf clean packages`"
            text = f"the updates need {size(needed[mount])} in {mount}, which has {size(free_bytes)} free"
            yield DISK_SPACE.finding(node, text, remedy, severity=Severity.FORBIDDEN)


def _apt_growth_bytes(parts: Sections) -> int:
    """Return how much more space the packages take once they are installed; 0 if apt reports none."""
    match = _APT_DISK_GROWTH.search(parts.text("download"))
    return int(float(match["number"].replace(",", "")) * BYTES_PER_UNIT[match["unit"]]) if match else 0


def _new_kernel_bytes(parts: Sections, packages: Iterable[str]) -> int:
    """Estimate the space for a new kernel and its initrd, which are installed next to the old ones."""
    has_kernel = any(_KERNEL.fullmatch(package) for package in packages)
    return int(parts.text("kernel") or 0) * _KIB if has_kernel else 0
