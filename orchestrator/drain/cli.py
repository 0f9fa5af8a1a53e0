"""`cordon`, `uncordon` and `drain`."""

from __future__ import annotations

from typing import Annotated

import typer

from orchestrator.cli import perform, run_metrics
from orchestrator.cli.context import application
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import (
    Despite,
    EvictionRequests,
    EvictLast,
    MaxUnavailable,
    MoveFirstOf,
    MoveFirstOption,
    ReplacementTimeout,
    WaitForJobs,
    accepted_risks,
    exceptions,
    jobs_wait_s,
    last_groups,
    node_conditions,
)
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Accept, Common, Quiet
from orchestrator.drain import plan as planners
from orchestrator.drain.eviction_requests import RequestMode
from orchestrator.drain.moves.give_back import moving_pods
from orchestrator.drain.params import DrainParams, MoveFirst
from orchestrator.drain.waves import parse_size, waves
from orchestrator.errors import ApiForbidden, BadUsage
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.operations import App

Force = Annotated[bool, typer.Option("--force", help="Also evict pods that no controller would recreate.")]
IgnoreDaemonSets = Annotated[bool, typer.Option("--ignore-daemonsets", help="Ignore pods of DaemonSets.")]
DeleteEmptyDir = Annotated[
    bool, typer.Option("--delete-emptydir-data", help="Also evict pods with emptyDir volumes. Their data is deleted.")
]
GracePeriod = Annotated[
    int, typer.Option("--grace-period", help="Seconds for each pod to terminate. If negative, the pod's own value.")
]
Timeout = Annotated[
    str, typer.Option("--timeout", help="Time for each node, such as 5m. 0: no limit.", metavar="DURATION")
]
PodSelector = Annotated[str, typer.Option("--pod-selector", help="Evict only pods with these labels.")]
DisableEviction = Annotated[
    bool, typer.Option("--disable-eviction", help="Delete pods instead of evicting them, against disruption budgets.")
]
SkipWait = Annotated[
    int,
    typer.Option(
        "--skip-wait-for-delete-timeout",
        min=0,
        help="Do not wait for pods that were deleted more than this many seconds ago. 0: wait for all.",
    ),
]
ChunkSize = Annotated[
    int, typer.Option("--chunk-size", min=0, help="Number of objects for each request of a list. 0: all at once.")
]
Parallel = Annotated[
    int,
    typer.Option(
        "--parallel",
        min=1,
        max=128,
        help="Evictions at the same time. More than 16 gains little, and slows other clients.",
    ),
]
Reason = Annotated[str, typer.Option("--reason", help="Reason, recorded on the node.")]


@command("orchestrator cordon node-1 --reason 'disk is failing'", changes=True)
def cordon(
    selection: NodeSelection,
    reason: Reason = "",
    *,
    common: Common,
) -> None:
    """Keep new pods off nodes, and record the owner and the reason."""
    selection.check()
    app = application(common, yes=common.yes or selection.by_name)  # nodes that are named were meant
    names = selection.resolve(app)
    perform.carry_out(app, planners.cordon(names, owner=app.owner, reason=reason), common.output, "cordoned")


@command("orchestrator uncordon node-1", changes=True)
def uncordon(
    selection: NodeSelection,
    force_owner: Annotated[bool, typer.Option("--force-owner", help="Also undo a cordon of another owner.")] = False,
    *,
    common: Common,
) -> None:
    """Let nodes take new pods again, unless another owner cordoned them."""
    selection.check()
    app = application(common, yes=common.yes or selection.by_name)  # nodes that are named were meant
    names = selection.resolve(app)
    try:
        moving = [name for name in names if moving_pods(app.reader, name)]
    except ApiForbidden:  # `status` names them
        moving = []
    plan = planners.uncordon(names, owner=app.owner, force_owner=force_owner, moving=moving)
    perform.carry_out(app, plan, common.output, "uncordoned")


@command("orchestrator drain node-1 --ignore-daemonsets --timeout 10m --dry-run", changes=True, window=True)
def drain(
    selection: NodeSelection,
    force: Force = False,
    ignore_daemonsets: IgnoreDaemonSets = False,
    delete_emptydir_data: DeleteEmptyDir = False,
    grace_period: GracePeriod = -1,
    timeout: Timeout = "0",
    pod_selector: PodSelector = "",
    disable_eviction: DisableEviction = False,
    skip_wait_for_delete_timeout: SkipWait = 0,
    replacement_timeout: ReplacementTimeout = "5m",
    move_first: MoveFirstOption = MoveFirst.AUTO,
    move_first_of: MoveFirstOf = None,
    wait_for_jobs: WaitForJobs = "0",
    evict_last: EvictLast = None,
    eviction_requests: EvictionRequests = RequestMode.OFF,
    accept: Accept = None,
    despite: Despite = None,
    max_unavailable: MaxUnavailable = "1",
    chunk_size: ChunkSize = 500,
    parallel: Parallel = 16,
    reason: Reason = "",
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    *,
    common: Common,
) -> None:
    """Cordon nodes and move their pods away: one node after another, or --max-unavailable at a time.

    If pods prevent the drain, or an application would not get through it (see `orchestrator forecast`), all of them are
    named and nothing is changed. If a node fails, the run stops and the node stays cordoned. The last lines then name
    the commands that continue and undo the run.
    """
    selection.check()
    parse_selector("--pod-selector", pod_selector)
    if pod_selector and move_first is MoveFirst.ALWAYS:
        raise BadUsage("--move-first always cannot be used with --pod-selector", remedy="leave one of them out")
    timeout_s = duration(timeout, "--timeout")
    replacement_timeout_s = duration(replacement_timeout, "--replacement-timeout")
    size = parse_size(max_unavailable)
    metadata = run_metrics.begin(metrics_file, common, command="drain")
    app: App = application(common, quiet=quiet, chunk_size=chunk_size, patience_s=min(60.0, timeout_s or 60.0))
    flags = DrainParams(
        force=force,
        ignore_daemonsets=ignore_daemonsets,
        delete_emptydir_data=delete_emptydir_data,
        grace_period_s=grace_period if grace_period >= 0 else None,
        pod_selector=pod_selector,
        disable_eviction=disable_eviction,
        skip_wait_for_delete_timeout_s=skip_wait_for_delete_timeout,
        replacement_timeout_s=replacement_timeout_s,
        parallel=parallel,
        node_conditions=node_conditions(),
        move_first=move_first.value,
        move_first_of=exceptions(move_first_of),
        wait_for_jobs_s=jobs_wait_s(wait_for_jobs),
        evict_last=last_groups(evict_last),
        eviction_requests=eviction_requests is RequestMode.AUTO,
        despite=accepted_risks(accept, despite),
    )
    names = selection.resolve(app)
    groups = waves(names, size, app.reader.pods() if size.of(len(names)) > 1 else ())
    plan = planners.drain(names, owner=app.owner, reason=reason, flags=flags, timeout_s=timeout_s or None, waves=groups)
    perform.carry_out(app, plan, common.output, "drained", metadata=metadata)
