"""Find a cluster's unfinished work, and refuse a command that it blocks.

Examples are a restore, a CA replacement or a trial upgrade. The `state` of such work decides which commands it blocks.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished import facts, table
from orchestrator.cluster.unfinished.facts import UnfinishedState, UnfinishedWork
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import StepParams
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.model import Node
from orchestrator.messages import suggest

#: A comma-separated list of states to ignore, for an emergency in which a state cannot be resolved.
IGNORE_VARIABLE = "ORCHESTRATOR_IGNORE_STATES"


def read_unfinished_work(
    reader: ClusterReader, hosts: Iterable[str], nodes: Iterable[Node] = ()
) -> tuple[UnfinishedWork, ...]:
    """Return the unfinished work that these hosts and Node objects show, in the order in which it must be resolved.

    This needs no API. A host that cannot be read shows nothing: each command has its own rules for such hosts.
    """
    answers = attempt_all(hosts, lambda host: facts.states_of_host(host, reader.ask(host, facts.STATES)))
    host_work = [work for answer in answers for work in answer.value or ()]
    node_work = facts.states_of_nodes(nodes)
    merged = facts.merge([*host_work, *node_work])
    return tuple(_link_restore_to_run(work) if work.run else work for work in merged)


def refuse_unfinished(
    reader: ClusterReader,
    command: str,
    hosts: Iterable[str],
    nodes: Iterable[Node] = (),
    *,
    reported_by_caller: Collection[UnfinishedState] = (),
) -> None:
    """Raise Refused if `table.REFUSED_IN` blocks `command` now. Call it before other checks, also in a dry run.

    `hosts` are those that the command needs anyway, and `nodes` is the API's list, if any. The command itself reports
    the states in `reported_by_caller`, under names that scripts and `--accept` use.
    """
    ignored = {*reported_by_caller, *_ignored_states()}
    unfinished = [work for work in read_unfinished_work(reader, hosts, nodes) if work.state not in ignored]
    if blockers := table.blocking(command, unfinished):
        # The command that resolves a blocker may itself be blocked by other work, so that work is listed too.
        prerequisite = table.to_resolve_first(blockers[0], unfinished)
        listed = [work for work in unfinished if work in blockers or work.state is prerequisite.state]
        lines = [f"`{command}` cannot run now; nothing was changed", *(f"  {each}" for each in listed)]
        raise Refused("\n".join(lines), remedy=remedy_for(listed))


def remedy_for(work_items: Sequence[UnfinishedWork]) -> str:
    """Return an error's hint: the commands that resolve the first item, and all others in the same state."""
    first_state = work_items[0].state
    remedies = [remedy for work in work_items if work.state is first_state for remedy in work.remedies]
    return "\n".join([*remedies, f"if that is not possible: {suggest.orchestrator('help states')}"])


def _ignored_states() -> set[UnfinishedState]:
    named = os.environ.get(IGNORE_VARIABLE, "").replace(",", " ").split()
    if unknown := [name for name in named if name not in tuple(UnfinishedState)]:
        remedy = f"use one or more of: {', '.join(UnfinishedState)}"
        raise BadUsage(f'invalid {IGNORE_VARIABLE} "{unknown[0]}"', remedy=remedy)
    return {UnfinishedState(name) for name in named}


def _link_restore_to_run(restore: UnfinishedWork) -> UnfinishedWork:
    """Describe a restore, the only work that has a `run`, again with a run ID that the user can resume.

    Hosts only know the name of its plan. The run is the last unfinished one with steps of that plan, possibly an undo.
    """
    plan_name = restore.run
    for journal in runs.journals():
        if not journal.ended and _has_steps_of_plan(journal, plan_name):
            return replace(facts.restoring(journal.run), nodes=restore.nodes)
    return replace(restore, text=f"{restore.text}; only the user and machine that started it have its journal")


def _has_steps_of_plan(run: Contents, plan_name: str) -> bool:
    return any(step.with_typed_params(StepParams).params.plan == plan_name for step in run.plan.steps())
