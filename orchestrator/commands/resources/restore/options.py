"""The options of `resources restore`."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path

from orchestrator.commands.resources.restore.selection import RestoreSelection


class Existing(StrEnum):
    """What to do with objects that exist."""

    SKIP = "skip"
    UPDATE = "update"
    RECREATE = "recreate"


@dataclass(frozen=True, slots=True)
class ResourceRestoreOptions:
    """What to restore, and how."""

    source: Path
    source_name: str  # as the user typed it, for suggested commands
    selection: RestoreSelection = field(default_factory=RestoreSelection)
    namespace_renames: Mapping[str, str] = field(default_factory=dict)  # --rename: old namespace -> new namespace
    existing: Existing = Existing.SKIP
    skip_rejected: bool = False  # restore the other objects if the API server would reject some
    decrypt: Callable[[bytes], bytes] | None = None  # for encrypted Secrets
