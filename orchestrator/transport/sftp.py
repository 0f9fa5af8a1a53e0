"""SFTP, using paramiko's client."""

from __future__ import annotations

import contextlib
import errno
import struct
import threading
from collections.abc import Generator, Iterable, Iterator
from typing import Any

import paramiko
from paramiko.sftp import CMD_VERSION

from orchestrator.engine.host import FileAttributes, FileRefused, ProtocolError, Stream
from orchestrator.errors import HostError, HostUnreachable
from orchestrator.transport.output import NOISE_BYTES

#: Every server accepts packets of 34000 bytes. Source: draft-ietf-secsh-filexfer-02, section 3.
PIECE_BYTES = 32 << 10
#: Pieces that are requested at once, as in OpenSSH's client. This limits memory, too.
PIECES_PER_BATCH = 64

_REASONS = {errno.ENOENT: "no such file", errno.EACCES: "permission denied"}


class SftpFiles:
    """An SFTP session, as `engine.host.Files`, over a new connection to a server. For one thread."""

    def __init__(self, stream: Stream, host: str) -> None:
        self._socket = _StreamSocket(stream, host)
        try:
            with self._errors():
                self._client = _Client(self._socket)
        except HostUnreachable as err:
            if self._socket.noise:  # the login shell printed text instead
                text = self._socket.noise.decode(errors="replace").strip()
                raise ProtocolError(f"not SFTP: {text[-200:]}") from err
            if not self._socket.closed_by_server:
                raise
            raise ProtocolError("the SFTP server exited without responding") from err

    def list_directory(self, directory: str) -> list[FileAttributes]:
        with self._errors():
            return [_entry(file, file.filename) for file in self._client.listdir_attr(_path(directory))]

    def stat(self, path: str, *, follow: bool = False) -> FileAttributes | None:
        stat = self._client.stat if follow else self._client.lstat
        try:
            with self._errors():
                return _entry(stat(_path(path)), path)
        except FileRefused as err:
            if err.missing:
                return None
            raise

    def make_directory(self, path: str, mode: int) -> None:
        with self._errors():
            self._client.mkdir(_path(path), mode)

    def remove(self, path: str) -> None:
        with self._errors(missing_ok=True):
            self._client.remove(_path(path))

    def rename(self, path: str, to: str) -> None:
        # Source: draft-ietf-secsh-filexfer-02, 6.5: RENAME fails if the new name exists. Without OpenSSH's extension,
        # which is rename(2), the old file is therefore removed first.
        if not self._client.renames_over:
            self.remove(to)
        rename = self._client.posix_rename if self._client.renames_over else self._client.rename
        with self._errors():
            rename(_path(path), _path(to))

    def write(self, path: str, pieces: Iterable[bytes]) -> None:
        # Source: paramiko 5.1 `SFTPFile._write`: closing a pipelined file ignores the last answers; a write that is not
        # pipelined waits for all of them. So only the last piece is not pipelined.
        with self._open(path, "wx") as file:
            with self._errors():
                file.chmod(0o600)
            file.set_pipelined(True)
            pending = b""  # writing lags one piece behind, to find out which one is the last
            for piece in pieces:
                with self._errors():
                    file.write(pending)
                pending = piece
            file.set_pipelined(False)
            with self._errors():
                file.write(pending)

    def read(self, path: str, size_bytes: int) -> Generator[bytes]:
        # Reopen the file for each batch: paramiko can stop reading ahead early, and then leaks the pending requests
        # until the file is closed. `prefetch` is no alternative: it would request, and keep, the whole file.
        # Source: paramiko 5.1 `SFTPFile._async_response`: it stops if a response arrives before the next request.
        for batch in _batches(size_bytes):
            with self._open(path, "r") as file, self._errors():
                pieces = list(file.readv(batch))
            if [len(piece) for piece in pieces] != [length for _, length in batch]:
                raise ProtocolError(f"{path} is shorter than expected")
            yield from pieces

    @contextlib.contextmanager
    def _open(self, path: str, mode: str) -> Iterator[paramiko.SFTPFile]:
        with self._errors():
            file = self._client.open(_path(path), mode)
        try:
            yield file
        finally:
            with self._errors():
                file.close()

    @contextlib.contextmanager
    def _errors(self, *, missing_ok: bool = False) -> Iterator[None]:
        """Replace the library's errors in the block by those of `engine.host.Files`."""
        try:
            yield
        except (paramiko.SFTPError, paramiko.SSHException, OSError, EOFError, ValueError, struct.error) as err:
            error = self._socket.error or _translate(err)
            is_missing = isinstance(error, FileRefused) and error.missing
            if not (missing_ok and is_missing):
                raise error from err
        except BaseException:  # Ctrl-C, possibly in the middle of a packet: expect no more responses
            self._socket.error = HostUnreachable("the SFTP session was interrupted", remedy="try again")
            raise


