"""Lock local directories, to tell those in use from those that a killed process left behind."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path


@contextmanager
def locked(directory: Path, *, wait: bool = True) -> Iterator[None]:
    """Hold the lock of a directory. The kernel releases it even if the process is killed."""
    descriptor = os.open(directory, os.O_RDONLY | os.O_CLOEXEC)
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | (0 if wait else fcntl.LOCK_NB))
        yield
    finally:
        os.close(descriptor)


def is_unused(directory: Path) -> bool:
    """Return whether the directory can be opened, and nobody holds its lock.

    Hold the parent's lock both for this call and while creating a directory, which has no lock of its own at first.
    """
    try:
        with locked(directory, wait=False):
            return True
    except BlockingIOError, FileNotFoundError, PermissionError:
        return False
