"""What a rollout consists of, and how it starts the runs of its clusters.

A rollout (`play --fleet`) runs one playbook on many clusters, stage by stage. The user repeats the same command until
it is finished, and each of these calls does what is due.
"""

from __future__ import annotations

import hashlib
import json
import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import Path
from typing import Protocol

from orchestrator.engine.stopping import Stop
from orchestrator.errors import ApiError, BadUsage, Locked, Paused, Refused
from orchestrator.maintenance.automation.fleet.model import FleetCluster, FleetStage
from orchestrator.maintenance.automation.in_cluster.jobs import KILLED
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.preflight import Check, Severity

#: These hold a rollout back between two clusters, and so does `Unhealthy`.
PLAYBOOK_CHANGED = Check(
    "PlaybookChanged",
    Severity.ERROR,
    "the playbook's steps or a cluster's variables were edited after its run in a "
    "[rollout](rollouts.md#checks-between-clusters) began",
)
VARIABLE_CHANGED = Check(
    "VariableChanged",
    Severity.ERROR,
    "after an edit, the next cluster of a [rollout](rollouts.md#checks-between-clusters) has a value that no earlier "
    "stage has",
    subject="NAME",
)
UNPROVEN_VERSION = Check(
    "UnprovenVersion",
    Severity.ERROR,
    "a [rollout](rollouts.md#checks-between-clusters) would install a version that no earlier stage runs",
)


class RunState(StrEnum):
    """The state of a cluster's run. The values appear in JSON, so they never change."""

    PENDING = "pending"
    RUNNING = "running"
    PAUSED = "paused"  # by its maintenance window, or by a hold
    STOPPED = "stopped"  # interrupted or killed
    REFUSED = "refused"  # no step has failed, so it is tried again
    FAILED = "failed"
    FINISHED = "finished"


#: A playbook exits with one of these if it cannot start, or loses the cluster. A failed step has another code.
_REFUSAL_EXIT_CODES = (BadUsage.exit_code, ApiError.exit_code, Refused.exit_code, Locked.exit_code)


def state_after(exit_code: int) -> RunState:
    """Return the state of a run whose process has exited with this code. A negative one is a signal."""
    if exit_code < 0 or exit_code in KILLED:
        return RunState.STOPPED
    if exit_code in _REFUSAL_EXIT_CODES:
        return RunState.REFUSED
    return {0: RunState.FINISHED, Paused.exit_code: RunState.PAUSED}.get(exit_code, RunState.FAILED)


@dataclass(frozen=True, slots=True)
class ClusterRun:
    """The run of one cluster."""

    state: RunState = RunState.PENDING
    id: str = ""  # for `runs follow`: the ID of the run, or `job/NAME`
    why: str = ""  # why it is not finished
    undone: bool = False  # the run or one of its commands was undone


@dataclass(frozen=True, slots=True)
class RolloutCluster:
    """A cluster with everything that its run needs."""

    entry: FleetCluster
    variables: Mapping[str, str]
    window: str  # its own, or else the playbook's
    checks: tuple[HealthCheck, ...]
    dry_run_digest: str = ""  # changes if the cluster has to be planned and approved again
    steps_digest: str = ""  # a digest of what its steps do; comments, checks and windows do not count
    environment: Mapping[str, str] = field(default_factory=dict)  # all variables, with their defaults
    #: The number of each `upgrade apply` step -> the version in its `--to`.
    upgrade_to_by_step: Mapping[int, str] = field(default_factory=dict)
    hooks: tuple[str, ...] = ()
    attempt: int = 0  # how often it was started over

    @property
    def run_name(self) -> str:
        """The cluster's name in journals and Jobs. Each attempt has its own run: `prod`, then `prod.2`."""
        return f"{self.name}.{self.attempt + 1}" if self.attempt else self.name

    @property
    def name(self) -> str:
        """Its name in the fleet file."""
        return self.entry.name

    @property
    def play_flags(self) -> list[str]:
        """The flags of `play` that do not depend on where it runs."""
        return [f"--var={name}={value}" for name, value in self.variables.items()]


@dataclass(frozen=True, slots=True)
class FleetRollout:
    """A playbook for the clusters of a fleet."""

    key: str  # identifies it across calls; see `rollout_key`
    title: str
    playbook: Path
    clusters: Mapping[str, RolloutCluster]
    stages: tuple[FleetStage, ...]
    command: tuple[str, ...]  # the command line that continues it
    management_context: str = ""  # the context of the management cluster; "" for this machine
    portable_key: str = ""  # like the key, but without directories, so it is the same in every checkout
    is_built_in: bool = False  # its playbook comes with the program


def digest_of(*values: object) -> str:
    """Return a short digest of JSON values."""
    return hashlib.sha256(json.dumps(values, sort_keys=True).encode()).hexdigest()[:16]


def rollout_key(playbook: str, fleet: Path, variables: Mapping[str, str], label: str) -> str:
    """Return the same key for the same playbook, fleet file, `--var` and `--rollout`, whatever the files contain."""
    digest = hashlib.sha256(json.dumps([playbook, str(fleet), sorted(variables.items()), label]).encode()).hexdigest()
    slug = re.sub(r"[^a-z0-9]+", "-", Path(playbook).stem.lower())
    return f"{slug[:40]}-{digest[:8]}"


#: Shows a line of a run's output.
Show = Callable[[str], None]


class RunExecutor(Protocol):
    """Carries out the runs of clusters: in child processes, or in Jobs. `identity` is the UID of kube-system."""

    def states(self) -> Mapping[str, ClusterRun]:
        """Return the runs that exist, by `RolloutCluster.run_name`."""

    def dry_run(self, cluster: RolloutCluster, identity: str, show: Show, stop: Stop) -> int:
        """Plan the cluster's run, and return the exit code."""

    def run(self, cluster: RolloutCluster, identity: str, show: Show, stop: Stop) -> ClusterRun:
        """Start or resume the cluster's run, or attach to it. Return when it has ended, or after a request to stop."""
