"""Run the programs that manage schedules: systemctl and crontab."""

from __future__ import annotations

import os
from subprocess import CompletedProcess

from orchestrator import child_process
from orchestrator.errors import CommandFailed


def run(*argv: str, stdin: str = "") -> CompletedProcess[str]:
    """Run a program, with English messages. If it is missing or not executable, the exit code is 127."""
    try:
        env = {**os.environ, "LC_ALL": "C"}
        done = child_process.run(argv, capture_output=True, input=os.fsencode(stdin), env=env)
    except (FileNotFoundError, PermissionError):  # after `su`, PATH may contain root's directories
        return CompletedProcess(argv, 127, "", f"{argv[0]}: command not found")
    # Bytes that are not valid UTF-8 are preserved.
    return CompletedProcess(argv, done.returncode, os.fsdecode(done.stdout), os.fsdecode(done.stderr))


def check(*argv: str, stdin: str = "") -> None:
    """Run a program that has to succeed."""
    done = run(*argv, stdin=stdin)
    if done.returncode:
        why = " ".join(done.stderr.split()) or f"exit code {done.returncode}"
        raise CommandFailed(f"`{' '.join(argv)}` failed: {why}", remedy="fix that, then try again")
