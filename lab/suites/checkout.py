"""A separate checkout in the lab's cache. Suites run there, so that editing files does not affect them."""

from __future__ import annotations

import sys
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cache, support
from lab.processes import attempt, run
from lab.suites import results

if TYPE_CHECKING:
    from collections.abc import Sequence

#: A pathspec for the files that recording a result never changes.
_OTHER_FILES = (".", *(f":!{path}" for path in (results.FILE, *support.PAGES)))


def directory() -> Path:
    """Return the directory that holds the checkouts and the logs."""
    return cache.root() / "suites"


def head(repository: Path) -> str:
    """Return the commit that is checked out."""
    return run(["git", "rev-parse", "--short=12", "HEAD"], cwd=repository).strip()


def has_uncommitted_changes(repository: Path) -> bool:
    """Whether anything except the results and the support tables differs from the commit."""
    if run(["git", "status", "--porcelain", "--", *_OTHER_FILES], cwd=repository):
        return True
    return any(
        _current_prose(repository / page) != _committed_prose(repository, "HEAD", page) for page in support.PAGES
    )


def same_code(repository: Path, one: str, other: str) -> bool:
    """Whether two commits differ at most in the results and the support tables.

    The text around the tables counts, because tests run its commands. A commit that does not exist matches no other.
    """
    if attempt(["git", "diff", "--quiet", one, other, "--", *_OTHER_FILES], cwd=repository).returncode != 0:
        return False
    return all(
        _committed_prose(repository, one, page) == _committed_prose(repository, other, page) for page in support.PAGES
    )


def has_changed(repository: Path, since: str, paths: Sequence[str]) -> bool:
    """Whether HEAD differs from a commit below these paths. It does if that commit does not exist."""
    return attempt(["git", "diff", "--quiet", since, "HEAD", "--", *paths], cwd=repository).returncode != 0


def is_ancestor(repository: Path, commit: str) -> bool:
    """Whether a commit is HEAD or in its history, so that `prepare` can check it out."""
    return attempt(["git", "merge-base", "--is-ancestor", commit, "HEAD"], cwd=repository).returncode == 0


def _current_prose(page: Path) -> str:
    return support.without_tables(page.read_text(encoding="utf-8")) if page.exists() else ""


def _committed_prose(repository: Path, commit: str, page: Path) -> str:
    """Return a page without its generated tables, or an empty string if the commit does not contain it."""
    return support.without_tables(attempt(["git", "show", f"{commit}:{page}"], cwd=repository).stdout)


def prepare(repository: Path, commit: str, clone: Path) -> None:
    """Make `clone` a clean checkout of the commit, with a virtual environment. Ignored files, such as caches, stay."""
    clone.mkdir(parents=True, exist_ok=True)
    run(["git", "init", "--quiet"], cwd=clone)
    run(["git", "fetch", "--quiet", str(repository), "HEAD"], cwd=clone)
    run(["git", "checkout", "--quiet", "--force", "--detach", commit], cwd=clone)
    run(["git", "clean", "--quiet", "--force", "-d"], cwd=clone)
    run(["make", "setup", f"PYTHON={Path(sys.executable).resolve()}"], cwd=clone)
