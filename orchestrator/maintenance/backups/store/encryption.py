"""Compress and encrypt files for storage, and the reverse. Files of any size are streamed, not held in memory.

Only this user can read the written files. If anything goes wrong, they are deleted.

Encryption uses age: recipients are public keys, and identities are private keys.
"""

from __future__ import annotations

import hashlib
import io
import os
import tempfile
from collections.abc import Callable, Iterator, Sequence
from pathlib import Path
from typing import IO, Self

import pyrage  # type: ignore[import-untyped]

from orchestrator.errors import SnapshotInvalid, StoreError
from orchestrator.formats.compression import import_zstd
from orchestrator.local.paths import fsync_directory, fsync_file
from orchestrator.maintenance.backups.store.destinations.base import readable
from orchestrator.maintenance.backups.store.keys import (
    AGE_HEADERS,
    Identity,
    Recipient,
    parse_recipient,
    read_identities,
)
from orchestrator.maintenance.backups.store.records import Part

PIECE_BYTES = 1 << 20
#: The most memory that a frame may ask for. Source: RFC 8878, 3.1.1.1.2; `zstd` without --long has the same limit.
WINDOW_BYTES = 1 << 27
_DOWNLOAD_AGAIN = "download the file again; if the error persists, use another snapshot"
_IDENTITY_HINT = "pass the private key of one of its recipients with --identity FILE"


def pack(
    source: Path, target: Path, *, level: int | None, recipients: Sequence[str], sha256: str | None = None
) -> Part:
    """Compress and then encrypt `source`, and write the result to `target`, which must not exist.

    Without a `level` it is not compressed; without recipients, not encrypted. `sha256` is the source's expected hash.
    """
    keys = [parse_recipient(text) for text in recipients]
    digest = hashlib.sha256()
    with _open(source) as file, _OutputFile(target) as sink:
        pieces = _hashed(_read(file), digest)
        reader = _IteratorReader(pieces if level is None else _compress(pieces, file, level))
        if keys:
            _encrypt(reader, sink, keys, source)
        else:
            while piece := reader.read(PIECE_BYTES):
                sink.write(piece)
        if sha256 is not None and digest.hexdigest() != sha256:
            raise SnapshotInvalid(
                f"{source} changed after it was verified: SHA-256 {digest.hexdigest()[:16]}…, expected {sha256[:16]}…",
                remedy="check this machine's memory and disk, then start a new backup",
            )
        return sink.finish()


def encryptor(recipients: Sequence[str]) -> Callable[[bytes], bytes]:
    """Return a function that encrypts small contents for the recipients, in memory."""
    keys = [parse_recipient(text) for text in recipients]
    return lambda content: bytes(pyrage.encrypt(content, keys))


def decryptor(source: Path, identities: Sequence[Path]) -> Callable[[bytes], bytes]:
    """Return a function that decrypts small contents of `source` in memory."""
    keys = read_identities(source, identities)

    def decrypt(content: bytes) -> bytes:
        try:
            return bytes(pyrage.decrypt(content, keys))
        except pyrage.DecryptError as err:
            raise SnapshotInvalid(
                f"cannot decrypt a Secret in {source}: {err}",
                remedy=_IDENTITY_HINT,
            ) from err

    return decrypt


def unpack(
    source: Path,
    target: Path | IO[bytes],
    *,
    compressed: bool,
    identities: Sequence[Path],
    limit_bytes: int | None = None,
) -> Part:
    """Decrypt `source` if it is encrypted, then decompress it, and write the result to `target`.

    The target is a new file, or an open and empty one, such as one in memory.
    """
    with _OutputFile(target, source=source, limit_bytes=limit_bytes) as sink, _open(source) as file:
        header = file.read(max(map(len, AGE_HEADERS)))
        encrypted = header.startswith(AGE_HEADERS)
        file.seek(0)
        keys = read_identities(source, identities) if encrypted else []
        writer = _Decompressor(sink, source) if compressed else sink
        if encrypted:
            _decrypt(_IteratorReader(_read(file)), writer, keys, source)
        else:
            for piece in _read(file):
                writer.write(piece)
        if isinstance(writer, _Decompressor):
            writer.finish()
        return sink.finish()


def decrypt_to_memory(source: Path, identities: Sequence[Path], limit_bytes: int) -> IO[bytes]:
    """Like `unpack`, but return a file in memory. The file name determines whether `source` is compressed."""
    memory = memory_file()
    try:
        compressed = ".zst" in source.suffixes[-2:]  # `.zst` or `.zst.age`
        unpack(source, memory, compressed=compressed, identities=identities, limit_bytes=limit_bytes)
    except BaseException:
        memory.close()
        raise
    memory.seek(0)
    return memory


