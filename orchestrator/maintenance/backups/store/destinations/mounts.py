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
        mounted = _mount_points(mounts, column=4)
        # Do not touch mounted paths: a share whose server is down would block this process forever.
        candidates = [str(Path(point).resolve()) for point in _mount_points(fstab, column=1) if point not in mounted]
        real = directory.resolve()
    except OSError, RuntimeError:  # not Linux, or a symlink loop, which the backup itself reports
        return ""
    ancestors = {str(path) for path in (real, *real.parents)}
    # Check `mounted` again: a candidate may have been a symlink to a path that is mounted.
    return next((point for point in candidates if point in ancestors and point not in mounted), "")


def _mount_points(table: Path, column: int) -> tuple[str, ...]:
    """Return the absolute paths in one column of a mount table."""
    points = []
    for line in table.read_text(encoding="utf-8", errors="surrogateescape").splitlines():
        fields = line.split()
        if len(fields) > column and not fields[0].startswith("#") and fields[column].startswith("/"):
            points.append(_unescape(fields[column]).rstrip("/") or "/")
    return tuple(points)


def _unescape(path: str) -> str:
    r"""Decode octal escapes, such as `\040` for a space."""
    return re.sub(r"\\([0-7]{3})", lambda escape: chr(int(escape[1], 8)), path)
