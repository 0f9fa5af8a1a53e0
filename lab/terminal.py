"""Run a command on a pseudo-terminal, and read its screen as a person would see it."""

from __future__ import annotations

import os
import pty
import subprocess
import termios
from typing import TYPE_CHECKING

import pyte

if TYPE_CHECKING:
    from collections.abc import Callable, Mapping, Sequence

COLUMNS = 80
#: Tall enough that nothing scrolls away.
_ROWS = 300
_QUESTION = "[y/N]"


def record(
    argv: Sequence[str],
    environ: Mapping[str, str],
    on_change: Callable[[list[str]], str] = lambda _: "",
    *,
    columns: int = COLUMNS,
) -> tuple[int, list[str]]:
    """Run a command to completion. Return its exit code and the lines that remain on the screen.

    `on_change` gets the lines whenever they change, and returns what to type.
    """
    screen = pyte.Screen(columns, _ROWS)
    stream = pyte.ByteStream(screen)
    ours, theirs = pty.openpty()
    termios.tcsetwinsize(theirs, (_ROWS, columns))
    environ = {**environ, "TERM": "xterm", "COLUMNS": str(columns)}
    with subprocess.Popen(argv, env=environ, stdin=theirs, stdout=theirs, stderr=theirs) as process:
        os.close(theirs)
        while output := _read(ours):
            stream.feed(output)
            if typed := on_change(_lines(screen)):
                os.write(ours, typed.encode())
    os.close(ours)
    return process.returncode, _lines(screen)


def answer_yes(lines: list[str]) -> str:
    """Confirm a question on the last line, for `on_change`."""
    return "y\n" if lines and lines[-1].endswith(_QUESTION) else ""


def _read(terminal: int) -> bytes:
    try:
        return os.read(terminal, 65536)
    except OSError:  # Source: pty(7) on Linux: EIO once the other side is closed
        return b""


def _lines(screen: pyte.Screen) -> list[str]:
    shown = [
        "".join(screen.buffer[row][column].data for column in range(screen.columns)).rstrip()
        for row in range(screen.cursor.y + 1)
    ]
    return "\n".join(shown).rstrip().splitlines()
