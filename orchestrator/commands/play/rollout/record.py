"""What a rollout remembers between calls, in `rollouts/KEY` of the state directory.

It is never removed: a timer that keeps calling a finished rollout must not start it again. Each cluster's journal
decides what is resumed. `sharing` keeps a copy in the clusters.

A cluster's "soak" is the time for which it must stay healthy after its run, before the next stage starts.
"""

from __future__ import annotations

import secrets
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import msgspec

from orchestrator.commands.play.rollout.model import FleetRollout
from orchestrator.engine import journal, runs
from orchestrator.errors import FactUnreadable, Locked, Refused
from orchestrator.formats.decoding import decoder
from orchestrator.local import child_process
from orchestrator.local.paths import exists, replace_file
from orchestrator.maintenance.health.verification.facts import ClusterHealth


class ClusterRecord(msgspec.Struct, kw_only=True):
    """A cluster that has been planned. Users have these on disk, so never change a stored name."""

    identity: str  # the UID of its namespace kube-system
    approved_by: str = ""
    dry_run_digest: str = msgspec.field(default="", name="planned")  # the digest of what was planned
    is_claimed: bool = msgspec.field(default=False, name="started")  # a start was attempted, so its run may exist
    #: Its run is known to exist, which ends the soak of the earlier stages.
    run_exists: bool = msgspec.field(default=False, name="begun")
    #: What was unhealthy before the run and has not recovered since; see `HealthSample.keys_before_run`.
    preexisting_problems: list[str] = msgspec.field(default_factory=list, name="known")
    baseline: ClusterHealth | None = None  # from before the run; older releases of orchestrator recorded none
    has_baseline: bool = False  # one was recorded, even if it was too large to store in the cluster
    why_refused: str = msgspec.field(default="", name="refused")  # "" unless the last start was refused
    finished: bool = False
    run: str = ""  # the ID of its run, or `job/NAME`
    healthy_since: float | None = None
    soaked: bool = False  # its soak is over, and its samples no longer count

    attempt: int = 0  # how often the cluster was started over
    #: Where the journal of its run is; see `journal_location`.
    journal_location: str = msgspec.field(default="", name="home")
    started_by: str = ""
    started_at: float = 0.0
    accepted: list[str] = []  # values of `--accept`
    #: The run was started by an older release of orchestrator, which needed no `--accept` for `preexisting_problems`.
    ignores_preexisting: bool = msgspec.field(default=False, name="ignores_known")

    # What the cluster received. Later stages may only receive the same.
    steps_digest: str = msgspec.field(default="", name="change")  # `RolloutCluster.steps_digest` at the start
    #: Each cluster of the earlier stages -> its `playbook_and_version` when this run started.
    earlier_stages_at_start: dict[str, str] = msgspec.field(default_factory=dict, name="proven_by")
    first_variables: dict[str, str] = {}  # name -> a digest of its value when the rollout began
    #: The version that its run was to install, if that was known.
    target_version: str = msgspec.field(default="", name="target")
    version: str = ""  # of its API server after the run
    kubelet: str = ""  # the lowest kubelet version after the run
    version_sampled_at: float | None = msgspec.field(default=None, name="version_at")  # of `version` and `kubelet`
    why_reverted: str = msgspec.field(default="", name="lost")  # why the cluster no longer has the change

    # The soak since `healthy_since`.
    samples: int = 0
    sampled_at: float | None = None
    longest_gap_s: float = 0.0
    soak_restarts: int = 0

    # As of the last call.
    state: str = "pending"
    why: str = ""  # never the error of its run, which may quote a command with a secret
    rollout_state: str = "running"
    #: A digest of the state that the `on-end` hook last received; only in the first cluster.
    notified_state: str = msgspec.field(default="", name="told")
    #: `RolloutRecord.refusal`, for other machines.
    notified_refusal: str = msgspec.field(default="", name="told_refusal")

    @property
    def playbook_and_version(self) -> str:
        """The playbook and the version that the cluster received, for comparison with `earlier_stages_at_start`."""
        return f"{self.steps_digest} {self.version}"


class RolloutRecord(msgspec.Struct, kw_only=True):
    """The contents of the file."""

    run: str = ""  # the ID of the rollout's own run
    management_context: str = msgspec.field(default="", name="on")  # "" if the runs are local
    clusters: dict[str, ClusterRecord] = {}
    #: What each cluster had stored when it was last asked.
    last_synced: dict[str, ClusterRecord] = msgspec.field(default_factory=dict, name="shared")
    refusal: str = ""  # a digest of the last call's error, if the `on-end` hook knows about it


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
        with self._mutex, _refuse_on_write_error():
            replace_file(self._path, msgspec.json.encode(self.record))


def rollout_directory(key: str) -> Path:
    """Return the directory of a rollout's record."""
    return runs.rollouts() / key


@contextmanager
def _refuse_on_write_error() -> Iterator[None]:
    """Turn an OSError in the block into Refused."""
    try:
        yield
    except OSError as err:
        raise Refused(
            f"cannot write the record of the rollout: {err}", remedy="free disk space, or fix the permissions"
        ) from err


@contextmanager
def locked_record(key: str) -> Iterator[RecordFile]:
    """Open the record for this process alone. Raise Locked if another process keeps it open."""
    with _refuse_on_write_error():
        rollout_directory(key).mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            # If the previous owner was killed, this call gives its child processes time to exit.
            descriptor = journal.lock(rollout_directory(key))
        except Locked as err:
            raise Locked("another process is working on this rollout", remedy=err.remedy) from err
    try:
        yield RecordFile(key)
    finally:
        child_process.unlock(descriptor)


def journal_location(rollout: FleetRollout) -> str:
    """Return an ID for where the journals are. It is not the host name, because CI caches move between machines."""
    if rollout.management_context:
        return "jobs"
    path = rollout_directory(rollout.key) / "home"
    with _refuse_on_write_error():
        if not exists(path):
            replace_file(path, secrets.token_hex(8).encode())
        return path.read_text(encoding="ascii")
