"""The files of a restore on this machine: copies of the objects until the run ends, and the result for each.

The copies are written before the run, in one file for each wave (a group of kinds, such as `workloads`). A resumed run
reads them again, and skips the objects that already have a result.
"""

from __future__ import annotations

import os
import shutil
import threading
from collections.abc import Callable, Collection, Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import msgspec

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.formats.decoding import decoder
from orchestrator.local.directory_lock import is_unused, locked
from orchestrator.local.paths import exists, is_dir

#: The wave of a result that is known before the run starts.
BEFORE_RUN = ""
_RESULTS = "results.jsonl"


class Owner(msgspec.Struct, frozen=True):
    """The target of an owner reference."""

    api_version: str
    kind: str
    name: str
    path: str  # in the API; "" if the cluster has no such kind
    controller: bool = False


class Entry(msgspec.Struct, frozen=True, omit_defaults=True):
    """An object to restore."""

    title: str  # `deployments.apps shop/web`
    path: str  # in the API
    manifest: dict[str, Any]
    uid: str = ""  # of the object that existed before the run; "" if there was none
    owners: tuple[Owner, ...] = ()
    managers: tuple[dict[str, Any], ...] = ()  # the `managedFields` of tools that use Server-Side Apply
    volume_path: str = msgspec.field(default="", name="volume")  # for a PVC: the API path of the PV that it gets back
    #: The UID of the deleted PVC in that PV's claimRef.
    deleted_claim_uid: str = msgspec.field(default="", name="released_by")
    why_pending: str = msgspec.field(default="", name="pending")  # why a PVC gets no volume
    replaces_default: bool = False  # the existing object is as Kubernetes created it, so it is always updated

    @property
    def existed(self) -> bool:
        """Whether the cluster had this object before the run."""
        return bool(self.uid)


class Result(msgspec.Struct, frozen=True, omit_defaults=True):
    """The result for an object."""

    wave: str
    title: str
    outcome: str  # `created`, `updated`, `recreated`, `owned` (owners were set), `existing`, `left out` or `failed`
    why: str = ""


_ENTRY = decoder(Entry)
_RESULT = decoder(Result)


class Records:
    """The directory of one restore. Only this user can read it: the copies contain Secret values."""

    def __init__(self, reader: ClusterReader, plan: str) -> None:
        self.plan = plan
        self.directory: Path = reader.local_path(f"resources/{plan}")
        self._append_lock = threading.Lock()

    @contextmanager
    def created(self, plans_of_runs: Callable[[], Collection[str]]) -> Iterator[Records]:
        """Create and lock the directory. Delete those of other restores that have neither a process nor a run."""
        parent = self.directory.parent
        parent.mkdir(parents=True, exist_ok=True)
        with ExitStack() as stack:
            with locked(parent):
                unused = {other.name for other in parent.iterdir() if is_unused(other)}
                # The runs are read second, because a process may start one until it releases its lock.
                for name in unused.difference(plans_of_runs()):
                    shutil.rmtree(parent / name, ignore_errors=True)
                self.directory.mkdir(mode=0o700)
                stack.enter_context(locked(self.directory))
            yield self

    def add(self, wave: str, entry: Entry) -> None:
        """Store the copy of an object."""
        self._append(f"{wave}.jsonl", entry)

    def entries(self, wave: str) -> Iterator[Entry]:
        """Yield the objects of a wave, one at a time."""
        path = self.directory / f"{wave}.jsonl"
        if exists(path):
            with path.open("rb") as lines:
                yield from map(_ENTRY.decode, lines)

    def discard(self, wave: str) -> None:
        """Delete the copies of a wave."""
        (self.directory / f"{wave}.jsonl").unlink(missing_ok=True)

    def has_copies(self) -> bool:
        """Whether there are copies of objects."""
        return is_dir(self.directory) and any(path.name != _RESULTS for path in self.directory.iterdir())

    def delete_copies(self) -> None:
        """Delete the copies of objects. The results stay."""
        for path in self.directory.glob("*.jsonl"):
            if path.name != _RESULTS:
                path.unlink()

    def clear(self) -> None:
        """Delete everything, because the run did not start."""
        shutil.rmtree(self.directory, ignore_errors=True)

    def report(self, result: Result) -> None:
        """Store the result for an object."""
        self._append(_RESULTS, result)

    def results(self) -> tuple[Result, ...]:
        """Return the result for each object so far."""
        path = self.directory / _RESULTS
        return tuple(map(_RESULT.decode, path.read_bytes().splitlines())) if exists(path) else ()

    def _append(self, name: str, line: Entry | Result) -> None:
        """Append a line with one system call, so that a killed process leaves no partial line."""
        flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
        descriptor = os.open(self.directory / name, flags, 0o600)
        try:
            with self._append_lock:
                _append_all_or_nothing(descriptor, msgspec.json.encode(line) + b"\n")
        finally:
            os.close(descriptor)


def _append_all_or_nothing(descriptor: int, data: bytes) -> None:
    """Append `data`. If a full disk accepts only a part, remove that part and raise OSError."""
    old_size = os.fstat(descriptor).st_size
    written = 0
    try:
        while written < len(data):
            written += os.write(descriptor, data[written:])
    except OSError:
        os.ftruncate(descriptor, old_size)
        raise
