"""The files that a restore or a rebuild keeps on this machine while it runs.

The verified snapshot has to outlive the process, so that `resume` can still send it to the hosts. The files are named
after the plan, whose last step deletes them. In this module, `plan` is that name.
"""

from __future__ import annotations

import contextlib
import shutil
from collections.abc import Iterator
from dataclasses import replace

from orchestrator.maintenance.backups.repository import Repository, VerifiedSnapshot, default_directory, open_verified
from orchestrator.maintenance.backups.snapshot_steps import STAGING
from orchestrator.maintenance.backups.steps import staged_files
from orchestrator.maintenance.backups.store import records


def staged_snapshot(plan: str) -> str:
    """Return the path of a plan's decrypted snapshot, relative to `default_directory()`."""
    return f"{STAGING}/{plan}{records.DATA_SUFFIX}"


def stage_snapshot(repository: Repository, name: str, plan: str) -> VerifiedSnapshot:
    """Verify the snapshot, and keep the decrypted file where a resume finds it."""
    target = default_directory() / staged_snapshot(plan)
    target.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    with open_verified(repository, name) as verified:
        if verified.stored:  # a temporary copy from the repository, not the user's own file
            verified.path.replace(target)
        else:
            target.touch(mode=0o600)
            shutil.copyfile(verified.path, target)
        return replace(verified, path=target)


@contextlib.contextmanager
def cleared_after_error(plan: str) -> Iterator[None]:
    """Delete a plan's staged files if the plan cannot be built."""
    try:
        yield
    except BaseException:
        clear(plan)
        raise


def clear(plan: str) -> None:
    """Delete the files that were staged here for a plan that was not started."""
    for path in staged_files(default_directory() / STAGING, plan):
        path.unlink(missing_ok=True)
