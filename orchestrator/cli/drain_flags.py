"""Options that `drain` shares with the other commands that drain nodes, such as `upgrade apply` and `reboot`."""

from __future__ import annotations

import os
from dataclasses import dataclass
from typing import Annotated, Any

import typer

from orchestrator.accepting import FLAG, accepted_subjects
from orchestrator.cli.completion import complete_workloads
from orchestrator.cli.context import split_commas
from orchestrator.cli.drain_settings import parse_risk
from orchestrator.cli.options import Accept
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.maintenance.drain.eviction_requests import RequestMode
from orchestrator.maintenance.drain.rules.interrupts import parse_workloads
from orchestrator.maintenance.drain.rules.params import (
    AT_RISK,
    NO_WAIT,
    DrainParams,
    MoveFirst,
    parse_move_first_overrides,
)

#: The heading of these options in the help.
DRAIN = "Drain"
#: Without a PDB, 16 concurrent evictions take half the time of 4. 64 save only another fifth, and slow down other
#: clients. With a PDB, its controller sets the pace. Source: measured, `python -m lab bench --only sweep`.
DEFAULT_PARALLEL = 16


def drain_option(*names: str, **settings: Any) -> Any:
    """Return an option that the help lists under the heading Drain."""
    return typer.Option(*names, rich_help_panel=DRAIN, **settings)


Force = Annotated[
    bool,
    drain_option(
        "--force/--no-force",
        envvar="ORCHESTRATOR_FORCE_DRAIN",
        show_default=False,
        help="Also evict pods that have no controller, which deletes them permanently.",
    ),
]
EmptyDir = Annotated[
    bool,
    drain_option(
        "--delete-emptydir-data/--no-delete-emptydir-data",
        envvar="ORCHESTRATOR_DELETE_EMPTYDIR_DATA",
        show_default=False,
        help="Also evict pods with emptyDir volumes, which deletes that data.",
    ),
]
Grace = Annotated[
    int,
    drain_option(
        "--grace-period",
        metavar="SECONDS",
        envvar="ORCHESTRATOR_GRACE_PERIOD",
        show_default="each pod's own",
        help="Time for each pod to terminate.",
    ),
]
DrainTimeout = Annotated[
    str,
    drain_option(
        "--drain-timeout",
        metavar="DURATION",
        envvar="ORCHESTRATOR_DRAIN_TIMEOUT",
        help="Time limit for each node's drain; 0 means no limit.",
    ),
]
ReplacementTimeout = Annotated[
    str,
    drain_option(
        "--replacement-timeout", metavar="DURATION", envvar="ORCHESTRATOR_REPLACEMENT_TIMEOUT",
        help="How long to wait for a new pod to become Ready before evicting the last pod of a workload without a PDB.",
    ),
]  # fmt: skip
MoveFirstOption = Annotated[
    MoveFirst,
    drain_option(
        "--move-first", metavar="WHEN", envvar="ORCHESTRATOR_MOVE_FIRST",
        help="Start a pod's replacement before evicting the pod. auto: when that avoids downtime and is safe. "
        "always: refuse to drain if a pod cannot be replaced first. never: only evict.",
    ),
]  # fmt: skip
MoveFirstOf = Annotated[
    list[str] | None,
    drain_option(
        "--move-first-of", metavar="NAMESPACE/NAME=WHEN", envvar="ORCHESTRATOR_MOVE_FIRST_OF",
        autocompletion=complete_workloads,
        help="Override --move-first for one Deployment. Can be repeated.",
    ),
]  # fmt: skip
WaitForJobs = Annotated[
    str,
    drain_option(
        "--wait-for-jobs", metavar="DURATION", envvar="ORCHESTRATOR_WAIT_FOR_JOBS",
        help="Wait this long for a node's running Jobs to finish before evicting any pod. With 0, Jobs are evicted.",
    ),
]  # fmt: skip
EvictLast = Annotated[
    list[str] | None,
    drain_option(
        "--evict-last", metavar="LABELS", envvar="ORCHESTRATOR_EVICT_LAST",
        help="Evict pods with these labels after all others. Repeat it to evict several groups in order.",
    ),
]  # fmt: skip
Interrupt = Annotated[
    list[str] | None,
    drain_option(
        "--interrupt", metavar="NAMESPACE/NAME", envvar="ORCHESTRATOR_INTERRUPT",
        autocompletion=complete_workloads,
        help="Accept downtime of this workload: delete its pods last, despite its PDB, and wait until it is back. "
        "Can be repeated.",
    ),
]  # fmt: skip
MaxUnavailable = Annotated[
    str,
    drain_option(
        "--max-unavailable", metavar="N",
        help="How many nodes to drain at a time: a number, or a percentage of the selected nodes, such as 10%.",
    ),
]  # fmt: skip
EvictionRequests = Annotated[
    RequestMode,
    drain_option(
        "--eviction-requests", metavar="MODE", envvar="ORCHESTRATOR_EVICTION_REQUESTS",
        help="auto: use the alpha EvictionRequest API if the cluster has it. off: always use the Eviction API.",
    ),
]  # fmt: skip
ImpliedIgnoreDaemonSets = Annotated[
    bool, drain_option("--ignore-daemonsets", hidden=True, help="Has no effect: DaemonSet pods always stay.")
]
Despite = Annotated[
    list[str] | None,
    drain_option(
        "--despite", metavar="NAMESPACE/NAME", envvar="ORCHESTRATOR_DESPITE", hidden=True,
        help=f"The old spelling of --accept {AT_RISK}=NAMESPACE/NAME.",
    ),
]  # fmt: skip


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainFlags:
    """The options of every command that drains nodes.

    Only AT_RISK (`ApplicationsAtRisk`) is read from `accept`. The command must reject unknown names itself, with
    `parse_accept`.
    """

    force: Force = False
    delete_emptydir_data: EmptyDir = False
    grace_period: Grace = -1  # as in kubectl, a negative value means each pod's own
    drain_timeout: DrainTimeout = "30m"
    replacement_timeout: ReplacementTimeout = "5m"
    move_first: MoveFirstOption = MoveFirst.AUTO
    move_first_of: MoveFirstOf = None
    wait_for_jobs: WaitForJobs = "0"
    evict_last: EvictLast = None
    interrupt: Interrupt = None
    eviction_requests: EvictionRequests = RequestMode.OFF
    accept: Accept = None
    despite: Despite = None
    ignore_daemonsets: ImpliedIgnoreDaemonSets = False


