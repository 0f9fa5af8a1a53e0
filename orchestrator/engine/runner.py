"""Carry out a plan on the cluster, or preview it.

`preview` decides every step without changing anything. `execute` takes the cluster's lock and carries out the waves in
order, the lanes of a wave in parallel, and the steps of a lane in order. For each step:

1. The action's `probe` reads facts from the cluster.
2. Its `decide` compares the facts with the step's goal: Done, Needed or Blocked.
3. Unless the step is blocked, the journal stores the facts. Only then, if it is needed, `apply` changes the cluster.
4. `probe` and `decide` run again until the answer is Done. Then the journal marks the step as finished.
   A `RunOnce` step is finished when its `apply` returns.

A resumed run does the same with the steps that are not finished. `apply` may therefore run twice for the same step.

The runner reads these fields of a step's parameters:

- `takes_node_out_of_service`: from this step to the end of its lane, the node is out of service
- `PREPARES`: the step prepares its node for maintenance, as a user's hook does
- `ONLY_VERIFIES`: the step only checks the outcome of other steps
- `precondition`: a resumed run repeats the step, unless the work on its node has begun
- `only_if`: the ID of an earlier step, which finds out whether this one is needed
- `reverts_etcd`: the step reverts etcd to an earlier state, including the run's Lease
- `LOCK_LOCATION`: where the run's lock is: `api`, unless the step stops the API server or makes it read-only
- `ON_NODE`: False if `step.node` names something else, such as a step of a playbook

The first request to stop is `soft`: running steps finish. The second is `hard`: nothing more is changed.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import partial
from typing import Any

import msgspec

from orchestrator.engine import retry, runs
from orchestrator.engine.actions import Action, RunOnce, StepContext, Wait
from orchestrator.engine.clock import Clock
from orchestrator.engine.events import Event, Sink, failure_fields
from orchestrator.engine.journal import Journal
from orchestrator.engine.lease import Lease, LeaseStore, in_thread
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Lane,
    Needed,
    Plan,
    Step,
    StepFacts,
    Wave,
    display_title,
)
from orchestrator.engine.positions import (
    Estimate,
    count_steps,
    estimates,
    nodes_taken_out,
    progress_texts,
    step_positions,
)
from orchestrator.engine.stopping import Stop
from orchestrator.errors import (
    GoalNotReached,
    Interrupted,
    OrchestratorError,
    Paused,
    Refused,
    ResumeHint,
    describe_error,
)
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed

#: The most lanes that run in parallel. Each has its own connection to the API server.
LANES = 16
#: Longest pause without a check for requests to stop and for a lost lock.
CHECK_S = 0.5
#: A step that only waits reports the same reason again after this long. The console drops a reason that follows
#: another too closely, and would otherwise show the outdated one for the rest of the wait.
REPEAT_S = 10.0
#: The events that include the step's position in the plan.
_EVENTS_WITH_POSITION = frozenset({"step.started", "step.finished", "step.skipped"})

#: The reason shown for a step that depends on what an earlier step finds.
IF_NEEDED = "only if it turns out to be needed"


@dataclass(frozen=True, slots=True)
class Preview:
    """The decision about a step before anything is changed."""

    step: Step[Any]
    decision: Decision


def preview(plan: Plan, reader: object, actions: Mapping[str, Action]) -> tuple[Preview, ...]:
    """Decide every step as the cluster is now. `reader` can only read."""
    steps_by_node: dict[str, list[Step[Any]]] = {}
    for step in plan.steps():
        steps_by_node.setdefault(step.node, []).append(step)

    def decide_node(node: str) -> dict[str, Decision]:
        decisions: dict[str, Decision] = {}
        host_is_missing = False
        for step in steps_by_node[node]:
            action = actions[step.action]
            if step.params.only_if:
                decisions[step.id] = Needed(IF_NEEDED)
            elif host_is_missing:
                decisions[step.id] = Needed("once its machine exists")
            elif isinstance(action, Wait) and (waits_for := action.describe(step)):
                decisions[step.id] = Needed(waits_for)
            else:
                decisions[step.id] = action.decide(action.probe_for_preview(reader, step, plan), step, History())
                host_is_missing = action.creates_host and isinstance(decisions[step.id], Needed)
        return decisions

    decisions_by_node = run_all(steps_by_node, decide_node)
    return _without_needless_checks(_resolve_unblocked(plan, decisions_by_node))


def _resolve_unblocked(plan: Plan, decisions_by_node: Mapping[str, Mapping[str, Decision]]) -> list[Preview]:
    """Show a blocked step as needed if an earlier step is certain to run and unblock it."""
    certain_to_run: set[str] = set()
    previews: list[Preview] = []
    for step in plan.steps():
        decision = decisions_by_node[step.node][step.id]
        if isinstance(decision, Blocked) and decision.unblocked_by in certain_to_run:
            decision = Needed(decision.preview_reason or decision.why)
        if isinstance(decision, Needed) and not step.params.only_if:  # a conditional step may be skipped
            certain_to_run.add(step.id)
        previews.append(Preview(step, decision))
    return previews


def _without_needless_checks(previews: list[Preview]) -> tuple[Preview, ...]:
    changes_nothing = all(isinstance(each.decision, Done) or each.step.params.ONLY_VERIFIES for each in previews)
    if changes_nothing:
        return tuple(each for each in previews if not each.step.params.ONLY_VERIFIES)
    return tuple(previews)


def with_typed_params(plan: Plan, actions: Mapping[str, Action]) -> Plan:
    """Return the plan with typed parameters in all steps. Only the actions of these steps are looked up."""
    return plan.with_typed_params(
        {step.action: actions[step.action].Params for step in plan.steps() if step.action in actions}
    )


def execute(  # noqa: PLR0913  the engine knows no cluster, so the caller passes in every dependency
    plan: Plan,
    writer: object,
    actions: Mapping[str, Action],
    *,
    journal: Journal,
    leases: LeaseStore,
    holder: str,
    clock: Clock,
    sink: Sink,
    stop: Stop,
    resumed: bool = False,
    start_thread: Callable[[Callable[[], None]], None] = in_thread,
    why_window_closed: Callable[[Lane], str] = lambda _: "",
    check_hold: Callable[[Lane], None] = lambda _: None,
    why_obsolete: Callable[[Lane], str] = lambda _: "",
    has_process_exited: Callable[[str], bool] = runs.owner_process_dead,
    would_undo: Callable[[str], bool] = lambda _: True,
    after_lock: Callable[[], None] = lambda: None,
    before_end: Callable[[], None] = lambda: None,
    cluster: str = "",
    expected_s: Callable[[Step[Any]], float] = lambda _: 0.0,
) -> None:
    """Carry out the steps of `plan` that the journal does not mark as finished.

    This takes the cluster's lock itself, so that no command can forget it.

    Before work starts on a node, but not once the node is out of service:

    - `check_hold` raises an error if an operator has stopped the run.
    - `why_window_closed` returns why no work may start on the node now, or "".

    Other parameters:

    - `why_obsolete` returns why the rest of a lane is skipped, or "".
    - `has_process_exited` returns whether a run's process is known to have exited. Its lock is taken over immediately.
    - `would_undo` returns whether undoing a run would change anything.
    - `after_lock` is called before the first step, with the lock held.
    - `before_end` is called after the last step. If the process is killed there, a resume calls it again.
    - `cluster` is the cluster's name on screen.
    - `expected_s` returns how long a step should take, for the time left.

    The first failure is raised. Its notes list the step and the failures of other steps.
    """
    plan = with_typed_params(plan, actions)
    run = _Run(
        plan=plan,
        writer=writer,
        actions=actions,
        journal=journal,
        clock=clock,
        sink=sink,
        stop=stop,
        resumed=resumed,
        why_window_closed=why_window_closed,
        check_hold=check_hold,
        why_obsolete=why_obsolete,
        would_undo=would_undo,
        positions=step_positions(plan),
        estimates=estimates(plan, expected_s),
    )
    started_at = clock.now()
    has_begun = False
    run.emit(
        "run.started",
        title=plan.title,
        nodes=list(plan.nodes()),
        resumed=resumed,
        waves=len(plan.waves),
        steps=count_steps(plan, journal.done),
        cluster=cluster,
        node_count=len(nodes_taken_out(plan)),
        stops_api=any(step.params.LOCK_LOCATION != "api" or step.params.without_api for step in plan.steps()),
    )
    reverts_etcd = any(step.params.reverts_etcd for step in plan.steps())
    try:
        with Lease(
            leases,
            holder,
            journal.run,
            clock,
            sink,
            start_thread=start_thread,
            reverts_etcd=reverts_etcd,
            has_process_exited=has_process_exited,
            title=display_title(plan.title),
        ) as lease:
            run.lease = lease
            after_lock()
            has_begun = True
            if resumed:
                journal.mark("resumed", machine=runs.machine())
            run.carry_out()
            before_end()
            journal.mark("ended", outcome="finished")
    except Exception as err:
        # If a resume never got to its steps, the journal keeps the reason for the earlier stop.
        run.record_stop(err, update_journal=has_begun or not resumed)
        raise
    run.emit("run.finished", outcome="finished", took_s=round(clock.now() - started_at, 3))


def _refusal(blocked: Blocked) -> Refused:
    refused = Refused(blocked.why, remedy=blocked.remedy, with_flags=blocked.with_flags)
    refused.fix = blocked.fix
    return refused


@dataclass(frozen=True, slots=True)
class _Failure:
    """An error with its step. `out_of_service`: the failure left the node out of service."""

    error: BaseException
    step: Step[Any]
    wave: int
    out_of_service: bool

    def __str__(self) -> str:
        return f"wave {self.wave}, {self.step.node}, step {self.step.id}"


def _flags_to_continue(failures: list[_Failure]) -> tuple[str, ...]:
    flags: list[str] = []
    for failure in failures:
        if isinstance(failure.error, OrchestratorError):
            flags += failure.error.with_flags
    return tuple(dict.fromkeys(flags))


@dataclass(slots=True)
class _Run:
    """One execution of a plan."""

    plan: Plan
    writer: object
    actions: Mapping[str, Action]
    journal: Journal
    clock: Clock
    sink: Sink
    stop: Stop
    resumed: bool
    why_window_closed: Callable[[Lane], str]
    check_hold: Callable[[Lane], None]
    why_obsolete: Callable[[Lane], str]
    would_undo: Callable[[str], bool]
    positions: Mapping[str, Mapping[str, int]]
    estimates: Mapping[str, Estimate]
    lease: Lease = field(init=False)
    failures: list[_Failure] = field(default_factory=list)

    def emit(self, name: str, *, level: str = "info", **fields: Any) -> None:
        self.sink.emit(Event(name, {"run": self.journal.run, **fields}, level))

    def emit_step(self, step: Step[Any], name: str, *, level: str = "info", **fields: Any) -> None:
        if name in _EVENTS_WITH_POSITION:
            fields |= self.positions[step.id]
        self.emit(name, level=level, node=step.node, step=step.id, action=step.action, **fields)

    def record_stop(self, err: Exception, *, update_journal: bool) -> None:
        """Record why the run ended early, and report how to continue or undo the run."""
        run = self.journal.run
        step = next((failure.step for failure in self.failures if failure.error is err), None)
        interrupted = isinstance(err, Interrupted)
        if update_journal:
            if isinstance(err, OrchestratorError) and self.journal.history.has_started:
                err.run = run  # makes the command line print how to resume and undo the run
            self._write_stop_to_journal(err, step)
        commands = ["resume", "release"] if self.would_undo(run) else ["resume"]  # `release` is an alias of `undo`
        self.emit(
            "run.stopped",
            level="warning" if interrupted else "error",
            **({"node": step.node, "step": step.id} if step else {}),
            why=describe_error(err),
            remedies=[suggest.orchestrator(command, run).plain() for command in commands],
        )

    def _write_stop_to_journal(self, err: Exception, step: Step[Any] | None) -> None:
        try:
            if isinstance(err, Interrupted):
                self.journal.mark("stopped", message=str(err), remedy=err.remedy, exit_code=err.exit_code)
            else:
                self.journal.failed(err, step.id if step else None)
        except Refused as write_error:
            if str(write_error) != str(err):
                err.add_note(str(write_error))

    # ---- waves and lanes --------------------------------------------------------------------------------------

    def carry_out(self) -> None:
        """Carry out the waves. Each starts when the one before is finished."""
        progress = progress_texts(self.plan)
        if self.resumed:
            self._recheck_before_next_wave()
        for wave_number, wave in enumerate(self.plan.waves, start=1):
            if self._is_finished(wave):
                continue
            self.emit("wave.started", wave=wave_number)
            self.lease.progress = progress.get(wave_number, self.lease.progress)
            self._run_lanes(wave_number, wave)
            self._raise_if_failed()
            if not self._is_finished(wave):
                raise self._interruption("stopped on request between two steps")
            self.emit("wave.finished", wave=wave_number)

    def _is_finished(self, wave: Wave) -> bool:
        return all(self.journal.is_done(step.id) for step in wave.steps())

    def _recheck_before_next_wave(self) -> None:
        """Repeat the health checks that precede the next wave, unless it has begun. Their result may be days old."""
        waves = self.plan.waves
        # The search starts at the second wave, because nothing precedes the first.
        next_index = next((index for index in range(1, len(waves)) if not self._is_finished(waves[index])), None)
        if next_index is None:
            return
        has_begun = any(self._is_in_maintenance(lane) for lane in waves[next_index].lanes)
        if not has_begun:
            self._repeat_finished_checks(wave_index=next_index - 1)

    def _repeat_finished_checks(self, wave_index: int) -> None:
        wave_number = wave_index + 1
        for step in self.plan.waves[wave_index].steps():
            is_health_check = step.params.ONLY_VERIFIES and step.params.precondition
            if is_health_check and self.journal.is_done(step.id):
                self._run_steps(wave_number, Lane(step.node, (step,)), [step])
        self._raise_if_failed()

    def _run_lanes(self, wave_number: int, wave: Wave) -> None:
        if len(wave.lanes) == 1:
            self._run_lane(wave_number, wave.lanes[0])
            return
        with ThreadPoolExecutor(min(LANES, len(wave.lanes)), thread_name_prefix="lane") as pool:
            lanes = [pool.submit(self._run_lane, wave_number, lane) for lane in wave.lanes]
        for lane in lanes:
            lane.result()

    def _raise_if_failed(self) -> None:
        """Raise the first failure, with the others as notes. Interruptions come after real failures."""
        if not self.failures:
            return
        first, *others = sorted(self.failures, key=lambda failure: isinstance(failure.error, Interrupted))
        for other in others:
            if other.error is not first.error:
                first.error.add_note(f"{other}: {describe_error(other.error)}")
        if isinstance(first.error, OrchestratorError):  # one pasted command has to cover all nodes
            first.error.with_flags = _flags_to_continue([first, *others])
        raise first.error

    def _run_lane(self, wave_number: int, lane: Lane) -> None:
        """Carry out the steps that are left, until one fails or the run stops."""
        todo = self._remaining_steps(lane)
        if todo and (why := self.why_obsolete(lane)):
            for step in todo:
                self._skip(step, why)
        else:
            self._run_steps(wave_number, lane, todo)

    def _remaining_steps(self, lane: Lane) -> list[Step[Any]]:
        """Return the unfinished steps. Until the node's maintenance has begun, finished preconditions run again, too.

        No other finished step is checked again, or a node that is back in service would be drained twice.
        """
        unfinished = [step for step in lane.steps if not self.journal.is_done(step.id)]
        if not unfinished or self._is_in_maintenance(lane):
            return unfinished
        return [step for step in lane.steps if step in unfinished or step.params.precondition]

    def _run_steps(self, wave_number: int, lane: Lane, steps: list[Step[Any]]) -> None:
        """Run steps in order, and record the first failure.

        If a lane's first step after a resume is blocked, somebody may have undone an earlier step while the run was
        stopped. The lane then starts over, once.
        """
        queue = list(steps)
        is_first_step_after_resume = self.resumed
        while queue and not self.stop.soft and self._may_continue(lane):
            step = queue.pop(0)
            try:
                if not self._is_in_maintenance(lane):
                    self._check_hold_and_window(lane)
                blocked = self._run_step(step)
                if blocked:
                    queue = self._restart_or_refuse(lane, step, blocked, may_restart=is_first_step_after_resume)
            except BaseException as err:
                self._add_failure(_Failure(err, step, wave_number, self._was_taken_out_of_service(lane)))
                if not isinstance(err, Exception):
                    raise
                return
            is_first_step_after_resume = False

    def _restart_or_refuse(
        self, lane: Lane, step: Step[Any], blocked: Blocked, *, may_restart: bool
    ) -> list[Step[Any]]:
        """Return the earlier step that unblocks `step`, if any, followed by the whole lane. Or raise Refused."""
        if not may_restart:
            raise _refusal(blocked)
        unblocking_step = self._unblocking_step_outside(lane, blocked)
        if unblocking_step is None and step is lane.steps[0]:  # there is no earlier step to repeat
            raise _refusal(blocked)

        steps = list(lane.steps)
        if self._was_prepared(lane):
            # The user's hook has already run, and may make a health check fail, as `ceph osd set noout` does.
            steps = [each for each in steps if not each.params.precondition]
        if unblocking_step:
            steps.insert(0, unblocking_step)
        if not steps:
            raise _refusal(blocked)
        return steps

    def _unblocking_step_outside(self, lane: Lane, blocked: Blocked) -> Step[Any] | None:
        """Return the finished step of another lane that lifts a block, even if only by way of this lane's steps."""
        if blocked.unblocked_by not in self.journal.done:
            return None
        step = next(step for step in self.plan.steps() if step.id == blocked.unblocked_by)
        if step not in lane.steps:
            return step
        action = self.actions[step.action]
        decision = action.decide(action.probe(self.writer, step), step, self.journal.history)
        return self._unblocking_step_outside(lane, decision) if isinstance(decision, Blocked) else None

    def _check_hold_and_window(self, lane: Lane) -> None:
        """Raise if an operator has put the run on hold, or the maintenance window is closed."""
        if self.journal.history.has_started and all(step.params.ONLY_VERIFIES for step in lane.steps):
            return  # changes that were already made are verified regardless
        self.check_hold(lane)
        if why := self.why_window_closed(lane):
            raise Paused(why, remedy=self._resume_hint("resume the run when the window is open"))

    def _may_continue(self, lane: Lane) -> bool:
        """Return whether a lane continues after failures in other lanes."""
        if not self.failures:
            return True
        # A lane whose node is out of service continues, to bring the node back. Exception: if another lane failed with
        # its node out of service, the same could happen here.
        another_node_is_stuck = any(failure.out_of_service for failure in self.failures)
        return self._was_taken_out_of_service(lane) and not another_node_is_stuck

    def _was_taken_out_of_service(self, lane: Lane) -> bool:
        return any(step.params.takes_node_out_of_service and step.id in self.journal.history for step in lane.steps)

    def _was_prepared(self, lane: Lane) -> bool:
        return any(step.params.PREPARES and step.id in self.journal.history for step in lane.steps)

    def _is_in_maintenance(self, lane: Lane) -> bool:
        """Return whether the node's maintenance has begun, and so should not wait for the next maintenance window."""
        return self._was_taken_out_of_service(lane) or self._was_prepared(lane)

    def _add_failure(self, failure: _Failure) -> None:
        self.failures.append(failure)
        failure.error.add_note(str(failure))
        if isinstance(failure.error, Exception) and not isinstance(failure.error, Interrupted):
            why = describe_error(failure.error)
            self.emit_step(failure.step, "step.failed", level="warning", why=why, outcome="failed")

    # ---- one step ---------------------------------------------------------------------------------------------

    def _run_step(self, step: Step[Any]) -> Blocked | None:
        """Carry out a step. Return the decision if the step is blocked from the start."""
        started_at = self.clock.now()
        self._raise_on_hard_stop_or_lost_lock()
        if step.params.skipped(self.journal.history):
            self._skip(step, "not needed")
            return None
        action = self.actions[step.action]
        facts = action.probe(self.writer, step)
        decision = action.decide(facts, step, self.journal.history)
        if isinstance(decision, Blocked):
            return decision
        was_started_before_resume = step.id in self.journal.history and not self.journal.is_done(step.id)
        # Even if the step is Done: later steps and `undo` read its facts, such as whether a node was already cordoned.
        self.journal.started(step.id, msgspec.to_builtins(facts))
        if isinstance(decision, Needed):
            self.emit_step(step, "step.started", why=decision.why, estimate=self.estimates[step.id]._asdict())
            self.stop.running[step.id] = step
            try:
                decision = self._reach_goal(step, action, facts, started_at)
            finally:
                del self.stop.running[step.id]
            outcome = "changed"
        else:
            # If an interrupted step is Done now, its earlier attempt made the change.
            outcome = "changed" if was_started_before_resume else "skipped"
        if isinstance(decision, Done) and decision.warning:  # before the journal, so that a kill cannot lose it
            self.emit_step(step, "step.warning", level="warning", why=decision.warning)
        self.journal.finished(step.id, outcome)
        name = "step.skipped" if outcome == "skipped" else "step.finished"
        self.emit_step(step, name, outcome=outcome, took_s=round(self.clock.now() - started_at, 3), why=decision.why)
        return None

    def _skip(self, step: Step[Any], why: str) -> None:
        self.journal.finished(step.id, "skipped")
        self.emit_step(step, "step.skipped", outcome="skipped", took_s=0.0, why=why)

    def _reach_goal(self, step: Step[Any], action: Action, facts: StepFacts, started_at: float) -> Decision:
        """Apply the step, and wait for its effect."""
        deadline = None if step.timeout_s is None else started_at + step.timeout_s
        guard = (
            self._raise_on_any_stop_or_lost_lock if isinstance(action, Wait) else self._raise_on_hard_stop_or_lost_lock
        )
        context = StepContext(
            run_id=self.journal.run,
            step=step,
            deadline=deadline,
            clock=self.clock,
            emit=partial(self.emit_step, step),
            guard=partial(guard, deadline),
            before=self.journal.history[step.id],
            raise_if_stopping=partial(self._raise_on_any_stop_or_lost_lock, deadline),
            is_stop_requested=lambda: self.stop.soft,
            got_sigterm=lambda: self.stop.terminated,
            read_history=lambda: self.journal.history,
            note=self.journal.note,
        )
        self._apply(action, facts, context)
        if isinstance(action, RunOnce):
            return Done(action.result(facts, step))
        return self._probe_until_done(action, context, started_at)

    def _probe_until_done(self, action: Action, context: StepContext, started_at: float) -> Decision:
        """Probe until the step is Done or times out. Apply it again if `decide` says so."""
        step = context.step
        deadline = context.deadline
        reporter = _WaitReporter(context, repeats=isinstance(action, Wait), reported_at=started_at)

        def poll() -> Decision:
            context.guard()
            latest = action.probe(self.writer, step)
            decision = action.decide(latest, step, self.journal.history)
            if isinstance(decision, Blocked):
                raise _refusal(decision)
            if isinstance(decision, Done):
                return decision
            reporter.report(decision.why)
            if decision.again and (deadline is None or self.clock.now() < deadline):
                self._apply(action, latest, context)
            return decision

        try:
            decision = retry.call(
                retry.SETTLE,
                poll,
                until=lambda decision: isinstance(decision, Done),
                clock=_InterruptibleClock(self.clock, context.guard),
                deadline=deadline,
                on_retry=lambda err, _: self.emit_step(step, "step.waiting", level="warning", **failure_fields(err)),
            )
        except Interrupted as err:
            if reporter.last_why:
                err.add_note(f"{step.node}: {reporter.last_why}")
            raise
        if not isinstance(decision, Done):
            raise GoalNotReached(
                f'{step.node}: step "{action.label}" timed out after {elapsed(step.timeout_s or 0)}: {decision.why}',
                remedy=ResumeHint("fix the cause", "resume the run; the timeout starts again"),
            )
        return decision

    def _apply(self, action: Action, facts: StepFacts, context: StepContext) -> None:
        self._raise_on_hard_stop()
        self.lease.renew_and_raise_if_lost(context.deadline, _InterruptibleClock(self.clock, self._raise_on_hard_stop))
        action.apply(self.writer, context.step, facts, context)

    def _raise_on_any_stop_or_lost_lock(self, deadline: float | None) -> None:
        """Raise after any request to stop, or if the lock is lost."""
        if self.stop.soft:
            raise self._interruption("stopped on request while waiting")
        self._raise_on_hard_stop_or_lost_lock(deadline)

    def _raise_on_hard_stop_or_lost_lock(self, deadline: float | None = None) -> None:
        """Raise after the second request to stop, or if the lock is lost. Wait out API downtime until `deadline`."""
        self._raise_on_hard_stop()
        self.lease.raise_if_lost(deadline, _InterruptibleClock(self.clock, self._raise_on_hard_stop))

    def _raise_on_hard_stop(self) -> None:
        if self.stop.hard:
            raise self._interruption("stopped immediately on request")

    def _interruption(self, why: str) -> Interrupted:
        remedy = self._resume_hint("resume the run when you are ready; finished steps are not repeated")
        return Interrupted(f"run {self.journal.run} {why}", remedy=remedy)

    def _resume_hint(self, advice: str) -> str:
        """Return a hint. Once a step has started, the command line prints how to resume and undo the run itself."""
        if self.journal.history.has_started:
            return advice
        return f"{advice}: {suggest.orchestrator('resume', self.journal.run)}"


@dataclass(slots=True)
class _WaitReporter:
    """Reports why a step is waiting, whenever the reason changes."""

    context: StepContext
    repeats: bool  # also report an unchanged reason, every `REPEAT_S`
    reported_at: float
    last_why: str = ""

    def report(self, why: str) -> None:
        clock = self.context.clock
        reminder_is_due = self.repeats and clock.now() - self.reported_at >= REPEAT_S
        if why != self.last_why or reminder_is_due:
            self.last_why = why
            self.reported_at = clock.now()
            self.context.emit("step.waiting", why=why, left_s=self.context.time_left_s())


@dataclass(frozen=True, slots=True)
class _InterruptibleClock:
    """A clock that calls `guard` during pauses. An error from `guard` cuts the pause short."""

    clock: Clock
    guard: Callable[[], None]

    def now(self) -> float:
        return self.clock.now()

    def wall(self) -> float:
        return self.clock.wall()

    def sleep(self, seconds: float) -> None:
        end = self.clock.now() + seconds
        while (left_s := end - self.clock.now()) > 0:
            self.clock.sleep(min(CHECK_S, left_s))
            self.guard()
