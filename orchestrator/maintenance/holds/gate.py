"""Keep a run from starting further work while an operator holds it.

Each kind of run has a `Holding`. `NEVER` ignores holds. `BY_NAME` pauses if it is the run that was held.
`WITH_CLUSTER` also pauses if it starts while the cluster is held.
"""

from __future__ import annotations

from contextlib import suppress
from functools import partial

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.engine import journal, runs
from orchestrator.engine.events import Event
from orchestrator.engine.journal import Journal
from orchestrator.engine.plan import Lane, Plan
from orchestrator.errors import Abandoned, ApiError, ApiForbidden, BadUsage, FactUnreadable, Paused
from orchestrator.features import Holding, run_kind
from orchestrator.kube.records import Records
from orchestrator.maintenance.holds.local import local_hold
from orchestrator.maintenance.holds.model import CLUSTER, Hold, HoldState, blocking_decision, hold_of, latest, with_hold

#: The commands of a playbook that start a run with `Holding.WITH_CLUSTER`.
_HELD_COMMANDS = ("drain", "reboot", "os-upgrade", "upgrade apply", "upgrade finish", "node run", "node remove")
#: A playbook's `run` step, which executes a shell command.
_RUN_STEP = "playbook.shell"


class HoldGate:
    """The decisions that apply to a run: about the run itself, its playbook, its rollout and the cluster."""

    def __init__(self, app: Connection, plan: Plan, run: str = "") -> None:
        """`run` is "" if the run has not started yet."""
        self._app = app
        self._plan = plan
        self._run = run
        self._holding = run_kind(plan.kind).holding
        self._playbook, self._rollout = _origin(run)
        self._has_warned = False

    def check(self) -> None:
        """Raise Paused if the run is held, and Refused if it was abandoned."""
        hold = self._active_hold()
        if hold is None:
            return
        if hold.state is HoldState.HELD:
            what = "maintenance of this cluster" if hold.subject == CLUSTER else f"rollout {hold.subject}"
            raise Paused(f"{what} was {hold}", remedy=f"to lift the hold: {hold.continue_command}")
        undo = suggest.orchestrator("undo", self._run, "--abandon")
        remedy = f"to close the run and uncordon its nodes: {undo}" if self._run else "start a new run"
        raise Abandoned(f"{hold.subject} was {hold}", remedy=remedy)

    def check_lane(self, run_journal: Journal, lane: Lane) -> None:
        """Check before a step of a node that is in service.

        Kinds that take no node out of service finish what they have begun. So does a playbook: its command may have a
        node to bring back, and then checks for itself. A `run` step cannot check, and would start from its beginning.
        """
        has_begun = any(step.id in run_journal.history and step.action != _RUN_STEP for step in lane.steps)
        if self._holding is Holding.WITH_CLUSTER or not has_begun:
            self.check()

    def _active_hold(self) -> Hold | None:
        """Return the decision that stops the run, if there is one."""
        holding = self._holding
        rollout = self._rollout
        if holding is Holding.NEVER:
            return None
        run_ids = [run for run in (self._run, self._playbook) if run]
        obeys_cluster_hold = holding is Holding.WITH_CLUSTER or bool(rollout) or _has_held_command(self._plan)
        if not run_ids and not obeys_cluster_hold:
            return None
        records = self._read()
        holds = [hold_of(records, run) for run in run_ids]
        if rollout:
            holds.append(latest([hold_of(records, rollout), local_hold(rollout)]))
        cluster_hold = blocking_decision(records, CLUSTER)
        if cluster_hold and (obeys_cluster_hold or cluster_hold.run in run_ids):
            holds.append(cluster_hold)
        return next((hold for hold in holds if hold and hold.blocks_work), None)

    def _read(self) -> Records:
        """Read the decisions. An outage must not stop the run that repairs it, and older roles must keep working."""
        try:
            return self._app.records.read()
        except ApiForbidden:
            if self._run and len(self._plan.nodes()) > 1 and not self._has_warned:
                self._has_warned = True
                why = f"this run cannot see holds; update your role with `{suggest.orchestrator('doctor --roles')}`"
                self._app.sink.emit(Event("holds.unavailable", {"why": why}, "warning"))
        except ApiError:
            pass
        return {}


def _has_held_command(plan: Plan) -> bool:
    return any(" ".join(getattr(step.params, "args", ())).startswith(_HELD_COMMANDS) for step in plan.steps())


def _origin(run: str) -> tuple[str, str]:
    """Return the playbook and the rollout of a run; for "", those of the run that this process would start."""
    if run:
        playbook = _parent_id(run, runs.PLAYBOOK)
    else:
        playbook, _step = runs.playbook_step()
    outermost = playbook or run
    if outermost:
        rollout = _parent_id(outermost, runs.ROLLOUT)
    else:
        rollout, _cluster = runs.rollout_member()
    return playbook, rollout


def _parent_id(run: str, key: str) -> str:
    """Return the ID of the playbook run or rollout that a run's journal has under `key`; "" if it has none."""
    with suppress(BadUsage, FactUnreadable):
        parent, _ = journal.read(runs.directory(run)).meta.get(key) or ("", "")
        return str(parent)
    return ""


def announce_undo(app: Connection, run: str) -> None:
    """Record in the cluster that a finished run is being undone, for other machines that call its rollout."""
    playbook, rollout = _origin(run)
    if not rollout or not journal.read(runs.directory(playbook or run)).ended:
        return
    try:
        app.records.update(partial(with_hold, Hold(playbook or run, HoldState.UNDONE, app.owner, app.clock.wall())))
    except ApiError as err:
        why = f"other machines that call rollout {rollout} will not know about this undo: {err}"
        app.sink.emit(Event("holds.unavailable", {"why": why}, "warning"))
