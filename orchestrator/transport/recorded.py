"""A host that records a run's commands: the output in files, a summary in the journal and as events."""

from __future__ import annotations

import itertools
import re
import threading
from collections.abc import Callable, Sequence
from contextlib import closing, suppress
from dataclasses import dataclass, replace
from pathlib import Path
from typing import IO, Unpack

from orchestrator.engine.clock import Clock
from orchestrator.engine.host import Completed, Files, Host, RunOptions, format_command
from orchestrator.local.paths import exists
from orchestrator.transport.output import private_file

#: Longer arguments are truncated in events and in the journal. The log file has them in full.
MAX_ARGUMENT_LENGTH = 200
_MAX_LOGGED_COMMAND_LENGTH = 1 << 20
#: The directory of the log files, in the run's directory.
FOLDER = "hosts"


class _CommandLog:
    """The log file of one command. It drops what it cannot write, because a full disk must not stop the command."""

    def __init__(self, path: Path) -> None:
        self.path = path
        self._file: IO[bytes] | None = None
        with suppress(OSError):
            path.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
            self._file = private_file(path)

    def write(self, line: str) -> None:
        if self._file:
            with suppress(OSError):
                self._file.write(f"{line}\n".encode())

    def close(self) -> None:
        if self._file:
            with suppress(OSError):
                self._file.close()


@dataclass(eq=False, repr=False)
class RecordingHost:
    """Records a host's completed file transfers, and commands with any output that is not private."""

    host: Host
    directory: Path  # the run's
    emit: Callable[..., None]  # reports events, as in `runner.StepContext`
    clock: Clock
    note: Callable[..., None] = lambda **_: None  # writes to the run's journal

    def __post_init__(self) -> None:
        self.name = self.host.name
        self._log_directory = self.directory / FOLDER / re.sub(r"[^A-Za-z0-9_.-]", "_", self.name)
        self._numbers = itertools.count(1)
        self._mutex = threading.Lock()

    def close(self) -> None:
        self.host.close()

    def run(self, argv: Sequence[str], **options: Unpack[RunOptions]) -> Completed:
        def work(on_line: Callable[[str], None] | None) -> Completed:
            options["on_line"] = on_line
            return self.host.run(argv, **options)

        shown_argv = options.get("label", "").split() or argv
        return self.recording(shown_argv, work, private=options.get("private", False), on_line=options.get("on_line"))

    def recording(
        self,
        argv: Sequence[str],
        work: Callable[[Callable[[str], None] | None], Completed],
        *,
        private: bool = False,
        on_line: Callable[[str], None] | None = None,
    ) -> Completed:
        """Record a command that `work` runs. `work` gets the function to call with each line of output."""
        with closing(self._create_log()) as log:
            log.write(f"$ {format_command(argv, _MAX_LOGGED_COMMAND_LENGTH)}")

            def write_line(line: str) -> None:
                if not private:
                    log.write(line)
                if on_line:
                    on_line(line)

            began = self.clock.now()
            try:
                needs_lines = on_line or not private
                done = work(write_line if needs_lines else None)
            except Exception as err:
                self._record_command(
                    argv, log, rc=None, took_s=self.clock.now() - began, outcome=f"{type(err).__name__}: {err}"
                )
                err.add_note(f"full output: {log.path}")
                raise
            self._record_command(argv, log, done.rc, done.took_s, f"rc={done.rc}")
            return replace(done, log=str(log.path))

    def _create_log(self) -> _CommandLog:
        """Open the next numbered log file, skipping those that a resumed run already has."""
        with self._mutex:
            candidates = (self._log_directory / f"{number:04d}.log" for number in self._numbers)
            path = next(candidate for candidate in candidates if not exists(candidate))
            return _CommandLog(path)

    def _record_command(
        self, argv: Sequence[str], log: _CommandLog, rc: int | None, took_s: float, outcome: str
    ) -> None:
        took_s = round(took_s, 3)
        log.write(f"# {outcome} after {took_s} s")
        short_argv = [arg if len(arg) <= MAX_ARGUMENT_LENGTH else f"{arg[: MAX_ARGUMENT_LENGTH - 1]}…" for arg in argv]
        output = str(log.path.relative_to(self.directory))
        self.emit("host.command", level="debug", host=self.name, argv=short_argv, rc=rc, took_s=took_s, output=output)
        self.note(host=self.name, argv=short_argv, rc=rc, took_s=took_s, output=output)

    def read(self, path: str, *, timeout_s: float) -> bytes:
        began = self.clock.now()
        data = self.host.read(path, timeout_s=timeout_s)
        self._record_file("read", path, len(data), began)
        return data

    def write(self, path: str, data: bytes, *, mode: int, owner: str, timeout_s: float) -> None:
        began = self.clock.now()
        self.host.write(path, data, mode=mode, owner=owner, timeout_s=timeout_s)
        self._record_file("write", path, len(data), began)

    def fetch(self, path: str, local: Path, *, timeout_s: float, verify_checksum: bool = True) -> str:
        began = self.clock.now()
        sha256 = self.host.fetch(path, local, timeout_s=timeout_s, verify_checksum=verify_checksum)
        self._record_file("fetch", path, local.stat().st_size, began)
        return sha256

    def send(self, local: Path, path: str, *, mode: int, owner: str, timeout_s: float) -> str:
        began = self.clock.now()
        sha256 = self.host.send(local, path, mode=mode, owner=owner, timeout_s=timeout_s)
        self._record_file("send", path, local.stat().st_size, began)
        return sha256

    def with_sftp[T](self, talk: Callable[[Files], T], *, silence_s: float) -> T:
        return self.host.with_sftp(talk, silence_s=silence_s)

    def _record_file(self, what: str, path: str, size_bytes: int, began: float) -> None:
        took_s = round(self.clock.now() - began, 3)
        name = self.name
        self.emit("host.file", level="debug", host=name, what=what, path=path, size_bytes=size_bytes, took_s=took_s)
        self.note(host=name, what=what, path=path, size_bytes=size_bytes, took_s=took_s)
