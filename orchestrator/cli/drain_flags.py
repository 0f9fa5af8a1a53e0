"""Options that `drain` shares with the drains of an upgrade, a rollback and other maintenance."""

from __future__ import annotations

import os
import re
from dataclasses import dataclass
from typing import Annotated

import typer

from orchestrator.cli.context import split
from orchestrator.drain.eviction_requests import RequestMode
from orchestrator.drain.params import NO_WAIT, DrainParams, MoveFirst, parse_exceptions
from orchestrator.errors import BadUsage
from orchestrator.kube.durations import duration
from orchestrator.kube.selectors import parse_selector

Force = Annotated[bool, typer.Option("--force", help="Drains also evict pods without a controller.")]
EmptyDir = Annotated[bool, typer.Option("--delete-emptydir-data", help="Drains also evict pods with emptyDir data.")]
Grace = Annotated[int, typer.Option("--grace-period", help="For drains, as in `orchestrator drain`.")]
DrainTimeout = Annotated[
    str, typer.Option("--drain-timeout", metavar="DURATION", help="Time for each node's drain; 0 is no limit.")
]

ReplacementTimeout = Annotated[
    str,
    typer.Option(
        "--replacement-timeout",
        metavar="DURATION",
        help="Time to wait for replacements of the last ready pods of an application without a budget.",
    ),
]
MoveFirstOption = Annotated[
    MoveFirst,
    typer.Option(
        "--move-first",
        envvar="ORCHESTRATOR_MOVE_FIRST",
        help="Start a pod's replacement before evicting it. auto: where needed and safe. always: or refuse the drain.",
    ),
]
MoveFirstOf = Annotated[
    list[str] | None,
    typer.Option(
        "--move-first-of",
        metavar="NAMESPACE/NAME=WHEN",
        envvar="ORCHESTRATOR_MOVE_FIRST_OF",
        help="The same for a single Deployment. Can be repeated.",
    ),
]
WaitForJobs = Annotated[
    str,
    typer.Option(
        "--wait-for-jobs",
        metavar="DURATION",
        envvar="ORCHESTRATOR_WAIT_FOR_JOBS",
        help="Time for the running Jobs of each node to end, before any of its pods is evicted. 0: evict them.",
    ),
]
EvictLast = Annotated[
    list[str] | None,
    typer.Option(
        "--evict-last",
        metavar="SELECTOR",
        envvar="ORCHESTRATOR_EVICT_LAST",
        help="Evict pods with these labels when the other pods of the node are gone. Repeat it for groups in order.",
    ),
]
MaxUnavailable = Annotated[
    str,
    typer.Option(
        "--max-unavailable",
        metavar="NUMBER",
        help="Nodes that are drained at the same time: a number, or a share of the named nodes, such as 10%.",
    ),
]
EvictionRequests = Annotated[
    RequestMode,
    typer.Option(
        "--eviction-requests",
        envvar="ORCHESTRATOR_EVICTION_REQUESTS",
        help="auto: ask the responders of pods by EvictionRequests, if the API server serves them (alpha).",
    ),
]
Despite = Annotated[
    list[str] | None,
    typer.Option(
        "--despite",
        metavar="NAMESPACE/NAME",
        envvar="ORCHESTRATOR_DESPITE",
        help="Continue even if the forecast for this workload is never or lost, or its replacement fails. `never` or "
        "`lost` stands for all such workloads. Can be repeated.",
    ),
]


@dataclass(frozen=True, slots=True, kw_only=True)
class DrainFlags:
    """The options of drains that are a part of a longer command."""

    force: Force = False
    delete_emptydir_data: EmptyDir = False
    grace_period: Grace = -1
    drain_timeout: DrainTimeout = "30m"
    replacement_timeout: ReplacementTimeout = "5m"
    move_first: MoveFirstOption = MoveFirst.AUTO
    move_first_of: MoveFirstOf = None
    wait_for_jobs: WaitForJobs = "0"
    evict_last: EvictLast = None
    eviction_requests: EvictionRequests = RequestMode.OFF
    despite: Despite = None


def drain_params(drains: DrainFlags) -> DrainParams:
    """Return the parameters of the drains. Pods of DaemonSets stay."""
    return DrainParams(
        force=drains.force,
        ignore_daemonsets=True,
        delete_emptydir_data=drains.delete_emptydir_data,
        grace_period_s=drains.grace_period if drains.grace_period >= 0 else None,
        pod_selector="",
        disable_eviction=False,
        skip_wait_for_delete_timeout_s=0,
        replacement_timeout_s=duration(drains.replacement_timeout, "--replacement-timeout"),
        parallel=16,
        node_conditions=node_conditions(),
        move_first=drains.move_first.value,
        move_first_of=exceptions(drains.move_first_of),
        wait_for_jobs_s=jobs_wait_s(drains.wait_for_jobs),
        evict_last=last_groups(drains.evict_last),
        eviction_requests=drains.eviction_requests is RequestMode.AUTO,
        despite=accepted(drains.despite),
    )


def exceptions(texts: list[str] | None) -> tuple[str, ...]:
    """Return the values of `--move-first-of`, once they are checked."""
    parse_exceptions(texts or ())
    return tuple(texts or ())


def jobs_wait_s(text: str) -> float:
    """Return the seconds of `--wait-for-jobs`."""
    return duration(text, "--wait-for-jobs") or NO_WAIT


def last_groups(texts: list[str] | None) -> tuple[str, ...]:
    """Return the values of `--evict-last`, once they are checked. A comma is a part of a selector."""
    for text in texts or ():
        if not parse_selector("--evict-last", text).expressions:
            raise BadUsage("--evict-last is empty", remedy="give a label selector, such as --evict-last=app=db")
    return tuple(texts or ())


def accepted(texts: list[str] | None) -> tuple[str, ...]:
    """Return the values of `--despite`, once they are checked."""
    for text in split(texts):
        if not re.fullmatch(r"never|lost|[^/\s]+/[^/\s]+", text):
            remedy = "name an application as in shop/db, or use never or lost"
            raise BadUsage(f'invalid --despite "{text}"', remedy=remedy)
    return split(texts)


def node_conditions() -> bool:
    """Return whether drains set the conditions `DrainInProgress` and `Drained` of nodes."""
    # Source: k8s.io/kubectl 0.38, `pkg/cmd/util/helpers.go`, `DrainNodeConditions` and `IsEnabled`.
    return os.environ.get("KUBECTL_DRAIN_NODE_CONDITIONS", "").lower() == "true"
