"""A terminal of 80 columns, for snapshots of whole screens."""

import contextlib
import io
import sys
from dataclasses import dataclass

import pytest

from orchestrator.cli.main import main

COLUMNS, ROWS = 80, 24


class Terminal(io.StringIO):
    def isatty(self):
        return True


class Keyboard(Terminal):
    """Echoes each line to the screen when it is read, as a terminal does."""

    def __init__(self, typed, screen):
        super().__init__(typed)
        self._screen = screen

    def readline(self, size=-1):
        line = super().readline(size)
        self._screen.write(line)
        return line


@contextlib.contextmanager
def terminal(typed=""):
    """Send stdout and stderr to one terminal, without colors or cursor movement. `typed` answers questions."""
    screen, stdin = Terminal(), sys.stdin
    with pytest.MonkeyPatch.context() as environment:
        environment.setenv("COLUMNS", str(COLUMNS))
        environment.setenv("TERM", "dumb")
        environment.delenv("FORCE_COLOR", raising=False)
        sys.stdin = Keyboard(typed, screen)
        try:
            with contextlib.redirect_stdout(screen), contextlib.redirect_stderr(screen):
                yield screen
        finally:
            sys.stdin = stdin


@dataclass(frozen=True)
class Session:
    code: int
    text: str  # the command line, and everything that it printed


def on_terminal(*words, make_app=None, typed=""):
    """Run a command line on the terminal."""
    with terminal(typed) as screen, pytest.raises(SystemExit) as exited:
        main([str(word) for word in words], make_app=make_app)
    return Session(exited.value.code, f"$ orchestrator {' '.join(map(str, words))}\n{screen.getvalue()}")
