"""The run lock on a control plane node's disk, for runs during which the API server is down or rejects writes.

Runs normally hold the cluster's Lease. That is impossible while etcd is full or being replaced.
"""

from __future__ import annotations

import contextlib
import dataclasses
import secrets
from collections.abc import Callable, Iterator

import msgspec

from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event, Sink
from orchestrator.engine.host import Host
from orchestrator.engine.lease import Lease, LeaseRecord, LeaseStore
from orchestrator.errors import ApiConflict, ApiError, ApiNotFound, ApiUnreachable, HostError, Locked, OrchestratorError
from orchestrator.formats.decoding import decoder
from orchestrator.shell import command_line, script

#: The timeout of each operation on the lock file.
TIMEOUT_S = 4.0
#: How often a watch reads the lock file.
POLL_S = 1.0
#: Exit codes of the script.
_CONFLICT = 41
_MISSING = 44

#: Source: flock(1): a lock on a separate file makes the compare-and-swap atomic. That lock is released when the
#: process exits.
_SCRIPT = script(__file__, "node_lock.sh")


class NodeLock:
    """A `LeaseStore` in a file on `host`. Runs only exclude each other if they use the same host."""

    def __init__(self, host: Host, clock: Clock, directory: str = "") -> None:
        self._host = host
        self._clock = clock
        self._directory = directory  # "" for /var/lib/orchestrator

    def read(self) -> LeaseRecord | None:
        """Return the record, or None."""
        _version_line, _, text = self._run("read").partition("\n")
        if not text.strip():
            return None
        try:
            return decoder(LeaseRecord).decode(text)
        except msgspec.MsgspecError as err:
            raise ApiUnreachable(
                f"{self._host.name}: cannot parse the run lock: {err}",
                remedy=f"on {self._host.name}: rm /var/lib/orchestrator/run-lock",
            ) from err

    def create(self, record: LeaseRecord) -> LeaseRecord:
        """Create the record, and return the stored version. Raise ApiConflict if there is a record."""
        stored = dataclasses.replace(record, uid=secrets.token_hex(8), resource_version=secrets.token_hex(8))
        self._run("create", content=_file_content(stored))
        return stored

    def replace(self, record: LeaseRecord) -> LeaseRecord:
        """Replace the record if it was not changed since `record` was read, and return the stored version."""
        stored = dataclasses.replace(record, resource_version=secrets.token_hex(8))
        self._run("replace", expected_version=_version(record), content=_file_content(stored))
        return stored

    def delete(self, record: LeaseRecord) -> None:
        """Delete the record if it was not changed since `record` was read."""
        self._run("delete", expected_version=_version(record))

    def watch(self, since: LeaseRecord, timeout_s: float) -> Iterator[LeaseRecord | None]:
        """Yield the changes of the record for `timeout_s`. Yield None if the record was deleted."""
        deadline = self._clock.now() + timeout_s
        last = since
        while self._clock.now() < deadline:
            record = self.read()
            if record is None:
                yield None
                return
            if record != last:
                last = record
                yield record
            self._clock.sleep(POLL_S)

    def _run(self, action: str, *, expected_version: str = "", content: str = "") -> str:
        """Run the script. Failures become API errors, because `Lease` handles those for every store."""
        args = [action, expected_version, content]
        if self._directory:
            args.append(self._directory)
        argv = command_line(_SCRIPT, args)
        try:
            done = self._host.run(argv, timeout_s=TIMEOUT_S, repeatable=action == "read")
        except HostError as err:
            raise ApiUnreachable(f"cannot {action} the run lock: {err}", remedy=err.remedy) from err
        if done.rc == _CONFLICT:
            raise ApiConflict(f"{self._host.name}: another run holds the run lock", remedy="wait for the other run")
        if done.rc == _MISSING:
            raise ApiNotFound(f"{self._host.name}: the run lock is gone", remedy="try again")
        if done.rc:
            remedy = f"on {self._host.name}: df -h /var/lib/orchestrator"
            raise ApiUnreachable(f"{self._host.name}: cannot {action} the run lock: {done.error_text}", remedy=remedy)
        return done.stdout.decode(errors="replace")


class FilteredSink:
    """Passes on only events about other holders, for a Lease that is held in addition to the lock on a disk."""

    def __init__(self, sink: Sink) -> None:
        self._sink = sink

    def emit(self, event: Event) -> None:
        """Pass the event on, or drop it."""
        if event.name in ("lease.watched", "lease.taken_over"):
            self._sink.emit(event)


@contextlib.contextmanager
def hold_api_lock_too(
    store: LeaseStore, lease: Lease, run: str, sink: Sink, *, fail_if_held: bool = True, expects_downtime: bool = False
) -> Iterator[None]:
    """Hold the cluster's Lease in addition to the lock on a disk, if the API server responds. Other runs check it.

    The run continues if it loses the Lease, because the run itself stops the API servers.

    If another run holds the Lease, raise Locked. An undo passes `fail_if_held=False` to continue anyway, because the
    failed run may still hold it.

    With `expects_downtime`, an unreachable API causes no warning: an earlier run or attempt may have stopped it.
    """
    began = lease.clock.wall()
    with contextlib.ExitStack() as after_release, contextlib.ExitStack() as held:
        try:
            store.read()  # fails without waiting if the API server is down
            held.enter_context(lease)
        except Locked:
            if fail_if_held:
                raise
        except ApiError as err:
            if not (expects_downtime and isinstance(err, ApiUnreachable)):
                sink.emit(Event("lease.unseen", {"run": run, "why": str(err)}, "warning"))
        if lease.reverts_etcd:
            after_release.enter_context(deleting_stale_lease(store, restored_since(began)))
        yield


@contextlib.contextmanager
def deleting_stale_lease(store: LeaseStore, is_stale: Callable[[LeaseRecord], bool]) -> Iterator[None]:
    """After a run that may bring the API back, delete a stale Lease, so that the next run need not wait for it."""
    try:
        yield
    except OrchestratorError:
        delete_lease_if(store, is_stale)
        raise
    delete_lease_if(store, is_stale)


def restored_since(began: float) -> Callable[[LeaseRecord], bool]:
    """Return a test for a Lease that came back with restored data, such as that of the backup itself."""
    return lambda record: not record.is_held(began)


def delete_lease_if(store: LeaseStore, is_stale: Callable[[LeaseRecord], bool]) -> None:
    """Delete a stale lease. If that fails, the next run takes the lease over."""
    with contextlib.suppress(ApiError):
        record = store.read()
        if record is not None and is_stale(record):
            store.delete(record)


def _version(record: LeaseRecord) -> str:
    return f"{record.uid}/{record.resource_version}"


def _file_content(record: LeaseRecord) -> str:
    return f"{_version(record)}\n{msgspec.json.encode(record).decode()}"
