"""Download, decrypt and verify what a control plane is rebuilt from: a snapshot and a recovery set.

A recovery set is an encrypted archive of a control plane node's certificates, manifests and settings. A snapshot's
record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

from orchestrator.commands.etcd.rebuild.steps import is_plain
from orchestrator.errors import BadUsage, Refused, SnapshotInvalid
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.format.snapshot import Snapshot, examine
from orchestrator.maintenance.backups.recovery_archive import RecoverySet
from orchestrator.maintenance.backups.repository import Repository, default_directory
from orchestrator.maintenance.backups.snapshot_steps import STAGING, read_record
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.catalogue import StoredSnapshot
from orchestrator.maintenance.backups.store.encryption import decrypt_to_memory
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.messages import suggest

#: The limit for decrypting a snapshot whose size is not recorded.
_MAX_SNAPSHOT_BYTES = recovery_archive.LIMIT_BYTES * 16


@dataclass(frozen=True, slots=True)
class _SourceFile:
    """A file on this machine that the user passed, or that was downloaded for this rebuild."""

    path: Path
    downloaded: bool

    @classmethod
    def in_staging(cls, name: str) -> _SourceFile:
        return cls(default_directory() / STAGING / name, downloaded=True)

    @property
    def name_in_plan(self) -> str:
        """Steps find a download relative to the snapshot directory, and any other file by its absolute path."""
        return f"{STAGING}/{self.path.name}" if self.downloaded else str(self.path)


@dataclass(frozen=True, slots=True)
class LocalSnapshot:
    """A verified snapshot on this machine, possibly still compressed and encrypted."""

    file: _SourceFile
    display_name: str
    record: Record | None
    metadata: Snapshot  # read from the file: its revision, members, size and so on


@dataclass(frozen=True, slots=True)
class RebuildSource:
    """What the control plane is rebuilt from."""

    snapshot: LocalSnapshot
    recovery_file: _SourceFile
    recovery: RecoverySet
    identities: tuple[Path, ...]  # the keys that decrypt both files
    has_checksum: bool  # the snapshot ends with one


def read_backup(repository: Repository, snapshot_name: str, recovery_set: Path | None, plan_name: str) -> RebuildSource:
    identities = tuple(path.expanduser().absolute() for path in repository.identities)
    snapshot = _read_snapshot(repository, snapshot_name, plan_name, identities)
    _require_kubeadm_etcd(snapshot)
    recovery_file = _locate_recovery_set(repository, recovery_set, snapshot, plan_name)
    recovery = _read_recovery_set(recovery_file.path, identities)
    return RebuildSource(
        snapshot, recovery_file, recovery, identities, has_checksum=repository.expects_checksum_trailer
    )


def _read_snapshot(repository: Repository, wanted: str, plan_name: str, identities: Sequence[Path]) -> LocalSnapshot:
    """Verify the snapshot. Download it first, unless `wanted` is a local file."""
    given = Path(wanted)
    if is_file(given):
        record = read_record(given)
        display_name = given.name
        file = _SourceFile(given.absolute(), downloaded=False)
    elif "/" in wanted:
        raise BadUsage(
            f"no such file: {wanted}", remedy=f"pass a file, or a name from `{suggest.orchestrator('etcd list')}`"
        )
    else:
        copy = repository.find(wanted)
        record = copy.record
        display_name = copy.record.name
        file = _download_snapshot(repository, copy, plan_name)
    with open_decrypted(file.path, record, identities) as plain:
        metadata = examine(plain, has_checksum=repository.expects_checksum_trailer)
    if record and record.sha256 != metadata.sha256:
        raise SnapshotInvalid(f"{wanted} differs from its record", remedy="use another snapshot")
    return LocalSnapshot(file, display_name, record, metadata)


def _download_snapshot(repository: Repository, copy: StoredSnapshot, plan_name: str) -> _SourceFile:
    _, packing_suffix = records.split_name(copy.record.data.file)  # such as .zst.age
    file = _SourceFile.in_staging(f"{plan_name}{records.DATA_SUFFIX}{packing_suffix}")
    file.path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    repository.fetch_snapshot(copy, file.path)
    return file


@contextmanager
def open_decrypted(stored: Path, record: Record | None, identities: Sequence[Path]) -> Iterator[Path]:
    """Yield the path of a stored snapshot, or of a decrypted copy in memory."""
    if is_plain(stored):
        yield stored
        return
    limit = record.size_bytes if record else _MAX_SNAPSHOT_BYTES
    with decrypt_to_memory(stored, identities, limit) as memory:
        yield Path(f"/dev/fd/{memory.fileno()}")


def _require_kubeadm_etcd(snapshot: LocalSnapshot) -> None:
    is_service_or_external = bool(snapshot.record and snapshot.record.hosts)
    if is_service_or_external:
        raise Refused(
            f"--onto only rebuilds kubeadm's etcd, but {snapshot.display_name} is from a service or an external etcd",
            remedy="set up the hosts with their old addresses, certificates and units; then restore without --onto",
        )


def _locate_recovery_set(
    repository: Repository, given: Path | None, snapshot: LocalSnapshot, plan_name: str
) -> _SourceFile:
    """Return the file of --recovery-set, or else the one next to the snapshot. Download that one if necessary."""
    if given is not None:
        return _SourceFile(given.expanduser().absolute(), downloaded=False)
    record = snapshot.record
    if record is None or record.recovery is None:
        raise BadUsage(
            f"there is no recovery set next to {snapshot.display_name}",
            remedy="pass one with --recovery-set FILE, such as that of an earlier backup\n"
            "`etcd backup` only stores one if you give it a --recipient",
        )
    if not snapshot.file.downloaded:
        return _SourceFile(snapshot.file.path.with_name(record.recovery.file), downloaded=False)
    file = _SourceFile.in_staging(f"{plan_name}{records.RECOVERY_SUFFIX}.zst.age")
    copies = (copy for copy in repository.copies(record.name).copies if copy.record.recovery == record.recovery)
    best = min(copies, key=lambda copy: (bool(copy.listed_problem), copy.record.recovery_is_incomplete))
    repository.fetch_recovery_set(best, record.recovery, file.path)
    return file


def _read_recovery_set(path: Path, identities: Sequence[Path]) -> RecoverySet:
    if not is_file(path):
        raise BadUsage(f"no such file: {path}", remedy="pass the set with --recovery-set NAME.recovery.tar.zst.age")
    with decrypt_to_memory(path, identities, recovery_archive.LIMIT_BYTES) as memory:
        return recovery_archive.read(memory, path.name)
