"""Run, resume and undo plans, for all commands that change a cluster.

A run locks the cluster with a Lease in the API. If it cannot rely on the API server, its lock is on a node's disk.
A run that only interrupts the API server holds both locks.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cached_property, partial
from typing import Any

import msgspec

from orchestrator.cluster.ca_history import record_new_ca
from orchestrator.cluster.connection import Connection, DryRun
from orchestrator.cluster.node_lock import (
    FilteredSink,
    NodeLock,
    delete_lease_if,
    deleting_stale_lease,
    hold_api_lock_too,
    restored_since,
)
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine import runs
from orchestrator.engine.actions import Action, Actions, Tools
from orchestrator.engine.event_log import EventLog
from orchestrator.engine.events import Event, Sink
from orchestrator.engine.journal import Contents, Journal, read
from orchestrator.engine.lease import Lease, LeaseRecord, LeaseStore, in_thread
from orchestrator.engine.plan import Blocked, Decision, Done, Lane, Plan, Step, display_title
from orchestrator.engine.runner import Preview, execute, preview, with_typed_params
from orchestrator.engine.stopping import stopping
from orchestrator.errors import Abandoned, ApiUnreachable, Interrupted, LeaseLost, OrchestratorError, Refused
from orchestrator.features import Assumes, load, run_kind
from orchestrator.kube.lease import KubeLeases
from orchestrator.kube.protocols import EvictionAnswer
from orchestrator.local.child_process import ChildProcess
from orchestrator.local.paths import exists
from orchestrator.maintenance.automation.playbooks.lock import ChildCommandLeaseStore, PlaybookLease
from orchestrator.maintenance.lock_location import (
    LockLocation,
    explicit_lock_node,
    lock_location,
    lock_node,
    without_api,
)
from orchestrator.maintenance.rolling.durations import durations, expected_s, last_duration
from orchestrator.maintenance.runs.holds.gate import HoldGate, announce_undo
from orchestrator.maintenance.runs.stored import assumptions, later_runs, old_runs, validity
from orchestrator.maintenance.runs.stored.leftovers import clean_up_after_other_runs
from orchestrator.maintenance.runs.undo import (
    has_begun_work,
    only_cleans_up,
    plan_abandon,
    plan_cleanup,
    plan_undo,
    undoes_everything,
    without_nodes,
    would_undo,
)
from orchestrator.maintenance.runs.undone_files import delete_files_of
from orchestrator.messages import suggest
from orchestrator.output.console import notice, stopping_text
lazy from orchestrator.engine import window
lazy from orchestrator.maintenance.drain.steps import server_dry_run
lazy from orchestrator.maintenance.health.verification.deleted_nodes import why_obsolete
lazy from orchestrator.maintenance.kubeadm.components.crashes import explain_api_outage
lazy from orchestrator.maintenance.runs.reports.recorder import AvailabilityRecorder

#: Exit codes.
DONE = 0
WORK_NEEDED = 3
#: The last entry in the journal of a run that was undone.
_UNDONE = "released"


@dataclass(frozen=True, slots=True)
class RunOutcome:
    """The result of a command that may change the cluster."""

    exit_code: int  # 0, or 3 for a dry run that found work
    plan: Plan
    run: str  # the ID of the run; "" if there was nothing to do
    previews: tuple[Preview, ...]  # the decision about each step before the run
    kept_open: str = ""  # the run that `undo` left open, because none of its changes can be undone
    took_s: float = 0.0  # from the confirmation to the end of the run


class App(Connection):
    """A cluster, and the runs that change it."""

    started_journal: Journal | None = None  # this process's first run, even if it later starts an undo run
    kept_runs = runs.KEPT  # how many completed runs of each kind are kept
    _dead_run: str | None = None  # a run that this process undoes, and whose own process has exited
    _inherits_moves: bool = False  # a killed run has left detached pods on nodes that this run drains
    _journal_to_undo: Journal | None = None  # open while `undo` reverts its run
    start_process: Callable[..., ChildProcess[Any]] = ChildProcess  # starts the commands of a playbook
    show: Callable[[str], None] = staticmethod(notice)  # writes the text above a question
    _start_thread = staticmethod(in_thread)  # starts the thread that renews a lock

    @cached_property
    def actions(self) -> Mapping[str, Action]:
        """Return every action by its name."""
        quiet = self.settings.quiet
        recipients = self.settings.backup_recipients
        return Actions(Tools(self.clock, start_process=self.start_process, quiet=quiet, backup_recipients=recipients))

    @property
    def cluster_label(self) -> str:
        """The cluster's name on screen: the kubeconfig context, or else the server's URL."""
        choice = self.session.choice
        return (choice.context if choice else "") or self.session.server

    def perform(
        self,
        plan: Plan,
        *,
        on_preview: Callable[[tuple[Preview, ...]], None],
        on_ready: Callable[[], None] = lambda: None,
        metadata: Mapping[str, Any] | None = None,
        terminal_asks: bool = False,
    ) -> RunOutcome:
        """Run a plan, or only preview the plan in a dry run.

        All blocked steps are reported before the first step starts. `on_ready` is called if there is work to do and
        nothing blocks it, right before the confirmation. `metadata` is stored with the run. With `terminal_asks`, a
        terminal asks even if the plan changes only one node.
        """
        dry = self.settings.dry_run is not DryRun.NONE
        with self.machines.asking_once():
            previews = preview(plan, self.reader, self.actions)
        on_preview(previews)
        decisions = [each.decision for each in previews]
        if precheck := run_kind(plan.kind).precheck:
            decisions.extend(load(precheck)(self, plan))
        _refuse_blocked(decisions)
        needed = _has_work(previews)
        if dry:
            return RunOutcome(WORK_NEEDED if needed else DONE, plan, run="", previews=previews)
        if not needed:
            self._report_skipped(previews)
            return RunOutcome(DONE, plan, run="", previews=previews)
        HoldGate(self, plan).check()  # an operator may have paused maintenance with `hold`
        on_ready()
        if self.needs_confirmation(plan, terminal_asks=terminal_asks):
            self._ask(plan)
        if undone_run := plan.undone_run:
            announce_undo(self, undone_run)
        began = self.clock.now()
        run = self._start(plan, metadata)
        return RunOutcome(DONE, plan, run, previews, took_s=self.clock.now() - began)

    def _report_skipped(self, previews: Iterable[Preview]) -> None:
        for each in previews:
            fields = {"node": each.step.node, "step": each.step.id, "action": each.step.action}
            if isinstance(each.decision, Done) and each.decision.warning:
                self.sink.emit(Event("step.warning", {**fields, "why": each.decision.warning}, "warning"))
            result = {"outcome": "skipped", "took_s": 0.0, "why": each.decision.why}
            self.sink.emit(Event("step.skipped", {**fields, **result}))

    def _start(self, plan: Plan, metadata: Mapping[str, Any] | None) -> str:
        """Carry out a confirmed plan as a new run, and return the run's ID."""
        run = runs.id_for(plan, self.clock.wall())
        meta = {
            "owner": self.owner,
            "command": self._command,
            "server": self.session.server,
            runs.CA_SHA256: self.session.ca_sha256,
            **self.selection(),
            "ssh": self.settings.ssh,
            runs.MACHINE: runs.machine(),
            runs.HOSTS: self.machines.locations(),
            runs.PLAYBOOK: runs.playbook_step(),
            runs.ROLLOUT: runs.rollout_member(),
            "window": self.settings.window,
            **self.impersonation(),
            assumptions.ASSUMED: msgspec.to_builtins(assumptions.read_at_start(self, plan)),
            **(metadata or {}),
        }
        with self._create_journal(run, plan, meta) as journal:
            self._execute(journal, resumed=False)
        runs.prune(self.kept_runs, is_needed=_needs_journal)
        return run

    def _create_journal(self, run: str, plan: Plan, meta: Mapping[str, Any]) -> Journal:
        return Journal.create(runs.directory(run), run, plan, meta=meta, wall=self.clock.wall)

    def server_dry_run(self, previews: tuple[Preview, ...]) -> tuple[tuple[str, EvictionAnswer], ...]:
        """Ask the API server to check every change, without making the changes.

        Return the key of each pod to evict, and the answer. Raise ApiError if a cordon or uncordon would be refused.
        """
        needed = [p.step for p in previews if not isinstance(p.decision, Done)]
        return server_dry_run(
            self.server_dry_runner, needed, self.clock.wall(), timeout_s=self.settings.retry_timeout_s
        )

    def resume(self, name: str) -> RunOutcome:
        """Continue a run where it stopped, unless it is superseded."""
        stored = read(runs.directory(runs.resolve(name)))
        if stored.last == _UNDONE:
            raise Refused(f"run {stored.run} cannot be resumed: it was undone", remedy="start a new run")
        if stored.ended:
            self._adopt_settings(stored)  # for the hints in its result
            return RunOutcome(DONE, stored.plan, stored.run, previews=())
        if stored.abandoned:
            undo = suggest.orchestrator("undo", stored.run, "--abandon")
            raise Abandoned(f"run {stored.run} was abandoned", remedy=f"start a new run, or clean up: {undo}")
        self.settings = replace(self.settings, owner=stored.meta.get("owner") or self.settings.owner)
        self.use_cluster_of_run(stored)
        runs.require_idle(stored.run)
        plan = with_typed_params(stored.plan, self.actions)
        found = validity.check(self, stored)
        # Taking the Lease waits for the API server, or reports why it is unavailable. Only then is the answer complete.
        checks_later = found.needs_api and lock_location(plan) is LockLocation.API
        if found.reasons and not checks_later:
            later_runs.mark_superseded(stored, found.why_superseded, self.clock.wall)
            raise validity.refusal(stored, found, "resumed")
        self._confirm_old_run(stored, plan)
        restart = run_kind(plan.kind).restart
        if restart and stored.is_old(self.clock.wall()) and (new_run := load(restart)(self, stored)):
            outcome: RunOutcome = new_run
            return outcome

        began = self.clock.now()
        with runs.open_journal(stored.run, self.clock.wall) as journal:
            check = partial(self._require_valid, stored, journal) if checks_later else None
            self._execute(journal, resumed=True, check=check)
        return RunOutcome(DONE, stored.plan, stored.run, previews=(), took_s=self.clock.now() - began)

    def _require_valid(self, run: Contents, journal: Journal) -> None:
        found = validity.check(self, run)
        if found.reasons:
            journal.supersede(found.why_superseded)
            raise validity.refusal(run, found, "resumed")

    def _confirm_old_run(self, run: Contents, plan: Plan) -> None:
        """Show what an old run has left to do, and ask. Without a terminal, only a loss of data needs --yes."""
        now = self.clock.wall()
        loses_data = bool(old_runs.data_losses(plan, run.done))
        can_ask = self._confirm is not None and not self.settings.yes
        is_unchecked = assumptions.ASSUMED not in run.meta  # an earlier release wrote the journal
        if not run.is_old(now) and not (is_unchecked and loses_data and can_ask):
            return
        remaining = old_runs.describe_remaining_work(run, plan, self.actions, now)
        if can_ask:
            self.show(f"Cluster {self.cluster_label}\n{remaining}")
            self._ask_on_terminal(plan)
        elif loses_data and not self.settings.yes and not run.paused:
            raise Refused(
                f"confirmation is required, but there is no terminal to ask on\n{remaining}",
                remedy=f"to continue: {suggest.orchestrator('resume', run.run, '--yes')}\n"
                f"to give up: {suggest.orchestrator('undo', run.run, '--abandon')}",
            )
        else:
            self.sink.emit(Event("run.old", {"run": run.run, "why": remaining}, "warning"))

    def undo(
        self,
        name: str,
        *,
        on_preview: Callable[[tuple[Preview, ...]], None],
        on_ready: Callable[[Plan], None] = lambda _: None,
        abandon: bool = False,
    ) -> RunOutcome:
        """Undo a run. An earlier undo that stopped halfway is continued.

        If none of the run's changes can be undone, the run stays open so that it can be resumed, unless `abandon`.
        A superseded run is only cleaned up.
        """
        directory = runs.directory(runs.resolve(name))
        stored = read(directory)
        if stored.plan.kind == runs.ROLLOUT_KIND:
            raise Refused(
                f"{stored.run} is a rollout, which cannot be undone as a whole",
                remedy=f"to call it off: {suggest.orchestrator('abandon', stored.run).plain()}\n"
                f"then undo the runs of its clusters: {suggest.orchestrator('runs show', stored.run)} lists them",
            )
        self.use_cluster_of_run(stored)
        runs.require_idle(stored.run)
        # An undo that has begun has changed the cluster itself, so its own journal says whether it is still valid.
        earlier_undo = runs.unfinished_undo(stored)
        if earlier_undo and not validity.check(self, earlier_undo).reasons:
            if self.settings.dry_run is DryRun.NONE:
                return self.resume(earlier_undo.run)
            found = validity.Validity()
        else:
            found = validity.check(self, stored, for_undo=True)
        if found.reasons:
            plan = self._plan_cleanup_or_refuse(stored, found, abandon=abandon)
        elif abandon and not stored.ended:
            plan = plan_abandon(stored.run, stored.plan, stored.history)
        else:
            plan = plan_undo(stored.run, stored.plan, stored.history)
        plan = without_nodes(plan, found.lost_nodes)
        cannot_be_resumed = abandon or bool(found.reasons) or _has_lost_all_nodes(stored, found)
        return self._revert(stored, plan, on_preview, on_ready, closes=cannot_be_resumed)

    def _revert(
        self,
        run: Contents,
        plan: Plan,
        on_preview: Callable[[tuple[Preview, ...]], None] = lambda _: None,
        on_ready: Callable[[Plan], None] = lambda _: None,
        *,
        closes: bool,
    ) -> RunOutcome:
        """Carry out the undo of a run. With `closes`, the run is closed even if nothing could be reverted."""
        with self._open_journal_for_undo(run.run) as journal:
            outcome = self.perform(plan, on_preview=on_preview, on_ready=lambda: on_ready(plan))
            if not closes and _must_stay_open(run, outcome):
                return replace(outcome, kept_open=run.run)
            if self.settings.dry_run is DryRun.NONE and not outcome.run:  # otherwise, `perform` has done both
                self._close(journal, plan)
                announce_undo(self, run.run)
        return outcome

    def _plan_cleanup_or_refuse(self, run: Contents, found: validity.Validity, *, abandon: bool) -> Plan:
        """Return the cleanup of a superseded run. Refuse if the operator expects an undo that does more."""
        was_undone = run.last == _UNDONE
        if not was_undone and self.settings.dry_run is DryRun.NONE:
            later_runs.mark_superseded(run, found.why_superseded, self.clock.wall)
        if was_undone or (abandon and not run.ended) or only_cleans_up(run.run, run.plan, run.history):
            return self._plan_cleanup(run)
        raise validity.refusal(run, found, "undone")

    def clean_up(self, run: Contents) -> None:
        """Close a run that a new one is about to replace, and remove what it has left."""
        self._revert(run, self._plan_cleanup(run), closes=True)

    def _plan_cleanup(self, run: Contents) -> Plan:
        plan = plan_cleanup(run.run, run.plan, run.history)
        repairs_etcd = Assumes.ETCD in run_kind(run.plan.kind).assumes
        return without_api(plan) if repairs_etcd and not assumptions.api_responds(self, run.plan) else plan

    @contextlib.contextmanager
    def _open_journal_for_undo(self, run: str) -> Iterator[Journal]:
        """Open a run's journal, and remember for `_has_process_exited` whether the run was dead.

        That cannot be checked later: this process then holds the journal's file lock, which makes the run look alive.
        """
        was_dead = runs.owner_process_dead(run)
        with runs.open_journal(run, self.clock.wall) as journal:
            self._dead_run = run if was_dead else None
            self._journal_to_undo = journal
            try:
                yield journal
            finally:
                self._journal_to_undo = None

    def _before_end(self, plan: Plan, journal: Journal, sink: Sink) -> None:
        """Record what the run means for earlier ones, after its last step."""
        if self._inherits_moves:  # a drain may have skipped those pods
            clean_up_after_other_runs(self.writer, sink, (journal.run, plan.undone_run))
        if run_kind(plan.kind).changes_ca:
            record_new_ca(journal, self.session)
        assumptions.record_at_end(self, plan, journal)
        self._close_undone_run(plan)
        later_runs.supersede_repeated_runs(journal, self.clock.wall)
        if close := run_kind(plan.kind).close_earlier_runs:
            load(close)(journal, self.session.server, self.clock.wall)

    def _close_undone_run(self, plan: Plan) -> None:
        """If the plan is an undo, close the run that it has reverted, unless that has been pruned since.

        This comes before the undo's own end. Otherwise a kill in between would leave a reverted run to be resumed.
        """
        if self._journal_to_undo:
            self._close(self._journal_to_undo, plan)
        elif plan.undone_run and exists(runs.directory(plan.undone_run)):
            with Journal.open(runs.directory(plan.undone_run), self.clock.wall) as journal:
                self._close(journal, plan)

    def _close(self, undone: Journal, undo_plan: Plan) -> None:
        run = read(runs.directory(undone.run))
        if not run.ended:
            self._delete_locks_of(run, undo_plan)
        undone.mark(_UNDONE)
        delete_files_of(run, undo_plan, self.writer, self.sink)

    def _delete_locks_of(self, run: Contents, undo_plan: Plan) -> None:
        """Delete the locks that a killed run has left, and that its undo did not need to take over.

        A host that the undo has not visited may be down. Its lock is left to the next run, which takes it over.
        """

        def is_left_over(lease: LeaseRecord) -> bool:
            # Not `_has_process_exited`: in a resumed undo, that would wait for the journal that this process has open.
            return lease.run == run.run and (run.run == self._dead_run or not lease.is_held(self.clock.wall()))

        with contextlib.suppress(OrchestratorError):  # as for a run of a newer version, with unknown steps
            plan = with_typed_params(run.plan, self.actions)
            delete_lease_if(self._api_lock(plan), is_left_over)
            if (node := lock_node(plan)) and node in undo_plan.nodes():
                delete_lease_if(self._lock(plan), is_left_over)

    def _has_process_exited(self, run: str) -> bool:
        """Return whether a run's process is gone, so that its lock on the cluster can be taken over at once."""
        return run == self._dead_run or runs.owner_process_dead(run)

    def _execute(self, journal: Journal, *, resumed: bool, check: Callable[[], object] | None = None) -> None:
        self.started_journal = self.started_journal or journal
        plan = with_typed_params(journal.plan, self.actions)
        directory = runs.directory(journal.run)
        sink = EventLog(directory, self.sink, self.clock)
        record_host_commands = self.writer.recording(directory, journal, sink)
        with (
            record_host_commands,
            self._record_availability(plan, sink),
            stopping(lambda stop: self._say(stopping_text(stop))) as stop,
            _adding_error_hint(plan, journal),
            _explaining_api_outage(self.writer, plan, journal),
            self._deleting_leftover_lease(plan, journal.run),
            self._hold_api_lock_too(plan, journal.run, resumed=resumed),
        ):
            execute(
                plan,
                self.writer,
                self.actions,
                journal=journal,
                leases=self._lock(plan),
                holder=self.owner,
                clock=self.clock,
                sink=sink,
                stop=stop,
                resumed=resumed,
                why_window_closed=self._window_check(plan, journal),
                check_hold=partial(HoldGate(self, plan, journal.run).check_lane, journal),
                why_obsolete=self._obsolete_check(plan, journal),
                has_process_exited=self._has_process_exited,
                would_undo=would_undo,
                after_lock=partial(self._after_lock, plan, journal.run, sink, check),
                before_end=partial(self._before_end, plan, journal, sink),
                cluster=self.cluster_label,
                expected_s=self._expected_durations(plan),
                start_thread=self._start_thread,
            )
        if stop.soft:  # a request to stop, such as Ctrl-C, came too late
            interruption = Interrupted(
                f"run {journal.run} was asked to stop, but had already finished its last step",
                remedy="nothing is left to do",
            )
            interruption.run = journal.run
            raise interruption

    def _expected_durations(self, plan: Plan) -> Callable[[Step[Any]], float]:
        """Return a function that says how long a step should take. Reading earlier runs would slow down a cordon."""
        is_quick = all(self.actions[step.action].quick for step in plan.steps())
        took = {} if is_quick else durations(runs.plans_with_durations(plan.kind))
        return lambda step: expected_s(step, plan, took)

    def _after_lock(self, plan: Plan, run: str, sink: Sink, check: Callable[[], object] | None) -> None:
        if check:
            check()
        if lock_location(plan) is LockLocation.API:  # then no other run is alive
            to_drain = {step.node for step in plan.steps() if step.action == "node.drain"}
            self._inherits_moves = clean_up_after_other_runs(self.writer, sink, (run, plan.undone_run), to_drain)

    def _record_availability(self, plan: Plan, sink: Sink) -> contextlib.AbstractContextManager[object]:
        """Record which workloads drop below their replica count while nodes are drained."""
        drains = plan.kind == "drain" or run_kind(plan.kind).takes_nodes_out_of_service
        if not drains or any(step.params.without_api for step in plan.steps()):
            return contextlib.nullcontext()
        return AvailabilityRecorder(self.session, sink)

    def _lock(self, plan: Plan) -> LeaseStore:
        if node := lock_node(plan):
            return NodeLock(self.host(node), self.clock)
        return self._api_lock(plan)

    def _api_lock(self, plan: Plan) -> LeaseStore:
        """Return the cluster's Lease; in a playbook, the one that the playbook's run holds."""
        parent_playbook_run, _ = runs.playbook_step()
        if parent_playbook_run:
            return ChildCommandLeaseStore(KubeLeases(self.session, self.clock), parent_playbook_run)
        if plan.kind == "play":  # the playbook's own run
            return PlaybookLease(self.session, self.clock)
        return KubeLeases(self.session, self.clock)

    def _deleting_leftover_lease(self, plan: Plan, run: str) -> contextlib.AbstractContextManager[None]:
        if lock_location(plan) is LockLocation.API:  # such a run takes a leftover Lease over when it starts
            return contextlib.nullcontext()

        # Its holder could not release it while the API was down.
        return deleting_stale_lease(
            self._api_lock(plan), lambda lease: lease.run == run or self._has_process_exited(lease.run)
        )

    def _hold_api_lock_too(
        self, plan: Plan, run: str, *, resumed: bool = False
    ) -> contextlib.AbstractContextManager[None]:
        """Also hold the Lease if the API server responds, because other runs only check the Lease."""
        location = lock_location(plan)
        if location is LockLocation.HOST and any(step.params.reverts_etcd for step in plan.steps()):
            return deleting_stale_lease(self._api_lock(plan), restored_since(self.clock.wall()))
        if location is not LockLocation.BOTH:
            return contextlib.nullcontext()

        # A restore reverts etcd, including the Lease. Plans that choose their lock node, such as backups, do not.
        may_revert_etcd = not explicit_lock_node(plan)
        store = self._api_lock(plan)
        sink = FilteredSink(self.sink)
        lease = Lease(
            store,
            self.owner,
            run,
            self.clock,
            sink,
            start_thread=self._start_thread,
            reverts_etcd=may_revert_etcd,
            has_process_exited=self._has_process_exited,
            title=display_title(plan.title),
        )
        is_undo = bool(plan.undone_run)  # an undo continues even if another run holds the Lease
        expects_downtime = is_undo or resumed or run_kind(plan.kind).starts_api
        return hold_api_lock_too(
            store, lease, run, self.sink, fail_if_held=not is_undo, expects_downtime=expects_downtime
        )

    def _window_check(self, plan: Plan, journal: Journal) -> Callable[[Lane], str]:
        """Return a function that says why the maintenance window keeps work from starting on a node, if it does."""
        if not self.settings.window:
            return lambda _: ""
        hours = window.parse(self.settings.window)
        past_durations = durations(runs.plans_with_durations(plan.kind))

        def why_closed(lane: Lane) -> str:
            remaining = (step for step in lane.steps if step.id not in journal.done)
            needed_s = sum(last_duration(step, plan, past_durations) or 0.0 for step in remaining)
            return hours.refusal(lane.node, self.clock.wall(), needed_s)

        return why_closed

    def _obsolete_check(self, plan: Plan, journal: Journal) -> Callable[[Lane], str]:
        """Return a function that says why a lane has nothing left to do: its node has been deleted."""
        if not run_kind(plan.kind).takes_nodes_out_of_service:
            return lambda _: ""
        return partial(why_obsolete, self.writer, plan, journal)

    def needs_confirmation(self, plan: Plan, *, terminal_asks: bool = False) -> bool:
        """Return whether the user must confirm the plan. `docs/concepts/runs.md`, "Confirmation", has the rule."""
        if self.settings.yes:
            return False
        undoes_old_run = self.origin is not None and self.origin.is_old(self.clock.wall())
        is_risky = (
            any(step.params.cluster_name or step.params.NEEDS_CONFIRMATION for step in plan.steps())
            or (undoes_old_run and bool(old_runs.data_losses(plan)))
            or _ignores_budgets(plan)
        )
        if is_risky or len(plan.nodes()) > 1:
            return True
        # Released versions let scripts run the remaining plans without --yes, so only a terminal asks.
        step_asks = any(step.params.ASKS_ON_A_TERMINAL for step in plan.steps())
        return self._confirm is not None and (terminal_asks or step_asks or run_kind(plan.kind).asks_on_a_terminal)

    def _ask(self, plan: Plan) -> None:
        if self._confirm is None:
            raise Refused(
                f"{display_title(plan.title)}: confirmation is required, but there is no terminal to ask on",
                remedy="pass --yes, or --dry-run to see what would be done",
            )
        self._ask_on_terminal(plan)

    def _ask_on_terminal(self, plan: Plan) -> None:
        if self._confirm and self._confirm(plan):
            return
        name = next((step.params.cluster_name for step in plan.steps() if step.params.cluster_name), "")
        remedy = f"run the command again and type the cluster's name: {name}" if name else "answer y, or pass --yes"
        raise Refused(f"{display_title(plan.title)}: not confirmed; nothing was changed", remedy=remedy)


