"""The run lock of a cluster: a lease that one run at a time takes, renews, watches and deletes.

The lease is a Lease object of the Kubernetes API (`kube/lease.py`) or a file on a control plane node
(`cluster/node_lock.py`).
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from typing import Literal, Protocol, Self

from orchestrator.engine import retry
from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event, Sink
from orchestrator.errors import ApiConflict, ApiError, ApiNotFound, LeaseLost, Locked
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed

#: A lease expires this long after its last renewal. It survives two failed renewals.
DURATION_S = 15
RENEW_S = 5.0
#: Stop working this long before the lease expires, so that the current operation can finish.
MARGIN_S = 2.0
#: After a renewal, the next step needs no renewal for this long.
RECENT_RENEWAL_S = 1.0
#: The renewal thread first waits this long, so that a short run neither renews nor watches the lease.
_RENEWAL_THREAD_DELAY_S = 1.0
_RETRY_PAUSE_S = 1.0

DELETED = "somebody deleted the Lease"


@dataclass(frozen=True, slots=True)
class LeaseRecord:
    """The stored lease."""

    holder: str  # who started the run, such as `ann@laptop`
    run: str
    acquired: float  # seconds since the epoch, by the holder's clock, like `renewed`
    renewed: float
    duration_s: int  # the lease expires this long after `renewed`
    resource_version: str = ""
    uid: str = ""
    title: str = ""  # what the run does, such as `upgrade to v1.35.2`
    progress: str = ""  # such as `node 7 of 12`

    def is_held(self, wall: float) -> bool:
        """Return whether the lease has not expired, if the holder's clock agrees with `wall`."""
        return bool(self.holder) and wall - self.renewed < self.duration_s


def locked(record: LeaseRecord, user: str) -> Locked:
    """Return the error for `user`, who wants to start a run while another run holds the lease."""
    since = datetime.fromtimestamp(record.acquired, UTC)
    run = record.run or "UNKNOWN"
    resume = suggest.orchestrator("resume", run)
    if record.holder == user:
        whose = "your"
        remedy = f"wait for the run to finish. If it was killed, continue it: {resume}"
    else:
        whose = f"{record.holder}'s"
        remedy = (
            f"wait for the run to finish, or ask {record.holder}. If it was killed, its lock expires after "
            f"{record.duration_s}s, and {record.holder} can continue it with `{resume}`"
        )
    return Locked(f"{whose} run {run} holds the cluster's lock (since {since:%Y-%m-%d %H:%M:%S} UTC)", remedy=remedy)


class LeaseStore(Protocol):
    """Stores the lease. Does not retry."""

    def read(self) -> LeaseRecord | None:
        """Return the record, or None."""

    def create(self, record: LeaseRecord) -> LeaseRecord:
        """Return the record as stored. Raise ApiConflict if there already is one."""

    def replace(self, record: LeaseRecord) -> LeaseRecord:
        """Return the record as stored. Raise ApiConflict or ApiNotFound if it has changed since it was read."""

    def delete(self, record: LeaseRecord) -> None:
        """Delete the record. Raise ApiConflict or ApiNotFound if it has changed since it was read."""

    def watch(self, since: LeaseRecord, timeout_s: float) -> Iterator[LeaseRecord | None]:
        """Yield each change for `timeout_s` seconds; None for a deletion."""


def in_thread(work: Callable[[], None]) -> None:
    """Run `work` in a daemon thread, so that a request without an answer does not keep the process alive."""
    threading.Thread(target=work, name="lease", daemon=True).start()


