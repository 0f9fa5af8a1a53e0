"""The state that the parts of one round through a rollout's stages share.

In a round, `play --fleet` visits each stage, runs the playbook on the clusters that are due, and samples the health of
the finished ones. A call makes one round, or several with `--wait`.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass, field
from functools import cached_property
from itertools import takewhile

from orchestrator.commands.play.rollout.health import SampleHealth
from orchestrator.commands.play.rollout.model import FleetRollout
from orchestrator.commands.play.rollout.record import ClusterRecord, RecordFile
from orchestrator.commands.play.rollout.sharing import SharedRecords
from orchestrator.commands.play.rollout.soak import SoakWatch
from orchestrator.commands.play.rollout.status import RolloutStatus
from orchestrator.engine.clock import Clock
from orchestrator.engine.stopping import Stop
from orchestrator.maintenance.automation.fleet.model import FleetStage


@dataclass(kw_only=True)
class RoundState:
    """The inputs of a round, and what it has found so far."""

    rollout: FleetRollout
    file: RecordFile  # the clusters' records, which outlive this process
    shared: SharedRecords  # syncs each record with a copy in its cluster
    sample_health: SampleHealth
    clock: Clock
    stop: Stop
    journal_location: str  # identifies where this process keeps its journals
    retried: Collection[str] = ()  # the clusters of `--retry`
    #: What only this round has found, such as why a cluster has to wait.
    status: RolloutStatus = field(default_factory=lambda: RolloutStatus(runs={}))

    @cached_property
    def soak(self) -> SoakWatch:
        """Samples the health of finished clusters, and notes their problems in `status`."""
        return SoakWatch(self.rollout, self.file.record, self.status, self.sample_health, self.clock)

    def record(self, name: str) -> ClusterRecord:
        """Return a cluster's record, to be read or changed in place."""
        return self.file.record.clusters[name]

    def stages_before(self, name: str) -> list[FleetStage]:
        """Return the stages that precede this cluster's stage."""
        return list(takewhile(lambda stage: name not in stage.clusters, self.rollout.stages))

    def clusters_before(self, name: str) -> list[str]:
        """Return the clusters of the stages that precede this cluster's stage."""
        return [other for stage in self.stages_before(name) for other in stage.clusters]
