"""`python -m lab bench strategies`: the same upgrade with each strategy, on identical clusters."""

from __future__ import annotations

import json
from dataclasses import asdict
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING

from lab import host, machine
from lab.bench import upgrades
from lab.bench.report import table
from lab.bench.upgrade_result import Upgraded
from lab.bench.upgrades import OURS
from lab.state import Shape

if TYPE_CHECKING:
    import argparse
    from collections.abc import Mapping, Sequence

    from lab.upgrades.access import Access

STRATEGIES = ("rolling", "all-at-once", "replace")


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `strategies` to the command line of the benchmarks."""
    parser = commands.add_parser("strategies", help="upgrades with each strategy, on identical clusters")
    parser.add_argument("--shape", default="1+2", help="control plane nodes + workers (default: 1+2)")
    parser.add_argument("--only", choices=STRATEGIES, help="run only this one; --json keeps the others' results")
    parser.add_argument("--name", default=upgrades.NAME, help="cluster name; recreated for each run")
    parser.add_argument("--json", type=Path, metavar="FILE", help="save the results to this file")
    parser.set_defaults(run=_bench)


def _bench(args: argparse.Namespace) -> int:
    host.check_machine()
    runs = _load(args.json)
    for strategy in [args.only] if args.only else STRATEGIES:
        prepare = partial(_options, strategy)
        runs[strategy] = upgrades.measure(
            OURS, Shape.parse(args.shape), at_once=1, name=args.name, by_ssh=True, options=prepare
        )
        if args.json:
            args.json.write_text(json.dumps({name: asdict(run) for name, run in runs.items()}, indent=1))
    print(text(runs))
    return 0


def _load(path: Path | None) -> dict[str, Upgraded]:
    kept = json.loads(path.read_text()) if path and path.exists() else {}
    return {name: Upgraded.from_json(run) for name, run in kept.items()}


def _options(strategy: str, access: Access) -> Sequence[str]:
    """Return the options of a strategy. New machines are there before the upgrade begins."""
    options = ["--strategy", strategy]
    if strategy == "replace":
        names = [f"{worker.name}-new" for worker in access.workers()]
        for name in names:
            machine.add(name, access.cluster.name)
        options += ["--machines", ",".join(names)]
    return options


def text(runs: Mapping[str, Upgraded]) -> str:
    """Return the table."""
    head = ("strategy", "total time", "failed requests", "longest time without an answer")
    body = [
        [f"`{name}`", f"{run.took_s:.0f} s", f"{run.failed} of {run.asked}", f"{run.gap_s:.1f} s"]
        for name, run in runs.items()
    ]
    return table(head, body)
