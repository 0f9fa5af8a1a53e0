"""`python -m lab bench defaults`: the time of a drain with default flags, for workloads that keep pods elsewhere."""

from __future__ import annotations

import statistics
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lab import host, progress, versions
from lab.api import objects, tier
from lab.api.client import Client
from lab.bench.drains import DRAINED, FREE, KUBECTL, OURS, Workbench
from lab.bench.report import PAGE, put, table

if TYPE_CHECKING:
    import argparse

    from lab.bench.measure import Run

APPLICATIONS = tuple(f"app-{number}" for number in range(10))
#: Pods on the node -> the share of kubectl's time to reach without a preStop hook. With one, it is half of that.
GOALS = {50: 0.5, 250: 0.2}
_NAMESPACE = f"/namespaces/{objects.NAMESPACE}"
_RETRY_TIMEOUT_S = 180.0


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `defaults` to the command line of the benchmarks."""
    parser = commands.add_parser("defaults", help="drain time with default flags vs. kubectl")
    parser.add_argument("--sizes", nargs="+", type=int, choices=GOALS, default=[*GOALS], help="pods on the node")
    parser.add_argument("--repeat", type=int, default=3, help="drains with orchestrator (default: 3)")
    parser.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    rows = []
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as directory,
        tier.running(Path(directory, "api"), version=versions.API_TIER) as plane,
        Client(plane, "load") as load,
        Client(plane, "other") as other,
    ):
        bench = Workbench(plane, load, other, Path(directory))
        load.create(*map(_service, APPLICATIONS))
        for pods in args.sizes:
            for hook in (False, True):
                runs = []
                for tool in (KUBECTL, *[OURS] * args.repeat):  # kubectl's own rate limit sets its time
                    _deploy(load, pods, hook=hook)
                    runs.append(bench.with_default_flags(tool, pods))
                rows.append(_row(pods, runs[0], runs[1:], hook=hook))
    text = table(("pods on the node", "preStop", "wall s", "ratio", "goal", "requests", "CPU s"), rows)
    print(text)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "defaults", text, page=PAGE))
    return 0


def _service(name: str) -> dict[str, Any]:
    metadata, spec = (
        {"name": name, "namespace": objects.NAMESPACE},
        {"selector": {"app": name}, "ports": [{"port": 80}]},
    )
    return {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}


def _deploy(load: Client, pods: int, *, hook: bool) -> None:
    """Deploy the applications again, each with half of its pods on each of the two nodes."""
    half, container = pods // len(APPLICATIONS), {"name": "c", "image": objects.IMAGE}
    lifecycle = {"lifecycle": {"preStop": {"sleep": {"seconds": 1}}}} if hook else {}
    with progress.step(f"{pods} pods on each node"):
        for collection in (f"/apis/apps/v1{_NAMESPACE}/deployments", f"/apis/apps/v1{_NAMESPACE}/replicasets"):
            load.ask("DELETE", collection)
        load.ask("DELETE", f"/api/v1{_NAMESPACE}/pods?gracePeriodSeconds=0")
        load.wait(
            "the pods to go", lambda: not load.get(f"/api/v1{_NAMESPACE}/pods")["items"], timeout_s=_RETRY_TIMEOUT_S
        )
        _open_only(load, [DRAINED])
        load.create(
            *(objects.deployment(name, half, spec={"containers": [container | lifecycle]}) for name in APPLICATIONS)
        )
        _await_ready(load, DRAINED, pods)
        _open_only(load, [FREE])
        for name in APPLICATIONS:
            load.patch(f"/apis/apps/v1{_NAMESPACE}/deployments/{name}", {"spec": {"replicas": 2 * half}})
        _await_ready(load, FREE, pods)
        _open_only(load, [DRAINED, FREE])


def _open_only(load: Client, nodes: Sequence[str]) -> None:
    for node in (DRAINED, FREE):
        load.patch(f"/api/v1/nodes/{node}", {"spec": {"unschedulable": node not in nodes}})
    load.wait("the taints of the cordons", lambda: objects.ready_nodes(load) == set(nodes))


def _await_ready(load: Client, node: str, pods: int) -> None:
    load.wait(
        f"{pods} ready pods", lambda: objects.ready_on(load, node) == pods, timeout_s=_RETRY_TIMEOUT_S, pause_s=0.3
    )


def _row(pods: int, theirs: Run, ours: Sequence[Run], *, hook: bool) -> list[str]:
    wall_s, cpu_s = statistics.median(run.wall_s for run in ours), statistics.median(run.cpu_s for run in ours)
    ratio, goal = wall_s / theirs.wall_s, GOALS[pods] / 2 if hook else GOALS[pods]
    return [
        str(pods),
        "yes" if hook else "no",
        f"{theirs.wall_s:.1f} / {wall_s:.1f}",
        f"**{ratio:.2f}**",
        f"<= {goal:g}: {'reached' if ratio <= goal else '**missed**'}",
        f"{theirs.total} / {statistics.median(run.total for run in ours):.0f}",
        f"{theirs.cpu_s:.2f} / {cpu_s:.2f}",
    ]
