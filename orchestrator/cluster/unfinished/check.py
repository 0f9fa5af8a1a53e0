"""Read a cluster's unfinished states, and refuse a command that cannot run in them.

An unfinished state is work that has begun and not ended, such as a restore, a CA replacement or a trial upgrade.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from orchestrator import suggest
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished import facts, table
from orchestrator.cluster.unfinished.facts import UnfinishedState, UnfinishedWork
from orchestrator.engine import runs
from orchestrator.engine.journal import Contents
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import StepParams
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.model import Node

#: A comma-separated list of states to ignore, for an emergency in which a state cannot be resolved.
IGNORE_VARIABLE = "ORCHESTRATOR_IGNORE_STATES"


def read_states(reader: ClusterReader, hosts: Iterable[str], nodes: Iterable[Node] = ()) -> tuple[UnfinishedWork, ...]:
    """Return the states that these hosts and Node objects show, in the order in which they must be resolved.

    This needs no API. A host that cannot be read shows nothing: each command has its own rules for such hosts.
    """
    answers = attempt_all(hosts, lambda host: facts.states_of_host(host, reader.ask(host, facts.STATES)))
    host_states = [each for answer in answers for each in answer.value or ()]
    return tuple(_with_run_to_resume(each) for each in facts.merge([*host_states, *facts.states_of_nodes(nodes)]))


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
    unfinished = [work for work in read_states(reader, hosts, nodes) if work.state not in ignored]
    if blockers := table.blocking(command, unfinished):
        # The command that resolves a blocker may itself be blocked by other work, so that work is listed too.
        prerequisite = table.to_resolve_first(blockers[0], unfinished)
        listed = [work for work in unfinished if work in blockers or work.state is prerequisite.state]
        lines = [f"`{command}` cannot run now; nothing was changed", *(f"  {each}" for each in listed)]
        raise Refused("\n".join(lines), remedy=remedy_for(listed))


def remedy_for(states: Sequence[UnfinishedWork]) -> str:
    """Return the commands that resolve the first of these states, as an error's hint."""
    remedies = (remedy for each in states if each.state is states[0].state for remedy in each.remedies)
    return "\n".join([*remedies, f"if that is not possible: {suggest.orchestrator('help states')}"])


def _ignored_states() -> set[UnfinishedState]:
    named = os.environ.get(IGNORE_VARIABLE, "").replace(",", " ").split()
    if unknown := [name for name in named if name not in tuple(UnfinishedState)]:
        remedy = f"use one or more of: {', '.join(UnfinishedState)}"
        raise BadUsage(f'invalid {IGNORE_VARIABLE} "{unknown[0]}"', remedy=remedy)
    return {UnfinishedState(name) for name in named}


def _with_run_to_resume(unfinished: UnfinishedWork) -> UnfinishedWork:
    """Replace the plan name that hosts report in `unfinished.run` with the ID of the run to resume.

    That is the last unfinished run with steps of this plan, which may be its undo.
    """
    plan_name = unfinished.run
    if not plan_name:
        return unfinished
    for run in runs.journals():
        if not run.ended and _has_steps_of_plan(run, plan_name):
            return replace(facts.restoring(run.run), nodes=unfinished.nodes)
    return replace(unfinished, text=f"{unfinished.text}; only the user and machine that started it have its journal")


def _has_steps_of_plan(run: Contents, plan_name: str) -> bool:
    return any(step.with_typed_params(StepParams).params.plan == plan_name for step in run.plan.steps())
