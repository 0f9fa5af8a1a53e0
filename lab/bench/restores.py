"""`python -m lab bench restore`: manual and orchestrator etcd restores, on identical clusters."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from collections import deque
from contextlib import ExitStack
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from lab import host, progress
from lab.bench.report import PAGE, put, ratio_and_goal, table
from lab.bench.restore_observer import EDITED, INTERVAL_S, first_stop, observed_services
from lab.bench.restore_textbook import Textbook
from lab.bench.upgrades import MANUAL, OURS, TOOLS, environ, heard, new_cluster
from lab.errors import LabError
from lab.processes import TIED_TO_US
from lab.state import Shape
from lab.upgrades.askers import ApiClient

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Sequence

    from lab.upgrades.access import Access

    #: What is measured.
    _Run = Callable[[], None]

NAME = "bench-restore"
#: Shape -> the target time from the first stop until Services work, as a fraction of the manual procedure's.
TARGETS = {"1+2": 0.3, "3+1": 0.5}


@dataclass(frozen=True, slots=True)
class Restored:
    """One restore of one cluster.

    Attributes:
        tool: One of TOOLS.
        shape: Control planes + workers.
        took_s: The total time, from the first command to the end of the last. It excludes taking the snapshot.
        services_s: From the stop of the first API server until both Services work on every node.
        proxy_s: The same for the Service that only needs kube-proxy.
        downtime_s: The total time in which the API did not respond, sampled every 0.2 s.
        failed: Requests that were not answered.
    """

    tool: str
    shape: str
    took_s: float
    services_s: float
    proxy_s: float
    downtime_s: float
    failed: int


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `restore` to the command line of the benchmarks."""
    restore = commands.add_parser("restore", help="etcd restores vs. the manual procedure, on identical clusters")
    restore.add_argument("--shapes", nargs="+", default=list(TARGETS), metavar="SHAPE", help="default: 1+2 3+1")
    restore.add_argument("--name", default=NAME, help=f"cluster name; recreated for each run (default: {NAME})")
    restore.add_argument("--json", type=Path, metavar="FILE", help="add the results to this file")
    restore.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    restore.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    runs = [Restored(**each) for each in json.loads(args.json.read_text())] if args.json and args.json.exists() else []
    for shape in args.shapes:
        for tool in TOOLS:
            done = measure(tool, Shape.parse(shape), name=args.name)
            runs = [*(each for each in runs if (each.tool, each.shape) != (tool, shape)), done]
            if args.json:
                args.json.write_text(json.dumps([asdict(each) for each in runs], indent=1))
    print(text(runs))
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "restores", text(runs), page=PAGE))
    return 0


def measure(tool: str, shape: Shape, *, name: str) -> Restored:
    """Create a cluster, take a snapshot, break two Services, and time the restore. Delete the cluster afterwards."""
    with new_cluster(name, shape) as access, ExitStack() as stack:
        home = Path(stack.enter_context(tempfile.TemporaryDirectory(prefix="bench-")))
        services = stack.enter_context(observed_services(access))
        access.kubectl("create", "configmap", "before")
        restore = _textbook(access) if tool == MANUAL else _ours(access, home)
        access.kubectl("create", "configmap", "after")
        endpoint = stack.enter_context(ApiClient(access))
        api_servers = [
            stack.enter_context(ApiClient(access, access.server_of(node), every_s=INTERVAL_S))
            for node in access.control_planes()
        ]
        services.break_services()

        began_at = time.time()
        with progress.step(f"{tool} restores {shape} nodes"):
            restore()
        took_s = time.time() - began_at

        stopped_at = first_stop(client.so_far() for client in api_servers)
        if stopped_at < began_at - INTERVAL_S:
            raise LabError("an API server was unreachable before the restore", remedy="see the API server's log")
        delays = services.wait_until_working(since=stopped_at)
        answers = endpoint.stop()
        _require_restored(access)
        progress.say(f"first stop: {stopped_at - began_at:.1f} s after the start; API: {answers}")
        for (service, node), delay_s in sorted(delays.items()):
            progress.say(f"{node}: Service {service} works {delay_s:.1f} s after the first stop")
        return Restored(
            tool=tool,
            shape=str(shape),
            took_s=took_s,
            services_s=max(delays.values()),
            proxy_s=max(delay_s for (service, _), delay_s in delays.items() if service == EDITED),
            downtime_s=sum(outage_s for _, outage_s in answers.outages),
            failed=len(answers.failures),
        )


def _textbook(access: Access) -> _Run:
    book = Textbook(access)
    book.save()
    return book.restore


def _ours(access: Access, home: Path) -> _Run:
    env = environ(access, home)
    flags = ["--kubeconfig", str(access.cluster.kubeconfig), "--context", access.cluster.context, "--ssh"]

    def command(*args: str) -> None:
        argv = [str(Path(sys.executable).parent / OURS), "etcd", *args, *flags, "--log-format", "json"]
        last_lines: deque[str] = deque(maxlen=15)
        with subprocess.Popen(
            [*TIED_TO_US, *argv], env=env, text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE,
        ) as process:  # fmt: skip
            for line in process.stderr or ():
                heard(line)  # prints each step's time
                last_lines.append(line)
        if process.returncode:
            output = "".join(last_lines)
            raise LabError(f"`{' '.join(argv)}` exited with code {process.returncode}:\n{output}", remedy="see above")

    command("backup")
    return lambda: command("restore", "last", "--yes")


def _require_restored(access: Access) -> None:
    """Raise LabError unless the cluster has the snapshot's objects, and no later ones."""
    names = {each["metadata"]["name"] for each in access.read("configmaps")["items"]}
    if "before" not in names or "after" in names:
        raise LabError(f"it was not restored: {sorted(names)}", remedy="see the tool's output")


def text(runs: Sequence[Restored]) -> str:
    """Both tools' figures of each shape, and the ratios."""
    rows = []
    for shape in dict.fromkeys(each.shape for each in runs):
        pair = {each.tool: each for each in runs if each.shape == shape}
        theirs, ours = pair.get(MANUAL), pair.get(OURS)
        if not (theirs and ours):
            continue
        for what, theirs_s, ours_s, target in (
            ("first stop until Services work, s", theirs.services_s, ours.services_s, TARGETS.get(shape)),
            ("the same, if the pods kept running, s", theirs.proxy_s, ours.proxy_s, None),
            ("API downtime, s", theirs.downtime_s, ours.downtime_s, None),
            ("total time, s", theirs.took_s, ours.took_s, None),
        ):
            rows.append([shape, what, f"{theirs_s:.1f}", f"{ours_s:.1f}", *ratio_and_goal(ours_s / theirs_s, target)])
        rows.append([shape, "requests that failed", str(theirs.failed), str(ours.failed), "", ""])
    return table(("nodes", "what", "manual", "orchestrator", "ratio", "goal"), rows)
