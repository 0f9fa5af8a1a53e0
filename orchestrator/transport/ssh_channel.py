"""One channel of an SSH connection: a command with its input and output, or a service such as SFTP."""

from __future__ import annotations

import contextlib
import threading
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import Any

import paramiko

from orchestrator.errors import HostError
from orchestrator.transport.output import CommandOutput
from orchestrator.transport.process import QUIET_S, READ_BYTES

#: What paramiko raises if a connection breaks.
BROKEN = (paramiko.SSHException, EOFError, OSError)
_EXIT_POLL_S = 0.25
#: After a command exits, the reader of stderr needs this long to see that the stream is quiet.
_STDERR_DRAIN_S = QUIET_S + 2 * _EXIT_POLL_S
_CLOSE = bytes([97])  # Source: RFC 4254, 9: SSH_MSG_CHANNEL_CLOSE


class RequestRefused(paramiko.SSHException):  # type: ignore[misc]
    """The server does not start the command or the service."""


@contextlib.contextmanager
def _detecting_refusal(channel: paramiko.Channel, timed_out: Callable[[], bool]) -> Iterator[None]:
    """Raise RequestRefused if the server refuses what the block asks for."""
    # Source: paramiko 5.1 `Channel._request_failed`: closes a refused channel with an EOF; `_unlink`, for a broken
    # connection, sends none. Both raise the same error.
    try:
        yield
    except paramiko.SSHException as err:
        if channel.eof_sent and not timed_out():  # our own timeout also closes the channel with an EOF
            raise RequestRefused("the server refused the request") from err
        raise


class _SilentAfterClose:
    """The connection as one channel sees it: what the channel sends after its CLOSE is dropped."""

    def __init__(self, transport: paramiko.Transport) -> None:
        self._transport = transport
        self._sending = threading.Lock()
        self._closed = False

    def __getattr__(self, name: str) -> Any:
        return getattr(self._transport, name)

    def _send_user_message(self, message: paramiko.Message) -> None:
        with self._sending:
            if not self._closed:
                self._closed = message.asbytes().startswith(_CLOSE)
                self._transport._send_user_message(message)  # noqa: SLF001


def silent_after_close(channel: paramiko.Channel) -> paramiko.Channel:
    """Make sure that a channel's CLOSE is its last message, and return the channel."""
    # Source: paramiko 5.1 `Channel.shutdown` and `Channel._send` send outside the channel's lock, so the answer to the
    # server's CLOSE can overtake them. OpenSSH then ends the whole connection, with every other command on it ("ieof
    # packet referred to nonexistent channel"). paramiko has no documented way to order the two.
    channel.transport = _SilentAfterClose(channel.transport)
    return channel


def close_channel(channel: paramiko.Channel) -> None:
    """Close a channel, without an error if its connection is broken."""
    with contextlib.suppress(*BROKEN):
        channel.close()


def open_service(channel: paramiko.Channel, service: str, silence_s: float) -> None:
    """Connect a channel to a subsystem of the server. Source: RFC 4254, 6.5.

    Raises:
        RequestRefused: The server does not have the subsystem.
        TimeoutError: The server does not respond.
        paramiko.SSHException, EOFError, OSError: The connection broke.
    """
    deadline = time.monotonic() + silence_s
    timer = threading.Timer(silence_s, close_channel, [channel])  # paramiko waits for the answer without a limit
    timer.daemon = True
    timer.start()
    try:
        with _detecting_refusal(channel, lambda: time.monotonic() >= deadline):
            channel.invoke_subsystem(service)
    except paramiko.SSHException as err:
        if time.monotonic() >= deadline:
            raise TimeoutError from err
        raise
    finally:
        timer.cancel()


