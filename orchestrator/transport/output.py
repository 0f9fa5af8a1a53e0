"""The output of a command: kept in memory or in a file, and passed on line by line.

Marks are byte strings that a wrapper prints before and after the command, to set its output apart from login messages.
"""

from __future__ import annotations

import os
import threading
from collections.abc import Callable
from pathlib import Path
from typing import IO, Self

#: How much of stderr is kept.
STDERR_BYTES = 1 << 20
#: Longer lines are passed on in pieces.
LINE_BYTES = 1 << 16
#: How much is kept of the text that a login shell or sudo prints before the command's output.
NOISE_BYTES = 1 << 12
#: Indexes into the pairs of objects that `CommandOutput` has for its two streams.
_STDOUT = 0
_STDERR = 1


class CommandOutput:
    """Receives both output streams of a command, from two threads. A context manager."""

    def __init__(
        self,
        stdout_to: Path | None = None,  # a new file for stdout; None keeps stdout in memory
        on_line: Callable[[str], None] | None = None,  # called with each line; non-UTF-8 bytes become `\xNN`
        keep_bytes: int | None = None,  # of stdout: half from the beginning, half from the end; None for all
        marks: tuple[bytes, bytes] | None = None,  # around the output; a login shell or sudo prints the rest
    ) -> None:
        self._marked = (_MarkedStream(*marks), _MarkedStream(*marks)) if marks else None
        self._path = stdout_to
        self._file: IO[bytes] | None = None
        self._stdout: bytearray | _HeadTailBuffer = (
            bytearray() if keep_bytes is None else _HeadTailBuffer(keep_bytes // 2)
        )
        self._stderr = bytearray()
        self._lines = (_LineSplitter(on_line), _LineSplitter(on_line)) if on_line else None
        self._mutex = threading.Lock()

    def __enter__(self) -> Self:
        if self._path is not None:
            self._file = private_file(self._path)
        return self

    def __exit__(self, *_error: object) -> None:
        for lines in self._lines or ():
            lines.flush()
        if self._file is not None:
            self._file.close()

    def feed_stdout(self, chunk: bytes) -> None:
        chunk = self._unwrap_and_forward(_STDOUT, chunk)
        if self._file is not None:
            self._file.write(chunk)
        else:
            self._stdout.extend(chunk)

    def feed_stderr(self, chunk: bytes) -> None:
        self._stderr += self._unwrap_and_forward(_STDERR, chunk)
        if len(self._stderr) > 2 * STDERR_BYTES:
            del self._stderr[:-STDERR_BYTES]

    def _unwrap_and_forward(self, stream: int, chunk: bytes) -> bytes:
        """Return the part of a chunk that the command printed, and pass on its lines."""
        if self._marked:
            chunk = self._marked[stream].feed(chunk)
        if self._lines:
            with self._mutex:
                self._lines[stream].feed(chunk)
        return chunk

    @property
    def began(self) -> bool:
        """The command was started: its first mark has arrived."""
        return self._marked is None or self._marked[_STDOUT].began

    @property
    def noise(self) -> str:
        """The last text before the mark, preferably of stderr: from a login shell, sudo or a container runtime."""
        if self._marked is None:
            return ""
        on_stdout, on_stderr = (stream.noise.decode(errors="replace").strip() for stream in self._marked)
        return on_stderr or on_stdout

    @property
    def stdout(self) -> bytes:
        """The part of stdout that is in memory, with a note about the part that is not."""
        return bytes(self._stdout)

    @property
    def stderr(self) -> bytes:
        return bytes(self._stderr[-STDERR_BYTES:])


class _HeadTailBuffer:
    """Keeps the beginning and the end of a stream, and counts the bytes in between."""

    def __init__(self, bytes_per_end: int) -> None:
        self._bytes_per_end = bytes_per_end
        self._head = bytearray()
        self._tail = bytearray()
        self._omitted_bytes = 0

    def extend(self, chunk: bytes) -> None:
        room_in_head = self._bytes_per_end - len(self._head)
        self._head += chunk[:room_in_head]
        self._tail += chunk[room_in_head:]
        # Trim only at twice the limit, instead of for every chunk.
        if len(self._tail) > 2 * self._bytes_per_end:
            self._omitted_bytes += len(self._tail) - self._bytes_per_end
            del self._tail[: -self._bytes_per_end]

    def __bytes__(self) -> bytes:
        note = f"\n… {self._omitted_bytes} bytes …\n".encode() if self._omitted_bytes else b""
        return bytes(self._head) + note + bytes(self._tail)


class _MarkedStream:
    """Finds the output between two marks. The marks can arrive in pieces."""

    def __init__(self, begin: bytes, end: bytes) -> None:
        self._begin = begin
        self._end = end
        self._buffer = b""
        self._ended = False
        self.began = False
        self.noise = b""

    def feed(self, chunk: bytes) -> bytes:
        """Return the new output. Bytes that may be the beginning of a mark come with the next chunk."""
        if self._ended:
            return b""
        self._buffer += chunk
        if not self.began:
            noise, self.began = self._consume_until(self._begin)
            self.noise = (self.noise + noise)[-NOISE_BYTES:]
        if not self.began:
            return b""
        output, self._ended = self._consume_until(self._end)
        return output

    def _consume_until(self, mark: bytes) -> tuple[bytes, bool]:
        """Take the bytes before `mark` out of the buffer. Return them, and whether the mark was found."""
        consumed, found, self._buffer = self._buffer.partition(mark)
        if found:
            return consumed, True
        # A mark's first byte occurs only once in it, so a partial mark can only begin at the last such byte.
        mark_start = consumed.rfind(mark[:1], -len(mark))
        ends_with_partial_mark = mark_start >= 0 and mark.startswith(consumed[mark_start:])
        if ends_with_partial_mark:
            self._buffer = consumed[mark_start:]
            return consumed[:mark_start], False
        return consumed, False


class _LineSplitter:
    """Splits a stream into lines."""

    def __init__(self, on_line: Callable[[str], None]) -> None:
        self._on_line = on_line
        self._buffer = b""

    def feed(self, chunk: bytes) -> None:
        *lines, self._buffer = (self._buffer + chunk).split(b"\n")
        for line in lines:
            self._pass_on(line)
        if len(self._buffer) > LINE_BYTES:
            self.flush()

    def flush(self) -> None:
        if self._buffer:
            self._pass_on(self._buffer)
        self._buffer = b""

    def _pass_on(self, line: bytes) -> None:
        self._on_line(line.removesuffix(b"\r").decode(errors="backslashreplace"))


def private_file(path: Path) -> IO[bytes]:
    """Create a file that only this user can read, from its first byte on."""
    path.unlink(missing_ok=True)
    return os.fdopen(os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600), "wb")
