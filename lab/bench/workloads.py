"""`python -m lab bench workloads`: drain all workers in turn, on a cluster that a given command fills.

Each tool starts from a copy of the same etcd data. After each drain, the node is uncordoned, and the next drain starts
when all pods are Ready again.
"""

from __future__ import annotations

import json
import os
import shlex
import shutil
import subprocess
import sys
import tempfile
import threading
import time
from contextlib import contextmanager, nullcontext
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from lab import host, processes, progress
from lab.api import tier
from lab.api.client import Client
from lab.bench.downtime import DowntimeRecorder, Outage, pod_state
from lab.bench.drains import KUBECTL, OURS
from lab.bench.report import table

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Mapping, Sequence

#: orchestrator with `--move-first never`.
EVICT_ONLY = "evict-only"
TOOLS = (OURS, KUBECTL, EVICT_ONLY)
_FLAGS = ("--ignore-daemonsets", "--delete-emptydir-data")
_WORKERS = "/api/v1/nodes?labelSelector=!node-role.kubernetes.io/control-plane"
_TIMEOUT_S = 900.0


@dataclass(frozen=True, slots=True)
class Roll:
    """The drains of all workers by one tool."""

    drains_s: Sequence[float]  # the time of each drain command
    total_s: float  # including the waits until all pods were Ready again
    outages: Sequence[Outage]


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `workloads` to the command line of the benchmarks."""
    parser = commands.add_parser("workloads", help="drain time and downtime of your own workloads vs. kubectl")
    parser.add_argument(
        "--load", required=True, type=shlex.split, metavar="COMMAND", help="creates nodes and workloads with kubectl"
    )
    parser.add_argument(
        "--operator", type=shlex.split, metavar="COMMAND", help="runs during the drains, to imitate operators"
    )
    parser.add_argument(
        "--tools", nargs="+", choices=TOOLS, default=[OURS, KUBECTL], help=f"{EVICT_ONLY} is --move-first never"
    )
    parser.add_argument("--timelines", type=Path, metavar="DIR", help="save when each pod started and stopped")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    if args.timelines:
        args.timelines.mkdir(parents=True, exist_ok=True)
    rolls = {}
    with tempfile.TemporaryDirectory(prefix="bench-") as home, tier.running(Path(home, "api")) as control_plane:
        environ = {
            "PATH": f"{control_plane.binaries}{os.pathsep}{os.environ['PATH']}",
            "PYTHONPATH": os.environ.get("PYTHONPATH", ""),
            "HOME": home,
            "KUBECONFIG": str(control_plane.kubeconfig),
        }
        with progress.step("loading the workloads"):
            processes.run(args.load, env=environ, timeout_s=_TIMEOUT_S)
            pods = _await_started(control_plane)
        for tool in args.tools:
            _restart_from(control_plane, Path(home, "saved-etcd"))
            _await_warm_caches(control_plane, environ)
            operator = _background(args.operator, environ, subprocess.DEVNULL) if args.operator else nullcontext()
            with operator, _recording(environ) as recorder, Client(control_plane) as client:
                rolls[tool] = _drain_workers(tool, client, environ, recorder, pods)
            if args.timelines:
                _save_timeline(recorder, args.timelines / f"{tool}.txt")
    print(text(rolls))
    return 0


def _await_started(control_plane: tier.ControlPlane) -> int:
    """Wait until all pods have started, and return the number of Ready ones."""
    with Client(control_plane) as client:

        def states() -> list[str]:
            return [pod_state(pod) for pod in client.get("/api/v1/pods")["items"]]

        client.wait("all pods to start", lambda: "starting" not in states(), timeout_s=_TIMEOUT_S, pause_s=2.0)
        return states().count("ready")


def _restart_from(control_plane: tier.ControlPlane, saved: Path) -> None:
    """Restart the control plane with the `saved` etcd data. The first call saves it."""
    data_dir = control_plane.directory / "etcd"
    control_plane.stop()
    if saved.exists():
        shutil.rmtree(data_dir)
        shutil.copytree(saved, data_dir)
    else:
        shutil.copytree(data_dir, saved)
    control_plane.start()


def _await_warm_caches(control_plane: tier.ControlPlane, environ: Mapping[str, str]) -> None:
    """Wait until custom resources are served and controllers work. A control plane is healthy long before that."""
    crds = processes.run([KUBECTL, "get", "crds", "--no-headers"], env=environ).splitlines()
    resources = ",".join(["pods", *(line.split()[0] for line in crds)])
    list_all = [KUBECTL, "get", resources, "--all-namespaces"]
    owner = {"apiVersion": "v1", "kind": "ConfigMap", "name": "missing", "uid": "missing"}
    config_maps = "/api/v1/namespaces/default/configmaps"
    with Client(control_plane) as client:
        client.wait(
            "custom resources", lambda: processes.attempt(list_all, env=environ).returncode == 0, timeout_s=_TIMEOUT_S
        )
        client.ask("POST", config_maps, {"metadata": {"name": "orphan", "ownerReferences": [owner]}})
        client.wait(
            "the garbage collector", lambda: client.attempt("GET", f"{config_maps}/orphan")[0] == 404, pause_s=1
        )


@contextmanager
def _background(argv: Sequence[str], environ: Mapping[str, str], stdout: int) -> Iterator[subprocess.Popen[bytes]]:
    with subprocess.Popen([*processes.TIED_TO_US, *argv], env=environ, stdout=stdout) as process:
        try:
            yield process
        finally:
            process.kill()


@contextmanager
def _recording(environ: Mapping[str, str]) -> Iterator[DowntimeRecorder]:
    """Watch all pods, and pass the events to a recorder."""
    recorder = DowntimeRecorder()
    stopped = threading.Event()

    def follow() -> None:
        version = 0
        while not stopped.is_set():  # the API server may end a watch at any time
            path = f"/api/v1/pods?watch=true&timeoutSeconds=30&resourceVersion={version}"
            with _background([KUBECTL, "get", "--raw", path], environ, subprocess.PIPE) as watch:
                for line in watch.stdout or ():
                    event = json.loads(line)
                    if event["type"] == "ERROR":  # the version has expired, so start from the current pods
                        version = 0
                        break
                    version = max(version, int(event["object"]["metadata"]["resourceVersion"]))
                    recorder.record(event, time.monotonic())

    thread = threading.Thread(target=follow, daemon=True)
    thread.start()
    try:
        yield recorder
    finally:
        stopped.set()
        thread.join()


def _drain_workers(
    tool: str, client: Client, environ: Mapping[str, str], recorder: DowntimeRecorder, pods: int
) -> Roll:
    binary = KUBECTL if tool == KUBECTL else str(Path(sys.executable).parent / OURS)
    flags = (*_FLAGS, "--move-first", "never") if tool == EVICT_ONLY else _FLAGS
    workers = [node["metadata"]["name"] for node in client.get(_WORKERS)["items"]]
    client.wait(f"{pods} Ready pods", lambda: recorder.ready_pods >= pods, timeout_s=_TIMEOUT_S)
    drains_s = []
    roll_started_at = time.monotonic()
    for node in workers:
        started_at = time.monotonic()
        processes.run([binary, "drain", node, *flags], env=environ, timeout_s=_TIMEOUT_S)
        drained_at = time.monotonic()
        drains_s.append(drained_at - started_at)
        recorder.timeline.extend([(started_at, f"draining {node}"), (drained_at, f"drained {node}")])
        processes.run([binary, "uncordon", node], env=environ, timeout_s=_TIMEOUT_S)
        client.wait(f"{pods} Ready pods", lambda: recorder.ready_pods >= pods, timeout_s=_TIMEOUT_S)
        progress.say(f"{tool}, {node}: {drains_s[-1]:.1f} s, all Ready {time.monotonic() - drained_at:.1f} s later")
    return Roll(drains_s, time.monotonic() - roll_started_at, recorder.outages)


def _save_timeline(recorder: DowntimeRecorder, path: Path) -> None:
    events = sorted(recorder.timeline)
    lines = [f"{at - events[0][0]:6.1f} {event}\n" for at, event in events]
    lines += [f"down for {outage.duration_s:.1f} s: {outage.workload}\n" for outage in recorder.outages]
    path.write_text("".join(lines))


def text(rolls: Mapping[str, Roll]) -> str:
    """Return the table, with ratios to kubectl if that has run."""
    head = ("tool", "drains s", "ratio", "with recovery s", "ratio", "outages", "workloads", "downtime s")
    kubectl = rolls.get(KUBECTL)
    rows = [
        [
            tool,
            f"{sum(roll.drains_s):.0f}",
            f"{sum(roll.drains_s) / sum(kubectl.drains_s):.2f}" if kubectl else "",
            f"{roll.total_s:.0f}",
            f"{roll.total_s / kubectl.total_s:.2f}" if kubectl else "",
            str(len(roll.outages)),
            str(len({outage.workload for outage in roll.outages})),
            f"{sum(outage.duration_s for outage in roll.outages):.0f}",
        ]
        for tool, roll in rolls.items()
    ]
    return table(head, rows)
