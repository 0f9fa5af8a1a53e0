"""Move a rollout forward: resume and start the runs that are due.

A stage is due once all earlier ones are complete: their clusters have finished the playbook, still have its change,
and have stayed healthy for the stage's soak time.

Each cluster's record outlives this process, and is synced with a copy in that cluster. What only this round has found,
such as why a cluster has to wait, is noted in a `RolloutStatus`.
"""

from __future__ import annotations

import threading
from collections.abc import Callable
from dataclasses import replace

from orchestrator.commands.play.rollout import proof
from orchestrator.commands.play.rollout.admission import RunAdmission
from orchestrator.commands.play.rollout.intake import next_attempt
from orchestrator.commands.play.rollout.model import ClusterRun, RunExecutor, RunState
from orchestrator.commands.play.rollout.own_journal import write_progress
from orchestrator.commands.play.rollout.reconcile import RunReconciler
from orchestrator.commands.play.rollout.record import ClusterRecord
from orchestrator.commands.play.rollout.round_state import RoundState
from orchestrator.commands.play.rollout.status import RolloutStatus
from orchestrator.engine.journal import Journal
from orchestrator.engine.parallel import run_all
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.automation.fleet.model import FleetStage
from orchestrator.maintenance.runs.holds.model import HoldState


class StageRunner:
    """One round through the stages. It may be killed at any point: the records and journals say what is left.

    Runs are carried out in parallel. Admitting them and updating the records happens under one mutex.
    """

    def __init__(
        self,
        round_state: RoundState,
        executor: RunExecutor,
        journal: Journal,
        *,
        log: Callable[[str, str], None],
        owner: str,
    ) -> None:
        self._round = round_state
        self._executor = executor
        self._journal = journal
        self._log = log  # shows a line about a cluster
        self._owner = owner
        self._admission = RunAdmission(round_state)
        self._reconciler = RunReconciler(round_state)
        self._mutex = threading.Lock()

    def advance(self) -> RolloutStatus:
        """Run what is due in each stage."""
        status = self._round.status
        self._refresh()
        if status.rollout_hold and status.rollout_hold.state is HoldState.ABANDONED:
            return status
        if not status.rollout_hold:
            for name in self._round.retried:
                self._start_over_if_needed(name)
        # Visit every stage: after an edit of the fleet file, a run that has begun may follow a stage that waits.
        for stage in self._round.rollout.stages:
            self._run_stage(stage)
        if not self._round.stop.soft:
            for stage in self._round.rollout.stages:
                self._round.soak.sample_stage(stage)
            status.finished = all(self._round.soak.is_complete(stage) for stage in self._round.rollout.stages)
        if status.finished:
            for name in self._round.rollout.clusters:
                self._round.record(name).soaked = True
        self._save()
        return status

    def _refresh(self) -> None:
        """Find out what the runs and other operators have done."""
        status = self._round.status
        clusters = self._round.rollout.clusters
        if not all(self._round.record(name).soaked for name in clusters):
            self._round.shared.exchange(clusters)
        self._refresh_hold()
        self._round.soak.forget_samples()
        reported_runs = self._executor.states()
        for name, cluster in clusters.items():
            # An unfinished run that this round has tried keeps the result that it returned.
            if name not in status.executed_this_round or self._round.record(name).finished:
                run_name = proof.with_attempt_and_version(cluster, self._round.record(name)).run_name
                status.runs[name] = self._reconciler.reconcile(name, reported_runs.get(run_name))
        self._save()

    def _refresh_hold(self) -> None:
        hold = self._round.shared.hold()
        self._round.status.rollout_hold = hold if hold and hold.blocks_work else None  # a lifted hold stops nothing

    def _save(self) -> None:
        self._round.file.save()
        write_progress(self._journal, self._round.rollout, self._round.file.record)
        self._round.shared.publish()

    def _start_over_if_needed(self, name: str) -> None:
        """Make a retried cluster pending again if it lacks the change, or its run is owned elsewhere or was undone."""
        status = self._round.status
        if self._admission.lacks_change(name) or name in status.owned_elsewhere or status.runs[name].undone:
            self._round.file.record.clusters[name] = next_attempt(
                self._round.record(name), self._round.rollout.clusters[name]
            )
            for reasons in (status.lacking_change, status.unhealthy, status.waiting):
                reasons.pop(name, None)
            status.owned_elsewhere.discard(name)
            status.runs[name] = ClusterRun(RunState.PENDING)

    def _run_stage(self, stage: FleetStage) -> None:
        status = self._round.status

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
            is_admitted = self._admission.admit(stage, name)
            if not is_admitted:
                return
            is_claimed = self._claim(name)
            if not is_claimed:
                return
            self._note_start(name)
            attempt = self._round.record(name).attempt
        run = self._run(name)
        # Without waiting for the mutex, so that an admission in progress sees a failure.
        self._round.status.runs[name] = run
        with self._mutex:
            if run.state is RunState.RUNNING:  # it continues in a Job, or in another process
                self._round.status.owned_elsewhere.add(name)
            if self._round.record(name).attempt == attempt:  # nobody has started the cluster over meanwhile
                self._reconciler.record_result(name, run)
            self._refresh()

    def _claim(self, name: str) -> bool:
        """Record in the cluster that this machine carries out its run. Return False if it must not after all.

        Admission takes time. Meanwhile, somebody may have claimed this cluster, undone a run, or held the rollout.
        """
        record = self._round.record(name)
        self._claim_locally(record)
        our_claim = (record.journal_location, record.attempt)
        earlier = self._round.clusters_before(name)
        finished_at_admission = [other for other in earlier if self._round.record(other).finished]

        self._round.shared.exchange([name, *earlier])  # stores the claim; updates the records in place
        self._refresh_hold()

        winning_claim = (record.journal_location, record.attempt)
        if winning_claim != our_claim:
            self._round.status.runs[name] = self._reconciler.reconcile(name, reported=None)
            return False
        is_earlier_reverted = any(map(self._is_reverted, finished_at_admission))
        self._block_if_claim_not_stored(name)  # a blocked cluster is no longer admitted
        if is_earlier_reverted or not self._admission.is_still_admitted(name):
            record.is_claimed = record.run_exists  # withdraw the claim, unless a run exists
            return False
        return True

    def _note_start(self, name: str) -> None:
        status = self._round.status
        status.executed_this_round.add(name)
        status.waiting.pop(name, None)
        if status.runs[name].state is RunState.STOPPED:  # no longer a reason to hold up the others
            status.runs[name] = ClusterRun(RunState.RUNNING)
        self._save()

    def _claim_locally(self, record: ClusterRecord) -> None:
        record.is_claimed = True
        record.journal_location = self._round.journal_location
        record.started_by = self._owner
        record.state = record.rollout_state = RunState.RUNNING.value
        record.why = ""
        self._round.file.save()

    def _is_reverted(self, name: str) -> bool:
        """Return whether a cluster that had finished was started over, or has lost the change."""
        return not self._round.record(name).finished or bool(self._round.shared.why_reverted(name))

    def _block_if_claim_not_stored(self, name: str) -> None:
        """Block only a new run. An existing one continues, because it may be what repairs the API."""
        errors = self._round.shared.errors
        if name in errors and not self._round.record(name).run_exists:
            self._round.status.blocked[name] = errors[name]

    def _run(self, name: str) -> ClusterRun:
        record = self._round.record(name)
        errors = []

        def show(line: str) -> None:
            if line.startswith(("error: ", "paused: ")):
                errors.append(line.partition(": ")[2])
            self._log(name, line)

        try:
            cluster = proof.with_attempt_and_version(self._round.rollout.clusters[name], record)
            run = self._executor.run(cluster, record.identity, show, self._round.stop)
        except OrchestratorError as err:
            show(f"error: {err}")
            return ClusterRun(RunState.REFUSED, why=str(err))
        if run.state is not RunState.FINISHED and errors and not run.why:
            return replace(run, why=errors[0])
        return run
