"""Bring the record of a rollout's cluster up to date with what its run has done.

The two can differ: the rollout may have been killed, a Job may have continued without it, or an operator may have
undone the run. Before a machine starts a run, it sets `is_claimed` in the record, so that no other machine does.
`run_exists` is only set once the run has an ID.
"""

from __future__ import annotations

from orchestrator.commands.play.rollout.model import ClusterRun, RunState
from orchestrator.commands.play.rollout.round_state import RoundState
from orchestrator.commands.play.rollout.soak import has_soaked
from orchestrator.commands.play.rollout.status import FAILURES
from orchestrator.maintenance.runs.holds.model import OperatorDecision, abandoned_playbook, blocking_decision


class RunReconciler:
    """Combines a cluster's record with what the executor reports about its run, from a journal or a Job."""

    def __init__(self, round_state: RoundState) -> None:
        self._round = round_state

    def reconcile(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        """Update the cluster's record with what the executor has `reported`, and return the state of its run."""
        record = self._round.record(name)
        self._round.status.owned_elsewhere.discard(name)
        if record.finished:
            return self._reconcile_finished_run(name, reported)
        started_elsewhere = record.is_claimed and record.journal_location != self._round.journal_location
        if started_elsewhere:
            return self._reconcile_run_owned_elsewhere(name)
        if reported and reported.state is RunState.FINISHED:
            self.record_result(name, reported)
            return self._reconcile_finished_run(name, reported)
        return self._reconcile_unfinished_run(name, reported)

    def record_result(self, name: str, run: ClusterRun) -> None:
        """Record how the cluster's run has ended."""
        record = self._round.record(name)
        self._record_start_outcome(name, run)
        record.run = run.id or record.run
        record.finished = run.state is RunState.FINISHED
        record.why_refused = "its last start was refused" if run.state is RunState.REFUSED else ""
        record.state = run.state.value
        record.why = ""

    def _reconcile_run_owned_elsewhere(self, name: str) -> ClusterRun:
        """Wait for a run whose journal is on another machine. Only the shared record says how it is going."""
        record = self._round.record(name)
        self._round.status.owned_elsewhere.add(name)
        self._round.status.waiting[name] = f"{record.started_by} has its journal; if that is gone: --retry {name}"
        state = RunState.FAILED if record.state in FAILURES else RunState.RUNNING
        return ClusterRun(state, record.run, record.why)

    def _reconcile_finished_run(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        """Record whether the run's change has been reverted since. The run counts as finished either way."""
        record = self._round.record(name)
        why_undone = "its run was undone" if reported and reported.undone else ""
        record.why_reverted = record.why_reverted or self._round.shared.why_reverted(name) or why_undone
        return ClusterRun(RunState.FINISHED, record.run)

    def _reconcile_unfinished_run(self, name: str, reported: ClusterRun | None) -> ClusterRun:
        record = self._round.record(name)
        if abandonment := self._find_abandonment(name, reported):
            return ClusterRun(RunState.FAILED, id=abandonment.subject, why=f"its run was {abandonment}", undone=True)
        if reported is None and record.state == RunState.FAILED:
            return ClusterRun(RunState.FAILED, record.run, "its Job or its journal no longer exists")
        has_run_since_refusal = reported is not None and reported.state is not RunState.REFUSED
        if record.why_refused and not has_run_since_refusal:
            run = ClusterRun(RunState.REFUSED, record.run, record.why_refused)
        else:
            run = reported or ClusterRun(RunState.PENDING)
        self._record_start_outcome(name, run)
        return run

    def _find_abandonment(self, name: str, reported: ClusterRun | None) -> OperatorDecision | None:
        """Return the decision, stored in the cluster, with which an operator has abandoned or undone its run."""
        record = self._round.record(name)
        in_cluster = self._round.shared.entries_of(name)
        runs_as_job = bool(self._round.rollout.management_context)
        if runs_as_job and reported and reported.state is RunState.REFUSED:
            # A Job refuses to resume an abandoned run, but does not report the run's ID. So search by start time.
            return abandoned_playbook(in_cluster, record.started_at)
        return blocking_decision(in_cluster, reported.id if reported else record.run)

    def _record_start_outcome(self, name: str, run: ClusterRun) -> None:
        """Record whether the attempt to start the cluster was refused, or has created a run."""
        record = self._round.record(name)
        if record.run_exists:
            return
        if run.state is RunState.REFUSED:
            record.is_claimed = False  # no run was created, so any machine may start the cluster
        elif run.id:
            record.run_exists = True
            record.is_claimed = True
            self._end_earlier_soaks(name)

    def _end_earlier_soaks(self, name: str) -> None:
        """Make the completed soaks of the earlier stages final, so that a later sample cannot restart them."""
        for stage in self._round.stages_before(name):
            for other in stage.clusters:
                record = self._round.record(other)
                record.soaked = has_soaked(record, stage)
