"""`python -m lab suites`: list the suites, and run them on a separate checkout."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cluster, docker, progress, state, support
from lab.errors import LabError
from lab.suites import catalog, checkout, results
from lab.suites.runner import run_suite

if TYPE_CHECKING:
    import argparse
    from collections.abc import Mapping, Sequence

    from lab.suites.catalog import Suite
    from lab.suites.results import Result

_REPOSITORY = Path(__file__).parents[2]
#: The names of the checkouts, and of their locks. Only the first ever runs real nodes.
_MAIN_CHECKOUT = "checkout"
_CHECKOUT_WITHOUT_NODES = "checkout-without-nodes"


def add(commands: argparse._SubParsersAction[argparse.ArgumentParser]) -> None:
    """Add `suites` to the lab's command line."""
    suites = commands.add_parser("suites", help="run the long tests, and record their results")
    actions = suites.add_subparsers(required=True, metavar="COMMAND")
    actions.add_parser("list", help="show the latest results, the most due suite first").set_defaults(run=_list)
    run = actions.add_parser("run", help="run these suites")
    run.add_argument("names", nargs="+", metavar="NAME")
    run.set_defaults(run=_run_named)
    actions.add_parser("next", help="run the suite that is most due").set_defaults(run=_run_next)
    actions.add_parser("all", help="run every suite that has not passed on this commit").set_defaults(run=_run_all)


def table(suites: Sequence[Suite], recorded: Mapping[str, Result]) -> list[str]:
    """Return one line for each suite, the most due one first."""
    width = max(len(suite.name) for suite in suites)
    lines = [f"{'SUITE':<{width}}  RESULT     DATE        COMMIT    MINUTES"]
    for suite in results.most_due_first(suites, recorded):
        result = recorded.get(suite.name)
        lines.append(f"{suite.name:<{width}}  {_columns(suite, result) if result else 'never ran'}")
    return lines


def record(repository: Path, name: str, result: Result) -> None:
    """Store a suite's result, and update the support tables."""
    results.record(repository, name, result)
    support.write(repository)


def checkout_for(suites: Sequence[Suite]) -> str:
    """Return the checkout for these suites. Those without real nodes can use the CPU time that a cluster leaves."""
    return _MAIN_CHECKOUT if any(suite.has_real_nodes for suite in suites) else _CHECKOUT_WITHOUT_NODES


def _columns(suite: Suite, result: Result) -> str:
    notes = []
    if not result.passed:
        notes.append(f"passed on {result.last_passed[:8]}" if result.last_passed else "never passed")
    if result.duration_s > suite.max_duration_s:
        notes.append("too long")
    minutes = result.duration_s / 60
    row = f"{result.outcome:<9}  {result.finished:%Y-%m-%d}  {result.commit[:8]}  {minutes:7.0f}  {', '.join(notes)}"
    return row.rstrip()


def _list(_: argparse.Namespace) -> int:
    print("\n".join(table(catalog.SUITES, results.load(_REPOSITORY))))
    return 0


def _run_named(args: argparse.Namespace) -> int:
    suites = [catalog.find(name) for name in args.names]
    name = checkout_for(suites)
    with state.lock(name):
        return _run(suites, name)


def _run_next(_: argparse.Namespace) -> int:
    """A suite that failed on this commit would only fail again, and keep the others from running."""
    with state.lock(_MAIN_CHECKOUT):
        current = _results_on_head()
        due = [suite for suite in _by_urgency() if suite.name not in current and _may_run(suite)]
        if not due:
            progress.say("every suite that this user can run has run on this commit")
            return 0
        return _run(due[:1])


def _run_all(_: argparse.Namespace) -> int:
    with state.lock(_MAIN_CHECKOUT):
        passed = {name for name, result in _results_on_head().items() if result.passed}
        return _run([suite for suite in _by_urgency() if suite.name not in passed])


def _by_urgency() -> list[Suite]:
    return results.most_due_first(catalog.SUITES, results.load(_REPOSITORY))


def _results_on_head() -> dict[str, Result]:
    recorded = results.load(_REPOSITORY)
    return {name: result for name, result in recorded.items() if checkout.same_code(_REPOSITORY, result.commit, "HEAD")}


def _may_run(suite: Suite) -> bool:
    return not suite.needs_root or os.geteuid() == 0


def _run(suites: Sequence[Suite], checkout_name: str = _MAIN_CHECKOUT) -> int:
    """Run the suites on the current commit, and record each result as soon as it is known."""
    refused = [suite.name for suite in suites if not _may_run(suite)]
    if refused:
        raise LabError(
            f"these suites need root: {', '.join(refused)}",
            remedy="run them as root on Debian 12, or run one that needs no root: make suite-next",
        )
    support.render(_REPOSITORY)  # if the results or a page are unreadable, fail now instead of after the tests
    commit = checkout.head(_REPOSITORY)
    if checkout.has_uncommitted_changes(_REPOSITORY):
        progress.say(f"warning: only commit {commit} is tested, without your uncommitted changes")
    clone = checkout.directory() / checkout_name
    with progress.step(f"checking out {commit} in {clone}"):
        checkout.prepare(_REPOSITORY, commit, clone)

    all_passed = True
    for suite in suites:
        log = checkout.directory() / f"{suite.name}.log"
        if suite.has_real_nodes:
            _power_off_kept_cluster()
        progress.say(f"running the suite {suite.name}")
        result = run_suite(suite, clone, commit, log)
        with state.lock("results"):
            record(_REPOSITORY, suite.name, result)
        progress.say(f"{suite.name} {result.outcome}, and is recorded in {results.FILE}. Log: {log}")
        all_passed = all_passed and result.passed
    return 0 if all_passed else 1


def _power_off_kept_cluster() -> None:
    """A failed journey keeps its cluster, and even an idle one would slow down the next. Its disks stay."""
    with state.lock(f"tests-{catalog.JOURNEY_CLUSTER}"):
        kept = state.load(catalog.JOURNEY_CLUSTER)
        if kept is None or docker.current() is None:
            return
        progress.say(f"powering off the cluster {kept.name}, which a failed journey has kept")
        for node in kept.nodes():
            cluster.power(node, kept, "off")
