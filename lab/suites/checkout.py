"""A second checkout in the lab's cache. Suites run there, so that editing files does not affect them."""

from __future__ import annotations

import sys
from pathlib import Path

from lab import cache
from lab.processes import attempt, run
from lab.suites import results


def directory() -> Path:
    """Return the directory that holds the second checkout and the logs."""
    return cache.root() / "suites"


def head(repository: Path) -> str:
    """Return the commit that is checked out."""
    return run(["git", "rev-parse", "--short=12", "HEAD"], cwd=repository).strip()


def has_uncommitted_changes(repository: Path) -> bool:
    """Whether any file except the results differs from the commit."""
    return bool(run(["git", "status", "--porcelain", "--", ".", f":!{results.FILE}"], cwd=repository))


def same_code(repository: Path, one: str, other: str) -> bool:
    """Whether two commits differ at most in the results. A commit that does not exist matches no other."""
    compared = attempt(["git", "diff", "--quiet", one, other, "--", ".", f":!{results.FILE}"], cwd=repository)
    return compared.returncode == 0


def prepare(repository: Path, commit: str, clone: Path) -> None:
    """Make `clone` a clean checkout of the commit, with a virtual environment. Ignored files, such as caches, stay."""
    clone.mkdir(parents=True, exist_ok=True)
    run(["git", "init", "--quiet"], cwd=clone)
    run(["git", "fetch", "--quiet", str(repository), "HEAD"], cwd=clone)
    run(["git", "checkout", "--quiet", "--force", "--detach", commit], cwd=clone)
    run(["git", "clean", "--quiet", "--force", "-d"], cwd=clone)
    run(["make", "setup", f"PYTHON={Path(sys.executable).resolve()}"], cwd=clone)
