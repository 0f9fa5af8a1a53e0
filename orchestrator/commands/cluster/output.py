"""The plans and results of `cluster stop` and `cluster start`, as text and as JSON.

Applications stop in stages. Their pods are deleted, unless they have a `stay_reason`. Those are stopped in place: the
pods stay in the API, and only their containers stop.
"""

from __future__ import annotations

import sys
from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator.commands.cluster.api_steps import start_command
from orchestrator.commands.cluster.facts import ClusterHost
from orchestrator.commands.cluster.host_steps import POWEROFF_S
from orchestrator.commands.cluster.order import NEEDED_BY_OTHERS, STAGES, ApplicationState, StagedApplication
from orchestrator.commands.cluster.plan import StartRequest, StopRequest
from orchestrator.maintenance.drain.forecast.replacements import EMPTY_DIR_DATA
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names, without_passwords
from orchestrator.output.bodies import body, build
from orchestrator.output.run_result import PowerApplicationShape
from orchestrator.output.text import columns, count, wrap_to_terminal

#: The number of applications or hosts in a line of a plan. `-v` and dry runs list all of them.
MAX_NAMES = 4


def _hosts(hosts: Sequence[ClusterHost], max_names: int, *, control_plane: bool) -> str:
    return names([host.name for host in hosts if host.control_plane == control_plane], max_names)


def _numbered(title: str, steps: Sequence[tuple[str, str]], notes: Sequence[str] = ()) -> str:
    """Return a plan. Each step is an action and its objects; steps without objects are omitted."""
    rows = [f"{action}: {objects}" for action, objects in steps if objects]
    lines = []
    for number, row in enumerate(rows, start=1):
        lines += wrap_to_terminal(f"{number:>3}. {row}", 7)
    return "".join(f"{line}\n" for line in (title, *lines, *notes))


def stop_text(request: StopRequest, *, verbose: bool) -> str:
    """Return the order of a stop, and its consequences."""
    max_names = sys.maxsize if verbose else MAX_NAMES
    api_is_up = request.running is not None  # otherwise an earlier stop has dealt with the applications
    applications = request.record.applications if api_is_up else ()

    deleted = [each for each in applications if not each.stay_reason]
    staying = [each for each in applications if each.stay_reason]

    def in_stage(stage: str, candidates: Sequence[StagedApplication]) -> str:
        return names([_name_with_reason(each) for each in candidates if each.stage == stage], max_names)

    steps = []
    if request.backup:
        steps.append(("Back up", "etcd"))
    steps += [(f"Delete pods ({stage})", in_stage(stage, deleted)) for stage in STAGES]
    steps += [(f"Stop in place ({stage})", in_stage(stage, staying)) for stage in STAGES]
    steps.append(("Stop workers", _hosts(request.hosts, max_names, control_plane=False)))
    steps.append(("Stop the control plane, etcd last", _hosts(request.hosts, max_names, control_plane=True)))
    if request.poweroff:
        steps.append(("Power off", "all hosts"))
    notes = [line for note in _stop_notes(applications, verbose=verbose) for line in wrap_to_terminal(note, 4)]
    return _numbered(f"Stop cluster {request.cluster_name} ({count(len(request.hosts), 'host')})", steps, notes)


def _name_with_reason(application: StagedApplication) -> str:
    """Add why an application is stopped in place, unless that goes for its whole stage."""
    if application.stay_reason and application.stay_reason != NEEDED_BY_OTHERS:
        return f"{application} ({application.stay_reason})"
    return str(application)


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
    via_host = next(host for host in request.hosts if host.control_plane)
    lines = [f"Stopped cluster {request.cluster_name} in {elapsed(took_s)}. {_power(poweroff=request.poweroff)}"]
    if request.backup:
        lines.append(f"Backup: {', '.join(map(without_passwords, destinations))}")
    lines.append(_how_to_start())
    lines.append(f"From another machine, add --via {via_host.address or via_host.name}")
    return "\n".join(lines)


def resumed_stop_text(*, poweroff: bool) -> str:
    """Return what comes after a stop that `resume` has finished."""
    return f"The cluster is stopped. {_power(poweroff=poweroff)}\n{_how_to_start()}"


def _power(*, poweroff: bool) -> str:
    return f"The hosts power off in {POWEROFF_S}s." if poweroff else "You can now power off the hosts."


def _how_to_start() -> str:
    return f"It stays stopped after a reboot. To start it: {suggest.orchestrator('cluster start')}"


def start_text(request: StartRequest, cluster_name: str, *, verbose: bool) -> str:
    """Return the order of a start."""
    max_names = sys.maxsize if verbose else MAX_NAMES
    applications = request.record.applications if request.record else ()
    steps = [
        ("Start etcd and the control plane", _hosts(request.hosts, max_names, control_plane=True)),
        ("Start workers", _hosts(request.hosts, max_names, control_plane=False)),
    ]
    api_can_start = not request.api_blockers
    if api_can_start:
        for stage in reversed(STAGES):
            in_stage = [str(each) for each in applications if each.stage == stage]
            steps.append((f"Start applications ({stage})", names(in_stage, max_names)))
    if api_can_start and not request.record:
        steps.append(("Wait for the desired replicas", "all applications (no stop was recorded)"))
    notes = [f"Skipped: {names(request.skipped_hosts, max_names)}"] if request.skipped_hosts else []
    return _numbered(f"Start cluster {cluster_name} ({count(len(request.hosts), 'host')})", steps, notes)


def started_text(states: Sequence[ApplicationState], skipped_hosts: Sequence[str], took_s: float | None) -> str:
    """Return the result of a start. `took_s` is None if there was nothing to start."""
    rows = [
        (str(each.application), each.application.stage or "-", str(each.application.ready_before), str(each.ready))
        for each in states
    ]
    with_fewer_pods = [str(each.application) for each in states if each.ready < each.application.ready_before]
    done = "The cluster is already running." if took_s is None else f"Started the cluster in {elapsed(took_s)}."
    lines = [
        *columns(("APPLICATION", "STAGE", "BEFORE", "READY"), rows),
        "",
        f"{done} Fully ready: {len(states) - len(with_fewer_pods)} of {count(len(states), 'application')}.",
    ]
    if with_fewer_pods:
        lines += wrap_to_terminal(f"Finished, scaled down, or on a skipped host: {names(with_fewer_pods)}", 2)
    if skipped_hosts:
        lines.append(f"Still stopped: {names(skipped_hosts)}. To start later: {start_command()}")
    return "\n".join(lines)


def stop_document(applications: Sequence[StagedApplication]) -> dict[str, Any]:
    """Return the JSON fields that a stop adds to its result."""
    return {"applications": [body(_shape(application, ready=None)) for application in applications]}


def start_document(states: Sequence[ApplicationState]) -> dict[str, Any]:
    """Return the JSON fields that a start adds to its result."""
    return {"applications": [body(_shape(state.application, ready=state.ready)) for state in states]}


def _shape(application: StagedApplication, ready: int | None) -> PowerApplicationShape:
    return build(
        PowerApplicationShape,
        application,
        stage=application.stage or None,
        stays=application.stay_reason or None,
        ready_before=application.ready_before,
        ready=ready,
    )
