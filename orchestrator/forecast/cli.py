"""`orchestrator forecast`."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer

from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import (
    Despite,
    DrainFlags,
    EmptyDir,
    EvictionRequests,
    Force,
    MaxUnavailable,
    MoveFirstOf,
    MoveFirstOption,
    ReplacementTimeout,
    WaitForJobs,
    drain_params,
)
from orchestrator.cli.node_selection import NodeSelection, known_nodes
from orchestrator.cli.options import PATIENCE_S, Common, Nodes, Selector
from orchestrator.cli.output import show
from orchestrator.cluster.connection import DryRun
from orchestrator.drain.eviction_requests import RequestMode
from orchestrator.drain.params import MoveFirst
from orchestrator.drain.waves import WaveSize, parse_size, waves
from orchestrator.errors import BadUsage, Refused
from orchestrator.forecast import node_loss, output, plan
from orchestrator.forecast.survey import FactSource, read_facts, read_nodes, survey
from orchestrator.kube.selectors import parse_selector
from orchestrator.output.text import room

if TYPE_CHECKING:
    from orchestrator.forecast.saved import ClusterFiles

Drain = Annotated[bool, typer.Option("--drain", help="The nodes are drained, and stay cordoned. The default.")]
Reboot = Annotated[
    bool, typer.Option("--reboot", help="Each node is drained and comes back, as in reboot, os-upgrade and upgrade.")
]
Remove = Annotated[bool, typer.Option("--remove", help="The nodes are drained, and leave the cluster for good.")]
Lost = Annotated[bool, typer.Option("--lost", help="The nodes lose their power, and nobody helps.")]
Pods = Annotated[bool, typer.Option("--pods", help="Show each pod. -o json always has them.")]
Files = Annotated[
    list[Path] | None,
    typer.Option("--from", metavar="FILE", help="Read saved objects (- for stdin). Can be repeated."),
]

_NO_DRY_RUNS = (
    "Files allow no dry runs. A quota, an admission policy, a mesh or a network policy that was not saved can change "
    "whether and how pods move first."
)


@command(
    "orchestrator forecast node-1",
    "orchestrator forecast -l pool=blue --reboot --max-unavailable 2",
    "orchestrator forecast node-1 --lost --from cluster.json",
)
def forecast(
    nodes: Nodes = None,
    selector: Selector = "",
    drain: Drain = False,
    reboot: Reboot = False,
    remove: Remove = False,
    lost: Lost = False,
    pods: Pods = False,
    files: Files = None,
    force: Force = False,
    delete_emptydir_data: EmptyDir = False,
    max_unavailable: MaxUnavailable = "1",
    move_first: MoveFirstOption = MoveFirst.AUTO,
    move_first_of: MoveFirstOf = None,
    wait_for_jobs: WaitForJobs = "0",
    eviction_requests: EvictionRequests = RequestMode.OFF,
    replacement_timeout: ReplacementTimeout = "5m",
    despite: Despite = None,
    *,
    common: Common,
) -> None:
    """Show what a drain, a reboot, a removal or a power cut would do to each application. Nothing is changed.

    An application moves, is down meanwhile, waits, stays, would never get through, or would be lost. Commands that
    drain nodes make the same forecast first, and stop on "never" and "lost".

    Exits with 20 if the command would stop, else with 0.
    """
    NodeSelection(nodes=nodes, selector=selector).check()
    events = [name for name, on in {"drain": drain, "reboot": reboot, "remove": remove, "lost": lost}.items() if on]
    if len(events) > 1:
        raise BadUsage(f"--{events[0]} and --{events[1]} exclude each other", remedy="leave one of them out")
    event, size = next(iter(events), "drain"), parse_size(max_unavailable)
    if event in ("remove", "lost") and size != WaveSize(1):
        raise BadUsage(f"--{event} has no --max-unavailable", remedy="leave it out")
    flags = DrainFlags(
        force=force,
        delete_emptydir_data=delete_emptydir_data,
        move_first=move_first,
        move_first_of=move_first_of,
        wait_for_jobs=wait_for_jobs,
        eviction_requests=eviction_requests,
        replacement_timeout=replacement_timeout,
        despite=despite,
    )
    params, source = drain_params(flags), _source(files, common)
    known, wanted = read_nodes(source), parse_selector("--selector", selector)
    names = known_nodes(nodes or (), [node.name for node in known])
    names = names or tuple(node.name for node in known if wanted.holds(node.labels))
    if not names:
        raise BadUsage(f"no node matches the selector {selector}", remedy="check it: kubectl get nodes --show-labels")
    facts = read_facts(source, time.time(), drained={*names}, removed=remove)
    if lost:
        found = node_loss.forecast(facts, names)
    elif reboot:
        planes = {node.name for node in known if node.control_plane}
        workers = [name for name in names if name not in planes]
        stages = plan.rebooted(workers, size.of(len(names)), [name for name in names if name in planes])
        found = survey(source, stages, params, facts.now).forecast
    else:
        stages = plan.drained(waves(names, size, facts.pods), removed=remove)
        found = survey(source, stages, params, facts.now).forecast
    if files:
        moves = any(each.moves_first for node in found.handlings.values() for each in node.values())
        unchecked = [_NO_DRY_RUNS] if moves else []
        found = replace(found, notes=(*cast("ClusterFiles", source).notes(), *found.notes, *unchecked))
    show(common.output, output.document(found, event), output.text(found, event, pods=pods, width=room()))
    if found.refused:
        raise typer.Exit(Refused.exit_code)


def _source(files: list[Path] | None, common: Common) -> FactSource:
    if not files:
        return application(common, patience_s=PATIENCE_S, dry_run=DryRun.CLIENT).reader
    from orchestrator.forecast.saved import read_files  # noqa: PLC0415  slow to import

    return read_files(files)
