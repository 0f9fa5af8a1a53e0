"""Sample the finished clusters of a rollout: they must keep the playbook's change, and stay healthy with it."""

from __future__ import annotations

from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from datetime import UTC, datetime

from orchestrator.accepting import accepted_subjects
from orchestrator.commands.play.rollout import proof
from orchestrator.commands.play.rollout.health import HealthSample
from orchestrator.commands.play.rollout.model import UNHEALTHY, FleetRollout, RolloutCluster
from orchestrator.commands.play.rollout.record import ClusterRecord, RolloutRecord
from orchestrator.commands.play.rollout.standing import Standing
from orchestrator.engine.clock import Clock
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.custom_checks.model import MAX_PROBLEMS
from orchestrator.maintenance.fleet.model import FleetStage
from orchestrator.output.text import count
from orchestrator.text import elapsed, names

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


@dataclass(frozen=True, slots=True)
class SoakWatch:
    """Samples the health of finished clusters, and updates `record` and `standing` with the results."""

    rollout: FleetRollout
    record: RolloutRecord
    standing: Standing
    sample_health: Callable[[RolloutCluster], HealthSample]
    clock: Clock
    _sampled_at: dict[str, float] = field(default_factory=dict)

    def forget_samples(self) -> None:
        """Make the next `take_samples` read every cluster again."""
        self._sampled_at.clear()

    def take_samples(self, clusters: Iterable[str]) -> None:
        """Sample the finished ones of these clusters, unless they have a recent sample, and record the results."""
        now = self.clock.now()
        recent = {name for name, at in self._sampled_at.items() if now - at <= MAX_SAMPLE_AGE_S}
        stale = [name for name in self._watched(clusters) if name not in recent]
        for name, sample in run_all(stale, self._confirmed_sample).items():
            self._sampled_at[name] = self.clock.now()
            self._record_sample(name, sample)

    def sample_stage(self, stage: FleetStage) -> None:
        """Sample the stage's clusters. If all of them have finished, note when their soaks end."""
        self.take_samples(stage.clusters)
        records = {name: self.record.clusters[name] for name in stage.clusters}
        if not all(record.finished for record in records.values()):
            return
        for name, record in records.items():
            self.standing.waiting.pop(name, None)
            if record.healthy_since is not None and not has_soaked(record, stage):
                end = datetime.fromtimestamp(record.healthy_since + stage.soak_s, UTC)
                self.standing.waiting[name] = f"soaks until {end:%a %Y-%m-%d %H:%M} UTC"

    def has_problems(self, stage: FleetStage) -> bool:
        """Return whether a finished cluster was unhealthy in its latest sample, or lacked the current change."""
        standing = self.standing
        return any(
            name in standing.unhealthy or name in standing.lacking_change for name in self._watched(stage.clusters)
        )

    def is_complete(self, stage: FleetStage) -> bool:
        """Return whether all clusters of the stage have finished and soaked, and have no problems."""
        records = (self.record.clusters[name] for name in stage.clusters)
        return all(record.finished and has_soaked(record, stage) for record in records) and not self.has_problems(stage)

    def _watched(self, clusters: Iterable[str]) -> list[str]:
        """Return the finished clusters. One that has soaked only matters while others still have to get the change."""
        records = self.record.clusters
        finished = [name for name in clusters if records[name].finished]
        if self._has_unfinished_clusters():
            return finished
        return [name for name in finished if not records[name].soaked]

    def _has_unfinished_clusters(self) -> bool:
        return not all(self.record.clusters[name].finished for name in self.rollout.clusters)

    def _failures(self, record: ClusterRecord, sample: HealthSample) -> tuple[str, str]:
        """Return what is wrong with the nodes and checks, and with the workloads."""
        accepted = accepted_subjects(record.accepted, UNHEALTHY)
        # Whether to excuse the checks that were already failing before the run.
        ignores_known = record.ignores_preexisting or not self._has_unfinished_clusters()
        workloads = sample.regressions(record.baseline, accepted)
        # The baseline may have been too large to share with this machine, or this user may not read workloads.
        can_compare = bool(record.baseline and sample.health)
        if record.has_baseline and not can_compare:
            workloads = [f"its workloads cannot be compared here; call the rollout as {record.started_by}"]
        return sample.failure(record.preexisting_problems, accepted, ignores_known=ignores_known), names(
            workloads, MAX_PROBLEMS
        )

    def _confirmed_sample(self, name: str) -> HealthSample:
        """Look twice before a workload restarts a soak that has begun: its pod may only be restarting."""
        record = self.record.clusters[name]
        cluster = self.rollout.clusters[name]
        sample = self.sample_health(cluster)
        check_failure, workload_failure = self._failures(record, sample)
        is_soaking = record.healthy_since is not None
        only_workloads_fail = bool(workload_failure) and not check_failure
        if not (is_soaking and only_workloads_fail):
            return sample
        self.clock.sleep(RECHECK_DELAY_S)
        return self.sample_health(cluster)

    def _record_sample(self, name: str, sample: HealthSample) -> None:
        record = self.record.clusters[name]
        cluster = self.rollout.clusters[name]
        standing = self.standing
        standing.unhealthy.pop(name, None)
        standing.lacking_change.pop(name, None)
        if sample.identity and sample.identity != record.identity:
            standing.unhealthy[name] = "its context leads to another cluster than the one that was changed"
            return
        if why_lost := record.why_reverted or proof.why_version_lost(cluster, record, sample):
            standing.lacking_change[name] = why_lost
            record.soaked = False
        elif record.steps_digest != cluster.steps_digest and self._has_unfinished_clusters():
            standing.lacking_change[name] = proof.OUTDATED
        if sample.version and not record.version and not why_lost:  # the first sample after the run
            record.version = sample.version
            record.version_at = self.clock.wall()
            record.kubelet = str(proof.oldest_kubelet(sample, record.version_at) or "")
        check_failure, workload_failure = self._failures(record, sample)
        failure = check_failure or workload_failure
        if failure:
            standing.unhealthy[name] = failure
        if not sample.errors:
            record.preexisting_problems = sample.still_known(record.preexisting_problems)
        if record.soaked:
            return
        if why_lost or failure:
            _restart_soak(record)
        else:
            _count_healthy_sample(record, self.clock.wall())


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
