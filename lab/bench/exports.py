"""`python -m lab bench export`: an export of a populated cluster, compared with a `kubectl get` loop."""

from __future__ import annotations

import os
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, Any

from lab import host, progress, versions
from lab.api import objects, tier
from lab.api.client import Client
from lab.bench.measure import Run, measure
from lab.bench.report import PAGE, put, table
from lab.errors import LabError

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterator, Mapping, Sequence

    from lab.api.tier import ControlPlane

OURS, KUBECTL = "`orchestrator resources export`", "loop of `kubectl get KIND -A -o yaml`"
ROUNDS = 3
NAMESPACES = 20
CONFIG_MAPS, SECRETS, DEPLOYMENTS = 2000, 500, 300
#: The targets: a fraction of the loop's time, and memory in MiB.
TIME, MEMORY = 0.2, 150

_LOOP = """
for kind in $("$0" api-resources --verbs=list -o name); do
  "$0" get "$kind" --all-namespaces -o yaml > "$1/$kind.yaml"
done
"""


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `export` to the command line of the benchmarks."""
    parser = commands.add_parser("export", help="an export of all objects vs. a kubectl get loop")
    parser.add_argument(
        "--times", type=int, default=1, metavar="N", help="multiplier for the number of objects (default: 1)"
    )
    parser.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    with tempfile.TemporaryDirectory(prefix="bench-") as directory:
        found = _measured(Path(directory), args.times)
    shown = text(found, args.times)
    print(shown)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "export", shown, page=PAGE))
    return 0


def _measured(directory: Path, times: int) -> dict[str, list[Run]]:
    found: dict[str, list[Run]] = {KUBECTL: [], OURS: []}
    with tier.running(directory / "api", version=versions.API_TIER) as plane:
        with Client(plane) as load, progress.step("filling the cluster"):
            _fill(load, times)
        for number in range(ROUNDS):
            for what, runs in found.items():
                with progress.step(what):
                    runs.append(_run(what, plane, directory / f"{number}-{len(runs)}-{what[1:5]}"))
    return found


def _fill(load: Client, times: int) -> None:
    """Create the objects, and wait for the pods. Events are deleted: an export leaves them out."""
    names = [f"bench-{number}" for number in range(NAMESPACES)]
    load.create(*map(objects.namespace, names))
    for name in names:
        objects.ensure_account(load, name)
    objects.ensure_nodes(load, [f"n{number}" for number in range(1 + 3 * times)])
    load.create(*_objects(names, times))

    def ready() -> bool:
        applications = load.get("/apis/apps/v1/deployments")["items"]
        return all(each.get("status", {}).get("readyReplicas") for each in applications)

    load.wait("the pods to be ready", ready, timeout_s=600 * times, pause_s=2)
    for name in names:
        load.ask("DELETE", f"/api/v1/namespaces/{name}/events")


def _objects(namespaces: Sequence[str], times: int) -> Iterator[dict[str, Any]]:
    for kind, many, data in (("ConfigMap", CONFIG_MAPS, "some: text\n" * 40), ("Secret", SECRETS, "c2VjcmV0" * 50)):
        for number in range(many * times):
            metadata = {"name": f"object-{number}", "namespace": namespaces[number % len(namespaces)]}
            yield {"apiVersion": "v1", "kind": kind, "metadata": metadata, "data": {"a": data}}
    for number in range(DEPLOYMENTS * times):
        yield objects.deployment(f"app-{number}", 1, namespace=namespaces[number % len(namespaces)])


def _run(what: str, plane: ControlPlane, directory: Path) -> Run:
    directory.mkdir()
    target = directory / "to"
    target.mkdir()
    argv = ["sh", "-c", _LOOP, str(plane.kubectl), str(target)]
    if what == OURS:
        argv = [str(Path(sys.executable).parent / "orchestrator"), "resources", "export", str(target)]
    environ: Mapping[str, str] = {**os.environ, "HOME": str(directory), "KUBECONFIG": str(plane.kubeconfig)}
    said = directory / "said"
    done = measure(argv, environ, audit=lambda: (), probe=lambda: None, said=said)
    if done.code:
        raise LabError(f"{what} exited with code {done.code}:\n{said.read_text()[-2000:]}", remedy="see above")
    return done


def text(found: Mapping[str, Sequence[Run]], times: int) -> str:
    """Return the table, with what was to be reached."""
    taken = {what: median(run.wall_s for run in runs) for what, runs in found.items()}
    peaks = {what: max(run.peak_mib for run in runs) for what, runs in found.items()}
    rows = [
        [what, f"{taken[what]:.2f}", f"{median(run.cpu_s for run in runs):.2f}", f"{peaks[what]:.0f}"]
        for what, runs in found.items()
    ]
    ratio = taken[OURS] / taken[KUBECTL]
    verdicts = [
        f"{ratio:.2f} of the time, wanted {TIME:g}: {'reached' if ratio <= TIME else '**missed**'}.",
        f"{peaks[OURS]:.0f} MiB, wanted {MEMORY}: {'reached' if peaks[OURS] <= MEMORY else '**missed**'}.",
    ]
    filled = f"{CONFIG_MAPS * times} ConfigMaps, {SECRETS * times} Secrets, {DEPLOYMENTS * times} Deployments"
    return "\n".join(
        [
            table(("tool", "s", "CPU s", "peak MiB"), rows),
            "",
            f"{filled} and their pods; {len(found[OURS])} runs of each.",
            *verdicts,
        ]
    )
