"""`orchestrator forecast`."""

from __future__ import annotations

import time
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Annotated, cast

import typer

from orchestrator.cli.context import create_app, split_commas
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import (
    Despite,
    DrainFlags,
    EmptyDir,
    EvictionRequests,
    Force,
    ImpliedIgnoreDaemonSets,
    Interrupt,
    MaxUnavailable,
    MoveFirstOf,
    MoveFirstOption,
    ReplacementTimeout,
    WaitForJobs,
    drain_params,
)
from orchestrator.cli.node_selection import NodeSelection, known_nodes
from orchestrator.cli.options import READ_ONLY_RETRY_TIMEOUT_S, Accept, Common
from orchestrator.cli.output import say, show
from orchestrator.cli.workload_names import check_workload_names
from orchestrator.cluster.connection import DryRun
from orchestrator.commands.forecast import next_command
from orchestrator.errors import BadUsage, Refused
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain.eviction_requests import RequestMode
from orchestrator.maintenance.drain.forecast import node_loss, output, plan
from orchestrator.maintenance.drain.forecast.survey import FactSource, read_facts, read_nodes, survey
from orchestrator.maintenance.drain.rules.params import DrainParams, MoveFirst
from orchestrator.maintenance.drain.rules.placement import obstacles
from orchestrator.maintenance.drain.rules.waves import WaveSize, parse_size, waves
from orchestrator.output.text import terminal_width
lazy from orchestrator.commands.forecast.saved import read_files

if TYPE_CHECKING:
    from collections.abc import Sequence

    from orchestrator.commands.forecast.saved import ClusterFiles
    from orchestrator.kube.model import Node
    from orchestrator.maintenance.drain.forecast.facts import NodeForecast

_EVENT = "What to simulate"

Drain = Annotated[
    bool, typer.Option("--drain", rich_help_panel=_EVENT, help="The nodes are drained and stay cordoned (default).")
]
Reboot = Annotated[
    bool,
    typer.Option(
        "--reboot", rich_help_panel=_EVENT,
        help="Each node is drained and then uncordoned, as in reboot, os-upgrade and upgrade.",
    ),
]  # fmt: skip
Remove = Annotated[
    bool, typer.Option("--remove", rich_help_panel=_EVENT, help="The nodes are drained and removed permanently.")
]
Lost = Annotated[
    bool, typer.Option("--lost", rich_help_panel=_EVENT, help="The nodes lose power, and nobody intervenes.")
]
Pods = Annotated[bool, typer.Option("--pods", help="Also list each pod. -o json always includes them.")]
Files = Annotated[
    list[Path] | None,
    typer.Option(
        "--from", metavar="FILE",
        help="Read saved objects from a file, a directory or - (stdin) instead of a cluster. Can be repeated.",
    ),
]  # fmt: skip

_NO_DRY_RUNS = (
    "Dry runs are not possible with files. A quota, admission policy, service mesh or network policy that was not "
    "saved could keep replacements from starting first."
)


@command(
    "orchestrator forecast node-1",
    "orchestrator forecast -l pool=blue --reboot --max-unavailable 2",
    "orchestrator forecast node-1 --lost --from cluster.json",
    exits={0: "The command would start", 20: "The command would be refused"},
)
def forecast(
    selection: NodeSelection,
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
    interrupt: Interrupt = None,
    eviction_requests: EvictionRequests = RequestMode.OFF,
    replacement_timeout: ReplacementTimeout = "5m",
    accept: Accept = None,
    despite: Despite = None,
    ignore_daemonsets: ImpliedIgnoreDaemonSets = False,
    *,
    common: Common,
) -> None:
    """Show the impact of a drain, reboot, removal or power loss on each workload. Nothing is changed.

    The impact is one of: data loss, blocked, unknown, delayed, downtime, degraded, rescheduled, stays. Every command
    that drains nodes makes the same forecast first. On "data loss" or "blocked", it refuses to start without a flag.
    """
    selection.check()
    parse_accept("forecast", accept)  # rejects unknown names
    chosen_event = _chosen_event(drain=drain, reboot=reboot, remove=remove, lost=lost)
    event = chosen_event or "drain"
    wave_size = parse_size(max_unavailable)
    if event in ("remove", "lost") and wave_size != WaveSize(1):
        raise BadUsage(f"--max-unavailable cannot be used with --{event}", remedy="remove --max-unavailable")
    flags = DrainFlags(
        force=force,
        delete_emptydir_data=delete_emptydir_data,
        move_first=move_first,
        move_first_of=move_first_of,
        wait_for_jobs=wait_for_jobs,
        interrupt=interrupt,
        eviction_requests=eviction_requests,
        replacement_timeout=replacement_timeout,
        accept=accept,
        despite=despite,
        ignore_daemonsets=ignore_daemonsets,
    )
    params = drain_params(flags)
    source = _source(files, common, params)
    nodes = read_nodes(source)
    names = _selected(selection, nodes)
    result = _simulate(source, event, names, nodes, wave_size, params)
    if files:
        result = _with_file_notes(result, cast("ClusterFiles", source))

    detailed = pods or common.verbose
    is_blocked = any(each.blocks_command for each in result.applications)
    # Users rarely mean to drain all workers and leave them cordoned, so suggest --reboot instead.
    if chosen_event is None and not detailed and is_blocked and _selects_every_worker(names, nodes):
        text = next_command.suggest_rolling_forecast(result)
    else:
        suggested = None if files else next_command.command_for_event(event, names, wave_size)
        width = None if common.wide else terminal_width()
        text = output.text(result, event, show_pods=detailed, width=width, command=suggested)
    show(common.output, output.document(result, event), text, verbatim=True, highlights=output.HIGHLIGHTS)
    if result.refused:
        raise typer.Exit(Refused.exit_code)


