"""The plans and results of `cluster stop` and `cluster start`, as text and as JSON."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Any

from orchestrator.forecast.replacements import EMPTY_DIR_DATA
from orchestrator.output.bodies import body, build
from orchestrator.output.text import columns, count, limited, wrapped
from orchestrator.power.facts import ClusterHost
from orchestrator.power.host_steps import POWEROFF_S
from orchestrator.power.order import NEEDED, STAGES, Comeback, StagedApplication
from orchestrator.power.plan import StartRequest, StopRequest
from orchestrator.power.schema import PowerApplicationShape
from orchestrator.text import names

#: Applications or hosts in a line of a plan. A dry run names all.
NAMES = 8


def _hosts(hosts: Sequence[ClusterHost], *, control_plane: bool) -> str:
    return names([host.name for host in hosts if host.control_plane == control_plane], NAMES)


def _numbered(title: str, lines: Sequence[tuple[str, str]]) -> str:
    rows = (f"{number:>3}. {what}: {whom}" for number, (what, whom) in enumerate((e for e in lines if e[1]), start=1))
    return "\n".join([title, *(line for row in rows for line in wrapped(row, 7))]) + "\n"


def stop_text(request: StopRequest, most: int = NAMES) -> str:
    """Return the order of a stop, and what it costs."""
    hosts, applications = request.hosts, request.record.applications if request.running else ()

    def stage(name: str, *, stays: bool) -> str:
        own = [each for each in applications if each.stage == name and bool(each.stays) == stays]
        return names([f"{each}{'' if each.stays in ('', NEEDED) else f' ({each.stays})'}" for each in own], most)

    lines = [
        ("snapshot", "of etcd" if request.backup else ""),
        *((f"delete the pods of {name}", stage(name, stays=False)) for name in STAGES),
        *((f"stop {name} in place", stage(name, stays=True)) for name in STAGES),
        ("stop workers", _hosts(hosts, control_plane=False)),
        ("stop control planes, etcd last", _hosts(hosts, control_plane=True)),
        ("power off", "all hosts" if request.poweroff else ""),
    ]
    notes = [*_doubts(applications, most), *(line for note in _notes(applications) for line in wrapped(note, 2))]
    return _numbered("the cluster stops in this order:", lines) + "".join(f"{line}\n" for line in notes)


def _doubts(applications: Sequence[StagedApplication], most: int) -> Iterator[str]:
    """Explain why pods stay that would otherwise be deleted."""
    rows = [f"{each}: {each.doubt}" for each in applications if each.doubt]
    if rows:
        yield "these stay on their nodes, because a deleted pod might not come back intact:"
    for row in limited(rows, most):
        yield from wrapped(f"  {row}", 4)


def _notes(applications: Sequence[StagedApplication]) -> Iterator[str]:
    if any(each.stays == EMPTY_DIR_DATA for each in applications):
        yield "pods with emptyDir data stop after all deleted pods, unless you pass --delete-emptydir-data"
    if ending := [str(each) for each in applications if each.kind in ("Job", "Pod")]:
        yield f"these end for good if their restartPolicy is Never: {names(ending)}"


def stopped_text(request: StopRequest) -> str:
    """Return the result of a stop."""
    hosts = request.hosts
    power = f"power off in {POWEROFF_S} s" if request.poweroff else "are on, and may be powered off"
    plane = next(host for host in hosts if host.control_plane)
    return (
        f"the cluster is stopped; its hosts {power}\n"
        "it stays stopped after a boot, until: orchestrator cluster start\n"
        f"on a machine that does not know the cluster, add: --node {plane.address or plane.name}"
    )


def start_text(request: StartRequest) -> str:
    """Return the order of a start."""
    applications = request.record.applications if request.record else ()
    lines = [
        ("start etcd and control planes", _hosts(request.hosts, control_plane=True)),
        ("start workers", _hosts(request.hosts, control_plane=False)),
        *(
            (f"start {stage}", names([str(each) for each in applications if each.stage == stage], NAMES))
            for stage in (() if request.obstacle else reversed(STAGES))
        ),
        ("wait", "" if request.record else "no stop is recorded, so until all applications have their replicas"),
    ]
    return _numbered("the cluster starts in this order:", lines)


def started_text(back: Sequence[Comeback], absent: Sequence[str]) -> str:
    """Return the result of a start: each application, as it was and as it is."""
    rows = [
        (str(each.application), each.application.stage or "-", str(len(each.application.ready_on)), str(each.ready))
        for each in back
    ]
    fewer = [str(each.application) for each in back if each.ready < len(each.application.ready_on)]
    lines = [
        *columns(("APPLICATION", "STAGE", "BEFORE", "READY"), rows),
        f"the cluster runs; as before: {len(back) - len(fewer)} of {count(len(back), 'application')}",
    ]
    if fewer:
        lines += wrapped(f"ended, scaled down, or on a host that is left out: {names(fewer)}", 2)
    if absent:
        lines.append(f"when {names(absent)} is back: orchestrator cluster start")
    return "\n".join(lines)


def document(applications: Sequence[tuple[StagedApplication, int | None]]) -> dict[str, Any]:
    """Return what a result has beside the run: each application with its ready pods."""
    shapes = (
        build(
            PowerApplicationShape, each,
            stage=each.stage or None, stays=each.stays or None, ready_before=len(each.ready_on), ready=ready,
        )
        for each, ready in applications
    )  # fmt: skip
    return {"applications": [body(shape) for shape in shapes]}
