"""Move a rollout forward: resume and start the runs that are due.

A stage is due once all earlier ones are "proven": their clusters have finished the playbook, still have its change,
and have stayed healthy for the stage's soak time.

A cluster's "record" outlives this process, and `shared` syncs it with a copy in the cluster. In it, `started` means
that a start was attempted, `begun` that the run is known to exist, and `attempt` counts how often it was started over.
The "standing" is what this round has found; its `elsewhere` has the clusters whose runs belong to another process.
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
from orchestrator.commands.play.rollout.standing import FAILURES, Standing
from orchestrator.engine import window
from orchestrator.engine.clock import Clock
from orchestrator.engine.journal import Journal
from orchestrator.engine.parallel import run_all
from orchestrator.engine.stopping import Stop
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.fleet.model import FleetStage
from orchestrator.maintenance.holds.model import CLUSTER, HoldState, abandoned_playbook, in_force
from orchestrator.maintenance.verification.facts import with_earlier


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
    home: str  # identifies where this process keeps its journals; see `ClusterRecord.home`
    owner: str
    retried: Collection[str] = ()  # the clusters of `--retry`
    _standing: Standing = field(default_factory=lambda: Standing(runs={}))
    _mutex: threading.Lock = field(default_factory=threading.Lock)

    def advance(self) -> Standing:
        """Run what is due in each stage."""
        standing = self._standing
        self._refresh()
        if standing.hold and standing.hold.state is HoldState.ABANDONED:
            return standing
        if not standing.hold:
            for name in self.retried:
                self._start_over_if_needed(name)
        # Visit every stage: after an edit of the fleet file, a run that has begun may follow a stage that waits.
        for stage in self.rollout.stages:
            self._run_stage(stage)
        if not self.stop.soft:
            # A list, because `is_proven` also samples each stage and updates the standing.
            proven = [self._soak.is_proven(stage) for stage in self.rollout.stages]
            standing.finished = all(proven)
        if standing.finished:
            for name in self.rollout.clusters:
                self._record(name).soaked = True
        self._save()
        return standing

    @cached_property
    def _soak(self) -> SoakWatch:
        return SoakWatch(self.rollout, self.file.record, self._standing, self.sample_health, self.clock)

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
        standing = self._standing
        clusters = self.rollout.clusters
        if not all(self._record(name).soaked for name in clusters):
            self.shared.exchange(clusters)
        self._read_hold()
        self._soak.forget_samples()
        reported_runs = self.executor.states()
        for name, cluster in clusters.items():
            # An unfinished run that this round has tried keeps the result that it returned.
            if name not in standing.tried or self._record(name).finished:
                run_name = proof.for_run(cluster, self._record(name)).run_name
                standing.runs[name] = self._known_run(name, reported_runs.get(run_name))
        self._save()

    def _read_hold(self) -> None:
        hold = self.shared.hold()
        self._standing.hold = hold if hold and hold.stops else None  # a lifted hold stops nothing

    def _known_run(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        """Return the state of a cluster's run, from its records and from what the executor has `reported`."""
        record = self._record(name)
        self._standing.elsewhere.discard(name)
        if record.started and record.home != self.home and not record.finished:
            self._standing.elsewhere.add(name)
            self._standing.waiting[name] = f"{record.started_by} has its journal; if that is gone: --retry {name}"
            return ClusterRun(RunState.FAILED if record.state in FAILURES else RunState.RUNNING, record.run, record.why)
        if reported and reported.state is RunState.FINISHED and not record.finished:
            self._record_result(name, reported)
        if record.finished:
            undone = "its run was undone" if reported and reported.undone else ""
            # `lost` says why the cluster no longer has the change.
            record.lost = record.lost or self.shared.why_reverted(name) or undone
            return ClusterRun(RunState.FINISHED, record.run)
        records = self.shared.seen.get(name, {})
        run_hold = in_force(records, reported.id if reported else record.run)
        if self.rollout.on and reported and reported.state is RunState.REFUSED:  # a Job does not tell the ID of its run
            run_hold = abandoned_playbook(records, record.started_at)
        if run_hold:
            return ClusterRun(RunState.FAILED, id=run_hold.subject, why=f"its run was {run_hold}", undone=True)
        if reported is None and record.state == RunState.FAILED:
            return ClusterRun(RunState.FAILED, record.run, "its Job or its journal no longer exists")
        if record.refused and (reported is None or reported.state is RunState.REFUSED):
            reported = ClusterRun(RunState.REFUSED, record.run, record.refused)
        self._note_beginning(name, reported or ClusterRun(RunState.PENDING))
        return reported or ClusterRun(RunState.PENDING)

    def _note_beginning(self, name: str, run: ClusterRun) -> None:
        """End the soak of the earlier stages once a cluster really has a run. A refused start changes nothing."""
        record = self._record(name)
        if record.begun:
            return
        was_refused = run.state is RunState.REFUSED
        record.begun = bool(run.id) and not was_refused
        record.started = record.begun or (record.started and not was_refused)
        if not record.begun:
            return
        for stage in self._stages_before(name):
            for earlier in map(self._record, stage.clusters):
                earlier.soaked = has_soaked(earlier, stage)

    def _record_result(self, name: str, run: ClusterRun) -> None:
        record = self._record(name)
        self._note_beginning(name, run)
        record.run = run.id or record.run
        record.finished = run.state is RunState.FINISHED
        record.refused = "its last start was refused" if run.state is RunState.REFUSED else ""
        record.state = run.state.value
        record.why = ""

    def _start_over_if_needed(self, name: str) -> None:
        """Make a cluster pending again, if it lacks the change and has no run that could be resumed."""
        standing = self._standing
        # Both checks are only called to update `standing.unproven`.
        self._soak.are_sound([name])
        if self._record(name).begun and not self._record(name).finished:
            self._is_still_proven(name)
        if name in standing.unproven or name in standing.elsewhere or standing.runs[name].undone:
            self.file.record.clusters[name] = next_attempt(self._record(name), self.rollout.clusters[name])
            for reasons in (standing.unproven, standing.unhealthy, standing.waiting):
                reasons.pop(name, None)
            standing.elsewhere.discard(name)
            standing.runs[name] = ClusterRun(RunState.PENDING)

    # ---- which runs may start -----------------------------------------------------------------------------------

    def _run_stage(self, stage: FleetStage) -> None:
        standing = self._standing

        def run_if_allowed(name: str) -> None:
            with self._mutex:
                may_run = self._may_resume(name) or self._may_start(stage, name)
                if not may_run or not self._claim(name):
                    return
                attempt = self._record(name).attempt
            run = standing.runs[name] = self._run(name)
            with self._mutex:
                if run.state is RunState.RUNNING:  # it continues in a Job, or in another process
                    standing.elsewhere.add(name)
                if self._record(name).attempt == attempt:  # nobody has started the cluster over meanwhile
                    self._record_result(name, run)
                self._refresh()

        # Again after each round: meanwhile, a window may have opened, or a failure may have been resolved.
        while True:
            tried_before = len(standing.tried)
            untried = [name for name in stage.clusters if name not in standing.tried]
            # Existing runs go before pending ones.
            untried.sort(key=lambda name: standing.runs[name].state is RunState.PENDING)
            run_all(untried, run_if_allowed, at_once=stage.parallel)
            if len(standing.tried) == tried_before:
                return

    def _may_resume(self, name: str) -> bool:
        """Return whether an interrupted run continues. It skips the queue, as a node may be out of service."""
        standing = self._standing
        run = self._standing.runs[name]
        if self._is_held(name) or name in standing.elsewhere or run.undone:
            return False
        if run.state is RunState.STOPPED or (run.state is RunState.FAILED and name in self.retried):
            return self._is_still_proven(name)
        return run.state is RunState.RUNNING

    def _is_still_proven(self, name: str) -> bool:
        """Return whether the earlier stages still have the change of a run that has begun. A run keeps its playbook."""
        standing = self._standing
        for stage in self._stages_before(name):
            self._soak.are_sound(stage.clusters)  # updates `standing.unhealthy`
            for other in stage.clusters:
                record = self._record(other)
                if not record.finished and record.attempt == 0:  # it was added to the fleet file later
                    continue
                if not has_soaked(record, stage) or other in standing.unhealthy:
                    standing.waiting[name] = f"waits for {other}"
                    return False
                # A "proof" is the playbook and the version that a cluster received.
                proof_at_start = self._record(name).proven_by.get(other, record.proof)
                if proof_at_start != record.proof:
                    standing.unproven[name] = f"its run has another playbook or version than {other} has now"
                    return False
        return self._are_earlier_records_readable(name)

    def _are_earlier_records_readable(self, name: str) -> bool:
        """Return whether the earlier stages could be asked for undos and holds."""
        for other in self._clusters_before(name):
            if error := self.shared.errors.get(other):
                self._standing.blocked[name] = f"cannot read the records in {other}: {error}"
                return False
        return True

    def _may_start(self, stage: FleetStage, name: str) -> bool:
        """Return whether the cluster's run may start now. Note in the standing what it waits for."""
        standing = self._standing
        record = self._record(name)
        cluster = self.rollout.clusters[name]
        if standing.runs[name].state not in (RunState.PENDING, RunState.PAUSED, RunState.REFUSED):
            return False
        standing.waiting.pop(name, None)
        standing.blocked.pop(name, None)
        if self._is_held(name) or self._is_blocked_by_other_run(stage, name) or not self._is_due(stage, name):
            return False
        if stage.approval and not record.approved_by:
            standing.waiting[name] = "waits for approval"
            standing.to_approve = stage.name
        elif closed := self._why_window_closed(cluster):
            standing.waiting[name] = closed
        elif not record.begun and (why := self._prepare_start(stage, name)):
            standing.blocked[name] = why
        elif chooser := proof.peer_choosing_patch(
            cluster, record, {peer: self._record(peer) for peer in stage.clusters}
        ):
            standing.waiting[name] = f"waits for {chooser}, to get the same patch release"
        else:
            return not self._is_blocked_by_other_run(stage, name)  # again: one may have failed during the samples
        return False

    def _is_held(self, name: str) -> bool:
        """Return whether an operator keeps the cluster from starting."""
        if hold := in_force(self.shared.seen.get(name, {}), CLUSTER):
            if not self._record(name).finished:
                self._standing.waiting[name] = f"its maintenance was {hold}"
                self._standing.held.add(name)
            return True
        return self.stop.soft or self._standing.hold is not None

    def _is_blocked_by_other_run(self, stage: FleetStage, name: str) -> bool:
        """Return whether the run of another cluster keeps this one from starting."""
        standing = self._standing
        runs = self._standing.runs
        # A cluster that starts over must not wait for the later stages, which are waiting for it.
        starts_over = self._record(name).attempt > 0
        others = set(stage.clusters if starts_over else runs)
        if standing.elsewhere & others or any(runs[other].state is RunState.FAILED for other in others):
            return True
        # `standing.failed` includes refused and stopped runs, which only block new runs in their own stage.
        return runs[name].state is RunState.PENDING and any(other in stage.clusters for other in standing.failed)

    def _is_due(self, stage: FleetStage, name: str) -> bool:
        """Return whether the earlier stages are proven, and the finished clusters of this one are still healthy."""
        earlier = self._stages_before(name)
        if not all(map(self._soak.is_proven, earlier)) or not self._soak.are_sound(stage.clusters):
            return False
        return self._is_still_proven(name) if self._record(name).begun else self._are_earlier_records_readable(name)

    def _why_window_closed(self, cluster: RolloutCluster) -> str:
        if not cluster.window:
            return ""
        hours = window.parse(cluster.window)
        now = self.clock.wall()
        is_open = hours.closes_at(now) is not None
        if is_open:
            return ""
        return f"its window opens on {hours.moment(hours.opens_at(now)):%a %Y-%m-%d %H:%M %Z}"

    def _prepare_start(self, stage: FleetStage, name: str) -> str:
        """Record the cluster's baseline, and what it is to get. Return why it must not get that, or ""."""
        record = self._record(name)
        cluster = self.rollout.clusters[name]
        clusters = self.rollout.clusters
        earlier = [(clusters[other], self._record(other)) for other in self._clusters_before(name)]
        peers = [(clusters[peer], self._record(peer)) for peer in stage.clusters if self._record(peer).finished]
        if why := proof.why_variable_unproven(cluster, record, earlier, self.rollout.key):
            return why
        sample = self.sample_health(cluster)
        if not sample.identity:  # the cluster could not be read
            return sample.errors[0]
        if why := proof.why_version_unproven(cluster, record, sample.version, earlier):
            return why
        exact = proof.proven_version(cluster, sample.version, earlier)
        if exact is None:
            exact = proof.proven_version(cluster, sample.version, peers)
        record.target = str(exact).removeprefix("v") if exact else proof.requested_version(cluster)
        record.change = cluster.change
        record.proven_by = {other.name: other_record.proof for other, other_record in earlier}
        record.started_at = self.clock.wall()
        self._record_baseline(name, sample)
        return ""

    def _record_baseline(self, name: str, sample: HealthSample) -> None:
        """Record the cluster's health before its run, for comparison during the soak."""
        record = self._record(name)
        if record.attempt == 0:  # otherwise, what the first attempt broke still counts
            record.known = sample.keys_before_run()
            record.baseline = self.shared.unrepaired_baseline(name)
        if sample.health:
            health = with_earlier(sample.health, record.baseline) if record.baseline else sample.health
            record.baseline = msgspec.structs.replace(health, restarts={})
        record.has_baseline = sample.health is not None

    def _claim(self, name: str) -> bool:
        """Record in the cluster that this machine carries out its run. Return False if it must not after all."""
        standing = self._standing
        record = self._record(name)
        attempt = record.attempt
        record.started = True
        record.home = self.home
        record.started_by = self.owner
        record.state = record.rollout_state = RunState.RUNNING.value
        record.why = ""
        self.file.save()
        # During the health samples, somebody may have held the rollout, undone a run, or claimed this cluster.
        earlier = self._clusters_before(name)
        proving = [other for other in earlier if self._record(other).finished]
        self.shared.exchange([name, *earlier])  # updates the records in place
        self._read_hold()
        is_proof_lost = any(not self._record(other).finished or self.shared.why_reverted(other) for other in proving)
        is_claimed_elsewhere = (record.home, record.attempt) != (self.home, attempt)
        if is_claimed_elsewhere:
            standing.runs[name] = self._known_run(name, reported=None)
            return False
        if name in self.shared.errors and not record.begun:  # a run that has begun may be what repairs the API
            standing.blocked[name] = self.shared.errors[name]
        if (
            is_proof_lost
            or not self._are_earlier_records_readable(name)
            or name in standing.blocked
            or self._is_held(name)
        ):
            record.started = record.begun  # withdraw the claim, unless a run exists
            return False
        standing.tried.add(name)
        standing.waiting.pop(name, None)
        if standing.runs[name].state is RunState.STOPPED:  # no longer a reason to hold up the others
            standing.runs[name] = ClusterRun(RunState.RUNNING)
        self._save()
        return True

    def _run(self, name: str) -> ClusterRun:
        record = self._record(name)
        errors = []

        def show(line: str) -> None:
            if line.startswith(("error: ", "paused: ")):
                errors.append(line.partition(": ")[2])
            self.log(name, line)

        try:
            run = self.executor.run(
                proof.for_run(self.rollout.clusters[name], record), record.identity, show, self.stop
            )
        except OrchestratorError as err:
            show(f"error: {err}")
            return ClusterRun(RunState.REFUSED, why=str(err))
        if run.state is not RunState.FINISHED and errors and not run.why:
            return replace(run, why=errors[0])
        return run
