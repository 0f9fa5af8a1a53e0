"""The plan that undoes a run, and whether `undo` is worth suggesting. Stored plans call an undo `release`.

`run_kind` returns what a kind of run declares:
- `undo`: the name of the function that plans its undo, for `load`; "" if it cannot be undone.
- `maintenance`: it takes nodes out of service one after another.
- `keeps_versions`: its undo only returns nodes to service, and keeps what was installed.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from orchestrator import suggest
from orchestrator.engine import journal, runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import History, Plan, display_title
from orchestrator.errors import OrchestratorError, Refused
from orchestrator.features import Run, load, run_kind
from orchestrator.maintenance.packages.hold_steps import hold_again
from orchestrator.maintenance.probe.cleanup_steps import remove_probes

#: The default for all kinds of runs.
_UNCORDON_PLANNER = Run().undo
_CORDON = "node.cordon"
_UNCORDON = "node.return"
_BASELINE = "cluster.baseline"
#: The step with which a playbook undoes the run of its current command.
_UNDO_CHILD_RUN = "playbook.release"


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Return the plan that undoes what `run` has done so far."""
    if not run_kind(plan.kind).undo:
        raise Refused(
            f"run {run} ({display_title(plan.title)}) cannot be undone",
            remedy=f"to finish it: {suggest.orchestrator('resume', run)}",
        )
    return _plan_with(run_kind(plan.kind).undo, run, plan, history)


def undo_or_abandon(run: str, plan: Plan, history: History) -> Plan:
    """Return the plan of `undo --abandon`. If maintenance cannot be undone, its nodes still return to service.

    Other runs that refuse an undo cannot be abandoned: only `resume` restarts the components that they stopped.
    """
    kind = run_kind(plan.kind)
    if not kind.undo:
        return Plan("release", f"release {run}", remove_probes(run, plan, history))
    try:
        return undo(run, plan, history)
    except Refused:
        if not kind.maintenance:
            raise
    return _plan_with(_UNCORDON_PLANNER, run, plan, history)


def _plan_with(planner: str, run: str, plan: Plan, history: History) -> Plan:
    """Call the named planner. Every undo also restores package holds, and deletes leftover probe pods."""
    undo_plan: Plan = load(planner)(run, plan, history)
    return replace(
        undo_plan, waves=(*undo_plan.waves, *hold_again(run, plan, history), *remove_probes(run, plan, history))
    )


def undoes_everything(kind: str, undo_plan: Plan) -> bool:
    """Return whether this plan covers all changes of a run. If none of its steps is needed, the run left nothing."""
    declared = run_kind(kind)
    if declared.keeps_versions:
        return False
    # The default undo only knows about cordons, so it has no steps for other work.
    return declared.undo != _UNCORDON_PLANNER or bool(undo_plan.waves)


def has_begun_work(run: Contents) -> bool:
    """Return whether a run has got further than recording its baseline."""
    return any(step.id in run.history and step.action != _BASELINE for step in run.plan.steps())


def would_undo(run: str) -> bool:
    """Return whether undoing a run would change anything, according to its journal."""
    try:
        contents = journal.read(runs.directory(run))
    except OrchestratorError:
        return bool(run_kind(runs.kind_of(run)).undo)
    try:
        undo_plan = undo(run, contents.plan, contents.history)
    except OrchestratorError:
        return False
    except KeyError:  # the journal lacks a fact. That must not hide the error that is being reported
        return True
    if any(step.action == _UNDO_CHILD_RUN for step in undo_plan.steps()):
        return any(would_undo(child.id) for child in runs.listing() if child.playbook == run and child.open)
    changed = {step.node for step in undo_plan.steps()}
    if run_kind(contents.plan.kind).keeps_versions:
        back_in_service = {node for node, cordoned in _still_cordoned_by_node(contents).items() if not cordoned}
        changed -= back_in_service
    return bool(changed)


def would_stay_open(run: str) -> bool:
    """Return whether the run has made changes, and `undo` would revert none of them.

    Raise Refused if the run is past the point at which it can be undone or abandoned.
    """
    contents = journal.read(runs.directory(run))
    if not has_begun_work(contents) or would_undo(run):
        return False
    if not run_kind(contents.plan.kind).undo:
        return True
    return not undoes_everything(contents.plan.kind, undo(run, contents.plan, contents.history))


def _still_cordoned_by_node(run: Contents) -> dict[str, bool]:
    """Return each node that the run began to cordon, and whether the run has left it cordoned."""
    is_cordoned = {}
    for step in run.plan.steps():
        if step.id in run.history and step.action in (_CORDON, _UNCORDON):
            was_uncordoned = step.action == _UNCORDON and step.id in run.done
            is_cordoned[step.node] = not was_uncordoned
    return is_cordoned


def next_commands(run: str) -> list[tuple[str, str]]:
    """Return a label and a command for each thing that can be done with a stopped run."""
    commands = [("To continue", suggest.orchestrator("resume", run))]
    kind = run_kind(runs.kind_of(run))
    if would_undo(run):
        label = "To undo the cordons (the nodes keep their versions)" if kind.keeps_versions else "To undo"
        commands.append((label, suggest.orchestrator("undo", run)))
    elif kind.maintenance and any(_still_cordoned_by_node(journal.read(runs.directory(run))).values()):
        commands.append(("To give up and only uncordon the nodes", suggest.orchestrator("undo", run, "--abandon")))
    return [(label, str(command)) for label, command in commands]


def aligned(commands: Iterable[tuple[str, str]]) -> list[str]:
    """Return a line for each label and command."""
    return [f"{label + ':':<12} {command}" for label, command in commands]
