"""What a rollout remembers between calls, in `rollouts/KEY` of the state directory.

It is never removed: a timer that keeps calling a finished rollout must not start it again. Each cluster's journal
decides what is resumed. The rollout's own journal only makes it appear in `runs` and `runs show`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec

from orchestrator import child_process
from orchestrator.commands.play.rollout.model import FleetRollout
from orchestrator.decoding import decoder
from orchestrator.engine import journal, runs
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan, Step, StepParams, Wave
from orchestrator.errors import BadUsage, FactUnreadable, Locked, Refused
from orchestrator.maintenance.verification.facts import ClusterHealth
from orchestrator.paths import replace_file

#: The steps of each cluster in the rollout's journal.
APPROVE, PLAY, SOAK = "rollout.approve", "rollout.play", "rollout.soak"


class ClusterRecord(msgspec.Struct, kw_only=True):
    """A cluster that has been planned. Users have these on disk, so never rename a field."""

    identity: str  # the UID of its namespace kube-system
    approved_by: str = ""
    planned: str = ""  # the digest of what was planned
    started: bool = False  # its run may exist
    begun: bool = False  # its run was seen, which has ended the soak of the earlier stages
    known: list[str] = []  # what was unhealthy before it started, and has not recovered since
    baseline: ClusterHealth | None = None  # from before it started; None if an earlier release started it
    refused: str = ""  # why its last start was refused
    finished: bool = False
    run: str = ""
    healthy_since: float | None = None
    soaked: bool = False


class RolloutRecord(msgspec.Struct, kw_only=True):
    """The contents of the file."""

    run: str = ""  # the ID of the rollout's own run
    on: str = ""
    clusters: dict[str, ClusterRecord] = {}


class RecordFile:
    """A rollout's record, and its file."""

    def __init__(self, key: str) -> None:
        self._path = rollout_directory(key) / "rollout.json"
        self._mutex = threading.Lock()
        try:
            self.record = decoder(RolloutRecord).decode(self._path.read_bytes())
        except FileNotFoundError:
            self.record = RolloutRecord()
        except (OSError, msgspec.DecodeError) as err:
            remedy = "restore the file. If you delete it, approvals and soak times start again"
            raise FactUnreadable(f"cannot read {self._path}: {err}", remedy=remedy) from err

    def save(self) -> None:
        """Write the record to disk. Thread-safe."""
        with self._mutex, writable():
            replace_file(self._path, msgspec.json.encode(self.record))


def rollout_directory(key: str) -> Path:
    """Return the directory of a rollout's record."""
    return runs.root().parent / "rollouts" / key


@contextmanager
def writable() -> Iterator[None]:
    """Turn an OSError in the block into Refused."""
    try:
        yield
    except OSError as err:
        raise Refused(
            f"cannot write the record of the rollout: {err}", remedy="free disk space, or fix the permissions"
        ) from err


@contextmanager
def locked_record(key: str) -> Iterator[RecordFile]:
    """Open the record for this process alone. After a kill, this waits until the earlier runs have exited too."""
    with writable():
        rollout_directory(key).mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            descriptor = journal.lock(rollout_directory(key))
        except Locked as err:
            raise Locked("another process is working on this rollout", remedy=err.remedy) from err
    try:
        yield RecordFile(key)
    finally:
        child_process.unlock(descriptor)


def step_id(cluster: str, action: str) -> str:
    """Return the ID of a cluster's step in the rollout's journal."""
    return f"{cluster}/{action}"


def open_journal(
    rollout: FleetRollout, file: RecordFile, meta: Mapping[str, Any], wall: Callable[[], float]
) -> Journal:
    """Open the rollout's journal. If the stages have changed since, end it, and start one for the new stages."""
    plan = _plan(rollout)
    with suppress(BadUsage, FactUnreadable):  # it was removed
        if file.record.run:
            earlier = Journal.open(runs.directory(file.record.run), wall)
            if earlier.plan.digest() == plan.digest():
                return earlier
            with earlier:
                earlier.mark("ended", outcome="superseded")
    file.record.run = runs.new_id(runs.ROLLOUT_KIND, wall())
    file.save()
    return Journal.create(runs.directory(file.record.run), file.record.run, plan, meta=meta, wall=wall)


def _plan(rollout: FleetRollout) -> Plan:
    waves = []
    for stage in rollout.stages:
        actions = (APPROVE, PLAY, SOAK) if stage.approval else (PLAY, SOAK)
        lanes = (
            Lane(name, tuple(Step(step_id(name, action), action, name, StepParams(), None) for action in actions))
            for name in stage.clusters
        )
        waves.append(Wave(tuple(lanes)))
    return Plan(runs.ROLLOUT_KIND, rollout.title, tuple(waves))
