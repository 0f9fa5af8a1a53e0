"""`drain`."""

from __future__ import annotations

from typing import Annotated

import msgspec
import typer

from orchestrator.cli import perform, run_metrics
from orchestrator.cli.context import create_app
from orchestrator.cli.declare import command
from orchestrator.cli.drain_flags import (
    DEFAULT_PARALLEL,
    Despite,
    DrainFlags,
    EmptyDir,
    EvictionRequests,
    EvictLast,
    Force,
    Grace,
    Interrupt,
    MaxUnavailable,
    MoveFirstOf,
    MoveFirstOption,
    ReplacementTimeout,
    WaitForJobs,
    drain_option,
    drain_params,
)
from orchestrator.cli.hook_flags import HOOKS, HookFlags, HookTimeout, read_hooks
from orchestrator.cli.metrics_file import MetricsFile
from orchestrator.cli.node_selection import NodeSelection
from orchestrator.cli.options import Accept, Common, IgnoredNamespace, Quiet, Reason
from orchestrator.cli.output import discard, say
from orchestrator.cli.result_lines import ResultDetails
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.declared_checks import parse_accept
from orchestrator.maintenance.drain import plan as planners
from orchestrator.maintenance.drain.descheduler import has_descheduler
from orchestrator.maintenance.drain.eviction_requests import RequestMode
from orchestrator.maintenance.drain.rules.params import MoveFirst
from orchestrator.maintenance.drain.rules.waves import parse_size, waves
from orchestrator.operations import App, RunOutcome

_ADVANCED = "Advanced"
#: How long a failed API request is retried, unless --timeout is shorter.
_MAX_RETRY_S = 60.0

IgnoreDaemonSets = Annotated[
    bool, typer.Option("--ignore-daemonsets", help="Leave DaemonSet pods running. Without this, they block the drain.")
]
Timeout = Annotated[
    str,
    typer.Option(
        "--timeout", "--drain-timeout", metavar="DURATION", envvar="ORCHESTRATOR_DRAIN_TIMEOUT",
        help="Time limit for each node, such as 5m. 0 means no limit. --drain-timeout is a synonym.",
    ),
]  # fmt: skip
PodSelector = Annotated[
    str, drain_option("--pod-selector", metavar="LABELS", help="Evict only pods with these labels.")
]
DisableEviction = Annotated[
    bool,
    typer.Option(
        "--disable-eviction",
        rich_help_panel=_ADVANCED,
        help="Delete pods instead of evicting them. This bypasses PDBs.",
    ),
]
SkipWait = Annotated[
    int,
    typer.Option(
        "--skip-wait-for-delete-timeout", metavar="SECONDS", min=0, rich_help_panel=_ADVANCED,
        help="Stop waiting for pods whose grace period ended this long ago. 0 waits for all pods.",
    ),
]  # fmt: skip
ChunkSize = Annotated[
    int,
    typer.Option(
        "--chunk-size", metavar="N", min=0, rich_help_panel=_ADVANCED,
        help="Page size for list requests; 0 turns off paging.",
    ),
]  # fmt: skip
Parallel = Annotated[
    int,
    typer.Option(
        "--parallel", metavar="N", min=1, max=128, rich_help_panel=_ADVANCED,
        help="Number of concurrent evictions. More than 16 gains little, and slows down other clients.",
    ),
]  # fmt: skip
# `drain` ignores the hooks in the settings file, because those are written for nodes that return to service.
Before = Annotated[
    str, typer.Option("--before-node", metavar="COMMAND", rich_help_panel=HOOKS, help="Run this before each drain.")
]
After = Annotated[
    str, typer.Option("--after-node", metavar="COMMAND", rich_help_panel=HOOKS, help="Run this after each drain.")
]


