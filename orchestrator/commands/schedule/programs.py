"""Run the programs that manage schedules: systemctl and crontab."""

from __future__ import annotations

import os
from subprocess import CompletedProcess

from orchestrator.errors import CommandFailed
from orchestrator.local import child_process
from orchestrator.shell import with_whole_input

#: The exit code for a missing program, as in a shell.
NOT_FOUND = 127


def run(*argv: str, stdin: str = "") -> CompletedProcess[str]:
    """Run a program, with English messages. If it is missing or not executable, the exit code is 127."""
    try:
        env = {**os.environ, "LC_ALL": "C"}
        content = os.fsencode(stdin)
        # If this process is killed while it writes, crontab must not install a part of the user's table.
        result = child_process.run(with_whole_input(argv, len(content)), capture_output=True, input=content, env=env)
    except FileNotFoundError, PermissionError:  # after `su`, PATH may contain root's directories
        return CompletedProcess(argv, NOT_FOUND, "", f"{argv[0]}: command not found")
    # Bytes that are not valid UTF-8 are preserved.
    return CompletedProcess(argv, result.returncode, os.fsdecode(result.stdout), os.fsdecode(result.stderr))


def check(*argv: str, stdin: str = "") -> None:
    """Run a program that has to succeed."""
    result = run(*argv, stdin=stdin)
    if result.returncode:
        why = " ".join(result.stderr.split()) or f"exit code {result.returncode}"
        raise CommandFailed(f"`{' '.join(argv)}` failed: {why}", remedy="fix that, then try again")
