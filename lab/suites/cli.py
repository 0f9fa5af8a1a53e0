"""`python -m lab suites`: list the suites, and run them on a separate checkout."""

from __future__ import annotations

import os
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cluster, docker, progress, state, support
from lab.errors import LabError
from lab.suites import catalog, checkout, due, results
from lab.suites.runner import run_suite

if TYPE_CHECKING:
    import argparse
    from collections.abc import Collection, Mapping, Sequence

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
    for name, function, summary in (
        ("qualify", _qualify, "run the suites that a release must pass, all on one commit"),
        ("next", _run_next, "run the most due one of the other suites"),
        ("changed", _run_changed, "run each of the other suites that has not passed since its area changed"),
    ):
        actions.add_parser(name, help=summary).set_defaults(run=function)


def table(suites: Sequence[Suite], recorded: Mapping[str, Result], outdated: Collection[str]) -> list[str]:
    """Return one line for each suite, the most due one first."""
    width = max(len(suite.name) for suite in suites)
    lines = [f"{'SUITE':<{width}}  RESULT     DATE        COMMIT    MINUTES"]
    for suite in due.most_due_first(suites, recorded, outdated):
        result = recorded.get(suite.name)
        columns = _columns(suite, result, is_outdated=suite.name in outdated) if result else "never ran"
        lines.append(f"{suite.name:<{width}}  {columns}")
    return lines


def record(repository: Path, name: str, result: Result) -> None:
    """Store a suite's result, and update the support tables."""
    results.record(repository, name, result)
    support.write(repository)


def checkout_for(suites: Sequence[Suite]) -> str:
    """Return the checkout for these suites. Those without real nodes can use the CPU time that a cluster leaves."""
    return _MAIN_CHECKOUT if any(suite.has_real_nodes for suite in suites) else _CHECKOUT_WITHOUT_NODES


def _columns(suite: Suite, result: Result, *, is_outdated: bool) -> str:
    notes = []
    if not result.passed:
        notes.append(f"passed on {result.last_passed[:8]}" if result.last_passed else "never passed")
    elif is_outdated:
        notes.append("area changed")
    if result.duration_s > suite.max_duration_s:
        notes.append("too long")
    minutes = result.duration_s / 60
    row = f"{result.outcome:<9}  {result.finished:%Y-%m-%d}  {result.commit[:8]}  {minutes:7.0f}  {', '.join(notes)}"
    return row.rstrip()


def _list(_: argparse.Namespace) -> int:
    recorded = results.load(_REPOSITORY)
    outdated = due.outdated(_REPOSITORY, catalog.SUITES, recorded)
    for target, suites in (("qualify", catalog.qualification()), ("suite-next", catalog.rotation())):
        print(f"make {target}:", *table(suites, recorded, outdated), "", sep="\n")
    return 0


def _run_named(args: argparse.Namespace) -> int:
    suites = [catalog.find(name) for name in args.names]
    name = checkout_for(suites)
    with state.lock(name):
        return _run(suites, checkout.head(_REPOSITORY), name)


def _qualify(_: argparse.Namespace) -> int:
    suites = catalog.qualification()
    with state.lock(_MAIN_CHECKOUT):
        commit, remaining = due.to_qualify(_REPOSITORY, suites, results.load(_REPOSITORY))
        if remaining:
            progress.say(f"qualifying {commit}: {len(remaining)} of {len(suites)} suites are left")
            if exit_code := _run(remaining, commit):
                return exit_code
    progress.say(f"{commit} is qualified: all {len(suites)} suites have passed on it")
    return 0


def _run_next(_: argparse.Namespace) -> int:
    """A suite that failed on this commit would only fail again, and keep the others from running."""
    with state.lock(_MAIN_CHECKOUT):
        recorded = results.load(_REPOSITORY)
        outdated = due.outdated(_REPOSITORY, catalog.rotation(), recorded)
        for suite in filter(_may_run, due.most_due_first(catalog.rotation(), recorded, outdated)):
            result = recorded.get(suite.name)
            if result is None or not checkout.same_code(_REPOSITORY, result.commit, "HEAD"):
                return _run([suite], checkout.head(_REPOSITORY))
    progress.say("every suite that this user can run has run on this commit")
    return 0


def _run_changed(_: argparse.Namespace) -> int:
    with state.lock(_MAIN_CHECKOUT):
        recorded = results.load(_REPOSITORY)
        outdated = due.outdated(_REPOSITORY, catalog.rotation(), recorded)
        if not outdated:
            progress.say("every suite has passed since its area last changed")
            return 0
        suites = due.most_due_first(map(catalog.find, sorted(outdated)), recorded, outdated)
        return _run(suites, checkout.head(_REPOSITORY))


def _may_run(suite: Suite) -> bool:
    return not suite.needs_root or os.geteuid() == 0


def _run(suites: Sequence[Suite], commit: str, checkout_name: str = _MAIN_CHECKOUT) -> int:
    """Run the suites on a commit, and record each result as soon as it is known."""
    refused = [suite.name for suite in suites if not _may_run(suite)]
    if refused:
        raise LabError(
            f"these suites need root: {', '.join(refused)}",
            remedy="run them as root on Debian 12, or run one that needs no root: make suite-next",
        )
    support.render(_REPOSITORY)  # if the results or a page are unreadable, fail now instead of after the tests
    if checkout.has_uncommitted_changes(_REPOSITORY):
        progress.say(f"warning: only commit {commit} is tested, without your uncommitted changes")
    clone = checkout.directory() / checkout_name
    with progress.step(f"checking out {commit} in {clone}"):
        checkout.prepare(_REPOSITORY, commit, clone)

    failed = []
    for suite in suites:
        log = checkout.directory() / f"{suite.name}.log"
        if suite.has_real_nodes:
            _power_off_kept_cluster()
        progress.say(f"running the suite {suite.name}")
        result = run_suite(suite, clone, commit, log)
        with state.lock("results"):
            record(_REPOSITORY, suite.name, result)
        progress.say(f"{suite.name} {result.outcome}, and is recorded in {results.FILE}. Log: {log}")
        if not result.passed:
            failed.append(suite.name)
    if failed and len(suites) > 1:
        progress.say(f"failed: {', '.join(failed)}")
    return 1 if failed else 0


def _power_off_kept_cluster() -> None:
    """A failed journey keeps its cluster, and even an idle one would slow down the next. Its disks stay."""
    with state.lock(f"tests-{catalog.JOURNEY_CLUSTER}"):
        kept = state.load(catalog.JOURNEY_CLUSTER)
        if kept is None or docker.current() is None:
            return
        progress.say(f"powering off the cluster {kept.name}, which a failed journey has kept")
        for node in kept.nodes():
            cluster.power(node, kept, "off")