@command(
    "orchestrator drain node-1 --ignore-daemonsets --dry-run",
    "orchestrator drain node-1 --ignore-daemonsets --timeout 10m",
    "orchestrator drain -l zone=a --ignore-daemonsets --max-unavailable 2",
    usual=("--ignore-daemonsets", "--delete-emptydir-data", "--force", "--timeout", "--dry-run", "--selector"),
    makes_changes=True,
    window=True,
    exits={
        11: "A hook failed",
        20: "A pod or workload blocks the drain, or an eviction was denied",
        30: "Timed out, or a replacement pod failed; the run can be resumed",
    },
)
def drain(
    selection: NodeSelection,
    force: Force = False,
    ignore_daemonsets: IgnoreDaemonSets = False,
    delete_emptydir_data: EmptyDir = False,
    grace_period: Grace = -1,
    timeout: Timeout = "0",
    pod_selector: PodSelector = "",
    disable_eviction: DisableEviction = False,
    skip_wait_for_delete_timeout: SkipWait = 0,
    replacement_timeout: ReplacementTimeout = "5m",
    move_first: MoveFirstOption = MoveFirst.AUTO,
    move_first_of: MoveFirstOf = None,
    wait_for_jobs: WaitForJobs = "0",
    evict_last: EvictLast = None,
    interrupt: Interrupt = None,
    eviction_requests: EvictionRequests = RequestMode.OFF,
    accept: Accept = None,
    despite: Despite = None,
    max_unavailable: MaxUnavailable = "1",
    chunk_size: ChunkSize = 500,
    parallel: Parallel = DEFAULT_PARALLEL,
    reason: Reason = "",
    before_node: Before = "",
    after_node: After = "",
    hook_timeout: HookTimeout = "10m",
    metrics_file: MetricsFile = None,
    quiet: Quiet = False,
    _namespace: IgnoredNamespace = "",
    *,
    common: Common,
) -> None:
    """Cordon nodes and safely evict their pods, one node at a time by default.

    PodDisruptionBudgets (PDBs) are respected. If evicting a Deployment's pod would cause downtime, its replacement is
    started first.

    If anything would block the drain or lose data, all reasons are listed and nothing is changed. To drain such a
    workload anyway, pass --accept ApplicationsAtRisk=NAMESPACE/NAME. If a drain fails, its node stays cordoned, and
    you can resume or undo the run.
    """
    selection.check()
    parse_accept("drain", accept)  # rejects unknown names
    _validate_pod_selector(pod_selector, move_first)
    timeout_s = duration(timeout, "--timeout")
    shared_flags = DrainFlags(
        force=force,
        delete_emptydir_data=delete_emptydir_data,
        grace_period=grace_period,
        replacement_timeout=replacement_timeout,
        move_first=move_first,
        move_first_of=move_first_of,
        wait_for_jobs=wait_for_jobs,
        evict_last=evict_last,
        interrupt=interrupt,
        eviction_requests=eviction_requests,
        accept=accept,
        despite=despite,  # the old spelling of --accept
    )
    params = msgspec.structs.replace(
        drain_params(shared_flags),
        ignore_daemonsets=ignore_daemonsets,
        pod_selector=pod_selector,
        disable_eviction=disable_eviction,
        skip_wait_for_delete_timeout_s=skip_wait_for_delete_timeout,
        parallel=parallel,
    )
    wave_size = parse_size(max_unavailable)
    hooks = read_hooks(HookFlags(before_node=before_node, after_node=after_node, hook_timeout=hook_timeout))
    metadata = run_metrics.write_on_exit(metrics_file, common, command="drain")
    retry_timeout_s = min(_MAX_RETRY_S, timeout_s) if timeout_s else _MAX_RETRY_S
    app: App = create_app(common, quiet=quiet, chunk_size=chunk_size, retry_timeout_s=retry_timeout_s)
    names = selection.resolve(app)
    nodes_per_wave = wave_size.of(len(names))
    pods = app.reader.pods() if nodes_per_wave > 1 else ()  # only needed to choose the nodes that drain together
    node_waves = waves(names, wave_size, pods)
    # All nodes are cordoned at the start, unless a descheduler would then evict pods from those of later waves.
    cordon_first = len(node_waves) < 2 or not has_descheduler(app.reader, discard if quiet else say)
    plan = planners.drain(
        names, owner=app.owner, reason=reason, flags=params, timeout_s=timeout_s or None, waves=node_waves,
        hooks=hooks, cordon_first=cordon_first,
    )  # fmt: skip
    perform.run_and_finish(app, plan, common.output, "drained", metadata=metadata)


def _validate_pod_selector(pod_selector: str, move_first: MoveFirst) -> None:
    parse_selector("--pod-selector", pod_selector)
    if pod_selector and move_first is MoveFirst.ALWAYS:
        raise BadUsage("--move-first always cannot be used with --pod-selector", remedy="use only one of them")


def resumed_result(app: App, outcome: RunOutcome, *, shown: bool) -> ResultDetails:
    """Return the lines with which a drain ends, for a resume that has finished one."""
    nodes = outcome.plan.nodes() if shown and app.started_journal else ()
    return ResultDetails(json_fields={}, text="\n".join(f"node/{node} drained" for node in nodes))
