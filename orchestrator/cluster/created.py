"""Remember the addresses of the machines that a run has created with the user's `--create-machine` command.

A host's address normally comes from its Node. A new machine has none until it joins, so a local file stores it.
"""

from __future__ import annotations

from pathlib import Path

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.local.paths import is_file, replace_file


class CreatedMachine(msgspec.Struct, frozen=True):
    """The contents of the file. `plan` is the name of the plan that created the machine."""

    plan: str
    address: str


def file_name(node: str) -> str:
    """Return the name of the file, for `ClusterReader.local_file`."""
    return f"{node}.machine"


def read(path: Path | None) -> CreatedMachine | None:
    """Read the file; None without one."""
    return decoder(CreatedMachine).decode(path.read_bytes()) if path and is_file(path) else None


def save(path: Path, machine: CreatedMachine) -> None:
    """Write the file."""
    path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    replace_file(path, msgspec.json.encode(machine))
