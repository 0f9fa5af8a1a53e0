"""Keep a run from starting further work while an operator holds it.

Each of these commands stores an `OperatorDecision` about a subject:

    command           stored subject           affected runs
    ----------------  -----------------------  --------------------------------------------------------
    hold RUN          the cluster, naming RUN  RUN, all node maintenance and all runs of rollouts pause
    hold              the same                 the same, with the run in progress as RUN
    hold ROLLOUT      the rollout              its runs pause
    continue ...      as for `hold`            the paused runs may be resumed
    abandon RUN       RUN                      RUN stops permanently
    abandon ROLLOUT   the rollout              its runs stop permanently

If RUN is a playbook, it includes the runs of its commands. Node maintenance is a run with `Holding.WITH_CLUSTER`, such
as a drain, or a playbook that starts one. A run with `Holding.NEVER`, such as a backup, is never affected.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from orchestrator.cluster.connection import Connection
from orchestrator.engine import journal, runs
from orchestrator.engine.events import Event, failure_fields
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan
from orchestrator.errors import Abandoned, ApiError, ApiForbidden, BadUsage, FactUnreadable, Paused
from orchestrator.features import Holding, run_kind
from orchestrator.kube.records import Records
from orchestrator.maintenance.runs.holds.local import local_hold
from orchestrator.maintenance.runs.holds.model import (
    CLUSTER,
    HoldState,
    OperatorDecision,
    decision_for,
    latest,
    with_decision,
)
from orchestrator.messages import suggest

#: The commands of a playbook that start a run with `Holding.WITH_CLUSTER`.
_NODE_MAINTENANCE_COMMANDS = (
    "drain",
    "reboot",
    "os-upgrade",
    "upgrade apply",
    "upgrade finish",
    "node run",
    "node remove",
)
#: A playbook's `run` step, which executes a shell command.
_SHELL_STEP = "playbook.shell"


class HoldGate:
    """The decisions that apply to a run: about the run itself, its playbook, its rollout and the cluster."""

    def __init__(self, app: Connection, plan: Plan, run: str = "") -> None:
        """`run` is "" if the run has not started yet."""
        self._app = app
        self._plan = plan
        self._run = run
        self._holding = run_kind(plan.kind).holding
        self._playbook_run_id = _playbook_of(run)
        self._rollout_key = _rollout_of(self._playbook_run_id or run)
        self._has_warned = False

    def check(self) -> None:
        """Raise Paused if the run is held, and Abandoned if it was abandoned or undone."""
        decision = self._blocking_decision()
        if decision is None:
            return
        if decision.state is HoldState.HELD:
            what = "maintenance of this cluster" if decision.subject == CLUSTER else f"rollout {decision.subject}"
            raise Paused(f"{what} was {decision!s}", remedy=f"to lift the hold: {decision.unhold_command}")
        undo = suggest.orchestrator("undo", self._run, "--abandon")
        remedy = f"to close the run and uncordon its nodes: {undo}" if self._run else "start a new run"
        raise Abandoned(f"{decision.subject} was {decision!s}", remedy=remedy)

    def check_lane(self, run_journal: Journal, lane: Lane) -> None:
        """Like `check`, before a step of a lane: the steps of one node, or one step of a playbook."""
        if self._may_pause_here(lane, run_journal):
            self.check()

    def _may_pause_here(self, lane: Lane, run_journal: Journal) -> bool:
        if self._holding is Holding.WITH_CLUSTER:
            return True  # the runner only asks while the lane's node is in service
        started_steps = [step for step in lane.steps if step.id in run_journal.history]
        if not started_steps:
            return True
        # A playbook's command that has started may have a node to put back into service, and checks for holds itself.
        # An interrupted shell step starts over, so it counts as new work.
        return all(step.action == _SHELL_STEP for step in started_steps)

    def _blocking_decision(self) -> OperatorDecision | None:
        """Return the decision that stops the run, if there is one."""
        if self._holding is Holding.NEVER:
            return None
        run_ids = [run for run in (self._run, self._playbook_run_id) if run]
        if not run_ids and not self._obeys_cluster_hold():
            return None  # no decision can apply, so save the request
        records = self._read()
        decisions = [decision_for(records, run) for run in run_ids]
        decisions += [self._rollout_decision(records), self._cluster_decision(records, run_ids)]
        return next((decision for decision in decisions if decision and decision.blocks_work), None)

    def _rollout_decision(self, records: Records) -> OperatorDecision | None:
        """Return the decision about the run's rollout, which may be stored in the cluster or on this machine."""
        if not self._rollout_key:
            return None
        return latest([decision_for(records, self._rollout_key), local_hold(self._rollout_key)])

    def _cluster_decision(self, records: Records, run_ids: list[str]) -> OperatorDecision | None:
        """Return the decision about the cluster, if the run obeys it or is the one that it names."""
        decision = decision_for(records, CLUSTER)
        if decision and (self._obeys_cluster_hold() or decision.run in run_ids):
            return decision
        return None

    def _obeys_cluster_hold(self) -> bool:
        return self._holding is Holding.WITH_CLUSTER or bool(self._rollout_key) or _starts_node_maintenance(self._plan)

    def _read(self) -> Records:
        """Read the decisions. If that fails, warn and assume that there are none."""
        try:
            records = self._app.records.read()
        except ApiForbidden as err:  # RBAC roles from earlier releases lack the permission, and must keep working
            could_pause_between_nodes = len(self._plan.nodes()) > 1
            if could_pause_between_nodes:
                roles = suggest.orchestrator("doctor --roles")
                self._warn_once(f"this run cannot see holds; update your role with `{roles}`", err)
        except ApiError as err:  # an outage must not stop the run that repairs it
            self._warn_once(f"cannot check for holds, so this run continues: {err}", err)
        else:
            self._has_warned = False  # announced downtime hides the warning, so a later outage needs its own
            return records
        return {}

    def _warn_once(self, why: str, err: ApiError) -> None:
        """A run that has not started does not warn yet: it is checked again before its first step."""
        if self._run and not self._has_warned:
            self._has_warned = True
            self._app.sink.emit(Event("holds.unavailable", {**failure_fields(err), "why": why}, "warning"))


