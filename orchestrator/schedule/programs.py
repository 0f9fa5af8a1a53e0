"""Run the programs that keep schedules: systemctl and crontab."""

from __future__ import annotations

import os
from subprocess import CompletedProcess

from orchestrator import child_process
from orchestrator.errors import CommandFailed


def run(*argv: str, stdin: str = "") -> CompletedProcess[str]:
    """Run a program, with English messages. One that is missing or may not be run ends with 127, as in a shell."""
    try:
        env = {**os.environ, "LC_ALL": "C"}
        done = child_process.run(argv, capture_output=True, input=os.fsencode(stdin), env=env)
    except (FileNotFoundError, PermissionError):  # after `su`, PATH may have directories of root
        return CompletedProcess(argv, 127, "", f"there is no program {argv[0]}")
    # Bytes that are no UTF-8 are kept in the texts.
    return CompletedProcess(argv, done.returncode, os.fsdecode(done.stdout), os.fsdecode(done.stderr))


def check(*argv: str, stdin: str = "") -> None:
    """Run a program that has to succeed."""
    done = run(*argv, stdin=stdin)
    if done.returncode:
        why = " ".join(done.stderr.split()) or f"exit code {done.returncode}"
        raise CommandFailed(f"`{' '.join(argv)}` failed: {why}", remedy="correct that, then repeat the command")
