"""`python -m lab bench growth`: what each further node of a roll costs, in a smaller and a larger cluster."""

from __future__ import annotations

import itertools
import os
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

import msgspec

from lab import host, progress, versions
from lab.api import tier
from lab.api.client import Client
from lab.bench import scale
from lab.bench.growth_controllers import Controllers
from lab.bench.growth_roll import Usage
from lab.bench.large_cluster import BLOCK, node_name
from lab.bench.report import PAGE, put, table
from lab.errors import LabError

if TYPE_CHECKING:
    import argparse
    from collections.abc import Mapping, Sequence

    from lab.api.tier import ControlPlane

SIZES = (500, 5000)
#: The goals: the ratio between the two sizes, and the peak memory.
RATIO, PEAK_MIB = 2.0, 400
#: The nodes of each roll. The first pays for the lists. With the view, a whole block follows: it has all kinds of pods.
ROLLED = {"view": range(BLOCK - 3, 2 * BLOCK - 2), "lists": range(3 * BLOCK - 2, 3 * BLOCK + 1)}
_MIN_NODES = 10 * BLOCK
_RECONCILE_S = 0.3


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `growth` to the command line of the benchmarks."""
    parser = commands.add_parser("growth", help="CPU time and bytes for each further node of a roll")
    parser.add_argument("--nodes", type=int, nargs=2, default=SIZES, help="the two cluster sizes (default: 500 5000)")
    parser.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    if any(nodes < _MIN_NODES or nodes % BLOCK for nodes in args.nodes):
        wanted = f"--nodes has to be two multiples of {BLOCK}, each at least {_MIN_NODES}"
        raise LabError(wanted, remedy="python -m lab bench growth")
    host.check_machine()
    shown = text({nodes: _measure(nodes) for nodes in args.nodes})
    print(shown)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "growth", shown, page=PAGE))
    return 0


def _measure(nodes: int) -> dict[str, Usage]:
    found = {}
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        plane = tier.create(Path(directory) / "api", tied=True)
        try:
            with progress.step(f"filling a cluster of {nodes} nodes"):
                plane.start("etcd", "kube-apiserver")
                scale.fill(plane, nodes)
                scale.wait_for_cache(plane, nodes)
            for mode, numbers in ROLLED.items():
                with progress.step(f"rolling {len(numbers)} nodes ({mode})"):
                    found[mode] = per_further_node(_roll(plane, nodes, mode, [*map(node_name, numbers)]))
        finally:
            plane.stop()
    return found


def _roll(plane: ControlPlane, size: int, mode: str, nodes: Sequence[str]) -> list[Usage]:
    """Run the roll in a process of its own, and return its usage after each node."""
    argv = [sys.executable, "-m", "lab.bench.growth_roll", str(plane.kubeconfig), mode, *nodes]
    environ = {**os.environ, "HOME": str(plane.directory), "XDG_STATE_HOME": str(plane.directory)}
    with Client(plane) as client:
        controllers = Controllers(client, nodes, itertools.cycle(map(node_name, range(size // 2, size))))
        with subprocess.Popen(argv, env=environ, stdout=subprocess.PIPE) as roll:
            try:
                while roll.poll() is None:
                    controllers.reconcile()
                    time.sleep(_RECONCILE_S)
            finally:
                roll.kill()
            printed, _ = roll.communicate()
    if roll.returncode:
        raise LabError(f"the roll exited with code {roll.returncode}", remedy="see its error above")
    return msgspec.json.Decoder(Usage).decode_lines(printed)


def per_further_node(after_each: Sequence[Usage]) -> Usage:
    """Return the mean usage of the nodes after the first, and the peak memory of the whole run."""
    first, last, further = after_each[0], after_each[-1], len(after_each) - 1
    return Usage(
        (last.wall_s - first.wall_s) / further,
        (last.cpu_s - first.cpu_s) / further,
        (last.received_bytes - first.received_bytes) // further,
        last.peak_mib,
    )


def text(found: Mapping[int, Mapping[str, Usage]]) -> str:
    """Return the table, with the goals."""
    rows = [
        [f"{nodes:,}", mode, f"{u.cpu_s:.2f}", f"{u.received_bytes / 1e6:.2f}", f"{u.wall_s:.1f}", f"{u.peak_mib:.0f}"]
        for nodes, modes in found.items()
        for mode, u in modes.items()
    ]
    small, large = found[min(found)]["view"], found[max(found)]["view"]
    cpu, received = large.cpu_s / small.cpu_s, large.received_bytes / small.received_bytes
    reached = max(cpu, received) <= RATIO and large.peak_mib < PEAK_MIB
    return "\n".join(
        [
            table(("nodes", "reads from", "CPU s per node", "MB per node", "wall s per node", "peak MiB"), rows),
            "",
            f"Kubernetes {versions.API_TIER}.",
            f"With the view, the larger cluster takes {cpu:.2f} times the CPU time and {received:.2f} times the bytes.",
            f"Both ratios, in under {PEAK_MIB} MiB, wanted {RATIO:g}: {'reached' if reached else '**missed**'}.",
        ]
    )
