"""`python -m lab bench upgrade`: manual and orchestrator upgrades, one after the other, on identical clusters."""

from __future__ import annotations

import json
import os
import shutil
import subprocess
import sys
import tempfile
import time
from contextlib import ExitStack, contextmanager
from dataclasses import asdict
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lab import cluster, debs, docker, host, network, progress, ssh, state, versions
from lab.bench import upgrade_report
from lab.bench.upgrade_result import Upgraded
from lab.errors import LabError
from lab.processes import TIED_TO_US, wait_for
from lab.request import Request
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.access import Access
from lab.upgrades.askers import ApiClient, EtcdWatch, ServiceClient
from lab.upgrades.budgets import BudgetWatch
from lab.upgrades.textbook import VERSION, Step, Textbook, parts

if TYPE_CHECKING:
    import argparse
    from collections.abc import Callable, Iterator, Sequence

    from lab.upgrades.application import Application

NAME = "bench"
MANUAL, OURS = "manual", "orchestrator"
TOOLS = (MANUAL, OURS)
FROM = "1.33.4"
_PODS_PER_WORKER = 2
_KNOWN_S = 60


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `upgrade` to the command line of the benchmarks."""
    upgrade = commands.add_parser("upgrade", help="upgrades vs. the manual procedure, on identical clusters")
    upgrade.add_argument("--shape", default="1+2", help="control plane nodes + workers (default: 1+2)")
    upgrade.add_argument(
        "--max-unavailable", type=int, default=1, metavar="N", help="workers that orchestrator upgrades at a time"
    )
    upgrade.add_argument(
        "--link", type=int, default=0, metavar="MBIT", help="use an ordinary cluster, whose nodes download at this rate"
    )
    upgrade.add_argument("--only", choices=TOOLS, help="run only this tool; --json keeps the other's results")
    upgrade.add_argument("--ssh", action="store_true", help="make orchestrator connect to the nodes over SSH")
    upgrade.add_argument("--name", default=NAME, help=f"cluster name; recreated for each run (default: {NAME})")
    upgrade.add_argument("--json", type=Path, metavar="FILE", help="add the results to this file")
    upgrade.add_argument("--write", action="store_true", help="write the tables to docs/reference/measurements.md")
    upgrade.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    shape = Shape.parse(args.shape)
    runs = _load(args.json)
    for tool in [args.only] if args.only else TOOLS:
        at_once = args.max_unavailable if tool == OURS else 1
        done = measure(tool, shape, at_once=at_once, name=args.name, by_ssh=args.ssh, link_mbit=args.link)
        runs = [*(run for run in runs if run.kind != done.kind), done]
        if args.json:
            args.json.write_text(json.dumps([asdict(run) for run in runs], indent=1))
    print(upgrade_report.text(runs))
    if args.write:
        upgrade_report.write(runs)
    return 0


def _load(path: Path | None) -> list[Upgraded]:
    return [Upgraded.from_json(each) for each in json.loads(path.read_text())] if path and path.exists() else []


def measure(
    tool: str,
    shape: Shape,
    *,
    at_once: int,
    name: str,
    by_ssh: bool,
    link_mbit: int = 0,
    options: Callable[[Access], Sequence[str]] = lambda _: (),
) -> Upgraded:
    """Upgrade a new cluster, with an application on it and everybody watching; the cluster goes afterwards.

    `options` prepares the cluster, and returns more options for orchestrator. With `link_mbit`, the nodes pull their
    images, and each receives at most that many Mbit/s.
    """
    with new_cluster(name, shape, ordinary=bool(link_mbit)) as access, ExitStack() as watching:
        more = options(access)
        app = _application(access, shape)
        for node in access.cluster.kubelets() if link_mbit else ():
            network.limit_downloads(network.port(cluster.daemon(), node.name), link_mbit)
        client = watching.enter_context(ServiceClient(access, app))
        api = watching.enter_context(ApiClient(access))
        budgets = watching.enter_context(BudgetWatch(access))
        etcd = watching.enter_context(EtcdWatch(access))
        began = time.monotonic()
        with progress.step(f"{tool} upgrades {shape} nodes"):
            steps = Textbook(access).run() if tool == MANUAL else _ours(access, more, at_once=at_once, by_ssh=by_ssh)
        took_s = time.monotonic() - began
        _insist(access)
        seen, answers, answered = budgets.stop(), client.stop(), api.stop()
        progress.say(f"application: {answers}")
        away = ", ".join(f"{took_s:.1f} s" for _, took_s in answered.outages)
        progress.say(f"API: {answered}; downtime: {away}")
        return Upgraded(
            tool, f"{shape}, {link_mbit} Mbit/s" if link_mbit else str(shape), at_once, took_s, steps,
            {node.name: seen.out_of_service_s(node.name) for node in access.workers()},
            answers.asked, len(answers.failures), answers.longest_gap_s, len(seen.shortages),
            [took_s for _, took_s in answered.outages], etcd.stop().lowest,
        )  # fmt: skip


def _application(access: Access, shape: Shape) -> Application:
    """Two pods on each worker, of which a quarter may be unavailable."""
    pods = max(application.REPLICAS, _PODS_PER_WORKER * shape.workers)
    wanted = pods * application.NEEDED // application.REPLICAS
    return application.deploy(access, replicas=pods, needed=wanted, anywhere=shape.workers < 2)


@contextmanager
def new_cluster(name: str, shape: Shape, *, ordinary: bool = False) -> Iterator[Access]:
    """Run a cluster of that shape while the context lasts, at the version that upgrades start from."""
    if state.load(name):
        cluster.down(name)  # of a run that was killed
    try:
        yield Access(cluster.up(Request(name, shape, FROM, versions.USUAL, ordinary=ordinary)))
    finally:
        cluster.down(name)


def _insist(access: Access) -> None:
    """Reject the results of an incomplete upgrade. A kubelet reports its version shortly after it starts."""

    def left() -> list[str]:
        nodes = access.read("nodes")["items"]
        return [node["metadata"]["name"] for node in nodes if not _done(node)]

    wait_for(
        f"all nodes to run {VERSION} and be schedulable", lambda: not left(),
        timeout_s=_KNOWN_S, remedy="see the tool's output",
    )  # fmt: skip


def _done(node: dict[str, Any]) -> bool:
    return node["status"]["nodeInfo"]["kubeletVersion"] == f"v{VERSION}" and not node["spec"].get("unschedulable")


def _ours(access: Access, more: Sequence[str], *, at_once: int, by_ssh: bool) -> tuple[Step, ...]:
    """Return what the steps of `orchestrator upgrade apply` took, by its own events."""
    with tempfile.TemporaryDirectory(prefix="bench-") as home:
        argv = [*_argv(access, at_once=at_once, by_ssh=by_ssh), *more]
        steps, last = [], [""]
        said: list[tuple[str, float, str]] = []
        with subprocess.Popen(
            [*TIED_TO_US, *argv], env=environ(access, Path(home)), text=True,
            stdin=subprocess.DEVNULL, stdout=subprocess.DEVNULL, stderr=subprocess.PIPE,
        ) as process:  # fmt: skip
            for line in process.stderr or ():
                steps += heard(line)
                said += kubeadm_line(line)
                last = [*last[-15:], line]
        if process.returncode:
            words = "".join(last)
            raise LabError(
                f"`{' '.join(argv)}` exited with code {process.returncode}:\n{words}", remedy="see the message"
            )
        return (*steps, *_parts(steps, said))


def _parts(steps: Sequence[Step], said: Sequence[tuple[str, float, str]]) -> Iterator[Step]:
    """Yield what each component took within kubeadm's upgrade of a control plane."""
    for step in (each for each in steps if each.what == "kubeadm.upgrade"):
        mine = [(at, line) for node, at, line in said if node == step.node]
        if any("Preparing for" in line for _, line in mine):
            yield from parts(step.node, [(step.ended_at - step.took_s, ""), *mine, (step.ended_at, "")])


