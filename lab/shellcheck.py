"""Run ShellCheck on all shell scripts, on all cores. `.shellcheckrc` has its settings."""

from __future__ import annotations

import sys
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from lab import cache, testtools
from lab.processes import attempt, usable_cores

_ROOT = Path(__file__).parents[1]
#: Scripts for hosts are POSIX shell.
_DIALECTS = {"orchestrator": "sh", "lab": "bash"}


def main() -> int:
    """Print what ShellCheck finds, and return the exit code. The lab's cache remembers a clean result."""
    command = [str(testtools.shellcheck()), "--severity=warning"]
    commands = [
        [*command, f"--shell={dialect}", str(path.relative_to(_ROOT))]
        for directory, dialect in _DIALECTS.items()
        for path in sorted((_ROOT / directory).rglob("*.sh"))
    ]
    # Scripts include each other, so all are checked again if any has changed.
    scripts = [_ROOT / argv[-1] for argv in commands]
    passed = cache.location("shellcheck-passed", [repr(commands), _ROOT / ".shellcheckrc", *scripts])
    if passed.exists():
        print(f"ShellCheck: {len(commands)} scripts are unchanged since they passed")
        return 0
    with ThreadPoolExecutor(usable_cores()) as pool:
        results = list(pool.map(lambda argv: attempt(argv, cwd=_ROOT), commands))
    failed = [result for result in results if result.returncode]
    for result in failed:
        print(result.stdout + result.stderr)
    print(f"ShellCheck: {len(results) - len(failed)} of {len(results)} scripts are clean")
    if failed:
        return 1
    passed.mkdir(exist_ok=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
