"""`python -m lab bench fleet`: `status` for many contexts vs. a loop over `kubectl get nodes`."""

from __future__ import annotations

import json
import os
import socket
import sys
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

import yaml

from lab import host, progress
from lab.api import objects, tier
from lab.api.client import Client
from lab.bench.measure import Run, measure
from lab.bench.report import PAGE, put, table
from lab.errors import LabError
from orchestrator.errors import ApiError
from orchestrator.kube.session import FIRST_CONTACT_S

if TYPE_CHECKING:
    import argparse
    from collections.abc import Sequence

CONTEXTS = 200
#: One context in so many is unreachable.
_EVERY = 10
#: The target, as a fraction of kubectl's wall time.
TIME = 0.25
#: kubectl repeats its discovery after `--request-timeout`, so the limit is on the whole command.
_LOOP = f'for name; do timeout {FIRST_CONTACT_S:g} "$0" --context "$name" get nodes; done; true'


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `fleet` to the command line of the benchmarks."""
    parser = commands.add_parser("fleet", help="status for many contexts, some of them unreachable")
    parser.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as name,
        tier.running(Path(name) / "api") as plane,
        socket.create_server((tier.ADDRESS, 0), backlog=1024) as silent,  # accepts connections, and never responds
    ):
        with Client(plane) as client:
            objects.ensure_nodes(client, [f"node-{number}" for number in range(10)])
            objects.ensure_account(client)
            client.create(*(objects.deployment(f"app-{number}", 5) for number in range(10)))
        home, names = Path(name), [f"cluster-{number}" for number in range(4 * CONTEXTS)]
        program, found = str(Path(sys.executable).parent / "orchestrator"), {}
        for count in (CONTEXTS, CONTEXTS // 4, 4 * CONTEXTS):
            _write_kubeconfig(plane, silent.getsockname()[1], names[:count], home / "kubeconfig")
            if count == CONTEXTS:
                loop = ["sh", "-c", _LOOP, str(plane.kubectl), *names[:count]]
                found["a loop over `kubectl get nodes`", count] = _run(loop, home, count, "NAME ", 0)
            status = [program, "status", "--contexts", "*"]
            found["`orchestrator status`", count] = _run(status, home, count, " 10/10 ", ApiError.exit_code)
    peer, ours, *_ = found.values()
    rows = [
        (
            label,
            str(count),
            f"{run.wall_s:.1f}",
            f"**{run.wall_s / peer.wall_s:.3f}**" if run is ours else "",
            f"{run.peak_mib:.0f}",
        )
        for (label, count), run in found.items()
    ]
    shown = table(("command", "contexts", "wall s", "ratio", "peak MiB"), rows)
    print(shown)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "fleet", shown, page=PAGE))
    return int(ours.wall_s > TIME * peer.wall_s)


def _write_kubeconfig(plane: tier.ControlPlane, silent_port: int, names: Sequence[str], path: Path) -> None:
    config = yaml.safe_load(plane.kubeconfig.read_text())
    reachable, user = config["clusters"][0]["cluster"], config["users"][0]["name"]
    unreachable = {**reachable, "server": f"https://{tier.ADDRESS}:{silent_port}"}
    config["clusters"] = [
        {"name": name, "cluster": reachable if number % _EVERY != _EVERY - 1 else unreachable}
        for number, name in enumerate(names)
    ]
    config["contexts"] = [{"name": name, "context": {"cluster": name, "user": user}} for name in names]
    path.write_text(json.dumps({**config, "current-context": names[0]}))


def _run(argv: Sequence[str], home: Path, count: int, success: str, code: int) -> Run:
    """Measure a command, which must print `success` once for each reachable context."""
    said = home / "said"
    said.unlink(missing_ok=True)
    environ = {**os.environ, "HOME": str(home), "KUBECONFIG": str(home / "kubeconfig")}
    with progress.step(f"{Path(argv[0]).name}, {count} contexts"):
        done = measure(argv, environ, audit=lambda: (), probe=lambda: None, said=said)
    if (done.code, said.read_text().count(success)) != (code, count - count // _EVERY):
        raise LabError(f"{argv[0]} did not read each cluster:\n{said.read_text()[-2000:]}", remedy="see above")
    return done
