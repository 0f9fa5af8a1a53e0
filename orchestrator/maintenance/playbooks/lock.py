"""The cluster's lock, as the commands of a playbook see it: the playbook's run holds it for all of them."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator import suggest
from orchestrator.engine.lease import LeaseRecord, LeaseStore
from orchestrator.errors import ApiConflict, Locked


class PlaybookLock:
    """Lets a command work as long as the playbook's run holds the lock. Writes nothing; see `LeaseStore`."""

    def __init__(self, store: LeaseStore, run: str) -> None:
        self._store = store
        self._run = run

    def read(self) -> LeaseRecord | None:
        """Return the lock of any other run."""
        record = self._store.read()
        return None if record and record.run == self._run else record

    def create(self, record: LeaseRecord) -> LeaseRecord:
        """Return the record if the playbook holds the lock, or raise Locked."""
        if not self._held():
            raise Locked(
                f"the playbook's run {self._run} does not hold the cluster's lock",
                remedy=suggest.orchestrator("resume", self._run),
            )
        return record

    def replace(self, record: LeaseRecord) -> LeaseRecord:
        """Return the record if the playbook still holds the lock."""
        if not self._held():
            raise ApiConflict(
                f"run {self._run} lost the cluster's lock", remedy=suggest.orchestrator("resume", self._run)
            )
        return record

    def _held(self) -> bool:
        held = self._store.read()
        return held is not None and held.run == self._run

    def delete(self, record: LeaseRecord) -> None:
        """Leave the lock to the playbook."""

    def watch(self, since: LeaseRecord, timeout_s: float) -> Iterator[LeaseRecord | None]:
        """Yield nothing: each renewal reads the lock."""
        return iter(())
