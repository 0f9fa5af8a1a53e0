"""Read the unfinished states of a cluster, and refuse a command that may not run in them."""

from __future__ import annotations

import os
from collections.abc import Collection, Iterable, Sequence
from dataclasses import replace

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.cluster.unfinished import facts, table
from orchestrator.cluster.unfinished.facts import Unfinished, UnfinishedState
from orchestrator.engine import runs
from orchestrator.engine.parallel import attempt_all
from orchestrator.engine.plan import Params
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.model import Node

#: The states that refuse nothing, separated by commas: for an emergency in which a state cannot be ended.
IGNORE_VARIABLE = "ORCHESTRATOR_IGNORE_STATES"
HELP = "if that is not possible: orchestrator help states"


def read_states(reader: ClusterReader, hosts: Iterable[str], nodes: Iterable[Node] = ()) -> tuple[Unfinished, ...]:
    """Return the states that these hosts and Node objects show, in the order in which they have to be ended.

    This needs no API. A host that cannot be read shows nothing: each command has its own rules for such hosts.
    """
    answers = attempt_all(hosts, lambda host: facts.states_of_host(host, reader.ask(host, facts.STATES)))
    of_hosts = [each for answer in answers for each in answer.value or ()]
    return tuple(_with_run_to_resume(each) for each in facts.merge([*of_hosts, *facts.states_of_nodes(nodes)]))


def refuse_unfinished(
    reader: ClusterReader,
    command: str,
    hosts: Iterable[str],
    nodes: Iterable[Node] = (),
    *,
    as_findings: Collection[UnfinishedState] = (),
) -> None:
    """Raise Refused if the table does not let `command` run now. Call it before other checks, also in a dry run.

    `hosts` are those that the command needs anyway, `nodes` the API's list if there is one. The command reports the
    states `as_findings` itself, under names that scripts and `--accept` know.
    """
    ignored = {*as_findings, *_ignored_states()}
    found = [each for each in read_states(reader, hosts, nodes) if each.state not in ignored]
    if blockers := table.blocking(command, found):
        first = table.to_end_first(blockers[0], found)
        listed = [each for each in found if each in blockers or each.state is first.state]
        lines = [f"`{command}` cannot run now; nothing was changed", *(f"  {each}" for each in listed)]
        raise Refused("\n".join(lines), remedy=way_out(listed))


def way_out(found: Sequence[Unfinished]) -> str:
    """Return the commands that end the first of these states, as the remedy of an error."""
    remedies = (remedy for each in found if each.state is found[0].state for remedy in each.remedies)
    return "\n".join([*remedies, HELP])


def _ignored_states() -> set[UnfinishedState]:
    named = os.environ.get(IGNORE_VARIABLE, "").replace(",", " ").split()
    if unknown := [name for name in named if name not in tuple(UnfinishedState)]:
        raise BadUsage(f'invalid {IGNORE_VARIABLE} "{unknown[0]}"', remedy=f"use some of: {', '.join(UnfinishedState)}")
    return {UnfinishedState(name) for name in named}


def _with_run_to_resume(found: Unfinished) -> Unfinished:
    """Name the run that last worked on a plan. That is its release, if one began and did not finish."""
    if not found.run:
        return found
    for run in runs.journals():
        if not run.ended and any(step.read(Params).params.plan == found.run for step in run.plan.steps()):
            return replace(facts.restoring(run.run), nodes=found.nodes)
    return replace(found, text=f"{found.text}; its journal is with the user and on the machine that started it")
