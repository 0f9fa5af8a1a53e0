"""Sample the finished clusters of a rollout: they must still have the change, and stay healthy with it.

The "change" is what the playbook did. A cluster that has lost it, or got an outdated one, is "unproven". One that has
it and is healthy is "sound". "Known" problems existed before the cluster's run.
"""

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
        """Make the next check look again."""
        self._sampled_at.clear()

    def are_sound(self, clusters: Iterable[str]) -> bool:
        """Return whether the finished ones of these clusters still have the change, and are healthy."""
        records = self.record.clusters
        now = self.clock.now()
        finished = [name for name in clusters if records[name].finished]
        # A cluster that has soaked only matters while others still have to get the change.
        watched = [name for name in finished if self._has_unfinished_clusters() or not records[name].soaked]
        stale = [
            name for name in watched if name not in self._sampled_at or now - self._sampled_at[name] > MAX_SAMPLE_AGE_S
        ]
        for name, sample in run_all(stale, self._confirmed_sample).items():
            self._sampled_at[name] = self.clock.now()
            self._evaluate(name, sample)
        return not any(name in self.standing.unhealthy or name in self.standing.unproven for name in watched)

    def is_proven(self, stage: FleetStage) -> bool:
        """Return whether all clusters of the stage are finished and sound, and have soaked."""
        is_sound = self.are_sound(stage.clusters)
        records = {name: self.record.clusters[name] for name in stage.clusters}
        if not all(record.finished for record in records.values()):
            return False
        for name, record in records.items():
            self.standing.waiting.pop(name, None)
            if record.healthy_since is not None and not has_soaked(record, stage):
                end = datetime.fromtimestamp(record.healthy_since + stage.soak_s, UTC)
                self.standing.waiting[name] = f"soaks until {end:%a %Y-%m-%d %H:%M} UTC"
        return is_sound and all(has_soaked(record, stage) for record in records.values())

    def _has_unfinished_clusters(self) -> bool:
        return not all(self.record.clusters[name].finished for name in self.rollout.clusters)

    def _failures(self, record: ClusterRecord, sample: HealthSample) -> tuple[str, str]:
        """Return what is wrong with the nodes and checks, and with the workloads."""
        accepted = accepted_subjects(record.accepted, UNHEALTHY)
        ignores_known = record.ignores_known or not self._has_unfinished_clusters()
        workloads = sample.regressions(record.baseline, accepted)
        # The baseline may have been too large to share with this machine, or this user may not read workloads.
        can_compare = bool(record.baseline and sample.health)
        if record.has_baseline and not can_compare:
            workloads = [f"its workloads cannot be compared here; call the rollout as {record.started_by}"]
        return sample.failure(record.known, accepted, ignores_known=ignores_known), names(workloads, MAX_PROBLEMS)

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

    def _evaluate(self, name: str, sample: HealthSample) -> None:
        record = self.record.clusters[name]
        cluster = self.rollout.clusters[name]
        standing = self.standing
        standing.unhealthy.pop(name, None)
        standing.unproven.pop(name, None)
        if sample.identity and sample.identity != record.identity:
            standing.unhealthy[name] = "its context leads to another cluster than the one that was changed"
            return
        if why_lost := record.lost or proof.why_version_lost(cluster, record, sample):
            standing.unproven[name] = why_lost
            record.soaked = False
        elif record.change != cluster.change and self._has_unfinished_clusters():
            standing.unproven[name] = proof.OUTDATED
        if sample.version and not record.version and not why_lost:  # the first sample after the run
            record.version = sample.version
            record.version_at = self.clock.wall()
            record.kubelet = str(proof.oldest_kubelet(sample, record.version_at) or "")
        check_failure, workload_failure = self._failures(record, sample)
        failure = check_failure or workload_failure
        if failure:
            standing.unhealthy[name] = failure
        if not sample.errors:
            record.known = sample.still_known(record.known)
        if not record.soaked:
            _count_sample(record, self.clock.wall(), is_good=not (why_lost or failure))


def _count_sample(record: ClusterRecord, now: float, *, is_good: bool) -> None:
    if not is_good:
        if record.healthy_since is not None:
            record.soak_restarts += 1
        record.healthy_since = None
        record.sampled_at = None
        record.samples = 0
        record.longest_gap_s = 0.0
        return
    if record.healthy_since is None:
        record.healthy_since = now
    record.longest_gap_s = max(record.longest_gap_s, now - (record.sampled_at or record.healthy_since))
    record.sampled_at = now
    record.samples += 1
