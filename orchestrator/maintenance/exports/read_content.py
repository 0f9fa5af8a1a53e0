"""Read the bytes of a manifest file within a size limit, and turn them into text."""

from __future__ import annotations

import codecs
import gzip
import io
import zlib
from pathlib import Path
from typing import IO

from orchestrator.errors import BadUsage
from orchestrator.messages.text import decode_text

#: The size limit of one file, also after decompression.
MAX_BYTES = 512 << 20
_CHUNK_BYTES = 1 << 20
_GZIP = b"\x1f\x8b"
#: The offset and the signature of formats that have to be unpacked first.
_PACKED = {
    "a zip archive": (0, b"PK\x03\x04"),
    "a tar archive": (257, b"ustar\0"),
    "a GNU tar archive": (257, b"ustar  \0"),
    "compressed with zstd": (0, b"\x28\xb5\x2f\xfd"),
    "compressed with xz": (0, b"\xfd7zXZ"),
    "compressed with bzip2": (4, b"1AY&SY"),
}


def read_file(path: Path) -> bytes:
    """Read a file or a pipe. Raise OSError if that fails."""
    _check_size(str(path), path.stat().st_size)
    with path.open("rb") as file:
        return read_stream(str(path), file)


def read_stream(name: str, stream: IO[bytes] | gzip.GzipFile) -> bytes:
    """Read a stream to its end. Raise BadUsage as soon as it exceeds the size limit."""
    content = io.BytesIO()
    while chunk := stream.read(_CHUNK_BYTES):
        content.write(chunk)
        _check_size(name, content.tell())
    return content.getvalue()


def _check_size(name: str, size_bytes: int) -> None:
    if size_bytes > MAX_BYTES:
        raise BadUsage(
            f"{name} is larger than {MAX_BYTES >> 20} MiB, the limit for one file",
            remedy="split it into several files, for example one for each kind or namespace",
        )


def as_text(name: str, content: bytes, *, guess_encoding: bool = False) -> str:
    """Decompress and decode a file.

    With `guess_encoding`, invalid UTF-8 is read as Windows-1252. Don't use it for data that is written to a cluster.
    """
    if content.startswith(_GZIP):
        content = _gunzip(name, content)
    for description, (offset, signature) in _PACKED.items():
        if content.startswith(signature, offset):
            raise BadUsage(f"{name} is {description}", remedy="unpack it, and pass the file or directory")
    try:
        return decode_text(content)
    except UnicodeDecodeError as err:
        if guess_encoding and err.encoding == "utf-8":
            return content.removeprefix(codecs.BOM_UTF8).decode("cp1252", errors="replace")
        line = err.object.count(b"\n", 0, err.start) + 1  # `err.start` does not count a UTF-8 byte-order mark
        raise BadUsage(f"{name}:{line}: invalid {err.encoding.upper()} text", remedy="save the file as UTF-8") from err


def _gunzip(name: str, content: bytes) -> bytes:
    try:
        with gzip.GzipFile(fileobj=io.BytesIO(content)) as file:
            return read_stream(f"{name} (decompressed)", file)
    except (OSError, EOFError, zlib.error) as err:
        raise BadUsage(f"{name} is a damaged gzip file: {err}", remedy="copy or save the file again") from err
