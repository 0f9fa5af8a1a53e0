"""Which suites are due, according to their results and to what has changed since."""

from __future__ import annotations

from collections import Counter
from datetime import UTC, datetime
from typing import TYPE_CHECKING

from lab.suites import checkout

if TYPE_CHECKING:
    from collections.abc import Collection, Iterable, Mapping, Sequence
    from pathlib import Path

    from lab.suites.catalog import Suite
    from lab.suites.results import Result

_NEVER = datetime.min.replace(tzinfo=UTC)


def outdated(repository: Path, suites: Iterable[Suite], recorded: Mapping[str, Result]) -> set[str]:
    """Return the names of the suites that have not passed since their area or their own tests last changed."""

    def is_current(suite: Suite) -> bool:
        result = recorded.get(suite.name)
        if result is None or not result.passed:
            return False
        return not checkout.has_changed(repository, result.commit, (*suite.area, *suite.paths))

    return {suite.name for suite in suites if not is_current(suite)}


def most_due_first(
    suites: Iterable[Suite], recorded: Mapping[str, Result], outdated_names: Collection[str]
) -> list[Suite]:
    """Sort suites: never ran, failed, outdated, and the rest. In each group, the oldest result comes first."""

    def urgency(suite: Suite) -> tuple[bool, bool, datetime]:
        result = recorded.get(suite.name)
        is_current = suite.name not in outdated_names
        return (result.passed, is_current, result.finished) if result else (False, False, _NEVER)

    return sorted(suites, key=urgency)


def to_qualify(repository: Path, suites: Sequence[Suite], recorded: Mapping[str, Result]) -> tuple[str, list[Suite]]:
    """Return the commit to qualify, and the suites that have not passed on it.

    If only results were committed since an interrupted run, that run's commit is continued. Otherwise it is HEAD.
    """
    results = [(suite, recorded.get(suite.name)) for suite in suites]
    passed_on = {suite.name: result.commit for suite, result in results if result and result.passed}
    continued = (
        commit
        for commit, _ in Counter(passed_on.values()).most_common()
        if checkout.is_ancestor(repository, commit) and checkout.same_code(repository, commit, "HEAD")
    )
    commit = next(continued, None) or checkout.head(repository)
    return commit, [suite for suite in suites if passed_on.get(suite.name) != commit]
