"""`python -m lab bench drains`: how many requests fail during a drain, and how long the drain takes."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
import time
from contextlib import nullcontext
from dataclasses import asdict, dataclass
from pathlib import Path
from typing import TYPE_CHECKING, Any

from lab import cluster, host, programs, state, versions
from lab.bench import policies
from lab.bench.drains import KUBECTL, OURS
from lab.bench.report import PAGE, put, table
from lab.bench.upgrades import environ
from lab.errors import LabError
from lab.processes import TIED_TO_US
from lab.progress import say
from lab.request import Request
from lab.state import Shape
from lab.upgrades import application
from lab.upgrades.access import Access
from lab.upgrades.askers import ServiceClient

if TYPE_CHECKING:
    import argparse
    from collections.abc import Iterable, Iterator, Mapping, Sequence


TOOLS = (OURS, KUBECTL)
#: Between two requests of the client.
EVERY_S = 0.02
#: What a client may still notice after a drain or a rollout.
AFTER_S = 3.0


@dataclass(frozen=True, slots=True)
class Case:
    """The workload on the drained node.

    Attributes:
        copies: How many applications, all alike.
        replicas: How many pods each has.
        needed: How many ready pods the PDB requires; 0 for no PDB.
        hook: Whether the pods keep serving for a few seconds after termination starts.
        policy: An enforced NetworkPolicy selects the pods by the label of their Service.
    """

    copies: int = 1
    replicas: int = 1
    needed: int = 0
    hook: bool = False
    policy: bool = False

    @property
    def pods(self) -> int:
        """How many pods there are, on all nodes."""
        return self.copies * self.replicas

    @property
    def name(self) -> str:
        """For the command line, such as `4-hook`."""
        hook = "-hook" if self.hook else ""
        policy = "-policy" if self.policy else ""
        return f"{self.pods}{hook}{policy}"

    def __str__(self) -> str:
        if self.replicas > 1:
            return f"half of {self.replicas} replicas, `minAvailable: {self.needed}`"
        return "1 replica" if self.copies == 1 else f"{self.copies} applications with 1 replica"


#: CoreDNS takes 5 s to stop. It stays on the control plane node, so each drain evicts only its own case's pods.
_DNS = {"spec": {"template": {"spec": {"nodeSelector": {"node-role.kubernetes.io/control-plane": ""}}}}}
#: Most nodes have pods of many applications, with few replicas each.
CASES = (
    Case(), Case(hook=True),
    Case(replicas=4, needed=3), Case(replicas=4, needed=3, hook=True),
    Case(20), Case(20, hook=True),
    Case(50),
    Case(policy=True), Case(hook=True, policy=True), Case(replicas=4, needed=3, policy=True),
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Drained:
    """One drain, as a user of the application saw it."""

    case: Case
    tool: str
    took_s: float
    asked: int
    failed: int

    @classmethod
    def from_json(cls, kept: dict[str, Any]) -> Drained:
        """As read from a file."""
        return cls(**{**kept, "case": Case(**kept["case"])})


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `moves` to the command line of the benchmarks."""
    parser = commands.add_parser("drains", help="failed requests during drains vs. kubectl")
    names = [case.name for case in CASES]
    parser.add_argument(
        "--cases", nargs="+", choices=names, default=names, metavar="CASE", help=f"one or more of: {', '.join(names)}"
    )
    parser.add_argument("--only", choices=TOOLS, help="run only this tool; --json keeps the other's results")
    parser.add_argument("--repeat", type=int, default=3, help="drains per tool (default: 3)")
    parser.add_argument("--name", default="bench-moves", help="cluster name; a running cluster is reused and stays up")
    parser.add_argument("--json", type=Path, metavar="FILE", help="add the results to this file")
    parser.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    drains = _load(args.json)
    cases = [case for case in CASES if case.name in args.cases]
    there = state.load(args.name)
    access = Access(there or cluster.up(Request(args.name, Shape(1, 2), versions.DEFAULT, versions.USUAL)))
    try:
        with tempfile.TemporaryDirectory(prefix="bench-") as home:
            tools = [args.only] if args.only else TOOLS
            for new in measure(access, environ(access, Path(home)), cases, args.repeat, tools):
                drains = [*(old for old in drains if (old.case, old.tool) != (new[0].case, new[0].tool)), *new]
                if args.json:
                    args.json.write_text(json.dumps([asdict(each) for each in drains], indent=1))
    finally:
        if not there:
            cluster.down(args.name)
    found = text(drains)
    print(found)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "moves", found, page=PAGE))
    return 0