class ChannelStream:
    """A channel as `engine.host.Stream`. `lost` makes the error for a broken connection."""

    def __init__(self, channel: paramiko.Channel, lost: Callable[[BaseException], HostError]) -> None:
        self._channel = channel
        self._lost = lost

    def send(self, content: bytes) -> None:
        try:
            self._channel.sendall(content)
        except BROKEN as err:
            raise self._lost(err) from err

    def receive(self, max_bytes: int) -> bytes:
        """Return the next bytes; b"" only if the server ended the stream, not if the connection broke."""
        try:
            chunk = self._channel.recv(max_bytes)
        except BROKEN as err:
            raise self._lost(err) from err
        if not chunk and not self._channel.eof_received:
            raise self._lost(EOFError())
        return bytes(chunk)


@dataclass(eq=False, repr=False)
class Exchange:
    """Runs one command on a channel. Two threads send its input and receive its stderr."""

    channel: paramiko.Channel
    stdin: Iterator[bytes]
    output: CommandOutput
    deadline: float
    quiet_s: float = QUIET_S

    def __post_init__(self) -> None:
        self._timed_out = False
        self._stdin_error: OSError | None = None

    def run(self, line: str) -> int:
        """Run the command, and return its exit status.

        Raises:
            TimeoutError: The deadline passed.
            EOFError: The connection ended before the command.
            HostError: The local file with the input cannot be read.
        """
        channel = self.channel
        channel.settimeout(_EXIT_POLL_S)
        stderr_reader = threading.Thread(target=self._read_stderr, name="ssh-stderr", daemon=True)
        stderr_reader.start()  # also enforces the deadline, because paramiko has no timeout for the answer to `exec`
        try:
            with _detecting_refusal(channel, lambda: self._timed_out):
                channel.exec_command(line)
            threading.Thread(target=self._send_stdin, name="ssh-stdin", daemon=True).start()
            self._read(channel.recv, self.output.feed_stdout)
            ended_in_time = channel.status_event.wait(max(0.0, self.deadline - time.monotonic()))
            stderr_reader.join(_STDERR_DRAIN_S)
        finally:
            channel.close()
            stderr_reader.join(QUIET_S)  # only waits for the thread to notice the close, and exit
        if self._stdin_error:  # not raised as it is, because callers take an OSError for a broken connection
            raise HostError(
                f"cannot read the command's input: {self._stdin_error}",
                remedy="check the file on this machine, then try again",
            ) from self._stdin_error
        if self._timed_out or not ended_in_time:
            raise TimeoutError("the command did not exit in time")
        if channel.exit_status < 0:  # paramiko's value until the server sends one
            raise EOFError("it was closed before the command exited")
        return int(channel.exit_status)

    def _read(self, receive: Callable[[int], bytes], write: Callable[[bytes], None]) -> None:
        """Read a stream to its end, or until the command has ended and the stream is quiet.

        A background process can keep the stream open after its command exits.
        """
        last_output = time.monotonic()
        while True:
            now = time.monotonic()
            if now >= self.deadline:
                self._timed_out = True
                self.channel.close()
                return
            # Check before reading, so that no output from before the exit is missed.
            ended = self.channel.status_event.is_set()
            try:
                chunk = receive(READ_BYTES)
            except TimeoutError:
                if ended and now - last_output >= self.quiet_s:
                    return
                continue
            if not chunk:
                return
            last_output = now
            write(chunk)

    def _read_stderr(self) -> None:
        with contextlib.suppress(OSError, EOFError):  # the caller's thread gets the same error
            self._read(self.channel.recv_stderr, self.output.feed_stderr)

    def _send_stdin(self) -> None:
        with contextlib.suppress(OSError, EOFError):  # the command does not read all of its input
            for chunk in self._stdin_chunks():
                self._send_chunk(chunk)
            self.channel.shutdown_write()

    def _send_chunk(self, chunk: bytes) -> None:
        unsent = chunk
        while unsent and not self.channel.closed:
            with contextlib.suppress(TimeoutError):  # the channel's timeout is only an interval for polling
                sent_bytes = self.channel.send(unsent)
                unsent = unsent[sent_bytes:]

    def _stdin_chunks(self) -> Iterator[bytes]:
        """Yield the input. If its local file cannot be read, close the channel, so that `run` stops waiting."""
        try:
            yield from self.stdin
        except OSError as err:
            self._stdin_error = err
            close_channel(self.channel)
            raise
