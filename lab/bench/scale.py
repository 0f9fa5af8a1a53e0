"""`python -m lab bench scale`: `status` and `forecast` in a large cluster vs. `kubectl get pods`, and planning."""

from __future__ import annotations

import base64
import itertools
import os
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING

import msgspec
import urllib3

from lab import host, progress, versions
from lab.api import tier
from lab.api.client import Client, collection
from lab.bench import large_cluster, planning
from lab.bench.measure import Run, measure
from lab.bench.report import PAGE, put, table
from lab.errors import LabError
from orchestrator.operations import WORK_NEEDED

if TYPE_CHECKING:
    import argparse
    from collections.abc import Mapping, Sequence

    from lab.api.tier import ControlPlane

NODES, ROUNDS = 5000, 3
#: The targets, as fractions of kubectl's wall time and peak memory.
TIME, MEMORY = 0.2, 0.1
_NODE = large_cluster.node_name(0)
KUBECTL = "kubectl get pods -A -o json"
#: The commands that have goals.
JUDGED = ("orchestrator status", f"orchestrator forecast {_NODE}")
#: The second node has no pod to evict, so its drain makes no forecast.
DRAINS = tuple(f"orchestrator drain {node} --ignore-daemonsets --dry-run" for node in (_NODE, large_cluster.SPARE))
#: Source: etcd's `--max-txn-ops` is 128, and `--max-request-bytes` 1.5 MiB.
_PUTS = 64
#: Source: kube-apiserver 1.37, `pkg/kubeapiserver/default_storage_factory_builder.go`, SpecialDefaultResourcePrefixes.
_PREFIXES = {"nodes": "minions", "services": "services/specs"}


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `scale` to the command line of the benchmarks."""
    parser = commands.add_parser("scale", help="status and forecast in a large cluster, and how planning scales")
    parser.add_argument("--part", choices=("reading", "planning"), help="only this one (default: both)")
    parser.add_argument("--nodes", type=int, default=NODES, help=f"number of nodes in the cluster (default: {NODES})")
    parser.add_argument("--rounds", type=int, default=ROUNDS, help=f"runs of each command (default: {ROUNDS})")
    parser.add_argument(
        "--write", action="store_true", help="write the reading table to docs/reference/measurements.md"
    )
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    if args.nodes <= 0 or args.nodes % large_cluster.BLOCK or args.rounds <= 0:
        wanted = f"--nodes has to be a positive multiple of {large_cluster.BLOCK}, and --rounds at least 1"
        raise LabError(wanted, remedy="python -m lab bench scale --nodes 500 --rounds 1")
    if args.part != "planning":
        host.check_machine()
        with tempfile.TemporaryDirectory(prefix="bench-") as directory:
            found = _measured(Path(directory), args.nodes, args.rounds)
        shown = text(found, args.nodes)
        print(f"{shown}\n")
        if args.write:
            PAGE.write_text(put(PAGE.read_text(), "scale", shown, page=PAGE))
    if args.part != "reading":
        print(planning.text(planning.measure(planning.SIZES)))
    return 0


def _measured(directory: Path, nodes: int, rounds: int) -> dict[str, list[Run]]:
    """Run the commands in turn against etcd and an API server. Nothing else runs, so the cluster stays as it is."""
    found: dict[str, list[Run]] = {command: [] for command in (KUBECTL, *JUDGED, *DRAINS)}
    plane = tier.create(directory / "api", tied=True)
    try:
        plane.start("etcd", "kube-apiserver")
        with progress.step("filling the cluster"):
            fill(plane, nodes)
            wait_for_cache(plane, nodes)
        _run(DRAINS[1], plane, directory)  # the first run compiles Python files
        for _ in range(rounds):
            for command, runs in found.items():
                with progress.step(command):
                    runs.append(_run(command, plane, directory))
    finally:
        plane.stop()
    return found


def fill(plane: ControlPlane, nodes: int) -> None:
    """Write the objects into etcd. Through the API server, each would take a request, and its status a second one."""
    # Source: k8s.io/apiserver, `pkg/server/storage/storage_codec.go`: it writes protobuf, and reads JSON too.
    puts = map(_put, large_cluster.objects(nodes))
    with urllib3.HTTPConnectionPool(tier.ADDRESS, plane.ports.etcd, timeout=60, retries=False) as etcd:
        while some := [*itertools.islice(puts, _PUTS)]:
            answer = etcd.request("POST", "/v3/kv/txn", body=msgspec.json.encode({"success": some}))
            if answer.status != 200:
                raise LabError(f"etcd rejected the objects: {answer.data[:300]!r}", remedy="see etcd's log")


def wait_for_cache(plane: ControlPlane, nodes: int) -> None:
    """Wait until the API server has heard of the last pod. Its watch of etcd delivers them in order."""
    # Source: API concepts, "Resource versions": with the version 0, the cache answers.
    path = f"/api/v1/namespaces/team-{nodes // large_cluster.BLOCK - 1}/pods/db-2?resourceVersion=0"
    with Client(plane) as load:
        load.wait("the last pod", lambda: load.attempt("GET", path)[0] == 200, timeout_s=600, pause_s=1)


def _put(manifest: large_cluster.Manifest) -> dict[str, dict[str, str]]:
    plural, metadata = collection(manifest).rpartition("/")[2], manifest["metadata"]
    path = filter(None, ("/registry", _PREFIXES.get(plural, plural), metadata.get("namespace"), metadata["name"]))
    entry = {"key": "/".join(path).encode(), "value": msgspec.json.encode(large_cluster.as_stored(manifest))}
    return {"requestPut": {name: base64.b64encode(data).decode() for name, data in entry.items()}}


def _run(command: str, plane: ControlPlane, home: Path) -> Run:
    program, *words = command.split()
    argv = [str(plane.kubectl if program == "kubectl" else Path(sys.executable).parent / program), *words]
    environ = {**os.environ, "HOME": str(home), "KUBECONFIG": str(plane.kubeconfig)}
    said = home / "said"
    said.unlink(missing_ok=True)
    done = measure(argv, environ, audit=lambda: (), probe=lambda: None, said=said)
    if done.code not in (0, WORK_NEEDED):
        raise LabError(f"{command} exited with code {done.code}:\n{said.read_text()[-2000:]}", remedy="see above")
    return done


def text(found: Mapping[str, Sequence[Run]], nodes: int) -> str:
    """Return the table, with what was to be reached."""
    medians = {
        command: [median(column) for column in zip(*((r.wall_s, r.cpu_s, r.peak_mib) for r in runs), strict=True)]
        for command, runs in found.items()
    }
    ratios = {c: [ours / theirs for ours, theirs in zip(medians[c], medians[KUBECTL], strict=True)] for c in JUDGED}
    rows = []
    for command, values in medians.items():
        parts = [f"**{ratio:.3f}**" for ratio in ratios[command]] if command in ratios else [""] * len(values)
        shown = [f"{value:.{digits}f}" for value, digits in zip(values, (1, 1, 0), strict=True)]
        rows.append([f"`{command}`", *itertools.chain(*zip(shown, parts, strict=True))])

    def verdict(what: str, column: int, goal: float) -> str:
        worst = max(each[column] for each in ratios.values())
        return f"At most {worst:.3f} of the {what}, wanted {goal:g}: {'reached' if worst <= goal else '**missed**'}."

    return "\n".join(
        [
            table(("command", "wall s", "ratio", "CPU s", "ratio", "peak MiB", "ratio"), rows),
            "",
            f"Kubernetes {versions.API_TIER}, {nodes:,} nodes, {nodes * large_cluster.PODS_PER_NODE:,} pods.",
            f"Runs of each command: {len(found[KUBECTL])}; the table has medians.",
            verdict("wall time", 0, TIME),
            verdict("memory", 2, MEMORY),
        ]
    )
