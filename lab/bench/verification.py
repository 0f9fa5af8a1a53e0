"""`python -m lab bench verification`: what the checks of a run cost, and what a loop without them does."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import TYPE_CHECKING

from lab import faults, host, progress
from lab.bench.report import PAGE, put, table
from lab.bench.upgrades import OURS, environ, new_cluster
from lab.errors import LabError
from lab.processes import TIED_TO_US
from lab.state import Shape
from lab.upgrades import application

if TYPE_CHECKING:
    import argparse

    from lab.upgrades.access import Access

_CHECKS = ("cluster.baseline", "node.probe", "cluster.verify")
#: The wait for the applications' own pods on a changed node. A run waits once, so it is no cost per node.
_REAL_PODS = ("pods.moved", "pods.restart")
_RUNS = 3
_REBOOT_S = 300.0
#: How long after the loop the application's pods are counted.
_SETTLE_S = 10.0


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `verification` to the command line of the benchmarks."""
    bench = commands.add_parser("verification", help="the cost of probes and comparisons vs. a plain reboot loop")
    bench.add_argument("--write", action="store_true", help="write the tables to docs/reference/measurements.md")
    bench.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    with new_cluster("bench-verify", Shape(1, 2)) as access, tempfile.TemporaryDirectory(prefix="bench-") as home:
        application.deploy(access, replicas=2, needed=0, hook=False)
        faults.deploy_agent(access)
        env = environ(access, Path(home)) | {"KUBECONFIG": str(access.cluster.kubeconfig)}
        costs = table(
            ("whole run, s", "baseline, s", "probes, s", "comparisons, s", "added per node, s", "real pods, s"),
            [_cost(access, env) for _ in range(_RUNS)],
        )
        print(costs, flush=True)
        loops = table(
            ("fault", "the loop", "broken workers", "Ready pods"), [_plain_loop(access, name) for name in faults.FAULTS]
        )
    print(loops)
    if args.write:
        PAGE.write_text(put(put(PAGE.read_text(), "verification", costs, page=PAGE), "plain-loop", loops, page=PAGE))
    return 0


def _cost(access: Access, env: dict[str, str]) -> list[str]:
    """Reboot the healthy workers, and add up the durations of the checks."""
    workers = [node.name for node in access.workers()]
    argv = [str(Path(sys.executable).parent / OURS), "reboot", *workers, "--yes", "--ssh", "--log-format", "json"]
    done = subprocess.run([*TIED_TO_US, *argv], env=env, capture_output=True, text=True, check=False)
    if done.returncode or "Not checked" in done.stdout:
        raise LabError(f"the reboot was not verified:\n{done.stderr[-2000:]}{done.stdout}", remedy="see above")
    events = [json.loads(line) for line in done.stderr.splitlines() if line.startswith("{")]
    steps = [event for event in events if event["event"] == "step.finished"]
    spent_s = [sum(step["took_s"] for step in steps if step["action"] == action) for action in _CHECKS]
    whole_s = next(event["took_s"] for event in events if event["event"] == "run.finished")
    real_pods_s = sum(step["took_s"] for step in steps if step["action"] in _REAL_PODS)
    return [f"{seconds:.1f}" for seconds in (whole_s, *spent_s, sum(spent_s) / len(workers), real_pods_s)]


def _plain_loop(access: Access, name: str) -> list[str]:
    """Drain, reboot and uncordon each worker with kubectl. The fault appears once a rebooted worker's pods are up."""
    fault, broken, outcome = faults.FAULTS[name], [], "finished"
    workers = [node.name for node in access.workers()]
    for node in workers:
        try:
            access.kubectl("drain", node, "--ignore-daemonsets", "--timeout=60s")
        except LabError:
            outcome = "stopped in a drain"
            break
        _reboot(access, node)
        access.ssh(node, fault.cause)
        broken.append(node)
        access.kubectl("wait", "--for=condition=Ready", f"node/{node}", "--timeout=60s")
        access.kubectl("uncordon", node)
    time.sleep(_SETTLE_S)
    deployment = ("-n", application.NAMESPACE, f"deployment/{application.NAME}")
    ready = access.read(*deployment)["status"].get("readyReplicas", 0)
    row = [name.replace("_", " "), outcome, f"{len(broken)} of {len(workers)}", f"{ready} of 2"]
    progress.say(", ".join(row))
    for node in broken:
        access.ssh(node, fault.repair)
    access.kubectl("uncordon", *workers)
    access.kubectl("rollout", "status", *deployment)
    return row


def _reboot(access: Access, node: str) -> None:
    def boot_id() -> str:
        return str(access.read("node", node)["status"]["nodeInfo"]["bootID"])

    before, deadline = boot_id(), time.monotonic() + _REBOOT_S
    access.ssh(node, "systemd-run --quiet --on-active=0.2 --timer-property=AccuracySec=10ms systemctl reboot")
    while boot_id() == before:
        if time.monotonic() > deadline:
            raise LabError(f"{node} did not come back", remedy="see: python -m lab status")
        time.sleep(0.5)
    access.ssh(node, "until [ -d /run/agent ] && iptables-save | grep -q KUBE-SVC; do sleep 0.3; done")
