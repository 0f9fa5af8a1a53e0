"""The plans and results of `cluster stop` and `cluster start`, as text and as JSON.

An application with a `stay_reason` is stopped in place; the pods of the others are deleted. Its `ready_on` has the node
of each pod that was ready before the stop.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator import suggest
from orchestrator.commands.cluster.api_steps import start_command
from orchestrator.commands.cluster.facts import ClusterHost
from orchestrator.commands.cluster.host_steps import POWEROFF_S
from orchestrator.commands.cluster.order import NEEDED_BY_OTHERS, STAGES, ApplicationState, StagedApplication
from orchestrator.commands.cluster.plan import StartRequest, StopRequest
from orchestrator.maintenance.forecast.replacements import EMPTY_DIR_DATA
from orchestrator.output.bodies import body, build
from orchestrator.output.run_result import PowerApplicationShape
from orchestrator.output.text import columns, count, wrapped
from orchestrator.text import elapsed, names, without_passwords

#: The number of applications or hosts in a line of a plan. `-v` and dry runs list all of them.
MAX_NAMES = 4


def _hosts(hosts: Sequence[ClusterHost], max_names: int, *, control_plane: bool) -> str:
    return names([host.name for host in hosts if host.control_plane == control_plane], max_names)


def _numbered(title: str, steps: Sequence[tuple[str, str]], notes: Sequence[str] = ()) -> str:
    """Return a plan. Each step is an action and its objects; steps without objects are omitted."""
    rows = [f"{action}: {objects}" for action, objects in steps if objects]
    lines = []
    for number, row in enumerate(rows, start=1):
        lines += wrapped(f"{number:>3}. {row}", 7)
    return "".join(f"{line}\n" for line in (title, *lines, *notes))


def stop_text(request: StopRequest, *, verbose: bool) -> str:
    """Return the order of a stop, and its consequences."""
    max_names = sys.maxsize if verbose else MAX_NAMES
    api_is_up = request.running is not None  # otherwise an earlier stop has dealt with the applications
    applications = request.record.applications if api_is_up else ()

    deleted = [each for each in applications if not each.stay_reason]
    staying = [each for each in applications if each.stay_reason]

    def label(application: StagedApplication) -> str:
        if application.stay_reason in (
            "",
            NEEDED_BY_OTHERS,
        ):  # NEEDED_BY_OTHERS applies to a whole stage, so it adds nothing
            return str(application)
        return f"{application} ({application.stay_reason})"

    def in_stage(stage: str, candidates: Sequence[StagedApplication]) -> str:
        return names([label(each) for each in candidates if each.stage == stage], max_names)

    steps = [
        ("Back up", "etcd" if request.backup else ""),
        *((f"Delete pods ({name})", in_stage(name, deleted)) for name in STAGES),
        *((f"Stop in place ({name})", in_stage(name, staying)) for name in STAGES),
        ("Stop workers", _hosts(request.hosts, max_names, control_plane=False)),
        ("Stop the control plane, etcd last", _hosts(request.hosts, max_names, control_plane=True)),
        ("Power off", "all hosts" if request.poweroff else ""),
    ]
    notes = [line for note in _stop_notes(applications, verbose=verbose) for line in wrapped(note, 4)]
    return _numbered(f"Stop cluster {request.cluster_name} ({count(len(request.hosts), 'host')})", steps, notes)


def _stop_notes(applications: Sequence[StagedApplication], *, verbose: bool) -> Iterator[str]:
    risks = [f"  {each}: {each.risk}" for each in applications if each.risk]
    if risks and verbose:
        yield "Stopped in place, because a deleted pod might not come back intact:"
        yield from risks
    if any(each.stay_reason == EMPTY_DIR_DATA for each in applications):
        yield "Pods with emptyDir data stop after all deleted pods, unless you pass --delete-emptydir-data."
    if one_off := [str(each) for each in applications if each.kind in ("Job", "Pod")]:
        yield f"These do not restart if their restartPolicy is Never: {names(one_off)}"
    yield "Downtime: the API and all applications, until you start the cluster again."


def stopped_text(request: StopRequest, took_s: float, destinations: Sequence[str]) -> str:
    """Return the result of a stop. `destinations` are where its snapshot was stored."""
    power = f"The hosts power off in {POWEROFF_S}s." if request.poweroff else "You can now power off the hosts."
    entry = next(host for host in request.hosts if host.control_plane)
    lines = [f"Stopped cluster {request.cluster_name} in {elapsed(took_s)}. {power}"]
    if request.backup:
        lines.append(f"Backup: {', '.join(map(without_passwords, destinations))}")
    lines.append(f"It stays stopped after a reboot. To start it: {suggest.orchestrator('cluster start')}")
    lines.append(f"From another machine, add --via {entry.address or entry.name}")
    return "\n".join(lines)


def start_text(request: StartRequest, cluster_name: str, *, verbose: bool) -> str:
    """Return the order of a start."""
    max_names = sys.maxsize if verbose else MAX_NAMES
    applications = request.record.applications if request.record else ()
    steps = [
        ("Start etcd and the control plane", _hosts(request.hosts, max_names, control_plane=True)),
        ("Start workers", _hosts(request.hosts, max_names, control_plane=False)),
    ]
    api_can_start = not request.api_blocker
    if api_can_start:
        for stage in reversed(STAGES):
            in_stage = [str(each) for each in applications if each.stage == stage]
            steps.append((f"Start applications ({stage})", names(in_stage, max_names)))
    if not request.record:
        steps.append(("Wait for the desired replicas", "all applications (no stop was recorded)"))
    notes = [f"Skipped: {names(request.absent, max_names)}"] if request.absent else []
    return _numbered(f"Start cluster {cluster_name} ({count(len(request.hosts), 'host')})", steps, notes)


def started_text(states: Sequence[ApplicationState], absent: Sequence[str], took_s: float | None) -> str:
    """Return the result of a start. `took_s` is None if there was nothing to start."""
    rows = [
        (str(each.application), each.application.stage or "-", str(len(each.application.ready_on)), str(each.ready))
        for each in states
    ]
    fewer = [str(each.application) for each in states if each.ready < len(each.application.ready_on)]
    done = "The cluster is already running." if took_s is None else f"Started the cluster in {elapsed(took_s)}."
    lines = [
        *columns(("APPLICATION", "STAGE", "BEFORE", "READY"), rows),
        "",
        f"{done} Fully ready: {len(states) - len(fewer)} of {count(len(states), 'application')}.",
    ]
    if fewer:
        lines += wrapped(f"Finished, scaled down, or on a skipped host: {names(fewer)}", 2)
    if absent:
        lines.append(f"Still stopped: {names(absent)}. To start later: {start_command()}")
    return "\n".join(lines)


def document(applications: Sequence[tuple[StagedApplication, int | None]]) -> dict[str, Any]:
    """Return the extra fields of a result: each application with its ready pods."""
    shapes = (
        build(
            PowerApplicationShape,
            each,
            stage=each.stage or None,
            stays=each.stay_reason or None,
            ready_before=len(each.ready_on),
            ready=ready,
        )
        for each, ready in applications
    )
    return {"applications": [body(shape) for shape in shapes]}
