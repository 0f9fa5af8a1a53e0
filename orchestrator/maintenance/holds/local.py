"""Store on this machine that a user has held, continued or abandoned a fleet rollout.

The rollout's clusters store the decision too, but this copy also works while none of them is reachable.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from orchestrator.decoding import decoder
from orchestrator.engine import runs
from orchestrator.errors import FactUnreadable, Refused
from orchestrator.maintenance.holds.model import OperatorDecision
from orchestrator.paths import replace_file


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