def _batches(size_bytes: int) -> Iterator[list[tuple[int, int]]]:
    """Split a file into batches of pieces. A piece is an offset and a length, as `readv` expects."""
    batch_bytes = PIECES_PER_BATCH * PIECE_BYTES
    for start in range(0, size_bytes, batch_bytes):
        end = min(start + batch_bytes, size_bytes)
        yield [(offset, min(PIECE_BYTES, end - offset)) for offset in range(start, end, PIECE_BYTES)]


class _StreamSocket:
    """A stream with the methods that paramiko needs of a socket.

    It does two things that a plain channel does not:

    - It skips any text that a login shell prints before the first packet.
    - It keeps the stream's first error in `error`, and gives paramiko the OSError that it expects when it closes files.
      Nothing is raised in paramiko's read-ahead thread, where nobody would catch it. The waiting thread gets the error.

    Source: tried with paramiko 5.1 and OpenSSH 9.2. On a plain channel, such text ends the session (`Garbage packet
    received`), and a lost connection prints the traceback of paramiko's thread.
    """

    def __init__(self, stream: Stream, host: str) -> None:
        self.error: HostError | None = None
        self.closed_by_server = False
        self.noise = b""  # the end of the text that came before the first packet, from a login shell
        self._has_packets = False
        self._stream = stream
        self._host = host
        self._owner = threading.current_thread()
        self._sending = threading.Lock()

    def send(self, content: bytes) -> int:
        with self._sending:  # packets of two threads must not mix
            try:
                if self.error is None:
                    self._stream.send(content)
            except HostError as err:
                self.error = err
        is_read_ahead_thread = threading.current_thread() is not self._owner
        if self.error is not None and not is_read_ahead_thread:
            raise OSError(str(self.error))
        return len(content)

    def recv(self, max_bytes: int) -> bytes:
        if self.error is not None:
            raise OSError(str(self.error))
        try:
            chunk = self._receive(max_bytes)
        except HostError as err:
            self.error = self.error or err
            raise OSError(str(self.error)) from err
        if chunk:
            return chunk
        # The stream has ended. Blame the server, unless the read-ahead thread has failed meanwhile.
        if self.error is None:
            self.closed_by_server = True
            self.error = HostUnreachable(
                f"{self._host}: the SFTP server exited unexpectedly", remedy=f"see the sshd log on {self._host}"
            )
        raise OSError(str(self.error))

    def _receive(self, max_bytes: int) -> bytes:
        """Return the next bytes of packets. The first packet begins with a zero byte, which text never has."""
        while chunk := self._stream.receive(max_bytes):
            if self._has_packets:
                return chunk
            text, zero, rest = chunk.partition(b"\0")
            self.noise = (self.noise + text)[-NOISE_BYTES:]
            if zero:
                self._has_packets = True
                return zero + rest
        return b""

    def recv_ready(self) -> bool:
        """Return True, so that the library reads answers to writes before there are too many of them."""
        return True

    def get_name(self) -> str:
        return self._host


class _Client(paramiko.SFTPClient):  # type: ignore[misc]
    """paramiko's client, but it accepts names that are not UTF-8, and remembers an extension.

    Source: paramiko 5.1 has no documented way: `listdir` raises UnicodeDecodeError, and extensions are not kept.
    """

    renames_over = False  # the server can rename a file over an existing one

    def _read_packet(self) -> tuple[Any, Any]:
        kind, content = super()._read_packet()
        if kind == CMD_VERSION:
            self.renames_over = b"posix-rename@openssh.com" in content
        return kind, content

    def _read_response(self, waitfor: int | None = None) -> tuple[Any, Any]:
        kind, answer = super()._read_response(waitfor)
        if not answer:
            return kind, None
        return kind, _LenientMessage(answer.get_remainder())


class _LenientMessage(paramiko.Message):  # type: ignore[misc]
    def get_text(self) -> str:
        return str(self.get_string(), errors="surrogateescape")


def _path(path: str) -> bytes:
    return path.encode(errors="surrogateescape")


def _entry(attributes: paramiko.SFTPAttributes, name: str) -> FileAttributes:
    return FileAttributes(name, attributes.st_size, attributes.st_mode, attributes.st_mtime)


def _translate(err: Exception) -> Exception:
    text = " ".join(str(err).split())[:200]
    if isinstance(err, EOFError):
        return FileRefused("unexpected end of file")
    if not isinstance(err, OSError):
        return ProtocolError(f"not SFTP: {text}")
    if err.errno in _REASONS:
        return FileRefused(_REASONS[err.errno], missing=err.errno == errno.ENOENT)
    details = f" ({text})" if text.lower() not in ("", "failure") else ""
    return FileRefused(f"the server reported a generic failure{details}")
