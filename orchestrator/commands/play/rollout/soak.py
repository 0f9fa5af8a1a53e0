"""Sample the finished clusters of a rollout: they must keep the playbook's change, and stay healthy with it.

A cluster's soak is the time for which it must stay healthy after its run, before the next stage starts. Nothing
watches it continuously: each call of `play --fleet` takes samples, and a bad one restarts an unfinished soak.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime
from typing import NamedTuple

from orchestrator.accepting import accepted_subjects
from orchestrator.commands.play.rollout import proof
from orchestrator.commands.play.rollout.health import HealthSample, SampleHealth
from orchestrator.commands.play.rollout.model import FleetRollout, RolloutCluster
from orchestrator.commands.play.rollout.record import ClusterRecord, RolloutRecord
from orchestrator.commands.play.rollout.status import RolloutStatus
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.automation.fleet.model import FleetStage
from orchestrator.maintenance.health.custom.model import MAX_PROBLEMS
from orchestrator.maintenance.health.gates.excuses import UNHEALTHY
from orchestrator.maintenance.health.verification.expectations import recoveries, updated
from orchestrator.messages.text import elapsed, names
from orchestrator.output.text import count

#: How long to wait before a second sample confirms that a workload is unhealthy.
RECHECK_DELAY_S = 30.0
#: Clusters that start together share one sample of the finished ones, if it is at most this old.
MAX_SAMPLE_AGE_S = 20.0


def has_soaked(record: ClusterRecord, stage: FleetStage) -> bool:
    """Return whether the cluster was seen healthy for the whole soak time."""
    if record.soaked:
        return True
    if record.healthy_since is None or record.sampled_at is None:
        return False
    return record.sampled_at - record.healthy_since >= stage.soak_s


def describe_samples(record: ClusterRecord) -> str:
    """Say how closely the soak was watched; "" if it has not begun."""
    parts = [count(record.samples, "sample")] if record.samples else []
    if record.samples > 1:
        parts.append(f"longest gap {elapsed(record.longest_gap_s)}")
    if record.soak_restarts:
        parts.append(count(record.soak_restarts, "restart"))
    return ", ".join(parts)


class _SampleFailures(NamedTuple):
    """What is wrong in a sample. Each message is "" if nothing is."""

    nodes_and_checks: str
    workloads: str


@dataclass(frozen=True, slots=True)
class SoakWatch:
    """Samples the health of finished clusters, and updates `rollout_record` and `status` with the results."""

    rollout: FleetRollout
    rollout_record: RolloutRecord
    status: RolloutStatus
    sample_health: SampleHealth
    clock: Clock
    _last_read_monotonic: dict[str, float] = field(default_factory=dict)

    def forget_samples(self) -> None:
        """Make the next `take_samples` read every cluster again."""
        self._last_read_monotonic.clear()

    def take_samples(self, clusters: Iterable[str]) -> None:
        """Sample the finished ones of these clusters, unless they have a recent sample, and record the results."""
        now = self.clock.now()
        recent = {name for name, at in self._last_read_monotonic.items() if now - at <= MAX_SAMPLE_AGE_S}
        stale = [name for name in self._watched(clusters) if name not in recent]
        for name, sample in run_all(stale, self._confirmed_sample).items():
            self._last_read_monotonic[name] = self.clock.now()
            self._record_sample(name, sample)

    def sample_stage(self, stage: FleetStage) -> None:
        """Sample the stage's clusters. If all of them have finished, note when their soaks end."""
        self.take_samples(stage.clusters)
        records = {name: self.rollout_record.clusters[name] for name in stage.clusters}
        if not all(record.finished for record in records.values()):
            return
        for name, record in records.items():
            self.status.waiting.pop(name, None)
            if record.healthy_since is not None and not has_soaked(record, stage):
                end = datetime.fromtimestamp(record.healthy_since + stage.soak_s, UTC)
                self.status.waiting[name] = f"soaks until {end:%a %Y-%m-%d %H:%M} UTC"

    def has_problems(self, stage: FleetStage) -> bool:
        """Return whether a finished cluster was unhealthy in its latest sample, or lacked the current change."""
        status = self.status
        return any(name in status.unhealthy or name in status.lacking_change for name in self._watched(stage.clusters))

    def is_complete(self, stage: FleetStage) -> bool:
        """Return whether all clusters of the stage have finished and soaked, and have no problems."""
        records = (self.rollout_record.clusters[name] for name in stage.clusters)
        return all(record.finished and has_soaked(record, stage) for record in records) and not self.has_problems(stage)

    def _watched(self, clusters: Iterable[str]) -> list[str]:
        """Return the finished clusters. One that has soaked only matters while others still have to get the change."""
        records = self.rollout_record.clusters
        finished = [name for name in clusters if records[name].finished]
        if self._all_finished():
            return [name for name in finished if not records[name].soaked]
        return finished

    def _all_finished(self) -> bool:
        return all(self.rollout_record.clusters[name].finished for name in self.rollout.clusters)

    def _failures(self, record: ClusterRecord, sample: HealthSample) -> _SampleFailures:
        accepted = accepted_subjects(record.accepted, UNHEALTHY.name)
        # A check that was already failing proves nothing to later clusters. That no longer matters if none is left.
        ignores_preexisting = record.ignores_preexisting or self._all_finished()
        nodes_and_checks = sample.failure(
            record.preexisting_problems, accepted, ignores_preexisting=ignores_preexisting
        )
        workloads = sample.regressions(record.baseline, accepted)
        # The baseline may have been too large to share with this machine, or this user may not read workloads.
        can_compare = bool(record.baseline and sample.health)
        if record.has_baseline and not can_compare:
            workloads = [f"its workloads cannot be compared here; call the rollout as {record.started_by}"]
        return _SampleFailures(nodes_and_checks, names(workloads, MAX_PROBLEMS))

    def _confirmed_sample(self, name: str) -> HealthSample:
        """Look twice before a workload restarts a soak that has begun: its pod may only be restarting."""
        record = self.rollout_record.clusters[name]
        cluster = self.rollout.clusters[name]
        sample = self.sample_health(cluster, record.baseline)
        failures = self._failures(record, sample)
        is_soaking = record.healthy_since is not None
        only_workloads_fail = bool(failures.workloads) and not failures.nodes_and_checks
        if not (is_soaking and only_workloads_fail):
            return sample
        self.clock.sleep(RECHECK_DELAY_S)
        return self.sample_health(cluster, record.baseline)

    def _record_sample(self, name: str, sample: HealthSample) -> None:
        record = self.rollout_record.clusters[name]
        cluster = self.rollout.clusters[name]
        status = self.status
        status.unhealthy.pop(name, None)
        status.lacking_change.pop(name, None)
        if sample.identity and sample.identity != record.identity:
            status.unhealthy[name] = "its context leads to another cluster than the one that was changed"
            return
        why_lost = record.why_reverted or proof.why_version_lost(cluster, record, sample)
        if why_lost:
            status.lacking_change[name] = why_lost
            record.soaked = False
        else:
            self._note_edited_playbook(cluster, record)
            self._record_first_version(record, sample)
        is_healthy = self._record_health(name, sample)
        if record.soaked:
            return
        if why_lost or not is_healthy:
            _restart_soak(record)
        else:
            _count_healthy_sample(record, self.clock.wall())

    def _note_edited_playbook(self, cluster: RolloutCluster, record: ClusterRecord) -> None:
        """Note if the remaining clusters would get other steps than this one has tried."""
        if record.steps_digest != cluster.steps_digest and not self._all_finished():
            self.status.lacking_change[cluster.name] = proof.OUTDATED

    def _record_first_version(self, record: ClusterRecord, sample: HealthSample) -> None:
        """Keep the versions from the first sample after the run. Later samples are compared with them."""
        if sample.version and not record.version:
            record.version = sample.version
            record.version_sampled_at = self.clock.wall()
            record.kubelet = str(proof.lowest_kubelet_version(sample, created_until=record.version_sampled_at) or "")

    def _record_health(self, name: str, sample: HealthSample) -> bool:
        """Record the sample's problems, and return whether the cluster is healthy."""
        record = self.rollout_record.clusters[name]
        failures = self._failures(record, sample)
        if failure := failures.nodes_and_checks or failures.workloads:
            self.status.unhealthy[name] = failure
        if not sample.errors:  # in an incomplete sample, a problem may only seem to be gone
            record.preexisting_problems = sample.without_recovered(record.preexisting_problems)
        if record.baseline and sample.health and not failure:
            record.baseline = updated(record.baseline, recoveries(record.baseline, sample.health, self.clock.wall()))
        return not failure


def _restart_soak(record: ClusterRecord) -> None:
    if record.healthy_since is not None:
        record.soak_restarts += 1
    record.healthy_since = None
    record.sampled_at = None
    record.samples = 0
    record.longest_gap_s = 0.0


def _count_healthy_sample(record: ClusterRecord, now: float) -> None:
    if record.healthy_since is None:
        record.healthy_since = now
    record.longest_gap_s = max(record.longest_gap_s, now - (record.sampled_at or record.healthy_since))
    record.sampled_at = now
    record.samples += 1
