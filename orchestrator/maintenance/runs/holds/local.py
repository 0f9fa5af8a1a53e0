"""Store on this machine that a user has held, continued or abandoned a fleet rollout, or has held a cluster.

The clusters store the decision too, but this copy also works while they are unreachable, as before a restore.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from orchestrator.cluster.inventory import path_of
from orchestrator.engine import runs
from orchestrator.errors import FactUnreadable, Refused
from orchestrator.formats.decoding import decoder
from orchestrator.local.paths import replace_file
from orchestrator.maintenance.runs.holds.model import OperatorDecision

if TYPE_CHECKING:
    from orchestrator.kube.session import Session


def _path(key: str) -> Path:
    return runs.rollouts() / key / "hold.json"


def local_hold(key: str) -> OperatorDecision | None:
    """Return the latest decision made on this machine about the rollout with this key; None if there is none."""
    try:
        return decoder(OperatorDecision).decode(_path(key).read_bytes())
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as err:
        raise FactUnreadable(f"cannot read {_path(key)}: {err}", remedy="restore or delete the file") from err


def save_local_hold(hold: OperatorDecision) -> None:
    """Store a decision. Its `subject` must be the key of a rollout that has a directory on this machine."""
    try:
        replace_file(_path(hold.subject), msgspec.json.encode(hold))
    except OSError as err:
        raise Refused(f"cannot store the decision: {err}", remedy="free disk space, or fix the permissions") from err


def _cluster_path(session: Session) -> Path:
    return path_of(session).with_suffix(".hold")


def local_cluster_hold(session: Session) -> OperatorDecision | None:
    """Return the latest `hold` or `unhold` that was typed on this machine for the cluster; None without one."""
    try:
        return decoder(OperatorDecision).decode(_cluster_path(session).read_bytes())
    except OSError, msgspec.DecodeError:  # it is only a copy, and must not stop a restore
        return None


def save_cluster_hold(session: Session, hold: OperatorDecision) -> None:
    """Keep a copy of a decision that the cluster has stored, if that is possible."""
    with suppress(OSError, RuntimeError):  # RuntimeError: this user has no home directory
        path = _cluster_path(session)
        path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
        replace_file(path, msgspec.json.encode(hold))
