"""Detect a directory on a share that is not mounted. Files would end up on the underlying disk."""

from __future__ import annotations

import re
from pathlib import Path

FSTAB = Path("/etc/fstab")
_MOUNTED = Path("/proc/self/mountinfo")


def missing_mount(directory: Path, fstab: Path = FSTAB, mounts: Path = _MOUNTED) -> str:
    """Return the mount point of /etc/fstab that the directory is in, if nothing is mounted there; else ""."""
    try:
        # Source: fstab(5) and proc_pid_mountinfo(5): the mount point is the second field, or the fifth.
        mounted = _mount_points(mounts, 4)
        # Do not touch mounted paths: a share whose server is down would block this process forever.
        wanted = [str(Path(point).resolve()) for point in _mount_points(fstab, 1) if point not in mounted]
        real = directory.resolve()
    except (OSError, RuntimeError):  # not Linux, or a symlink loop, which the backup itself reports
        return ""
    above = {str(path) for path in (real, *real.parents)}
    return next((point for point in wanted if point in above and point not in mounted), "")


def _mount_points(table: Path, column: int) -> tuple[str, ...]:
    """Return one field of each line. A space in a path is written as an octal number."""
    lines = (line.split() for line in table.read_text(encoding="utf-8", errors="surrogateescape").splitlines())
    fields = (line[column] for line in lines if len(line) > column and not line[0].startswith("#"))
    return tuple(
        (re.sub(r"\\([0-7]{3})", lambda code: chr(int(code[1], 8)), field).rstrip("/") or "/")
        for field in fields
        if field.startswith("/")
    )
