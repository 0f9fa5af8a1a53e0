"""`python -m lab bench os-upgrade`: a careful shell script and orchestrator update the same nodes in turn."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING

from lab import host, programs, progress, ssh, systempackages
from lab.bench import kernel
from lab.bench.report import PAGE, put, table
from lab.bench.upgrades import OURS, environ, new_cluster
from lab.errors import LabError
from lab.processes import TIED_TO_US
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.budgets import BudgetWatch

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

    from lab.upgrades.access import Access

SCRIPT = "script"
#: To be reached, as a part of the script's.
WHOLE, OUT = 0.8, 0.7
#: Pods of the application on each worker, a few or as many as busy nodes have, and whether the updates have a kernel.
CASES = ((2, False), (2, True), (30, True))


@dataclass(frozen=True, slots=True)
class Updated:
    """One update of all nodes."""

    took_s: float
    out_s: tuple[float, ...]  # of each worker, from cordon to uncordon
    short: int  # how often the application's PDB had too few pods


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `os-upgrade` to the command line of the benchmarks."""
    bench = commands.add_parser("os-upgrade", help="OS updates on all nodes vs. a careful shell script")
    bench.add_argument("--shape", default="1+2", help="control plane nodes + workers (default: 1+2)")
    bench.add_argument("--name", default="bench-os", help="name of the new cluster (default: bench-os)")
    bench.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    bench.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    with (
        new_cluster(args.name, Shape.parse(args.shape)) as access,
        tempfile.TemporaryDirectory(prefix="bench-") as home,
    ):
        env = environ(access, Path(home)) | _kubectl(access)
        nodes = [node.name for node in (*access.workers(), *access.control_planes())]
        script = [str(Path(__file__).with_name("os-upgrade.sh")), str(ssh.config(access.cluster)), *nodes]
        ours = [str(Path(sys.executable).parent / OURS), "os-upgrade", "--all", "--yes", "--ssh"]
        rows: list[list[str]] = []
        kernel.serve()
        for pods, with_kernel in CASES:
            replicas = pods * len(access.workers())
            application.deploy(access, replicas=replicas, needed=replicas * application.NEEDED // application.REPLICAS)
            older = _OLDER + kernel.older() * with_kernel
            measured = (measure(access, *tool, env, replicas, older) for tool in ((SCRIPT, script), (OURS, ours)))
            rows += compared(f"{pods}, {'with' if with_kernel else 'no'} kernel", *measured)
        found = table(("pods, updates", "what", "script", "orchestrator", "ratio", "goal"), rows)
    print(found)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "os-upgrades", found, page=PAGE))
    return 0


def _kubectl(access: Access) -> dict[str, str]:
    directory = programs.control_plane(access.cluster.version)
    return {"KUBECONFIG": str(access.cluster.kubeconfig), "PATH": f"{directory}:{os.environ['PATH']}"}


def measure(access: Access, tool: str, argv: Sequence[str], env: dict[str, str], replicas: int, older: str) -> Updated:
    """Give all nodes their older packages, and have a tool update and reboot them."""
    nodes = [node.name for node in (*access.control_planes(), *access.workers())]
    with ThreadPoolExecutor() as pool:
        list(pool.map(lambda node: access.ssh(node, f"{{ {older} }} >&2\n"), nodes))
    application.spread(access, replicas=replicas)
    with BudgetWatch(access) as watch, progress.step(f"{tool} updates {len(nodes)} nodes"):
        began = time.monotonic()
        done = subprocess.run([*TIED_TO_US, *argv], env=env, capture_output=True, text=True, check=False)
        took_s = time.monotonic() - began
        held = watch.stop()
    if done.returncode:
        raise LabError(
            f"`{' '.join(argv)}` exited with code {done.returncode}:\n{done.stderr[-2000:]}", remedy="see above"
        )
    for node in nodes:
        _insist(access, node)
    return Updated(took_s, tuple(held.out_of_service_s(n.name) for n in access.workers()), len(held.shortages))


# orchestrator leaves the container runtime as it is, and so does the script.
_OLDER = f"{systempackages.script('older')}\napt-mark hold containerd\n"
_UPDATED = "dpkg-query -W -f '${Version}\\n' lab-kernel; ls -d /run/reboot-required 2> /dev/null || true"


def _insist(access: Access, node: str) -> None:
    """Refuse the figures of an update that is not one."""
    found = access.ssh(node, _UPDATED).split()
    if found != [systempackages.NEWER] or access.read("node", node)["spec"].get("unschedulable"):
        raise LabError(f"{node} was not updated: {found}", remedy="see the tool's output")


def compared(case: str, script: Updated, ours: Updated) -> list[list[str]]:
    """Return the rows of both tools' figures, with the ratios."""
    rows = [
        _ratio("total time, s", script.took_s, ours.took_s, WHOLE),
        _ratio("worker out of service, s, median", median(script.out_s), median(ours.out_s), OUT),
        [
            "each worker out of service, s",
            *(", ".join(f"{s:.1f}" for s in one.out_s) for one in (script, ours)),
            "",
            "",
        ],
        ["times with fewer pods than a budget wants", str(script.short), str(ours.short), "", ""],
    ]
    return [[case, *row] for row in rows]


def _ratio(what: str, theirs: float, ours: float, limit: float) -> list[str]:
    ratio = ours / theirs
    verdict = f"<= {limit:g}: {'reached' if ratio <= limit else '**missed**'}"
    return [what, f"{theirs:.1f}", f"{ours:.1f}", f"**{ratio:.2f}**", verdict]
