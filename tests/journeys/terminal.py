"""The operator of a journey: types command lines on a terminal, confirms them, and reads the screens."""

import os
import re
import shlex
import signal
import threading
import time
from contextlib import suppress
from dataclasses import dataclass

from lab import progress, terminal

#: Wide enough that the terminal does not break a printed command into two lines.
COLUMNS = 180
#: Only ends a command that hangs. An upgrade through ten minor versions can take an hour.
TIMEOUT_S = 2 * 3600
KILLED = -signal.SIGKILL
_NAME_PROMPT = re.compile(r"type the cluster's name \((.+)\):$")


@dataclass(frozen=True)
class Screen:
    """What one command showed."""

    command: str
    code: int
    text: str
    confirmation: str = ""  # the screen at the moment of the question, if there was one
    period: tuple[float, float] = (0.0, 0.0)

    @property
    def unwrapped(self):
        """The text on one line."""
        return " ".join(self.text.split())

    @property
    def error(self):
        """The error and its hints on one line, without the state of the run that follows them."""
        error = re.split(r"(?m)^(?:Cordoned|Left to do|To continue):", self.text.partition("error:")[2])[0]
        return " ".join(error.split())

    def command_after(self, label):
        """Return the first command that is printed after a label, such as `To finish:`."""
        found = re.search(rf"{re.escape(label)}\s*(?:hint:\s*)?((?:orchestrator|kubectl) .*)", self.text)
        assert found, f"the screen has no command after {label!r}:\n{self.text}"
        return found[1]

    def _announcement(self, label):
        """Return the text after a label in the confirmation, with its indented continuation lines.

        A command for a single node may print the same summary without asking.
        """
        found = re.search(rf"(?m)^( *){label}:\s*(.*(?:\n\1 +\D.*)*)", self.confirmation or self.text)
        return found[2] if found else ""

    @property
    def announces_api_downtime(self):
        own_line = self._announcement("API downtime")
        if own_line:
            return not own_line.startswith("none")
        return self._announcement("Downtime").startswith("the API")

    def announces_downtime_of(self, workload):
        """Whether the confirmation said that this workload (`namespace/name`) would be down."""
        if "all applications" in self._announcement("Downtime") + self._announcement("Workload downtime"):
            return True
        return workload in re.findall(r"[\w/-]+", self._announcement("Workload downtime"))


class Terminal:
    """Runs command lines in a shell, in the operator's home directory.

    Attributes:
        screens: Those since `start_stage`. Each is also saved in the stage's directory.
        lines: What the running command shows at the moment.
        idle: Is set when a command has ended.
    """

    def __init__(self, home, environ):
        self._home = home
        self._environ = environ
        self._directory = home
        self.screens = []
        self.lines = []
        self.idle = threading.Event()

    def start_stage(self, directory):
        self._directory, self.screens = directory, []

    def kill(self, signal_number=signal.SIGKILL):
        """Send a signal to the running command."""
        with suppress(ProcessLookupError):
            os.kill(int((self._home / "pid").read_text()), signal_number)

    def run(self, command, *, codes=(0,)):
        """Run a command line, which must exit with one of `codes`."""
        confirmations = []

        def react(lines):
            self.lines = lines
            answer = _answer(lines)
            if not answer or "\n".join(lines) in confirmations:
                return ""
            confirmations.append("\n".join(lines))
            return answer

        progress.say(f"$ {command}")
        script = f"cd {shlex.quote(str(self._home))} && echo $$ > pid && exec {command}"
        started, watchdog = time.time(), threading.Timer(TIMEOUT_S, self.kill)
        watchdog.start()
        self.idle.clear()
        try:
            code, lines = terminal.record(["sh", "-c", script], self._environ, react, columns=COLUMNS)
        finally:
            watchdog.cancel()
            self.lines = []
            self.idle.set()
        screen = Screen(command, code, "\n".join(lines), "\n".join(confirmations), (started, time.time()))
        self.screens.append(screen)
        (self._directory / f"screen-{len(self.screens)}.txt").write_text(f"$ {command}\n{screen.text}\n(exit {code})\n")
        assert code in codes, f"`{command}` exited with {code}:\n{screen.text}"
        return screen


def _answer(lines):
    asks_for_name = _NAME_PROMPT.search(lines[-1]) if lines else None
    return f"{asks_for_name[1]}\n" if asks_for_name else terminal.answer_yes(lines)
