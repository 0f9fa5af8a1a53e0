"""What the operator asks of a restore."""

from __future__ import annotations

import re
from dataclasses import dataclass, replace

from orchestrator.accepting import accepted_names
from orchestrator.commands.etcd.preflight import check as prerequisites
from orchestrator.commands.etcd.restore.origin import OTHER_CLUSTER
from orchestrator.errors import BadUsage
from orchestrator.maintenance.backups.decryption import check as decryption

#: The value of --accept that restores although etcd has quorum, and replacing the lost member would be enough.
ONE_MEMBER = "one-member-lost"
#: All values of --accept. Each one skips a safety check.
ACCEPTABLE = (OTHER_CLUSTER, ONE_MEMBER, decryption.ACCEPT, prerequisites.ACCEPT)
#: The default of --data-dir. etcd's tutorials use this path.
DEFAULT_NEW_DATA_DIR = "/var/lib/etcd-from-backup"
#: An absolute path with at least two parts, and no special characters.
_PATH = re.compile(r"(/[A-Za-z0-9][A-Za-z0-9._-]*){2,}")


@dataclass(frozen=True, slots=True)
class RestoreOptions:
    snapshot: str  # a name from `etcd list`, or a file
    skipped_nodes: tuple[str, ...] = ()  # control plane nodes that are permanently gone
    accept: tuple[str, ...] = ()  # the values of --accept; see `ACCEPTABLE`
    target: str = ""  # a new directory for the restored data; "" to replace the old data
    #: If `snapshot` is a temporary copy: the arguments with which `etcd diff` finds the original.
    diff_args: tuple[str, ...] | None = None

    def validated(self) -> RestoreOptions:
        """Return the options with --accept spelled as in `ACCEPTABLE`. Raise BadUsage for an invalid value."""
        accept = accepted_names(self.accept, ACCEPTABLE)
        if self.target and not _PATH.fullmatch(self.target):
            raise BadUsage(f'invalid --data-dir "{self.target}"', remedy=f"use a path such as {DEFAULT_NEW_DATA_DIR}")
        return replace(self, accept=accept)
