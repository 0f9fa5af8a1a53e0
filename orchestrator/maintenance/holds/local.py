"""This machine's copy of the decision about a rollout. It also works while no cluster is reachable."""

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
    """Return the decision that was made on this machine."""
    try:
        return decoder(OperatorDecision).decode(_path(key).read_bytes())
    except FileNotFoundError:
        return None
    except (OSError, msgspec.DecodeError) as err:
        raise FactUnreadable(f"cannot read {_path(key)}: {err}", remedy="restore or delete the file") from err


def save_local_hold(hold: OperatorDecision) -> None:
    """Keep the decision about a rollout that this machine knows."""
    try:
        replace_file(_path(hold.subject), msgspec.json.encode(hold))
    except OSError as err:
        raise Refused(f"cannot store the decision: {err}", remedy="free disk space, or fix the permissions") from err
