"""Decide whether the run of a rollout's cluster may start or continue now, and what a new run is to install.

A rollout runs a playbook on the clusters of a fleet, stage by stage. A cluster may only get the playbook and the
version that the earlier stages have run, and after which they have stayed healthy for a while (the soak).

State is kept in three places:

- A cluster's *record* has its progress in the rollout, and is kept between calls.
- The *shared records* are stored in the clusters. They show holds and undos from other machines.
- The *status* only describes the current round of checks and runs.
"""

from __future__ import annotations

from dataclasses import dataclass

import msgspec

from orchestrator.commands.play.rollout import proof
from orchestrator.commands.play.rollout.health import HealthSample
from orchestrator.commands.play.rollout.model import RolloutCluster, RunState
from orchestrator.commands.play.rollout.round_state import RoundState
from orchestrator.commands.play.rollout.soak import has_soaked
from orchestrator.engine import window
from orchestrator.maintenance.automation.fleet.model import FleetStage
from orchestrator.maintenance.health.verification.expectations import merge_baselines
from orchestrator.maintenance.runs.holds.model import CLUSTER, OperatorDecision, blocking_decision

#: Runs in these states need complete earlier stages, approval and an open window, even if they have begun before.
_STARTABLE = (RunState.PENDING, RunState.PAUSED, RunState.REFUSED)


@dataclass(frozen=True, slots=True)
class _StartObstacle:
    """Why a cluster's run must not start or continue now."""

    why_waiting: str = ""
    why_blocked: str = ""
    why_outdated: str = ""  # the run has to be started over
    stage_to_approve: str = ""


#: An obstacle that needs no message of its own, such as a hold, a failed run or an unfinished soak.
_SHOWN_ELSEWHERE = _StartObstacle()


