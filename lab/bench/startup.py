"""`python -m lab bench startup`: the CPU time of short commands, compared with kubectl's."""

from __future__ import annotations

import os
import resource
import subprocess
import sys
import tempfile
from pathlib import Path
from statistics import median
from typing import TYPE_CHECKING, NamedTuple

from lab import host, versions
from lab.api import objects, tier
from lab.api.client import Client
from lab.bench.drains import DRAINED
from lab.bench.report import PAGE, put, ratio_and_goal, table
from lab.errors import LabError

if TYPE_CHECKING:
    import argparse
    from collections.abc import Mapping, Sequence

PROGRAM = str(Path(sys.executable).parent / "orchestrator")
ROUNDS = 15
#: What every command with a cluster has to import. typer imports pydantic to read the first option.
_LIBRARIES = "import kubernetes, msgspec, pydantic, tenacity, typer; pydantic.TypeAdapter(int)"


class Case(NamedTuple):
    """One of our command lines, and kubectl's arguments for the same job."""

    ours: Sequence[str]
    kubectl: Sequence[str]
    goal: float | None = None
    variables: Mapping[str, str] | None = None
    is_first_completion: bool = False  # the cache is deleted first


def _completion(*words: str) -> dict[str, str]:
    line = " ".join(["orchestrator", *words])
    return {"_ORCHESTRATOR_COMPLETE": "complete_bash", "COMP_WORDS": line, "COMP_CWORD": str(len(words))}


_NODE = ("drain", DRAINED[:2])
_STATUS = ("get", "nodes,pods,pdb", "--all-namespaces")
CASES = {
    "`--help`": Case([PROGRAM, "--help"], ["--help"], 3),
    "`drain --help`": Case([PROGRAM, "drain", "--help"], ["drain", "--help"], 3),
    "TAB for a flag": Case([PROGRAM], ["__complete", "drain", "--gr"], 3, _completion("drain", "--gr")),
    "TAB for a node": Case([PROGRAM], ["__complete", *_NODE], None, _completion(*_NODE), is_first_completion=True),
    "TAB for a node, from the cache": Case([PROGRAM], ["__complete", *_NODE], 3, _completion(*_NODE)),
    "`status`": Case([PROGRAM, "status"], _STATUS, 4),
    "`cordon`": Case([PROGRAM, "cordon", DRAINED], ["cordon", DRAINED], 4),
    "only importing the libraries, against `cordon`": Case([sys.executable, "-c", _LIBRARIES], ["cordon", DRAINED]),
}


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `startup` to the command line of the benchmarks."""
    parser = commands.add_parser("startup", help="CPU time of help, completion, status and cordon vs. kubectl")
    parser.add_argument("--write", action="store_true", help="write the table to docs/reference/measurements.md")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    with (
        tempfile.TemporaryDirectory(prefix="bench-") as directory,
        tier.running(Path(directory, "api"), version=versions.API_TIER) as plane,
        Client(plane, "load") as load,
    ):
        objects.ensure_nodes(load, [DRAINED])
        environment = {"PATH": os.environ["PATH"], "HOME": directory, "KUBECONFIG": str(plane.kubeconfig)}
        rows = [[what, *_compare(case, str(plane.kubectl), environment)] for what, case in CASES.items()]
    text = table(("CPU time of", "kubectl, ms", "orchestrator, ms", "ratio", "goal"), rows)
    print(text)
    if args.write:
        PAGE.write_text(put(PAGE.read_text(), "startup", text, page=PAGE))
    return 0


def _compare(case: Case, kubectl: str, environment: Mapping[str, str]) -> list[str]:
    """Run both tools in turn, and return the cells with their medians. The first round only fills the caches."""

    def cpu_s(argv: Sequence[str]) -> float:
        _cpu_s([kubectl, "uncordon", DRAINED], environment)
        if case.is_first_completion:
            Path(environment["HOME"], ".cache/orchestrator/completion-nodes.json").unlink(missing_ok=True)
        return _cpu_s(argv, {**environment, **(case.variables or {})})

    rounds = [(cpu_s([kubectl, *case.kubectl]), cpu_s(case.ours)) for _ in range(1 + ROUNDS)]
    theirs_s, ours_s = map(median, zip(*rounds[1:], strict=True))
    return [f"{theirs_s * 1000:.0f}", f"{ours_s * 1000:.0f}", *ratio_and_goal(ours_s / theirs_s, case.goal)]


def _cpu_s(argv: Sequence[str], environment: Mapping[str, str]) -> float:
    before = resource.getrusage(resource.RUSAGE_CHILDREN)
    done = subprocess.run(argv, env=dict(environment), stdin=subprocess.DEVNULL, capture_output=True, check=False)
    after = resource.getrusage(resource.RUSAGE_CHILDREN)
    if done.returncode or (argv[0] == PROGRAM and not done.stdout.strip()):
        raise LabError(f"`{' '.join(argv)}` failed, or printed nothing", remedy="run it by hand")
    return after.ru_utime + after.ru_stime - before.ru_utime - before.ru_stime