def memory_file() -> IO[bytes]:
    """Open a file in memory; on systems without memfd a temporary file without a name."""
    if hasattr(os, "memfd_create"):
        return os.fdopen(os.memfd_create("recovery"), "w+b")
    return tempfile.TemporaryFile()


def measure(path: Path) -> Part:
    """Return the name, size and SHA-256 of a file."""
    with path.open("rb") as file:
        sha256 = hashlib.file_digest(file, "sha256").hexdigest()
        return Part(file=path.name, size_bytes=os.fstat(file.fileno()).st_size, sha256=sha256)


# ---- streams ----------------------------------------------------------------------------------------------------


class _PyrageStream:
    """A file that pyrage reads or writes.

    pyrage replaces any exception of such a file, even KeyboardInterrupt, with its own. So the file also saves the
    exception, for `_raise_original_error`.
    """

    original_error: BaseException | None = None


class _OutputFile(_PyrageStream):
    """A file that is written, counted and hashed. Unless it is finished, it is deleted at the end of the block.

    A target that is open already is never deleted. `source` only appears in the error for exceeding `limit_bytes`.
    """

    def __init__(self, target: Path | IO[bytes], *, source: Path | None = None, limit_bytes: int | None = None) -> None:
        self._target = target
        self._source = source
        self._limit_bytes = limit_bytes
        self._size_bytes = 0
        self._hash = hashlib.sha256()
        self._finished = False
        self._fd = -1

    @property
    def _display_path(self) -> Path:
        return self._target if isinstance(self._target, Path) else Path(f"/dev/fd/{self._target.fileno()}")

    def __enter__(self) -> Self:
        try:
            if isinstance(self._target, Path):
                flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
                self._fd = os.open(self._target, flags, 0o600)
            else:
                self._fd = os.dup(self._target.fileno())
        except OSError as err:
            raise _unwritable(self._display_path, err) from err
        return self

    def __exit__(self, *exception: object) -> None:
        os.close(self._fd)
        if not self._finished and isinstance(self._target, Path):
            self._target.unlink(missing_ok=True)

    def write(self, piece: bytes) -> int:
        try:
            if self._limit_bytes is not None and self._size_bytes + len(piece) > self._limit_bytes:
                raise SnapshotInvalid(
                    f"{self._source} expands to more than the expected {self._limit_bytes} bytes",
                    remedy=_DOWNLOAD_AGAIN,
                )
            rest = memoryview(piece)
            while rest:
                written = os.write(self._fd, rest)
                self._hash.update(rest[:written])
                self._size_bytes += written
                rest = rest[written:]
        except OSError as err:
            self.original_error = _unwritable(self._display_path, err, written=self._size_bytes)
            raise self.original_error from err
        except BaseException as err:
            self.original_error = err
            raise
        return len(piece)

    def flush(self) -> None:
        """Do nothing: `write` has no buffer."""

    def finish(self) -> Part:
        """Sync the file and its directory to the disk, and keep the file."""
        if isinstance(self._target, Path):
            try:
                fsync_file(self._fd)
                fsync_directory(self._target.parent)
            except OSError as err:
                raise _unwritable(self._display_path, err, written=self._size_bytes) from err
        self._finished = True
        return Part(file=self._display_path.name, size_bytes=self._size_bytes, sha256=self._hash.hexdigest())


class _Decompressor(_PyrageStream):
    """A writable file that decompresses one zstd frame into `sink`."""

    def __init__(self, sink: _OutputFile, source: Path) -> None:
        zstd = import_zstd()
        self._zstd_error_type = zstd.ZstdError
        window_log2 = WINDOW_BYTES.bit_length() - 1
        self._decompressor = zstd.ZstdDecompressor(options={zstd.DecompressionParameter.window_log_max: window_log2})
        self._sink = sink
        self._source = source

    def write(self, piece: bytes) -> int:
        try:
            trailing_bytes = self._decompress(piece)
            if trailing_bytes:
                raise self._invalid("there are extra bytes after its compressed data")
        except self._zstd_error_type as err:
            self.original_error = self._invalid(f"its compressed data is damaged ({err})")
            raise self.original_error from err
        except BaseException as err:
            self.original_error = err
            raise
        return len(piece)

    def flush(self) -> None:
        """Do nothing: `write` has no buffer."""

    def finish(self) -> None:
        if not self._decompressor.eof:
            raise self._invalid("its compressed data is truncated")

    def _decompress(self, piece: bytes) -> bytes:
        """Decompress a piece into the sink. Return any bytes that follow the end of the frame."""
        if self._decompressor.eof:
            return piece
        # A small piece may expand enormously, so drain it in chunks, each of which the sink checks against its limit.
        self._sink.write(self._decompressor.decompress(piece, PIECE_BYTES))
        while not (self._decompressor.eof or self._decompressor.needs_input):
            self._sink.write(self._decompressor.decompress(b"", PIECE_BYTES))
        return bytes(self._decompressor.unused_data)

    def _invalid(self, why: str) -> SnapshotInvalid:
        return SnapshotInvalid(f"{self._source}: {why}", remedy=_DOWNLOAD_AGAIN)


