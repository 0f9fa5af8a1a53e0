"""What the operator asks of a restore."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from orchestrator.errors import BadUsage
from orchestrator.maintenance.declared_checks import parse_accept

#: The default of --data-dir. etcd's tutorials use this path.
DEFAULT_NEW_DATA_DIR = "/var/lib/etcd-from-backup"
#: An absolute path with at least two parts, and no special characters.
_PATH = re.compile(r"(/[A-Za-z0-9][A-Za-z0-9._-]*){2,}")


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    snapshot: str  # a name from `etcd list`, or a file
    skipped_nodes: tuple[str, ...] = ()  # control plane nodes that are permanently gone
    accept: tuple[str, ...] = ()  # the values of --accept
    target: str = ""  # a new directory for the restored data; "" to replace the old data
    #: If `snapshot` is a temporary copy: the arguments with which `etcd diff` finds the original.
    diff_args: tuple[str, ...] | None = None

    def validated(self) -> RestoreOptions:
        """Return the options with --accept spelled as declared. Raise BadUsage for an invalid value."""
        accept = parse_accept("etcd restore", self.accept)
        if self.target and not _PATH.fullmatch(self.target):
            raise BadUsage(f'invalid --data-dir "{self.target}"', remedy=f"use a path such as {DEFAULT_NEW_DATA_DIR}")
        return replace(self, accept=accept)
