"""Verify stored snapshots: every copy of one, or the newest at a destination."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, replace
from pathlib import Path

import msgspec

from orchestrator.errors import (
    BadUsage,
    FactUnreadable,
    OrchestratorError,
    Refused,
    SnapshotInvalid,
)
from orchestrator.local.paths import is_file
from orchestrator.maintenance.backups import recovery_archive
from orchestrator.maintenance.backups.repository import (
    DESTINATION_ERRORS,
    DestinationFailure,
    FoundCopies,
    Repository,
    VerifiedSnapshot,
    damage_of,
    open_recorded,
    open_verified,
    temp_directory,
)
from orchestrator.maintenance.backups.store import encryption
from orchestrator.maintenance.backups.store.catalogue import StoredSnapshot
from orchestrator.output.schema import Shape


class Copy(Shape):
    """The copy of a snapshot at one destination."""

    url: str  # The destination.
    exists: bool = msgspec.field(default=True, name="there")  # Whether the destination has a copy.
    #: Why the copy is damaged. Empty if it is intact, or does not exist.
    problem: str = msgspec.field(default="", name="wrong")
    #: Why no machine can be rebuilt from the recovery set. Empty if one can, null without a set.
    recovery_problem: str | None = msgspec.field(default=None, name="recoverySet")


@dataclass(frozen=True, slots=True)
class VerifiedCopies:
    first_intact: VerifiedSnapshot  # the first intact copy. Its file is deleted
    copies: tuple[Copy, ...] = ()  # the result for each destination that could be read; none for a file
    failures: tuple[OrchestratorError, ...] = ()  # why copies are damaged, and why destinations could not be read
    failed_updates: tuple[DestinationFailure, ...] = ()  # where the time of the verification could not be written


def verify(repository: Repository, name: str) -> VerifiedCopies:
    """Verify a file, or each copy of a snapshot and its recovery set. Write the time to the records of intact copies.

    If no copy is intact, raise the first copy's error, with the other errors as notes.
    """
    if found := _recorded_copies(repository, name):
        return _verify_copies(repository, found)
    with open_verified(repository, name) as verified:
        return VerifiedCopies(verified)


def _recorded_copies(repository: Repository, name: str) -> FoundCopies | None:
    """Return the copies of a snapshot; None unless `name` identifies one in the catalogues."""
    if "/" in name or is_file(Path(name)):
        return None
    try:
        return repository.copies(name, for_check=True)
    except BadUsage:  # it may be a file from another tool. If not, `open_verified` raises this error again
        return None


def _verify_copies(repository: Repository, found: FoundCopies) -> VerifiedCopies:
    intact: list[VerifiedSnapshot] = []
    verifications: list[Copy] = []
    failures: list[OrchestratorError] = []
    failed_updates: list[DestinationFailure] = []
    for stored in found.copies:
        try:
            with open_recorded(repository, stored) as verified:
                recovery_problem = _recovery_problem(repository, stored)
        except DESTINATION_ERRORS as err:
            verifications.append(Copy(stored.url, problem=str(err)))
            failures.append(err)
            continue
        intact.append(verified)
        verifications.append(Copy(stored.url, recovery_problem=recovery_problem))
        try:
            repository.rewrite_copy(stored, reverified_at=repository.now())
        except DESTINATION_ERRORS as err:
            failed_updates.append(DestinationFailure(stored.url, err))
    failures += [failure.error for failure in found.unreadable]
    if not intact:
        for other in failures[1:]:
            failures[0].add_note(str(other))
        raise failures[0]
    verifications += [Copy(url, exists=False) for url in found.urls_without_copy]
    return VerifiedCopies(intact[0], tuple(verifications), tuple(failures), tuple(failed_updates))


def find_unusable(repository: Repository, copies: Iterable[StoredSnapshot]) -> list[StoredSnapshot]:
    """Read the good copies, newest first, until one matches its checksum. Return the others, with their problems.

    This needs no private key, because the checksum is that of the stored file.
    """
    candidates = [copy for copy in copies if copy.is_good and copy.record.at <= repository.now()]
    unusable = []
    for copy in sorted(candidates, key=lambda copy: -copy.record.at):
        try:
            repository.check_snapshot(copy)
            break
        except SnapshotInvalid:
            unusable.append(replace(copy, record=msgspec.structs.replace(copy.record, damage=damage_of(copy.record))))
        except DESTINATION_ERRORS as err:
            unusable.append(replace(copy, download_error=str(err)))
    return unusable


def _recovery_problem(repository: Repository, copy: StoredSnapshot) -> str | None:
    """Return why no machine can be rebuilt from the recovery set; "" if one can, None without a set."""
    part = copy.record.recovery
    if part is None:
        return None
    with temp_directory() as directory:
        stored = directory / part.file
        repository.fetch_recovery_set(copy, part, stored)
        try:
            with encryption.decrypt_to_memory(stored, repository.identities, recovery_archive.LIMIT_BYTES) as memory:
                recovery_archive.read(memory, part.file)
        except (Refused, FactUnreadable) as err:
            return str(err)
    return ""