def kubeadm_line(line: str) -> list[tuple[str, float, str]]:
    """Return the node, time and message of a kubeadm progress event, or nothing for other events."""
    event = json.loads(line) if line.startswith("{") else {}
    if event.get("event") != "kubeadm.said":
        return []
    return [(event["node"], datetime.fromisoformat(event["at"]).timestamp(), event["line"])]


def _argv(access: Access, *, at_once: int, by_ssh: bool) -> list[str]:
    program = str(Path(sys.executable).parent / OURS)
    argv = [program, "upgrade", "apply", "--to", debs.minor(VERSION), "--yes"]
    argv += ["--delete-emptydir-data"]  # the textbook's drain has it, too
    argv += ["--log-format", "json", "--kubeconfig", str(access.cluster.kubeconfig)]
    argv += ["--context", access.cluster.context]
    argv += ["--max-unavailable", str(at_once)] if at_once > 1 else []
    return argv + (["--ssh"] if by_ssh else [])


def environ(access: Access, home: Path) -> dict[str, str]:
    """Set up a home whose SSH configuration knows the nodes. Return the environment with it, and with their daemon."""
    (home / ".ssh").mkdir(mode=0o700)
    shutil.copy(ssh.config(access.cluster), home / ".ssh" / "config")
    daemon = docker.current()
    engine = daemon.env() if daemon else dict(os.environ)
    return {**engine, "HOME": str(home), "XDG_STATE_HOME": str(home / "state")}


def heard(line: str) -> list[Step]:
    """Return the step that an event reports as done. Even a skipped step can take long, as health checks do."""
    if not line.startswith("{"):
        return []
    event = json.loads(line)
    if event["event"] in {"step.waiting", "gate.waiting"}:
        progress.say(f"{event.get('node')}: waiting: {event.get('why', '')[:200]}")
    if event["event"] not in {"step.finished", "step.skipped"}:
        return []
    step = Step(
        event.get("node") or "", event["action"], datetime.fromisoformat(event["at"]).timestamp(), event["took_s"]
    )
    progress.say(f"{step.node}: {step.what}: {step.took_s:.1f} s")
    return [step]
