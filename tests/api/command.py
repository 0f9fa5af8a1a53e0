"""The installed command, run as its users run it."""

import json
import os
import subprocess
import sys
from dataclasses import dataclass, field, replace
from pathlib import Path

from lab.installation import release_program

PROGRAM = str(Path(sys.executable).parent / "orchestrator")


@dataclass
class Command:
    """Runs the command with one kubeconfig and one state directory."""

    kubeconfig: Path
    home: Path
    extra: dict[str, str] = field(default_factory=dict)
    program: str = PROGRAM
    started: list[subprocess.Popen] = field(default_factory=list)
    timeout_s: int = 600

    @property
    def environ(self):
        path = os.environ["PATH"]
        state = self.home / "state"
        return {
            "PATH": path, "HOME": str(self.home), "XDG_STATE_HOME": str(state),
            "KUBECONFIG": str(self.kubeconfig), **self.extra,
        }  # fmt: skip

    @property
    def runs(self):
        return self.home / "state" / "orchestrator" / "runs"

    def __call__(self, *words, code=0, timeout_s=None):
        """Return a command's output. The command must exit with `code`, unless that is None."""
        done = subprocess.run(
            [self.program, *words], env=self.environ, capture_output=True, text=True, check=False,
            stdin=subprocess.DEVNULL, timeout=timeout_s or self.timeout_s,
        )  # fmt: skip
        assert code in (None, done.returncode), f"{words}: exit code {done.returncode}\n{done.stdout}\n{done.stderr}"
        return done

    def json(self, *words, code=0):
        """The document that a command printed."""
        return json.loads(self(*words, "-o", "json", code=code).stdout)

    def start(self, *words, cwd=None):
        """A command that runs in the background; its output is kept in files."""
        self.home.mkdir(exist_ok=True)
        with (self.home / "stdout").open("wb") as out, (self.home / "stderr").open("wb") as err:
            process = subprocess.Popen(
                [self.program, *words], env=self.environ, stdin=subprocess.DEVNULL, stdout=out, stderr=err, cwd=cwd
            )
        self.started.append(process)
        return process

    def release(self, commit):
        """Return the command of an earlier release, with the same state directory."""
        return replace(self, program=str(release_program(commit)))

    def end(self):
        """Kill any background command that is still running."""
        for process in self.started:
            process.kill()
            process.wait()

    @property
    def stderr(self):
        """Return the background command's output so far."""
        return (self.home / "stderr").read_text()
