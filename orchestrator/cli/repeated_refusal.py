"""Tell the `on-end` hook only once that a rollout cannot start.

A timer may call a rollout (`play --fleet`) again and again. With a broken fleet file, for example, each call would send
the same notification. So a hash of the last reported error is stored, in one file for each command line.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from orchestrator.cli.command_line import CommandLine
from orchestrator.engine import runs
from orchestrator.local.paths import replace_file

#: Without a usable state directory, each refusal is reported.
_STATE_DIRECTORY_ERRORS = (OSError, RuntimeError)


def notify_unless_repeated(line: CommandLine, error: str, notify: Callable[[], bool]) -> None:
    """Call `notify`, unless it has succeeded for the same rollout and error. Other commands report each refusal."""
    is_rollout = line.typed and line.typed.value_of("--fleet")
    if not is_rollout:
        notify()
        return
    digest = _digest(error).encode()
    with suppress(*_STATE_DIRECTORY_ERRORS):
        if _refusal_file(line).read_bytes() == digest:
            return
    was_delivered = notify()
    if was_delivered:
        with suppress(*_STATE_DIRECTORY_ERRORS):
            runs.rollouts().mkdir(mode=0o700, parents=True, exist_ok=True)
            replace_file(_refusal_file(line), digest)


def pop_stored_refusal(line: CommandLine) -> bool:
    """Forget the refusal of this command line, and return whether there was one."""
    try:
        _refusal_file(line).unlink()
    except _STATE_DIRECTORY_ERRORS:
        return False
    return True


def _refusal_file(line: CommandLine) -> Path:
    return runs.rollouts() / f"{_digest(str(Path.cwd()), *line.args)}.refusal"


def _digest(*texts: str) -> str:
    return hashlib.sha256(ascii(texts).encode()).hexdigest()[:16]
