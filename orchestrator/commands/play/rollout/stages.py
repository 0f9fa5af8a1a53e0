"""Move a rollout forward: resume and start the runs that are due, and let finished stages soak."""

from __future__ import annotations

import threading
from collections.abc import Callable, Collection
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from itertools import takewhile

from orchestrator.commands.play.rollout.health import HealthSample
from orchestrator.commands.play.rollout.model import ClusterRun, FleetRollout, RolloutCluster, RunExecutor, RunState
from orchestrator.commands.play.rollout.record import APPROVE, PLAY, SOAK, ClusterRecord, RecordFile, step_id
from orchestrator.engine import window
from orchestrator.engine.clock import Clock
from orchestrator.engine.journal import Journal
from orchestrator.engine.parallel import run_all
from orchestrator.engine.stopping import Stop
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.fleet.model import FleetStage

#: While a run is in one of these states, no other one starts.
FAILURES = (RunState.FAILED, RunState.REFUSED, RunState.STOPPED)
SECOND_LOOK_S = 30.0


@dataclass(slots=True)
class Standing:
    """Where a rollout is, as far as this process has seen."""

    runs: dict[str, ClusterRun]  # by cluster
    unhealthy: dict[str, str] = field(default_factory=dict)  # cluster -> why
    waiting: dict[str, str] = field(default_factory=dict)  # cluster -> for what
    to_approve: str = ""  # the stage that only waits for approval
    finished: bool = False
    tried: set[str] = field(default_factory=set)  # the clusters whose runs were started, resumed or attached to
    elsewhere: set[str] = field(default_factory=set)  # the clusters whose runs another process has resumed

    @property
    def failed(self) -> list[str]:
        """The clusters that keep others from starting."""
        return [name for name, run in self.runs.items() if run.state in FAILURES]


