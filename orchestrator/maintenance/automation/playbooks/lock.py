"""The cluster's lock, as the commands of a playbook see it: the playbook's run holds it for all of them.

Each command is a child process. Instead of renewing the Lease, it writes its record to `command.json`. The playbook's
process copies the title and progress from there into the Lease.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterator
from contextlib import suppress
from pathlib import Path

import msgspec

from orchestrator.engine import runs
from orchestrator.engine.lease import LeaseRecord, LeaseStore
from orchestrator.errors import ApiConflict, Locked
from orchestrator.formats.decoding import decoder
from orchestrator.kube.lease import KubeLeases
from orchestrator.messages import suggest


def _command_record(playbook_run: str) -> Path:
    return runs.directory(playbook_run) / "command.json"


class PlaybookLease(KubeLeases):
    """The `LeaseStore` of the playbook's own process, which holds the real Lease."""

    def replace(self, record: LeaseRecord) -> LeaseRecord:
        """Renew the Lease with the running command's progress. A missing or half-written `command.json` is skipped."""
        with suppress(OSError, msgspec.DecodeError):
            command = decoder(LeaseRecord).decode(_command_record(record.run).read_bytes())
            record = dataclasses.replace(record, title=command.title, progress=command.progress)
        return super().replace(record)


class ChildCommandLeaseStore:
    """The `LeaseStore` of a child command. It lets the command work as long as the playbook's run holds the lock."""

    def __init__(self, store: LeaseStore, run: str) -> None:
        self._store = store
        self._run = run

    def read(self) -> LeaseRecord | None:
        """Return the lock of any other run. The playbook's own looks free, so that the command can acquire it."""
        record = self._store.read()
        return None if record and record.run == self._run else record

    def create(self, record: LeaseRecord) -> LeaseRecord:
        """Write `command.json` instead of creating the Lease. Raise Locked unless the playbook holds the lock."""
        if not self._held():
            raise Locked(
                f"the playbook's run {self._run} does not hold the cluster's lock",
                remedy=suggest.orchestrator("resume", self._run),
            )
        return self._publish(record)

    def replace(self, record: LeaseRecord) -> LeaseRecord:
        """Write `command.json` instead of renewing the Lease. Raise ApiConflict if the playbook has lost the lock."""
        if not self._held():
            raise ApiConflict(
                f"run {self._run} lost the cluster's lock", remedy=suggest.orchestrator("resume", self._run)
            )
        return self._publish(record)

    def _publish(self, record: LeaseRecord) -> LeaseRecord:
        with suppress(OSError):
            _command_record(self._run).write_bytes(msgspec.json.encode(record))
        return record

    def _held(self) -> bool:
        held = self._store.read()
        return held is not None and held.run == self._run

    def delete(self, record: LeaseRecord) -> None:
        """Leave the lock to the playbook."""
        with suppress(OSError):
            _command_record(self._run).unlink()

    def watch(self, since: LeaseRecord, timeout_s: float) -> Iterator[LeaseRecord | None]:
        """Yield nothing: each renewal reads the lock."""
        return iter(())