def _needs_journal(run: str) -> bool:
    """Return whether something still depends on the journal of a completed run."""
    needs_journal = run_kind(runs.kind_of(run)).needs_journal
    try:
        return bool(needs_journal and load(needs_journal)(read(runs.directory(run))))
    except OrchestratorError:  # it has no plan, or another process has just pruned it
        return False


def _has_work(previews: Iterable[Preview]) -> bool:
    return any(not isinstance(each.decision, Done) for each in previews)


def _has_lost_all_nodes(run: Contents, found: validity.Validity) -> bool:
    return bool(found.lost_nodes) and found.lost_nodes.issuperset(run.plan.nodes())


def _must_stay_open(original: Contents, undo: RunOutcome) -> bool:
    """Return whether an unfinished run has made changes, none of which the undo could revert."""
    if original.ended or _has_work(undo.previews):
        return False
    return has_begun_work(original) and not undoes_everything(original.plan.kind, undo.plan)


@contextlib.contextmanager
def _adding_error_hint(plan: Plan, journal: Journal) -> Iterator[None]:
    """Add to an error's remedy the hint of this kind of run, if it has one."""
    try:
        yield
    except OrchestratorError as err:
        error_hint = run_kind(plan.kind).error_hint
        if error_hint and (hint := load(error_hint)(plan, journal.history, err)):
            err.remedy = f"{err.remedy}\n{hint}"
        raise


@contextlib.contextmanager
def _explaining_api_outage(reader: ClusterReader, plan: Plan, journal: Journal) -> Iterator[None]:
    """If a run stops because the API is down, add the errors of the components that crash."""
    try:
        yield
    except (ApiUnreachable, LeaseLost) as err:
        if isinstance(err, ApiUnreachable) or err.api_was_down:
            for cause in explain_api_outage(reader, plan, journal.history):
                err.add_note(cause)
        raise


def _ignores_budgets(plan: Plan) -> bool:
    """Return whether the plan is maintenance that ignores PDBs, and can therefore cause downtime."""
    return run_kind(plan.kind).takes_nodes_out_of_service and any(
        getattr(step.params, "disable_eviction", False) for step in plan.steps()
    )


def _refuse_blocked(decisions: Iterable[Decision]) -> None:
    """Raise one error for all blocked steps."""
    blocked = [decision for decision in decisions if isinstance(decision, Blocked)]
    if not blocked:
        return
    hints = dict.fromkeys(line for each in blocked for line in each.remedy.splitlines())
    flags = dict.fromkeys(flag for each in blocked for flag in each.with_flags)
    raise Refused("\n".join(each.why for each in blocked), remedy="\n".join(hints), with_flags=tuple(flags))
