"""Files on this machine: the directories of this user, what exists, and writes that survive a crash."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import os
import stat
import sys
from collections.abc import Mapping
from pathlib import Path
lazy import tempfile


def user_directory(variable: str, *default: str, environment: Mapping[str, str] = os.environ) -> Path:
    """Return `orchestrator` below the directory that an XDG variable sets, or below `default` in the user's home."""
    # Source: XDG Base Directory Specification: relative paths in these variables are ignored.
    base = Path(environment.get(variable, ""))
    return (base if base.is_absolute() else Path.home().joinpath(*default)) / "orchestrator"


def exists(path: Path) -> bool:
    """Return whether a path exists. Raise OSError if that is unknown, as in a directory of another user.

    Source: pathlib, "Querying file type and status": `Path.exists`, `is_file` and `is_dir` return False on any error.
    """
    return _mode(path) is not None


def is_file(path: Path) -> bool:
    """Return whether a path is a regular file. Raise OSError if that is unknown."""
    return stat.S_ISREG(_mode(path) or 0)


def is_dir(path: Path) -> bool:
    """Return whether a path is a directory. Raise OSError if that is unknown."""
    return stat.S_ISDIR(_mode(path) or 0)


def _mode(path: Path) -> int | None:
    try:
        return path.stat().st_mode
    except ValueError:  # no file can have this name
        return None
    except OSError as error:
        if error.errno in (errno.ENOENT, errno.ENOTDIR, errno.ELOOP):
            return None
        raise


def replace_file(path: Path, content: bytes, mode: int = 0o600) -> None:
    """Write a file atomically: after a crash it has the old or the new contents. Its directory must exist."""
    refuse_special_file(path)
    descriptor, name = tempfile.mkstemp(dir=path.parent, prefix=f".{path.name}.")
    try:
        with os.fdopen(descriptor, "wb") as file:
            os.fchmod(descriptor, mode)
            file.write(content)
            file.flush()
            fsync_file(descriptor)
        Path(name).replace(path)
    except BaseException:
        Path(name).unlink(missing_ok=True)
        raise
    fsync_directory(path.parent)


def refuse_special_file(path: Path) -> None:
    """Raise OSError if a device or a pipe would be replaced by a file, such as /dev/null."""
    if exists(path) and not (is_file(path) or is_dir(path)):
        raise OSError(errno.EINVAL, "it is not a regular file", str(path))


def fsync_file(descriptor: int) -> None:
    """Write an open file to disk, so that it survives a power failure."""
    # Source: fsync(2) of macOS: only F_FULLFSYNC flushes the drive's own cache. Some file systems reject it, such as
    # SMB shares (https://github.com/golang/go/pull/64258).
    if sys.platform == "darwin":
        with contextlib.suppress(OSError):
            fcntl.fcntl(descriptor, fcntl.F_FULLFSYNC)
            return
    os.fsync(descriptor)


def fsync_directory(path: Path) -> None:
    """Write the entries of a directory to disk, so that new names in it survive a crash."""
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        fsync_file(descriptor)
    finally:
        os.close(descriptor)