def _load(path: Path | None) -> list[Drained]:
    return [Drained.from_json(each) for each in json.loads(path.read_text())] if path and path.exists() else []


def measure(
    access: Access, env: Mapping[str, str], cases: Iterable[Case], repeat: int, tools: Iterable[str]
) -> Iterator[Sequence[Drained]]:
    """Drain nodes with pods of the applications, again and again, by one tool and then by the other."""
    access.kubectl("-n", "kube-system", "patch", "deployment", "coredns", "-p", json.dumps(_DNS))
    access.kubectl("-n", "kube-system", "rollout", "status", "deployment", "coredns")
    policies.stop(access)  # a run that was killed may have left kube-router running
    env = {**env, "KUBECONFIG": str(access.cluster.kubeconfig)}
    programs_of = {KUBECTL: programs.kubectl(access.cluster.version), OURS: Path(sys.executable).parent / OURS}
    for tool in tools:
        for case in cases:
            app = _deploy(access, case)
            argv = [str(programs_of[tool]), "drain", "--ignore-daemonsets"]
            with policies.enforced(access, app, access.control_planes()[0]) if case.policy else nullcontext():
                drains = [Drained(case, tool, *_drain(access, app, argv, env)) for _ in range(repeat)]
            yield drains


def _deploy(access: Access, case: Case) -> application.Application:
    """Deploy the applications of a case on one node, in place of those before."""
    one, *others = (node.name for node in access.workers())
    access.kubectl("delete", "namespace", application.NAMESPACE, "--ignore-not-found")
    access.kubectl("uncordon", one)  # a run that was killed may have left it so
    access.kubectl("cordon", *others)
    app = application.deploy(access, replicas=case.replicas, needed=case.needed, hook=case.hook, copies=case.copies)
    access.kubectl("uncordon", *others)
    return app


def _drain(
    access: Access, app: application.Application, argv: Sequence[str], env: Mapping[str, str]
) -> tuple[float, int, int]:
    """Drain a node that has pods of the applications, while a client asks. Return the seconds, its requests, failures.

    The client starts after the rollout, because a failed connection can make a later one fail: see `ServiceClient`.
    """
    if app.replicas > 1:
        application.spread(access, replicas=app.replicas)
    pods = access.read("-n", app.namespace, "pods")["items"]
    node = next(pod["spec"]["nodeName"] for pod in pods if "deletionTimestamp" not in pod["metadata"])
    with ServiceClient(access, app, every_s=EVERY_S) as client:
        time.sleep(AFTER_S)  # nodes may still know pods of the rollout before
        began, asked_since = time.monotonic(), time.time()
        done = subprocess.run([*TIED_TO_US, *argv, node], env=env, capture_output=True, text=True, check=False)
        took_s = time.monotonic() - began
        access.kubectl("uncordon", node)
        application.settle(access, replicas=app.replicas)
        time.sleep(AFTER_S)
        answers = client.stop().after(asked_since)
    if done.returncode:
        raise LabError(
            f"`{' '.join(argv)}` exited with code {done.returncode}:\n{done.stderr[-2000:]}", remedy="see above"
        )
    say(f"{took_s:.1f} s, {answers}")
    return took_s, answers.asked, len(answers.failures)


def text(drains: Sequence[Drained]) -> str:
    """Return the table."""
    head = (
        "on the node", "preStop", "NetworkPolicy", "drains",
        "failed requests, kubectl", "orchestrator", "shortest s", "ratio",
    )  # fmt: skip
    body = []
    for case in CASES:
        theirs, ours = ([each for each in drains if (each.case, each.tool) == (case, tool)] for tool in (KUBECTL, OURS))
        if theirs and ours:
            their_s, our_s = (min(each.took_s for each in some) for some in (theirs, ours))
            row = [
                str(case),
                "yes" if case.hook else "no",
                "yes" if case.policy else "no",
                f"{len(theirs)} / {len(ours)}",
                _failed(theirs),
                _failed(ours),
            ]
            body.append([*row, f"{their_s:.1f} / {our_s:.1f}", f"**{our_s / their_s:.2f}**"])
    return table(head, body)


def _failed(drains: Sequence[Drained]) -> str:
    return f"{sum(each.failed for each in drains):,} of {sum(each.asked for each in drains):,}"