def drain_params(flags: DrainFlags) -> DrainParams:
    """Return the parameters of the drains. Options specific to the `drain` command have fixed values here."""
    return DrainParams(
        force=flags.force,
        ignore_daemonsets=True,
        delete_emptydir_data=flags.delete_emptydir_data,
        grace_period_s=flags.grace_period if flags.grace_period >= 0 else None,
        pod_selector="",
        disable_eviction=False,
        skip_wait_for_delete_timeout_s=0,
        replacement_timeout_s=duration(flags.replacement_timeout, "--replacement-timeout"),
        parallel=DEFAULT_PARALLEL,
        node_conditions=_sets_node_conditions(),
        move_first=flags.move_first.value,
        move_first_of=_move_first_overrides(flags.move_first_of),
        wait_for_jobs_s=_jobs_wait_s(flags.wait_for_jobs),
        evict_last=_evict_last_selectors(flags.evict_last),
        eviction_requests=flags.eviction_requests is RequestMode.AUTO,
        accepted_risks=_accepted_risks(flags.accept, flags.despite),
        interrupt=parse_workloads(split_commas(flags.interrupt)),
    )


def _move_first_overrides(texts: list[str] | None) -> tuple[str, ...]:
    """Return the values of `--move-first-of`. Raise BadUsage for an invalid one."""
    parse_move_first_overrides(texts or ())  # only validates: plans store the text
    return tuple(texts or ())


def _jobs_wait_s(text: str) -> float:
    """Return the seconds of `--wait-for-jobs`."""
    wait_s = duration(text, "--wait-for-jobs")
    if wait_s == 0:
        return NO_WAIT  # keeps the default out of stored plans: msgspec's `omit_defaults` compares by identity
    return wait_s


def _evict_last_selectors(texts: list[str] | None) -> tuple[str, ...]:
    """Return the values of `--evict-last`. They are not split at commas, which are part of a selector."""
    for text in texts or ():
        if not parse_selector("--evict-last", text).expressions:
            raise BadUsage("--evict-last is empty", remedy="pass a label selector, such as --evict-last=app=db")
    return tuple(texts or ())


def _accepted_risks(accept: list[str] | None, despite: list[str] | None) -> tuple[str, ...]:
    """Return the workloads and impacts (blocked, data-loss) of `--accept ApplicationsAtRisk` and `--despite`."""
    risks: list[str] = []
    for subject in split_commas(despite):
        risks += parse_risk(subject, error_prefix="--despite ")
    for subject in accepted_subjects(accept, AT_RISK):
        risks += parse_risk(subject, error_prefix=f"{FLAG} {AT_RISK}=")
    return tuple(dict.fromkeys(risks))


def _sets_node_conditions() -> bool:
    """Return whether drains set the node conditions `DrainInProgress` and `Drained`."""
    # Source: k8s.io/kubectl 0.38, `pkg/cmd/util/helpers.go`, `DrainNodeConditions` and `IsEnabled`.
    return os.environ.get("KUBECTL_DRAIN_NODE_CONDITIONS", "").lower() == "true"
