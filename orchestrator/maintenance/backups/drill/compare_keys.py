"""Restore a snapshot into a temporary etcd, and compare its keys with the file's.

This is a drill, or test restore: it shows that etcd starts from the file, with the expected key counts and hash.
"""

from __future__ import annotations

from orchestrator.engine.host import Host
from orchestrator.maintenance.backups.drill import results
from orchestrator.maintenance.backups.drill import temporary_server as server
from orchestrator.maintenance.backups.drill.schema import DrillResult
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.shell import script

_COUNT_KEYS = script(__file__, "count_keys.sh")
#: Besides the total, keys are counted below this many of the largest prefixes, such as `/registry/pods/`.
_MAX_PREFIXES = 5


def compare_keys(host: Host, copy: VerifiedSnapshot, location: server.ServerLocation) -> DrillResult:
    """Restore a snapshot into a temporary etcd on a host, and compare the keys."""
    output = server.run_on_temporary_server(host, copy, location, _COUNT_KEYS, count_keys_arguments(copy.snapshot))
    return results.compare(copy.path.name, location.node, output, copy.snapshot, copy.record)


def count_keys_arguments(expected: Snapshot) -> list[str]:
    """Return the arguments of count_keys.sh: the revision to hash, and the prefixes whose keys to count."""
    key_count_by_prefix = expected.prefixes
    largest_first = sorted(key_count_by_prefix, key=lambda prefix: -key_count_by_prefix[prefix])
    # Leave out `(other)`, which is a label for the remaining keys and not a real prefix.
    prefixes = [f"{name}/" for name in largest_first if name.startswith("/")]
    return [str(expected.revision), *prefixes[:_MAX_PREFIXES]]