def _chosen_event(**flags: bool) -> str | None:
    """Return the name of the only flag that is set, if any."""
    events = [name for name, is_set in flags.items() if is_set]
    if len(events) > 1:
        raise BadUsage(f"--{events[0]} and --{events[1]} cannot be combined", remedy="use only one of them")
    return events[0] if events else None


def _simulate(
    source: FactSource,
    event: str,
    names: tuple[str, ...],
    nodes: Sequence[Node],
    wave_size: WaveSize,
    params: DrainParams,
) -> NodeForecast:
    """Forecast the event for the nodes with these names."""
    is_removal = event == "remove"
    facts = read_facts(source, time.time(), drained={*names}, removed=is_removal)
    if event == "lost":
        return node_loss.forecast(facts, names)
    if event == "reboot":
        control_planes = {node.name for node in nodes if node.control_plane}
        workers = [name for name in names if name not in control_planes]
        selected_control_planes = [name for name in names if name in control_planes]
        stages = plan.reboot_stages(workers, wave_size.of(len(names)), selected_control_planes)
    else:
        stages = plan.drain_stages(waves(names, wave_size, facts.pods), removed=is_removal)
    return survey(source, stages, params, facts.now).forecast


def _with_file_notes(result: NodeForecast, files: ClusterFiles) -> NodeForecast:
    """Add notes on what a forecast from saved files cannot know."""
    notes = [*files.notes(), *result.notes]
    eviction_strategies = (strategy for by_pod in result.eviction_strategies.values() for strategy in by_pod.values())
    if any(strategy.moves_first for strategy in eviction_strategies):  # a replacement starts before the eviction
        notes.append(_NO_DRY_RUNS)
    return replace(result, notes=tuple(notes))


def _selects_every_worker(names: Sequence[str], nodes: Sequence[Node]) -> bool:
    """Return whether several nodes are selected, and only unschedulable control plane nodes remain."""
    remaining = (node for node in nodes if node.name not in names)
    return len(names) > 1 and all(node.control_plane and _is_unschedulable(node) for node in remaining)


def _is_unschedulable(node: Node) -> bool:
    return bool(obstacles(node))


def _selected(selection: NodeSelection, nodes: Sequence[Node]) -> tuple[str, ...]:
    """Apply the selection to a list of nodes. `NodeSelection.resolve` needs a cluster, and these may be from files."""
    known = [node.name for node in nodes]
    selector = parse_selector("--selector", selection.selector)
    named = known_nodes(selection.nodes or (), known)
    skipped = known_nodes(split_commas(selection.skip_nodes), known)
    matching = named or [node.name for node in nodes if selector.holds(node.labels)]
    if names := tuple(name for name in matching if name not in skipped):
        return names
    problem = "all selected nodes are skipped" if matching else f"no node matches the selector {selection.selector}"
    if not selection.allow_empty:
        raise BadUsage(problem, remedy="check the selection, or pass --allow-empty")
    say(f"{problem}: nothing to do")
    raise typer.Exit


def _source(files: list[Path] | None, common: Common, params: DrainParams) -> FactSource:
    if not files:
        app = create_app(common, retry_timeout_s=READ_ONLY_RETRY_TIMEOUT_S, dry_run=DryRun.CLIENT)
        check_workload_names(app, params)
        return app.reader
    return read_files(files)
