"""Move a rollout forward: resume and start the runs that are due.

A stage is due once all earlier ones are complete: their clusters have finished the playbook, still have its change,
and have stayed healthy for the stage's soak time.

Each cluster's record outlives this process, and is synced with a copy in that cluster. What only this round has found,
such as why a cluster has to wait, is noted in a `RolloutStatus`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from functools import cached_property
from itertools import takewhile

import msgspec

from orchestrator.commands.play.rollout import proof
from orchestrator.commands.play.rollout.health import HealthSample
from orchestrator.commands.play.rollout.intake import next_attempt
from orchestrator.commands.play.rollout.model import ClusterRun, FleetRollout, RolloutCluster, RunExecutor, RunState
from orchestrator.commands.play.rollout.own_journal import write_progress
from orchestrator.commands.play.rollout.record import ClusterRecord, RecordFile
from orchestrator.commands.play.rollout.sharing import SharedRecords
from orchestrator.commands.play.rollout.soak import SoakWatch, has_soaked
from orchestrator.commands.play.rollout.status import FAILURES, RolloutStatus
from orchestrator.engine import window
from orchestrator.engine.clock import Clock
from orchestrator.engine.journal import Journal
from orchestrator.engine.parallel import run_all
from orchestrator.engine.stopping import Stop
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.fleet.model import FleetStage
from orchestrator.maintenance.holds.model import (
    CLUSTER,
    HoldState,
    OperatorDecision,
    abandoned_playbook,
    blocking_decision,
)
from orchestrator.maintenance.verification.facts import merge_baselines


@dataclass(kw_only=True)
class StageRunner:
    """One round through the stages. It may be killed at any point: the records and journals say what is left.

    Runs are carried out in parallel. Everything else happens under one mutex.
    """

    rollout: FleetRollout
    executor: RunExecutor
    file: RecordFile
    shared: SharedRecords
    journal: Journal
    sample_health: Callable[[RolloutCluster], HealthSample]
    clock: Clock
    stop: Stop
    log: Callable[[str, str], None]  # shows a line about a cluster
    journal_location: str  # identifies where this process keeps its journals
    owner: str
    retried: Collection[str] = ()  # the clusters of `--retry`
    _status: RolloutStatus = field(default_factory=lambda: RolloutStatus(runs={}))
    _mutex: threading.Lock = field(default_factory=threading.Lock)

    def advance(self) -> RolloutStatus:
        """Run what is due in each stage."""
        status = self._status
        self._refresh()
        if status.rollout_hold and status.rollout_hold.state is HoldState.ABANDONED:
            return status
        if not status.rollout_hold:
            for name in self.retried:
                self._start_over_if_needed(name)
        # Visit every stage: after an edit of the fleet file, a run that has begun may follow a stage that waits.
        for stage in self.rollout.stages:
            self._run_stage(stage)
        if not self.stop.soft:
            for stage in self.rollout.stages:
                self._soak.sample_stage(stage)
            status.finished = all(self._soak.is_complete(stage) for stage in self.rollout.stages)
        if status.finished:
            for name in self.rollout.clusters:
                self._record(name).soaked = True
        self._save()
        return status

    @cached_property
    def _soak(self) -> SoakWatch:
        return SoakWatch(self.rollout, self.file.record, self._status, self.sample_health, self.clock)

    def _record(self, name: str) -> ClusterRecord:
        return self.file.record.clusters[name]

    def _stages_before(self, name: str) -> list[FleetStage]:
        return list(takewhile(lambda stage: name not in stage.clusters, self.rollout.stages))

    def _clusters_before(self, name: str) -> list[str]:
        return [other for stage in self._stages_before(name) for other in stage.clusters]

    def _save(self) -> None:
        self.file.save()
        write_progress(self.journal, self.rollout, self.file.record)
        self.shared.publish()

    # ---- what has happened so far -------------------------------------------------------------------------------

    def _refresh(self) -> None:
        """Find out what the runs and other operators have done."""
        status = self._status
        clusters = self.rollout.clusters
        if not all(self._record(name).soaked for name in clusters):
            self.shared.exchange(clusters)
        self._refresh_hold()
        self._soak.forget_samples()
        reported_runs = self.executor.states()
        for name, cluster in clusters.items():
            # An unfinished run that this round has tried keeps the result that it returned.
            if name not in status.executed_this_round or self._record(name).finished:
                run_name = proof.with_attempt_and_version(cluster, self._record(name)).run_name
                status.runs[name] = self._reconcile_run(name, reported_runs.get(run_name))
        self._save()

    def _refresh_hold(self) -> None:
        hold = self.shared.hold()
        self._status.rollout_hold = hold if hold and hold.blocks_work else None  # a lifted hold stops nothing

    def _reconcile_run(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        """Update the cluster's record with what the executor has `reported`, and return the state of its run."""
        record = self._record(name)
        self._status.owned_elsewhere.discard(name)
        started_elsewhere = record.start_attempted and record.journal_location != self.journal_location
        if started_elsewhere and not record.finished:
            return self._reconcile_run_owned_elsewhere(name)
        if reported and reported.state is RunState.FINISHED and not record.finished:
            self._record_result(name, reported)
        if record.finished:
            return self._reconcile_finished_run(name, reported)
        return self._reconcile_unfinished_run(name, reported)

    def _reconcile_run_owned_elsewhere(self, name: str) -> ClusterRun:
        """Wait for a run whose journal is on another machine. Only the shared record says how it is going."""
        record = self._record(name)
        self._status.owned_elsewhere.add(name)
        self._status.waiting[name] = f"{record.started_by} has its journal; if that is gone: --retry {name}"
        state = RunState.FAILED if record.state in FAILURES else RunState.RUNNING
        return ClusterRun(state, record.run, record.why)

    def _reconcile_finished_run(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        """Record whether the run's change has been reverted since. The run counts as finished either way."""
        record = self._record(name)
        why_undone = "its run was undone" if reported and reported.undone else ""
        record.why_reverted = record.why_reverted or self.shared.why_reverted(name) or why_undone
        return ClusterRun(RunState.FINISHED, record.run)

    def _reconcile_unfinished_run(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        record = self._record(name)
        if abandonment := self._find_abandonment(name, reported):
            return ClusterRun(RunState.FAILED, id=abandonment.subject, why=f"its run was {abandonment}", undone=True)
        if reported is None and record.state == RunState.FAILED:
            return ClusterRun(RunState.FAILED, record.run, "its Job or its journal no longer exists")
        if record.why_refused and (reported is None or reported.state is RunState.REFUSED):
            run = ClusterRun(RunState.REFUSED, record.run, record.why_refused)
        else:
            run = reported or ClusterRun(RunState.PENDING)
        self._record_start_outcome(name, run)
        return run

    def _find_abandonment(self, name: str, reported: ClusterRun | None) -> OperatorDecision | None:
        """Return the entry in the cluster that says that an operator has given up its run."""
        record = self._record(name)
        in_cluster = self.shared.seen.get(name, {})
        runs_as_job = bool(self.rollout.management_context)
        if runs_as_job and reported and reported.state is RunState.REFUSED:
            # A Job refuses to resume an abandoned run, but does not report the run's ID. So search by start time.
            return abandoned_playbook(in_cluster, record.started_at)
        return blocking_decision(in_cluster, reported.id if reported else record.run)

    def _record_start_outcome(self, name: str, run: ClusterRun) -> None:
        """Record whether the attempt to start the cluster was refused, or has created a run."""
        record = self._record(name)
        if record.run_exists:
            return
        if run.state is RunState.REFUSED:
            record.start_attempted = False
        elif run.id:
            record.run_exists = True
            record.start_attempted = True
            self._end_earlier_soaks(name)

    def _end_earlier_soaks(self, name: str) -> None:
        """Make the completed soaks of the earlier stages final, so that a later sample cannot restart them."""
        for stage in self._stages_before(name):
            for other in stage.clusters:
                record = self._record(other)
                record.soaked = has_soaked(record, stage)

    def _record_result(self, name: str, run: ClusterRun) -> None:
        record = self._record(name)
        self._record_start_outcome(name, run)
        record.run = run.id or record.run
        record.finished = run.state is RunState.FINISHED
        record.why_refused = "its last start was refused" if run.state is RunState.REFUSED else ""
        record.state = run.state.value
        record.why = ""

    def _start_over_if_needed(self, name: str) -> None:
        """Make a retried cluster pending again if it lacks the change, or its run is owned elsewhere or was undone."""
        status = self._status
        # Bring `lacking_change` up to date: a finished run by its own sample, an unfinished one by the earlier stages.
        self._soak.take_samples([name])
        if self._record(name).run_exists and not self._record(name).finished:
            self._check_earlier_stages_for_resume(name)
        if name in status.lacking_change or name in status.owned_elsewhere or status.runs[name].undone:
            self.file.record.clusters[name] = next_attempt(self._record(name), self.rollout.clusters[name])
            for reasons in (status.lacking_change, status.unhealthy, status.waiting):
                reasons.pop(name, None)
            status.owned_elsewhere.discard(name)
            status.runs[name] = ClusterRun(RunState.PENDING)

    # ---- which runs may start -----------------------------------------------------------------------------------

    def _run_stage(self, stage: FleetStage) -> None:
        status = self._status

        # Repeat until a pass runs nothing: during a run, a window may open, or a failure may be resolved.
        while True:
            tried_before = len(status.executed_this_round)
            untried = [name for name in stage.clusters if name not in status.executed_this_round]
            # Existing runs go before pending ones.
            untried.sort(key=lambda name: status.runs[name].state is RunState.PENDING)
            run_all(untried, lambda name: self._run_if_allowed(stage, name), at_once=stage.parallel)
            if len(status.executed_this_round) == tried_before:
                return

    def _run_if_allowed(self, stage: FleetStage, name: str) -> None:
        with self._mutex:
            is_admitted = self._admit_resume(name) or self._admit_start(stage, name)
            if not is_admitted or not self._claim(name):
                return
            attempt = self._record(name).attempt
        run = self._run(name)
        self._status.runs[name] = run
        with self._mutex:
            if run.state is RunState.RUNNING:  # it continues in a Job, or in another process
                self._status.owned_elsewhere.add(name)
            if self._record(name).attempt == attempt:  # nobody has started the cluster over meanwhile
                self._record_result(name, run)
            self._refresh()

    def _admit_resume(self, name: str) -> bool:
        """Let an interrupted run continue, or note why not. It skips the queue, as a node may be out of service."""
        run = self._status.runs[name]
        self._note_cluster_hold(name)
        if self._is_stopped_by_operator(name) or name in self._status.owned_elsewhere or run.undone:
            return False
        if run.state is RunState.STOPPED or (run.state is RunState.FAILED and name in self.retried):
            return self._check_earlier_stages_for_resume(name)
        return run.state is RunState.RUNNING

    def _check_earlier_stages_for_resume(self, name: str) -> bool:
        """Sample the stages before an existing run. If it must not continue, note why and return False.

        A run keeps its playbook, so they must still have the playbook and the version that they had at its start.
        """
        status = self._status
        for stage in self._stages_before(name):
            self._soak.take_samples(stage.clusters)
            for other in stage.clusters:
                record = self._record(other)
                if not record.finished and record.attempt == 0:  # it was added to the fleet file later
                    continue
                if not has_soaked(record, stage) or other in status.unhealthy:
                    status.waiting[name] = f"waits for {other}"
                    return False
                received_at_start = self._record(name).earlier_stages_at_start.get(other)
                if received_at_start is not None and received_at_start != record.playbook_and_version:
                    status.lacking_change[name] = f"its run has another playbook or version than {other} has now"
                    return False
        if why := self._why_earlier_records_unreadable(name):
            status.blocked[name] = why
            return False
        return True

    def _why_earlier_records_unreadable(self, name: str) -> str:
        """Return why an undo or a hold in the earlier stages would go unnoticed, or ""."""
        for other in self._clusters_before(name):
            if error := self.shared.errors.get(other):
                return f"cannot read the records in {other}: {error}"
        return ""

    def _admit_start(self, stage: FleetStage, name: str) -> bool:
        """Prepare the start of the cluster's run. If it must not start now, note why and return False."""
        status = self._status
        if status.runs[name].state not in (RunState.PENDING, RunState.PAUSED, RunState.REFUSED):
            return False
        status.waiting.pop(name, None)
        status.blocked.pop(name, None)
        self._note_cluster_hold(name)
        if self._is_stopped_by_operator(name) or self._is_blocked_by_other_run(stage, name):
            return False
        if not self._check_earlier_stages_for_start(stage, name):
            return False
        if not self._check_approval_and_window(stage, name):
            return False
        if not self._settle_target(stage, name):
            return False
        return not self._is_blocked_by_other_run(stage, name)  # again: one may have failed during the samples

    def _check_approval_and_window(self, stage: FleetStage, name: str) -> bool:
        """If the cluster has to wait for approval or for its maintenance window, note that and return False."""
        if stage.approval and not self._record(name).approved_by:
            self._status.waiting[name] = "waits for approval"
            self._status.to_approve = stage.name
            return False
        if why_closed := self._why_window_closed(self.rollout.clusters[name]):
            self._status.waiting[name] = why_closed
            return False
        return True

    def _settle_target(self, stage: FleetStage, name: str) -> bool:
        """Decide what the cluster is to get. If that is unproven or depends on a peer, note why and return False."""
        record = self._record(name)
        if not record.run_exists:  # an existing run keeps its target
            problem = self._prepare_new_run(stage, name)
            if problem:
                self._status.blocked[name] = problem
                return False
        peers = {peer: self._record(peer) for peer in stage.clusters}
        if chooser := proof.peer_choosing_patch(self.rollout.clusters[name], record, peers):
            self._status.waiting[name] = f"waits for {chooser}, to get the same patch release"
            return False
        return True

    def _cluster_hold(self, name: str) -> OperatorDecision | None:
        return blocking_decision(self.shared.seen.get(name, {}), CLUSTER)

    def _note_cluster_hold(self, name: str) -> None:
        hold = self._cluster_hold(name)
        if hold and not self._record(name).finished:
            self._status.waiting[name] = f"its maintenance was {hold}"
            self._status.held_clusters.add(name)

    def _is_stopped_by_operator(self, name: str) -> bool:
        """Return whether the cluster or the rollout is on hold, or this process was asked to stop."""
        return bool(self._cluster_hold(name)) or self.stop.soft or self._status.rollout_hold is not None

    def _is_blocked_by_other_run(self, stage: FleetStage, name: str) -> bool:
        """Return whether the run of another cluster keeps this one from starting."""
        status = self._status
        runs = self._status.runs
        # A cluster that starts over must not wait for the later stages, which are waiting for it.
        starts_over = self._record(name).attempt > 0
        relevant_clusters = set(stage.clusters if starts_over else runs)
        if status.owned_elsewhere & relevant_clusters:
            return True
        if any(runs[other].state is RunState.FAILED for other in relevant_clusters):
            return True
        # `status.unsuccessful` includes refused and stopped runs, which only block new runs in their own stage.
        return runs[name].state is RunState.PENDING and any(other in stage.clusters for other in status.unsuccessful)

    def _check_earlier_stages_for_start(self, stage: FleetStage, name: str) -> bool:
        """Sample the earlier stages, and the finished clusters of this one. Return False at the first obstacle."""
        for earlier in self._stages_before(name):
            self._soak.sample_stage(earlier)
            if not self._soak.is_complete(earlier):
                return False
        self._soak.take_samples(stage.clusters)
        if self._soak.has_problems(stage):
            return False
        if self._record(name).run_exists:
            return self._check_earlier_stages_for_resume(name)
        if why := self._why_earlier_records_unreadable(name):
            self._status.blocked[name] = why
            return False
        return True

    def _why_window_closed(self, cluster: RolloutCluster) -> str:
        if not cluster.window:
            return ""
        hours = window.parse(cluster.window)
        now = self.clock.wall()
        is_open = hours.closes_at(now) is not None
        if is_open:
            return ""
        return f"its window opens on {hours.moment(hours.opens_at(now)):%a %Y-%m-%d %H:%M %Z}"

    def _prepare_new_run(self, stage: FleetStage, name: str) -> str:
        """Record the cluster's baseline, and what it is to get. Return why it must not get that, or ""."""
        record = self._record(name)
        cluster = self.rollout.clusters[name]
        earlier = [self._finished_cluster(other) for other in self._clusters_before(name)]
        if why := proof.why_variable_unproven(cluster, record, earlier, self.rollout.key):
            return why
        sample = self.sample_health(cluster)
        if not sample.identity:  # the cluster could not be read
            return sample.errors[0]
        if why := proof.why_version_unproven(cluster, record, sample.version, earlier):
            return why
        peers = [self._finished_cluster(peer) for peer in stage.clusters if self._record(peer).finished]
        record.target_version = proof.target_version(cluster, sample.version, earlier, peers)
        record.steps_digest = cluster.steps_digest
        record.earlier_stages_at_start = {other.cluster.name: other.record.playbook_and_version for other in earlier}
        record.started_at = self.clock.wall()
        self._record_baseline(name, sample)
        return ""

    def _finished_cluster(self, name: str) -> proof.FinishedCluster:
        return proof.FinishedCluster(self.rollout.clusters[name], self._record(name))

    def _record_baseline(self, name: str, sample: HealthSample) -> None:
        """Record the cluster's health before its run, for comparison during the soak."""
        record = self._record(name)
        baseline = record.baseline  # after a start over, what the first attempt broke still counts
        if record.attempt == 0:
            record.preexisting_problems = sample.keys_before_run()
            baseline = self.shared.unrepaired_baseline(name)  # and so does what the previous rollout broke
        if sample.health:
            combined = merge_baselines(sample.health, baseline) if baseline else sample.health
            baseline = msgspec.structs.replace(combined, restarts={})  # the soak does not compare restart counts
        record.baseline = baseline
        record.has_baseline = sample.health is not None

    def _claim(self, name: str) -> bool:
        """Record in the cluster that this machine carries out its run. Return False if it must not after all."""
        status = self._status
        record = self._record(name)
        attempt = record.attempt
        self._write_claim(record)

        # During the health samples, somebody may have held the rollout, undone a run, or claimed this cluster.
        earlier = self._clusters_before(name)
        had_finished = [other for other in earlier if self._record(other).finished]
        self.shared.exchange([name, *earlier])  # updates the records in place
        self._refresh_hold()
        is_earlier_reverted = any(
            not self._record(other).finished or self.shared.why_reverted(other) for other in had_finished
        )
        is_claimed_elsewhere = (record.journal_location, record.attempt) != (self.journal_location, attempt)
        if is_claimed_elsewhere:
            status.runs[name] = self._reconcile_run(name, reported=None)
            return False
        if not self._confirm_claim(name, is_earlier_reverted=is_earlier_reverted):
            record.start_attempted = record.run_exists  # withdraw the claim, unless a run exists
            return False

        status.executed_this_round.add(name)
        status.waiting.pop(name, None)
        if status.runs[name].state is RunState.STOPPED:  # no longer a reason to hold up the others
            status.runs[name] = ClusterRun(RunState.RUNNING)
        self._save()
        return True

    def _write_claim(self, record: ClusterRecord) -> None:
        record.start_attempted = True
        record.journal_location = self.journal_location
        record.started_by = self.owner
        record.state = record.rollout_state = RunState.RUNNING.value
        record.why = ""
        self.file.save()

    def _confirm_claim(self, name: str, *, is_earlier_reverted: bool) -> bool:
        """Return whether the run may go ahead after the exchange of records. Note the errors and holds that stop it."""
        # An existing run continues even if its claim could not be stored: it may be what repairs the API.
        if name in self.shared.errors and not self._record(name).run_exists:
            self._status.blocked[name] = self.shared.errors[name]
        if is_earlier_reverted:
            return False
        if why := self._why_earlier_records_unreadable(name):
            self._status.blocked[name] = why
        if name in self._status.blocked:
            return False
        self._note_cluster_hold(name)
        return not self._is_stopped_by_operator(name)

    def _run(self, name: str) -> ClusterRun:
        record = self._record(name)
        errors = []

        def show(line: str) -> None:
            if line.startswith(("error: ", "paused: ")):
                errors.append(line.partition(": ")[2])
            self.log(name, line)

        try:
            run = self.executor.run(
                proof.with_attempt_and_version(self.rollout.clusters[name], record), record.identity, show, self.stop
            )
        except OrchestratorError as err:
            show(f"error: {err}")
            return ClusterRun(RunState.REFUSED, why=str(err))
        if run.state is not RunState.FINISHED and errors and not run.why:
            return replace(run, why=errors[0])
        return run