class RunAdmission:
    """Checks a cluster before its run, and notes the first obstacle in the round's status."""

    def __init__(self, round_state: RoundState) -> None:
        self._round = round_state

    def admit(self, stage: FleetStage, name: str) -> bool:
        """Return whether to start, resume or attach to the cluster's run. For a new run, also prepare its record."""
        status = self._round.status
        is_startable = status.runs[name].state in _STARTABLE
        # Forget the obstacles of the previous pass.
        status.blocked.pop(name, None)
        if is_startable:
            status.waiting.pop(name, None)
        self._note_cluster_hold(name)
        if self._is_stopped_by_operator(name):
            return False
        if is_startable:
            obstacle = self._obstacle_to_start(stage, name)
            if obstacle is None:
                obstacle = self._prepare_start(stage, name)
        else:
            obstacle = self._obstacle_to_resume(name)
        if obstacle:
            self._note(name, obstacle)
        return obstacle is None

    def is_still_admitted(self, name: str) -> bool:
        """Repeat the checks that rereading the shared records can change: read errors and holds."""
        if obstacle := self._obstacle_in_shared_records(name):
            self._note(name, obstacle)
        if name in self._round.status.blocked:
            return False
        self._note_cluster_hold(name)
        return not self._is_stopped_by_operator(name)

    def lacks_change(self, name: str) -> bool:
        """Sample the cluster, and return whether its finished run was reverted, or its run is outdated."""
        self._round.soak.take_samples([name])  # notes a reverted run in `status.lacking_change`
        record = self._round.record(name)
        is_in_progress = record.run_exists and not record.finished
        if is_in_progress and (obstacle := self._obstacle_since_start(name)):
            self._note(name, obstacle)
        return name in self._round.status.lacking_change

    def _note(self, name: str, obstacle: _StartObstacle) -> None:
        status = self._round.status
        if obstacle.why_waiting:
            status.waiting[name] = obstacle.why_waiting
        if obstacle.why_blocked:
            status.blocked[name] = obstacle.why_blocked
        if obstacle.why_outdated:
            status.lacking_change[name] = obstacle.why_outdated
        if obstacle.stage_to_approve:
            status.to_approve = obstacle.stage_to_approve

    def _obstacle_to_start(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        return (
            self._obstacle_in_other_runs(stage, name)
            or self._obstacle_in_stages(stage, name)
            or self._approval_obstacle(stage, name)
            or self._window_obstacle(self._round.rollout.clusters[name])
        )

    def _obstacle_to_resume(self, name: str) -> _StartObstacle | None:
        """Check a run that has begun. It needs no approval or open window, because a node may be out of service."""
        run = self._round.status.runs[name]
        if name in self._round.status.owned_elsewhere or run.undone:
            return _SHOWN_ELSEWHERE
        if run.state is RunState.RUNNING:  # attach to it
            return None
        is_retried = run.state is RunState.FAILED and name in self._round.retried
        if run.state is RunState.STOPPED or is_retried:
            return self._obstacle_since_start(name)
        return _SHOWN_ELSEWHERE  # it has finished or failed

    # ---- other clusters -----------------------------------------------------------------------------------------

    def _obstacle_in_other_runs(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        """Check whether the run of another cluster keeps this one from starting."""
        status = self._round.status
        # A cluster that starts over must not wait for the later stages, which are waiting for it.
        starts_over = self._round.record(name).attempt > 0
        possible_blockers = stage.clusters if starts_over else self._round.rollout.clusters
        for other in possible_blockers:
            if other in status.owned_elsewhere or status.runs[other].state is RunState.FAILED:
                return _SHOWN_ELSEWHERE
        # Refused and stopped runs only block new runs in their own stage.
        is_new_run = status.runs[name].state is RunState.PENDING
        if is_new_run and any(other in stage.clusters for other in status.unsuccessful):
            return _SHOWN_ELSEWHERE
        return None

    def _obstacle_in_stages(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        """Sample the earlier stages, and the finished clusters of this one."""
        soak = self._round.soak
        for earlier in self._round.stages_before(name):
            soak.sample_stage(earlier)
            if not soak.is_complete(earlier):
                return _SHOWN_ELSEWHERE
        soak.take_samples(stage.clusters)
        if soak.has_problems(stage):
            return _SHOWN_ELSEWHERE
        if self._round.record(name).run_exists:  # it was paused, or its resume was refused
            return self._obstacle_since_start(name)
        return self._obstacle_in_shared_records(name)

    def _obstacle_since_start(self, name: str) -> _StartObstacle | None:
        """Check that the clusters before an existing run are still healthy, and as they were when it started.

        A run cannot switch to another playbook or version, so it is outdated once an earlier cluster has.
        """
        for stage in self._round.stages_before(name):
            self._round.soak.take_samples(stage.clusters)
            for other in stage.clusters:
                earlier_record = self._round.record(other)
                # When this run started, all earlier clusters had finished. Starting one over raises its attempt.
                was_added_later = not earlier_record.finished and earlier_record.attempt == 0
                if was_added_later:
                    continue
                if not has_soaked(earlier_record, stage) or other in self._round.status.unhealthy:
                    return _StartObstacle(why_waiting=f"waits for {other}")
                received_at_start = self._round.record(name).earlier_stages_at_start.get(other)
                if received_at_start is not None and received_at_start != earlier_record.playbook_and_version:
                    return _StartObstacle(why_outdated=f"its run has another playbook or version than {other} has now")
        return self._obstacle_in_shared_records(name)

    def _obstacle_in_shared_records(self, name: str) -> _StartObstacle | None:
        """Check that an undo or a hold in the earlier stages cannot go unnoticed."""
        for other in self._round.clusters_before(name):
            if error := self._round.shared.errors.get(other):
                return _StartObstacle(why_blocked=f"cannot read the records in {other}: {error}")
        return None

    # ---- approval, window and holds -----------------------------------------------------------------------------

    def _approval_obstacle(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        if stage.approval and not self._round.record(name).approved_by:
            return _StartObstacle(why_waiting="waits for approval", stage_to_approve=stage.name)
        return None

    def _window_obstacle(self, cluster: RolloutCluster) -> _StartObstacle | None:
        if not cluster.window:
            return None
        hours = window.parse(cluster.window)
        now = self._round.clock.wall()
        is_open = hours.closes_at(now) is not None
        if is_open:
            return None
        opens = hours.to_datetime(hours.opens_at(now))
        return _StartObstacle(why_waiting=f"its window opens on {opens:%a %Y-%m-%d %H:%M %Z}")

    def _cluster_hold(self, name: str) -> OperatorDecision | None:
        return blocking_decision(self._round.shared.entries_of(name), CLUSTER)

    def _note_cluster_hold(self, name: str) -> None:
        hold = self._cluster_hold(name)
        if hold and not self._round.record(name).finished:
            self._round.status.waiting[name] = f"its maintenance was {hold}"
            self._round.status.held_clusters.add(name)

    def _is_stopped_by_operator(self, name: str) -> bool:
        """Return whether the cluster or the rollout is on hold, or this process was asked to stop."""
        return bool(self._cluster_hold(name)) or self._round.stop.soft or self._round.status.rollout_hold is not None

    # ---- what a new run gets ------------------------------------------------------------------------------------

    def _prepare_start(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        """Fill in the record of a new run, and then make the checks that have to come last."""
        if not self._round.record(name).run_exists:
            obstacle = self._prepare_new_run(stage, name)
            if obstacle:
                return obstacle
        # Check the other runs again: one may have failed while the clusters were sampled.
        return self._patch_release_obstacle(stage, name) or self._obstacle_in_other_runs(stage, name)

    def _patch_release_obstacle(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        """Check whether another cluster of this stage (a peer) is still choosing the patch release."""
        record = self._round.record(name)
        peers = {peer: self._round.record(peer) for peer in stage.clusters}
        if chooser := proof.peer_choosing_patch(self._round.rollout.clusters[name], record, peers):
            return _StartObstacle(why_waiting=f"waits for {chooser}, to get the same patch release")
        return None

    def _prepare_new_run(self, stage: FleetStage, name: str) -> _StartObstacle | None:
        """Store the baseline, playbook and target version, unless the cluster is unreadable or the change untried."""
        record = self._round.record(name)
        cluster = self._round.rollout.clusters[name]
        earlier = [self._finished_cluster(other) for other in self._round.clusters_before(name)]
        if why := proof.why_variable_unproven(cluster, record, earlier, self._round.rollout.key):
            return _StartObstacle(why_blocked=why)
        sample = self._round.sample_health(cluster, None)
        if not sample.identity:  # the cluster could not be read
            return _StartObstacle(why_blocked=sample.errors[0])
        if why := proof.why_version_unproven(cluster, record, sample.version, earlier):
            return _StartObstacle(why_blocked=why)
        peers = [self._finished_cluster(peer) for peer in stage.clusters if self._round.record(peer).finished]
        record.target_version = proof.target_version(cluster, sample.version, earlier, peers)
        record.steps_digest = cluster.steps_digest
        record.earlier_stages_at_start = {other.cluster.name: other.record.playbook_and_version for other in earlier}
        record.started_at = self._round.clock.wall()
        self._store_baseline(name, sample)
        return None

    def _finished_cluster(self, name: str) -> proof.FinishedCluster:
        return proof.FinishedCluster(self._round.rollout.clusters[name], self._round.record(name))

    def _store_baseline(self, name: str, sample: HealthSample) -> None:
        """Record the cluster's health before its run, for comparison during the soak.

        What an unfinished rollout or an earlier attempt broke must still count, so their baseline is inherited.
        """
        record = self._round.record(name)
        if record.attempt == 0:
            record.preexisting_problems = sample.keys_before_run()
            inherited = self._round.shared.unrepaired_baseline(name)
        else:
            inherited = record.baseline
        if sample.health:
            combined = merge_baselines(sample.health, inherited) if inherited else sample.health
            record.baseline = msgspec.structs.replace(combined, restarts={})  # the soak ignores restart counts
        else:
            record.baseline = inherited
        record.has_baseline = sample.health is not None
