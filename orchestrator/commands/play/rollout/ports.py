"""Everything through which a rollout reaches its clusters."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Protocol

from orchestrator.cli.options import Common
from orchestrator.cluster.connection import Connection, ConnectionSettings
from orchestrator.commands.play.rollout import health
from orchestrator.commands.play.rollout.local import LocalExecutor
from orchestrator.commands.play.rollout.member import identity_of
from orchestrator.commands.play.rollout.model import FleetRollout, RunExecutor
from orchestrator.commands.play.rollout.on_cluster import JobExecutor
from orchestrator.commands.play.rollout.sharing import OpenCluster
from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.engine.events import NullSink
from orchestrator.kube.records import RETRY_TIMEOUT_S, RecordStore
from orchestrator.maintenance.automation.fleet.connection import connected
from orchestrator.maintenance.automation.fleet.model import Fleet, FleetCluster


def inherited_flags(common: Common) -> list[str]:
    """Return the flags that the runs of the clusters inherit."""
    flags = []
    if common.ssh:
        flags.append("--ssh")
    if common.owner:
        flags.append(f"--owner={common.owner}")
    return flags


class MakeExecutor(Protocol):
    """Chooses where the runs of a rollout are carried out."""

    def __call__(self, rollout: FleetRollout, fleet: Fleet, common: Common, *, quiet: bool) -> RunExecutor:
        """Return the executor."""


def _executor(rollout: FleetRollout, fleet: Fleet, common: Common, *, quiet: bool) -> RunExecutor:
    if not rollout.management_context:  # no management cluster was given with --on
        flags = inherited_flags(common)
        if common.verbose:
            flags.append("--verbose")
        return LocalExecutor(rollout, flags)
    settings = ConnectionSettings(str(common.kubeconfig) if common.kubeconfig else None, rollout.management_context)
    return JobExecutor(rollout, Connection(settings, NullSink()), fleet.jobs, quiet=quiet)


@contextmanager
def _open_cluster(cluster: FleetCluster) -> Iterator[tuple[str, RecordStore]]:
    """Yield the cluster's kube-system UID, and the store in it where rollouts share their progress."""
    with connected(cluster, RETRY_TIMEOUT_S) as connection:
        yield identity_of(connection), connection.records


@dataclass(frozen=True, slots=True)
class RolloutPorts:
    """A rollout's access to the outside world. Tests replace the defaults with fakes."""

    make_executor: MakeExecutor = _executor
    sample_health: health.SampleHealth = health.sample_health
    open_cluster: OpenCluster = _open_cluster
    clock: Clock = field(default_factory=SystemClock)