@dataclass(eq=False, repr=False)
class Lease:
    """Holds the lease for one run. A context manager: a thread renews the lease until the block ends.

    There are two kinds of renewal, and both retry `_send_renewal` for a limited time:

    - `_try_routine_renewal` runs in that thread, and before each step. Without a response, the run continues.
    - `_renew_after_expiry` runs before a change, if the lease may have expired. Without a response, the lease is lost.

    Any thread that notices a loss only records it in `_why_lost`. The run stops at its next `raise_if_lost`.
    """

    store: LeaseStore
    holder: str
    #: The run's id. A lease with this id is from before a crash of the same run, and is taken over: only one process at
    #: a time can have a run's journal open.
    run: str
    clock: Clock
    sink: Sink
    duration_s: int = DURATION_S  # the lease expires this long after a renewal
    renew_s: float = RENEW_S
    start_thread: Callable[[Callable[[], None]], None] = in_thread
    #: Waits up to that many seconds for an event, and returns whether the event was set.
    wait: Callable[[threading.Event, float], bool] = threading.Event.wait
    #: The run restores older etcd data. That removes its Lease or brings back a stale one, which the run replaces.
    reverts_etcd: bool = False
    #: Returns whether the process of a run is known to have exited. Its lease is taken over immediately.
    has_process_exited: Callable[[str], bool] = lambda _: False
    #: Each renewal publishes these two, as in `LeaseRecord`.
    title: str = ""
    progress: str = ""
    _record: LeaseRecord = field(init=False)

    def __post_init__(self) -> None:
        margin_s = min(MARGIN_S, self.duration_s / 5)  # the margin must not use up a short lease
        self._valid_s = self.duration_s - margin_s
        self._mutex = threading.Lock()
        self._released = threading.Event()
        # When the last successful write was sent, on the monotonic clock and on the wall clock.
        self._renewed_at = self._renewed_at_wall = 0.0
        self._why_lost = ""
        self._last_renewal_failed = False
        self._lost_to_api_outage = False
        self._started_wall = self.clock.wall()

    def __enter__(self) -> Self:
        self._acquire()
        self.start_thread(self._keep_renewing)
        return self

    def __exit__(self, *_error: object) -> None:
        self._released.set()
        if self._why_lost:
            return
        try:
            retry.call(retry.LEASE_GIVE_BACK, self._delete, clock=self.clock, deadline=self._valid_until)
        except ApiError as failed:
            self._emit("lease.kept", why=str(failed), until_s=self.duration_s)

    def raise_if_lost(self, deadline: float | None = None, clock: Clock | None = None) -> None:
        """Raise LeaseLost unless this run still holds the lease. Call this before each change.

        If the lease may have expired (the API server was down, or a laptop slept), renew it first. A renewal with our
        last resourceVersion succeeds only if nobody took the lease meanwhile. It is retried until `deadline`: nothing
        can be changed without an API server anyway, and a restarting one comes back.

        `clock` is for the pauses between these retries. The runner passes one that a request to stop can interrupt.
        """
        if not self._why_lost and self._may_have_expired():
            self._renew_after_expiry(deadline, clock or self.clock)
        if self._why_lost:
            lost = LeaseLost(
                f"run {self.run} lost the cluster's lock: {self._why_lost}; no further change was started",
                remedy="resume the run once no other run holds the lock",
            )
            lost.fix = "fix the cause"
            lost.api_was_down = self._lost_to_api_outage
            raise lost

    def renew_and_raise_if_lost(self, deadline: float | None = None, clock: Clock | None = None) -> None:
        """Renew the lease unless that was done just now, then call `raise_if_lost`. Call this before each step."""
        # If the renewal gets no answer, the step can start while the lease is valid.
        if not self._why_lost and self._since_renewal_s() > RECENT_RENEWAL_S:
            self._try_routine_renewal()
        self.raise_if_lost(deadline, clock)

    @property
    def _valid_until(self) -> float:
        return self._renewed_at + self._valid_s

    def _may_have_expired(self) -> bool:
        return self._since_renewal_s() >= self._valid_s

    def _since_renewal_s(self) -> float:
        """Return the seconds since the last successful renewal was sent, by whichever clock advanced more."""
        # Source: Linux clock_gettime(2): CLOCK_MONOTONIC stands still while the machine is suspended.
        return max(self.clock.now() - self._renewed_at, self.clock.wall() - self._renewed_at_wall)

    def _acquire(self) -> None:
        """Create the lease, or take it over from a run that no longer renews it."""
        while not self._try_create():
            old = retry.call(retry.API_READ, self.store.read, clock=self.clock)
            if old is None:  # its holder has just released it
                continue
            holder_has_exited = old.run == self.run or self.has_process_exited(old.run)
            if not holder_has_exited:
                outcome = self._confirm_abandoned(old)  # raises Locked if the other run is still active
                if outcome == "deleted":
                    continue
            took_over = self._try_take_over(old)
            if took_over:
                if old.run != self.run:
                    self._emit("lease.taken_over", holder=old.holder, from_run=old.run)
                return

    def _try_create(self) -> bool:
        """Create the record. Return False if there already is one."""
        return self._try_first_write(lambda: self.store.create(self._new_record()), lost_race=(ApiConflict,))

    def _try_take_over(self, old: LeaseRecord) -> bool:
        """Replace the record. Return False if it was changed or deleted since it was read."""
        return self._try_first_write(
            lambda: self.store.replace(self._new_record(old)), lost_race=(ApiConflict, ApiNotFound)
        )

    def _try_first_write(self, write: Callable[[], LeaseRecord], *, lost_race: tuple[type[Exception], ...]) -> bool:
        """Write the record, with retries. Return False after one of the `lost_race` errors."""

        def attempt() -> bool:
            self._renewed_at = self.clock.now()
            self._renewed_at_wall = self.clock.wall()
            try:
                self._record = write()
            except lost_race:
                return False
            return True

        return retry.call(retry.API_WRITE, attempt, clock=self.clock)

    def _new_record(self, old: LeaseRecord | None = None) -> LeaseRecord:
        """Return a record of this run, as the next version of `old`."""
        now = self.clock.wall()
        return LeaseRecord(
            holder=self.holder,
            run=self.run,
            acquired=now,
            renewed=now,
            duration_s=self.duration_s,
            resource_version=old.resource_version if old else "",
            uid=old.uid if old else "",
            title=self.title,
            progress=self.progress,
        )

    def _confirm_abandoned(self, record: LeaseRecord) -> Literal["expired", "deleted"]:
        """Raise Locked unless another run's lease has expired, and nobody renews it while we watch."""
        looks_expired = self.clock.wall() >= record.renewed + record.duration_s
        if not looks_expired:
            raise locked(record, self.holder)

        # The holder's clock may be behind ours, so watch for a renewal for one full duration.
        self._emit("lease.watched", level="info", holder=record.holder, from_run=record.run, for_s=record.duration_s)
        end = self.clock.now() + record.duration_s
        while (left_s := end - self.clock.now()) > 0:
            try:
                for change in self.store.watch(record, left_s):
                    if change is None:
                        return "deleted"
                    if change != record:
                        raise locked(change, self.holder)
            except ApiError as err:  # harmless: after a renewal that we missed, the takeover fails with a conflict
                self._emit("lease.unwatched", level="debug", why=str(err))
            self.clock.sleep(min(1.0, max(0.0, end - self.clock.now())))
        return "expired"

    def _keep_renewing(self) -> None:
        """Renew the lease until it is released or lost, and watch for other runs in between."""
        released_early = self.wait(self._released, _RENEWAL_THREAD_DELAY_S)
        if released_early:
            return
        while True:
            self._watch_until(self._renewed_at + self.renew_s)
            if self._released.is_set() or self._why_lost:
                return
            server_responded = self._try_routine_renewal()
            if not server_responded:
                # Keep trying until the run ends: kubeadm waits up to 5 minutes for an API server that it replaced.
                # `raise_if_lost` limits the wait before the next change.
                self.wait(self._released, _RETRY_PAUSE_S)

    def _watch_until(self, end: float) -> None:
        """Watch the lease until the next renewal. If the watch breaks, the renewal notices changes."""
        if (left_s := end - self.clock.now()) <= 0:
            return
        try:
            for change in self.store.watch(self._record, left_s):
                if self._released.is_set():
                    return
                if self._was_reverted_by_this_run(change):
                    continue
                self._mark_lost_unless_ours(change)
                if self._why_lost:
                    return
        except ApiError as err:
            self._emit("lease.unwatched", level="debug", why=str(err))
        if (left_s := end - self.clock.now()) > 0:
            self.wait(self._released, left_s)

    def _was_reverted_by_this_run(self, record: LeaseRecord | None) -> bool:
        """Return whether the record is missing or outdated because this run has restored older etcd data."""
        return self.reverts_etcd and (record is None or record.renewed < self._started_wall)

    def _mark_lost_unless_ours(self, record: LeaseRecord | None) -> None:
        if record is None:
            self._mark_lost(DELETED)
        elif record.run != self.run:
            self._mark_lost(f"{record.holder} took it over for run {record.run}")

    def _try_routine_renewal(self) -> bool:
        """Send a renewal, with retries while the lease is valid. Return whether the server responded."""
        try:
            retry.call(retry.LEASE_RENEW, self._send_renewal, clock=self.clock, deadline=self._valid_until)
        except ApiError as err:
            if not self._last_renewal_failed:
                self._emit("lease.renewal_failed", why=str(err))
            self._last_renewal_failed = True
            return False
        if self._last_renewal_failed:
            self._emit("lease.recovered", level="debug")
        self._last_renewal_failed = False
        return True

    def _renew_after_expiry(self, deadline: float | None, clock: Clock) -> None:
        """Send a renewal, with retries until `deadline`. Mark the lease as lost if the server never responds."""
        self._emit("lease.in_doubt", for_s=round(self._since_renewal_s()))

        def attempt() -> None:
            if self._may_have_expired():  # otherwise, another thread has renewed it in the meantime
                self._send_renewal()

        try:
            retry.call(retry.LEASE_RENEW_AFTER_EXPIRY, attempt, clock=clock, deadline=deadline)
        except ApiError as err:
            self._mark_lost(f"it could not be renewed for {elapsed(self._since_renewal_s())}: {err}", api_was_down=True)

    def _send_renewal(self) -> None:
        """Write the record once. Mark the lease as lost if it was deleted or taken over.

        An exception means "try again". A lost lease raises nothing, as no retry can help; `raise_if_lost` reports it.
        """
        with self._mutex:
            if self._released.is_set() or self._why_lost:
                return
            now = self.clock.now()
            wall = self.clock.wall()
            renewed_record = replace(self._record, renewed=wall, title=self.title, progress=self.progress)
            try:
                self._record = self.store.replace(renewed_record)
            except ApiNotFound:
                if not self.reverts_etcd:
                    self._mark_lost(DELETED)
                    return
                self._record = self.store.create(self._new_record())
            except ApiConflict:
                should_retry = self._reload_after_conflict()
                if should_retry:
                    raise  # `retry.call` repeats the request with the resourceVersion that was just read
                return
            self._renewed_at = now
            self._renewed_at_wall = wall

    def _delete(self) -> None:
        """Delete the record, unless another run has taken it over. An exception means "try again"."""
        with self._mutex:
            try:
                self.store.delete(self._record)
            except ApiNotFound:
                return
            except ApiConflict:
                should_retry = self._reload_after_conflict()
                if should_retry:
                    raise  # `retry.call` repeats the request with the resourceVersion that was just read

    def _reload_after_conflict(self) -> bool:
        """Read the current version of the record, and return whether this run still holds the lease."""
        stored = self.store.read()
        if stored is not None and stored.run == self.run:  # a response was lost, or somebody added a label
            self._record = stored
        elif self._was_reverted_by_this_run(stored):
            if stored is not None:  # the next renewal replaces a stale record, or recreates a missing one
                self._record = self._new_record(stored)
        else:
            self._mark_lost_unless_ours(stored)
            return False
        return not self._why_lost  # the watching thread may have noticed a loss in the meantime

    def _mark_lost(self, why: str, *, api_was_down: bool = False) -> None:
        if not self._why_lost:
            self._why_lost = why
            self._lost_to_api_outage = api_was_down
            if not self._released.is_set():
                self._emit("lease.lost", why=why)

    def _emit(self, name: str, *, level: str = "warning", **fields: object) -> None:
        self.sink.emit(Event(name, {"run": self.run, **fields}, level))