def _starts_node_maintenance(plan: Plan) -> bool:
    """Return whether the plan is a playbook with a command that obeys a hold on the cluster."""
    for step in plan.steps():
        args = getattr(step.params, "args", ())  # set in the steps that run a playbook's commands
        if " ".join(args).startswith(_NODE_MAINTENANCE_COMMANDS):
            return True
    return False


def _playbook_of(run: str) -> str:
    """Return the ID of the playbook run that started this run, or "". Before a run exists, ask the environment."""
    if run:
        return _parent_id(run, runs.PLAYBOOK)
    playbook_run_id, _step = runs.playbook_step()
    return playbook_run_id


def _rollout_of(run: str) -> str:
    """Return the key of the rollout that started this run, or "". Before a run exists, ask the environment."""
    if run:
        return _parent_id(run, runs.ROLLOUT)
    rollout_key, _cluster = runs.rollout_member()
    return rollout_key


def _parent_id(run: str, key: str) -> str:
    """Return the ID of the playbook run or rollout that a run's journal has under `key`; "" if it has none."""
    with suppress(BadUsage, FactUnreadable):
        if parent := journal.read(runs.directory(run)).meta.get(key):
            parent_id, _step_or_cluster = parent
            return str(parent_id)
    return ""


def announce_undo(app: Connection, run: str) -> None:
    """Record in the cluster that a finished run is being undone, for other machines that run the same rollout."""
    top_run = _playbook_of(run) or run
    rollout = _rollout_of(top_run)
    if not rollout or not journal.read(runs.directory(top_run)).ended:
        return
    try:
        decision = OperatorDecision(top_run, HoldState.UNDONE, by=app.owner, at=app.clock.wall())
        app.records.update(partial(with_decision, decision))
    except ApiError as err:
        why = f"other machines that call rollout {rollout} will not know about this undo: {err}"
        app.sink.emit(Event("holds.unavailable", {"why": why}, "warning"))
