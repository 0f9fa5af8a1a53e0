"""Apply a retention policy to the snapshots at one destination."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence

from orchestrator.cluster.stores import ReadOnlyStore, Store
from orchestrator.errors import OrchestratorError, StoreError
from orchestrator.maintenance.backups.store import catalogue, retention
from orchestrator.maintenance.backups.store.catalogue import StoredSnapshot
from orchestrator.maintenance.backups.store.clusters import key_of
from orchestrator.maintenance.backups.store.records import PRE_REBOOT, Record

_MAX_NOTES = 4


def evaluate(
    copies: Sequence[StoredSnapshot], policy: retention.RetentionPolicy, now: float, unfinished: Collection[str]
) -> tuple[retention.RetentionResult, ...]:
    """Decide about the copies that retention manages. A `FILE.db` is neither deleted nor counted.

    Snapshots from before reboots are counted separately: they are soon deleted, so they must not displace a backup.
    """
    managed = [copy for copy in copies if not copy.is_plain_file]
    good_names = {copy.record.name for copy in managed if copy.is_good}
    backups = [copy.record for copy in managed if copy.record.reason != PRE_REBOOT]
    before_reboots = [copy.record for copy in managed if copy.record.reason == PRE_REBOOT]
    results = [
        result
        for records in (backups, before_reboots)
        for result in retention.evaluate(records, policy, now, unfinished=unfinished, good_names=good_names)
    ]
    return tuple(sorted(results, key=lambda result: result.record.at, reverse=True))


def expired(store: ReadOnlyStore, new: Record, keep: str, now: float, unfinished: Collection[str]) -> dict[str, str]:
    """Return the snapshots of a new snapshot's cluster that the policy `keep` deletes, with the reasons.

    A snapshot from before a reboot only supersedes others of its kind.
    """
    copies = catalogue.read(store).snapshots
    if new.reason == PRE_REBOOT:
        copies = tuple(copy for copy in copies if copy.record.reason == PRE_REBOOT)
    own = [copy for copy in copies if key_of(copy.record) == key_of(new)]
    results = evaluate(own, retention.parse(keep), now, unfinished)
    return {result.record.name: result.reasons[0] for result in results if not result.keep}


def delete(
    store: Store,
    copies: Sequence[StoredSnapshot],
    names: Collection[str],
    *,
    guard: Callable[[], None] = lambda: None,
    on_deleted: Callable[[str], None] = lambda _name: None,
) -> list[StoreError]:
    """Delete the snapshots with these names, oldest first. Return the errors: a locked one does not keep the others."""
    errors = []
    for copy in sorted(copies, key=lambda copy: copy.record.at):
        if copy.record.name not in names or copy.is_plain_file:
            continue
        guard()
        try:
            for file in copy.files:
                store.remove(file)
        except StoreError as err:
            errors.append(err)
        else:
            on_deleted(copy.record.name)
    return errors


def combined(errors: Sequence[OrchestratorError]) -> OrchestratorError:
    """Return the first error, with the others as notes."""
    first, *others = errors
    for other in others[:_MAX_NOTES]:
        first.add_note(str(other))
    if more := len(others[_MAX_NOTES:]):
        first.add_note(f"and {more} more")
    return first
