"""The plan that undoes a run, and whether `undo` is worth suggesting. Stored plans call an undo `release`.

Each kind of run names the function that plans its undo in `RunKind.undo`. A kind without a planner cannot be undone.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Any

from orchestrator.engine import journal, runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import History, Plan, Step, Wave, display_title
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.features import FunctionName, RunKind, load, run_kind
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.health.probe.cleanup_steps import remove_probes
from orchestrator.maintenance.kubeadm.packages.hold_steps import hold_again
from orchestrator.messages import suggest
lazy from orchestrator.maintenance.backups.snapshot_steps import discard_snapshot

#: The name of the default planner, which only returns nodes to service.
_UNCORDON_PLANNER: FunctionName = RunKind().undo
#: Steps whose modules are slow to import.
_BASELINE = "cluster.baseline"
_TAKE_SNAPSHOT = "etcd.snapshot"
_DISCARD_SNAPSHOT = "etcd.discard"
_DELETE_NODE = "remove.node"
#: The step with which a playbook undoes the run of its current command.
_UNDO_CHILD_RUN = "playbook.release"


def plan_undo(run_id: str, plan: Plan, history: History) -> Plan:
    """Return the plan that undoes what `run_id` has done so far."""
    planner = run_kind(plan.kind).undo
    if not planner:
        raise Refused(
            f"run {run_id} ({display_title(plan.title)}) cannot be undone",
            remedy=f"to finish it: {suggest.orchestrator('resume', run_id)}",
        )
    return _plan_with(planner, run_id, plan, history)


def plan_abandon(run_id: str, plan: Plan, history: History) -> Plan:
    """Return the plan of `undo --abandon`, which is the normal undo if that is possible.

    - The kind of run has no planner: only delete its probe pods.
    - The planner refuses, and the run is node-by-node maintenance: only return the nodes to service.
    - The planner refuses any other run: raise Refused. Only `resume` restarts the components that the run stopped.
    """
    kind = run_kind(plan.kind)
    if not kind.undo:
        return Plan("release", f"release {run_id}", remove_probes(run_id, plan, history))
    try:
        return plan_undo(run_id, plan, history)
    except Refused:
        if not kind.takes_nodes_out_of_service:
            raise
    return _plan_with(_UNCORDON_PLANNER, run_id, plan, history)


def plan_cleanup(run_id: str, plan: Plan, history: History) -> Plan:
    """Return the plan that only removes what a superseded run has left."""
    return _plan_with(run_kind(plan.kind).cleanup, run_id, plan, history)


def without_nodes(plan: Plan, nodes: Collection[str]) -> Plan:
    """Return a plan that leaves these nodes alone."""
    if not nodes:
        return plan
    waves = (Wave(tuple(lane for lane in wave.lanes if lane.node not in nodes)) for wave in plan.waves)
    return replace(plan, waves=tuple(wave for wave in waves if wave.lanes))


def only_cleans_up(run_id: str, plan: Plan, history: History) -> bool:
    """Return whether the undo of a run does no more than its cleanup, so that it is safe on any cluster."""
    try:
        undo_plan = plan_undo(run_id, plan, history)
    except Refused:
        return False
    cleanup = {(step.node, step.action) for step in plan_cleanup(run_id, plan, history).steps()}
    return all((step.node, step.action) in cleanup for step in undo_plan.steps())


def _plan_with(planner: str, run_id: str, plan: Plan, history: History) -> Plan:
    """Call the named planner. Every undo also restores package holds, and deletes leftover probes and snapshots."""
    undo_plan: Plan = load(planner)(run_id, plan, history)
    cleanup = (
        *hold_again(run_id, plan, history),
        *remove_probes(run_id, plan, history),
        *_discard_snapshot(run_id, plan, history, undo_plan),
    )
    return replace(undo_plan, waves=(*undo_plan.waves, *cleanup))


def _discard_snapshot(run_id: str, plan: Plan, history: History, undo_plan: Plan) -> tuple[Wave, ...]:
    """Return the waves that an undo needs if the run stopped while it took a snapshot."""
    snapshot = next((step for step in _last_started_steps(plan, history) if step.action == _TAKE_SNAPSHOT), None)
    if snapshot is None:
        return ()
    return discard_snapshot(run_id, plan, snapshot.id, undo_plan)


def _last_started_steps(plan: Plan, history: History) -> Iterable[Step[Any]]:
    """Return the step that each lane of the latest wave has reached."""
    for wave in reversed(plan.waves):
        if last_by_node := {step.node: step for step in wave.steps() if step.id in history}:
            return last_by_node.values()
    return ()


def undoes_everything(kind_name: str, undo_plan: Plan) -> bool:
    """Return whether this plan covers all changes that a run of this kind makes."""
    kind = run_kind(kind_name)
    if kind.keeps_versions:  # the nodes return to service, but what was installed stays
        return False
    has_own_planner = kind.undo != _UNCORDON_PLANNER
    if has_own_planner:
        return True
    # The default plan only reverts cordons, package holds and probe pods. That is all of the work of a run such as a
    # drain. An empty plan means that the run did some other work, which stays.
    return bool(undo_plan.waves)


def has_begun_work(contents: Contents) -> bool:
    """Return whether a run has got further than recording its baseline."""
    return any(step.id in contents.history and step.action != _BASELINE for step in contents.plan.steps())


def would_undo(run_id: str) -> bool:
    """Return whether undoing a run would change anything, according to its journal.

    This chooses the hint below a run's error. A damaged journal must not hide that error, so it leads to a guess.
    """
    try:
        contents = journal.read(runs.directory(run_id))
    except OrchestratorError:  # unreadable: go by whether this kind of run has a planner
        return bool(run_kind(runs.kind_of(run_id)).undo)
    try:
        undo_plan = plan_undo(run_id, contents.plan, contents.history)
    except OrchestratorError:  # the undo would be refused
        return False
    except KeyError:  # there is a planner, but the journal lacks a fact for it
        return True
    return _has_effect(undo_plan, run_id, contents)


def _has_effect(undo_plan: Plan, run_id: str, contents: Contents) -> bool:
    """Return whether any step of the plan still has something to revert."""
    if any(step.action == _UNDO_CHILD_RUN for step in undo_plan.steps()):
        return any(would_undo(child.id) for child in runs.listing() if child.playbook == run_id and child.open)
    steps = list(undo_plan.steps())
    if run_kind(contents.plan.kind).keeps_versions:
        # Such an undo only uncordons, so nodes that are back in service need nothing.
        back_in_service = {node for node, cordoned in _still_cordoned_by_node(contents).items() if not cordoned}
        steps = [step for step in steps if step.node not in back_in_service and step.action != _DISCARD_SNAPSHOT]
    return bool(steps)


def has_only_irreversible_changes(run_id: str) -> bool:
    """Return whether the run has made changes, and `undo` would revert none of them.

    Raise Refused if the run is past the point at which it can be undone or abandoned.
    """
    contents = journal.read(runs.directory(run_id))
    if not has_begun_work(contents) or would_undo(run_id):
        return False
    if not run_kind(contents.plan.kind).undo:
        return True
    # The undo would do nothing: either nothing is left to revert, or the planner does not cover this kind of change.
    undo_plan = plan_undo(run_id, contents.plan, contents.history)  # may raise Refused
    return not undoes_everything(contents.plan.kind, undo_plan)


def _still_cordoned_by_node(contents: Contents) -> dict[str, bool]:
    """Return each node that the run began to cordon, and whether the run has left it cordoned."""
    is_cordoned = {}
    for step in contents.plan.steps():
        if step.id in contents.history and step.action in (Cordon.name, UncordonAfterMaintenance.name):
            was_uncordoned = step.action == UncordonAfterMaintenance.name and step.id in contents.done
            is_cordoned[step.node] = not was_uncordoned
    return is_cordoned


def next_commands(run_id: str) -> list[tuple[str, str]]:
    """Return a label and a command for each thing that can be done with a stopped run."""
    if runs.is_abandoned(run_id):
        cleanup = str(suggest.orchestrator("undo", run_id, "--abandon"))
        return [("To clean up", cleanup)] if would_undo(run_id) else []
    commands = [("To continue", suggest.orchestrator("resume", run_id))]
    kind = run_kind(runs.kind_of(run_id))
    if would_undo(run_id):
        label = "To undo"
        if kind.keeps_versions:
            label = (
                "To undo the cordons (the nodes keep their versions)" if has_cordoned_nodes(run_id) else "To give up"
            )
        commands.append((label, suggest.orchestrator("undo", run_id)))
    elif kind.takes_nodes_out_of_service and has_cordoned_nodes(run_id):
        commands.append(("To give up and only uncordon the nodes", suggest.orchestrator("undo", run_id, "--abandon")))
    return [(label, str(command)) for label, command in commands]


def has_cordoned_nodes(run_id: str) -> bool:
    """Return whether a run has left a node cordoned, according to its journal."""
    contents = journal.read(runs.directory(run_id))
    return any(_still_cordoned_by_node(contents).values())


def cordoned_nodes(contents: Contents) -> list[str] | None:
    """Return the nodes that a run has left cordoned; None if its plan cordons none."""
    if not any(step.action == Cordon.name for step in contents.plan.steps()):
        return None
    is_cordoned = {}
    for step in contents.plan.steps():
        if step.id in contents.done and step.action in (Cordon.name, UncordonAfterMaintenance.name, _DELETE_NODE):
            is_cordoned[step.node] = step.action == Cordon.name
    return [node for node, cordoned in is_cordoned.items() if cordoned]


def aligned(commands: Iterable[tuple[str, str]]) -> list[str]:
    """Return a line for each label and command."""
    return [f"{label + ':':<12} {command}" for label, command in commands]
