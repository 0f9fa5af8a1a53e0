"""Check that this machine and the destinations have enough space for a backup."""

from __future__ import annotations

import shutil
from collections.abc import Callable, Iterator, Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import (
    ApiError,
    BackupError,
    HostError,
)
from orchestrator.local.paths import exists
from orchestrator.maintenance.backups.plan import BackupRequest
from orchestrator.maintenance.backups.repository import default_directory
from orchestrator.maintenance.backups.snapshot_steps import STAGING
from orchestrator.maintenance.backups.steps import staged_files
from orchestrator.maintenance.backups.store.destinations.url import (
    open_store,
    parse_destination,
)
from orchestrator.maintenance.etcd.hosts import Etcd, EtcdHost
from orchestrator.maintenance.kubeadm.shared_checks import DISK_SPACE
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity
from orchestrator.messages import suggest
from orchestrator.messages.text import size

#: Local space for the downloaded snapshot and its compressed copy, as a multiple of the database size.
_LOCAL_SPACE_FACTOR = 2.2
#: The best compression ratio to expect, relative to the space that the database uses.
_BEST_COMPRESSION_RATIO = 10


def local_findings(etcd: Etcd, node: str, superseded_plans: Sequence[str]) -> Iterator[Finding]:
    """Check that this machine has enough space to download a snapshot from `node`.

    `superseded_plans` are failed backups. The new one first deletes their temporary files, so those count as free.
    """
    # Prefer this member's size: others may be many times as large if they were never defragmented.
    status = etcd.hosts[node].status
    size_bytes = status.db_size_bytes if status else max((s.db_size_bytes for s in etcd.facts.statuses), default=0)
    directory = default_directory()
    while not exists(directory):  # a dry run creates nothing
        directory = directory.parent
    free = shutil.disk_usage(directory).free
    for plan in superseded_plans:
        free += sum(path.stat().st_size for path in staged_files(default_directory() / STAGING, plan))
    needed = _LOCAL_SPACE_FACTOR * size_bytes
    if free < needed:
        yield DISK_SPACE.finding(
            CLUSTER,
            f"{directory} has {size(free)} free, but the backup needs {size(needed)} for temporary files",
            remedy="free up space there, or point XDG_STATE_HOME to another disk",
            severity=Severity.FORBIDDEN,
        )


def _minimum_bytes(host: EtcdHost, *, uncompressed: bool) -> int:
    if host.status is None:  # the database's size is unknown
        return 0
    if uncompressed:
        return host.status.db_size_bytes
    return host.status.in_use_bytes // _BEST_COMPRESSION_RATIO


def destination_findings(
    reader: ClusterReader, request: BackupRequest, host: EtcdHost, log: Callable[[str], None]
) -> Iterator[Finding]:
    """Check that at least one destination has enough space. Log the full ones; the run reports unreachable ones."""
    shortages = []
    for url in request.destinations:
        destination = parse_destination(url)
        is_plain_file = bool(destination.file)  # `--to FILE.db`, as opposed to a directory
        uncompressed = is_plain_file or request.compression_level is None
        needed = _minimum_bytes(host, uncompressed=uncompressed)
        try:
            free = reader.read_store(destination.url, host.node, open_store).free_bytes()
        except BackupError, HostError, ApiError:
            continue
        if free is not None and free < needed:
            qualifier = "" if uncompressed else "at least "
            shortages.append(f"{url} has {size(free)} free, but the snapshot needs {qualifier}{size(needed)}")
    if len(shortages) == len(request.destinations):
        yield DISK_SPACE.finding(
            CLUSTER,
            "; ".join(shortages),
            remedy="choose another destination with --to, or free up space\n"
            f"to see what could be deleted: {suggest.orchestrator('etcd prune --keep last=7 --dry-run')}",
            severity=Severity.FORBIDDEN,
        )
        return
    for line in shortages:
        log(line)