class _IteratorReader(io.RawIOBase, _PyrageStream):
    """A readable file over an iterator of pieces."""

    def __init__(self, pieces: Iterator[bytes]) -> None:
        self._pieces = pieces
        self._rest = memoryview(b"")

    def read(self, size: int = -1) -> bytes:
        try:
            if not self._rest:
                self._rest = memoryview(next(self._pieces, b""))
        except BaseException as err:
            self.original_error = err
            raise
        taken = self._rest[: size if size >= 0 else None]
        self._rest = self._rest[len(taken) :]
        return bytes(taken)


def _read(file: io.BufferedReader) -> Iterator[bytes]:
    with readable(Path(file.name)):
        while piece := file.read(PIECE_BYTES):
            yield piece


def _hashed(pieces: Iterator[bytes], digest: hashlib._Hash) -> Iterator[bytes]:
    for piece in pieces:
        digest.update(piece)
        yield piece


def _compress(pieces: Iterator[bytes], file: io.BufferedReader, level: int) -> Iterator[bytes]:
    """Compress the pieces of a file into one frame, which has the size and a checksum of its contents."""
    zstd = import_zstd()
    parameters = zstd.CompressionParameter
    frame = zstd.ZstdCompressor(options={parameters.compression_level: level, parameters.checksum_flag: 1})
    try:
        frame.set_pledged_input_size(os.fstat(file.fileno()).st_size)
        for piece in pieces:
            if out := frame.compress(piece):  # an empty piece would end the stream
                yield out
        yield frame.flush()
    except zstd.ZstdError as err:
        raise SnapshotInvalid(
            f"{file.name} changed during compression ({err})", remedy="stop whatever writes to it, and try again"
        ) from err


def _open(source: Path) -> io.BufferedReader:
    with readable(source):
        return source.open("rb")


def _unwritable(path: Path, err: OSError, *, written: int = 0) -> StoreError:
    if isinstance(err, FileExistsError):
        return StoreError(f"{path} already exists", remedy=f"check what it is, then move it away: ls -ld {path}")
    at = f" after {written} bytes" if written else ""
    return StoreError(
        f"cannot write {path}{at}: {err.strerror}",
        remedy=f"check permissions and free space: ls -ld {path.parent}; df -h {path.parent}",
    )


# ---- age --------------------------------------------------------------------------------------------------------


def _encrypt(reader: _IteratorReader, sink: _OutputFile, keys: Sequence[Recipient], source: Path) -> None:
    try:
        pyrage.encrypt_io(reader, sink, keys)
    except (pyrage.EncryptError, OSError) as err:
        _raise_original_error(reader, sink)
        raise SnapshotInvalid(f"cannot encrypt {source}: {err}", remedy="check the recipients, and try again") from err
    _raise_original_error(sink)  # pyrage ignores an error while it writes the rest of its buffer


def _decrypt(
    reader: _IteratorReader, writer: _OutputFile | _Decompressor, keys: Sequence[Identity], source: Path
) -> None:
    # Source: age-encryption.org/v1, "Payload": each chunk is authenticated before it is written, and the last is
    # marked.
    try:
        pyrage.decrypt_io(reader, writer, keys)
    except (pyrage.DecryptError, OSError) as err:  # OSError if the file is damaged after its header
        _raise_original_error(reader, writer)
        if "No matching keys" in str(err):
            raise SnapshotInvalid(
                f"{source} is encrypted, and no identity matches ({len(keys)} tried)",
                remedy=_IDENTITY_HINT,
            ) from err
        raise SnapshotInvalid(
            f"{source}: its encrypted data is damaged or truncated ({err})", remedy=_DOWNLOAD_AGAIN
        ) from err


def _raise_original_error(*streams: _PyrageStream) -> None:
    """Raise the exception that pyrage replaced or ignored, if there was one."""
    for stream in streams:
        if stream.original_error is not None:
            raise stream.original_error from stream.original_error.__cause__