@dataclass(frozen=True, slots=True, kw_only=True)
class StageRunner:
    """Does what is due. It may be killed at any point: the record and the runs' own journals say what is left."""

    rollout: FleetRollout
    executor: RunExecutor
    file: RecordFile
    journal: Journal
    sample_health: Callable[[RolloutCluster], HealthSample]
    clock: Clock
    stop: Stop
    log: Callable[[str, str], None]  # shows a line about a cluster
    _mutex: threading.Lock = field(default_factory=threading.Lock)

    def advance(self, retried: Collection[str] = ()) -> Standing:
        """Go through the stages until one has to wait. Of the failed runs, only those of `retried` are resumed."""
        found = self.executor.states()
        standing = Standing({name: self._known_run(name, found.get(name)) for name in self.rollout.clusters})
        for name, run in standing.runs.items():
            self._note_beginning(name, run)
        self._save()
        # If the fleet file has changed, a run that has begun may come after a stage that has to wait.
        is_due = True
        for stage in self.rollout.stages:
            self._run_stage(stage, standing, retried, is_due=is_due)
            is_due = is_due and all(self._record(name).finished for name in stage.clusters)
            is_due = is_due and self._soak(stage, standing)
        if is_due:
            for name in self.rollout.clusters:
                self._record(name).soaked = True
            self._save()
            standing.finished = True
        return standing

    def _record(self, name: str) -> ClusterRecord:
        return self.file.record.clusters[name]

    def _known_run(self, name: str, found: ClusterRun | None) -> ClusterRun:
        record = self._record(name)
        if found and found.state is RunState.FINISHED and not record.finished:
            self._remember(name, found)
        if record.finished:
            return ClusterRun(RunState.FINISHED, record.run)
        if record.refused and (found is None or found.state is RunState.REFUSED):
            return ClusterRun(RunState.REFUSED, record.run, record.refused)
        return found or ClusterRun()

    # ---- runs ---------------------------------------------------------------------------------------------------

    def _run_stage(self, stage: FleetStage, standing: Standing, retried: Collection[str], *, is_due: bool) -> None:
        """Resume the stage's interrupted runs. If it `is_due`, also start the others."""

        def run_if_allowed(name: str) -> None:
            state = standing.runs[name].state
            # These may have left a node out of service, so nothing holds them up.
            is_interrupted = state in (RunState.RUNNING, RunState.STOPPED) or (
                state is RunState.FAILED and name in retried
            )
            if (is_interrupted and not self.stop.soft) or (is_due and self._may_start(stage, name, standing)):
                standing.tried.add(name)
                standing.runs[name] = self._run(self.rollout.clusters[name], standing)

        # Again after each round: meanwhile, a window may have opened, or a failure may have been resolved.
        while True:
            before = len(standing.tried)
            left = [name for name in stage.clusters if name not in standing.tried]
            left.sort(key=lambda name: standing.runs[name].state is RunState.PENDING)
            run_all(left, run_if_allowed, at_once=stage.parallel)
            if len(standing.tried) == before:
                return

    def _may_start(self, stage: FleetStage, name: str, standing: Standing) -> bool:
        record, cluster = self._record(name), self.rollout.clusters[name]
        standing.waiting.pop(name, None)
        if standing.runs[name].state in (RunState.FINISHED, RunState.FAILED) or self._is_held(stage, name, standing):
            return False
        if stage.approval and not record.approved_by:
            standing.waiting[name], standing.to_approve = "waits for approval", stage.name
        elif closed := self._closed_window(cluster):
            standing.waiting[name] = closed
        elif not record.started:
            sample = self.sample_health(cluster)
            record.known = sample.first_known()
            record.baseline = sample.health
        return name not in standing.waiting and not self._is_held(stage, name, standing)  # the sample takes a while

    def _is_held(self, stage: FleetStage, name: str, standing: Standing) -> bool:
        """Return whether another cluster, or a request to stop, keeps this one from starting."""
        if self.stop.soft or standing.elsewhere or any(run.state is RunState.FAILED for run in standing.runs.values()):
            return True
        return standing.runs[name].state is RunState.PENDING and not set(standing.failed).isdisjoint(stage.clusters)

    def _closed_window(self, cluster: RolloutCluster) -> str:
        if not cluster.window:
            return ""
        hours, now = window.parse(cluster.window), self.clock.wall()
        if hours.closes_at(now) is not None:
            return ""
        return f"its window opens on {hours.moment(hours.opens_at(now)):%a %Y-%m-%d %H:%M %Z}"

    def _run(self, cluster: RolloutCluster, standing: Standing) -> ClusterRun:
        record, errors = self._record(cluster.name), []
        record.started = True
        self._save()
        if standing.runs[cluster.name].state is RunState.STOPPED:  # no longer a reason to hold up the others
            standing.runs[cluster.name] = ClusterRun(RunState.RUNNING)

        def show(line: str) -> None:
            if line.startswith(("error: ", "paused: ")):
                errors.append(line.partition(": ")[2])
            self.log(cluster.name, line)

        try:
            run = self.executor.run(cluster, record.identity, show, self.stop)
        except OrchestratorError as err:
            show(f"error: {err}")
            run = ClusterRun(RunState.REFUSED, why=str(err))
        if run.state is not RunState.FINISHED and errors and not run.why:
            run = replace(run, why=errors[0])
        if run.state is RunState.RUNNING:
            standing.elsewhere.add(cluster.name)
        self._remember(cluster.name, run)
        return run

    def _note_beginning(self, name: str, run: ClusterRun) -> None:
        """End the soak of the earlier stages once a cluster really has a run. A refused start changes nothing."""
        record = self._record(name)
        if record.begun:
            return
        record.begun = bool(run.id) and run.state is not RunState.REFUSED
        record.started = record.begun or (record.started and run.state is not RunState.REFUSED)
        for stage in takewhile(lambda stage: record.begun and name not in stage.clusters, self.rollout.stages):
            for earlier in map(self._record, stage.clusters):
                earlier.soaked = earlier.finished

    def _remember(self, name: str, run: ClusterRun) -> None:
        record = self._record(name)
        self._note_beginning(name, run)
        record.run = run.id or record.run
        record.finished = run.state is RunState.FINISHED
        record.refused = (run.why or "see its output") if run.state is RunState.REFUSED else ""
        self._save()

    # ---- the soak -----------------------------------------------------------------------------------------------

    def _soak(self, stage: FleetStage, standing: Standing) -> bool:
        """Check the stage's clusters, and return whether all have been healthy for long enough.

        This is repeated until the next stage really starts, which may wait for its approval or its window.
        """
        soaking = [self.rollout.clusters[name] for name in stage.clusters if not self._record(name).soaked]
        if not soaking:
            return True
        if self.stop.soft:
            return False
        samples = run_all((each.name for each in soaking), self._confirmed_sample)
        now = self.clock.wall()
        for name, sample in samples.items():
            record = self._record(name)
            if why := sample.failure(record.known, record.baseline):
                standing.unhealthy[name], record.healthy_since = why, None
            elif record.healthy_since is None:
                record.healthy_since = now
            if not sample.errors:
                record.known = sample.still_known(record.known)
            if record.healthy_since is not None and (end := record.healthy_since + stage.soak_s) > now:
                standing.waiting[name] = f"soaks until {datetime.fromtimestamp(end, UTC):%a %Y-%m-%d %H:%M} UTC"
        self._save()
        return not any(name in standing.unhealthy or name in standing.waiting for name in samples)

    def _confirmed_sample(self, name: str) -> HealthSample:
        """Look twice before a workload restarts a soak that has begun: its pod may only be restarting."""
        record, cluster = self._record(name), self.rollout.clusters[name]
        sample = self.sample_health(cluster)
        if (
            record.healthy_since is None
            or sample.failure(record.known, None)
            or not sample.regressions(record.baseline)
        ):
            return sample
        self.clock.sleep(SECOND_LOOK_S)
        return self.sample_health(cluster)

    def _save(self) -> None:
        self.file.save()
        self._write_journal()

    def _write_journal(self) -> None:
        """Add what the record knows and the journal does not."""
        with self._mutex:
            started, done = self.journal.previous, self.journal.done
            for name in self.rollout.clusters:
                record = self._record(name)
                approved = bool(record.approved_by)
                steps = {
                    APPROVE: (approved, approved),
                    PLAY: (record.started, record.finished),
                    SOAK: (record.finished, record.soaked),
                }
                for action, (has_started, has_finished) in steps.items():
                    step = step_id(name, action)
                    if has_started and step not in started:
                        self.journal.started(step, {"by": record.approved_by} if action == APPROVE else {})
                    if has_finished and step not in done:
                        self.journal.finished(step, "changed")
