"""Code shared by all kinds of backup destinations."""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import secrets
import shlex
from abc import ABC, abstractmethod
from collections.abc import Callable, Generator, Iterable, Iterator, Sequence
from pathlib import Path

from orchestrator.cluster.stores import StoreEntry
from orchestrator.errors import StoreError
from orchestrator.local.paths import fsync_directory, fsync_file, refuse_special_file
from orchestrator.messages import suggest

PIECE_BYTES = 1 << 20
#: The name of a partial file: one that is renamed when it is complete.
_PART = re.compile(r"\.(?P<name>[^/]+)\.part-[0-9a-f]{16}")


class StoreBase(ABC):
    """The base class of all destinations. A file counts as stored once it has been read back."""

    def __init__(self, url: str) -> None:
        self.url = url

    def list_files(self) -> tuple[StoreEntry, ...]:
        """List the stored files by name, without hidden and partial ones."""
        return tuple(sorted((f for f in self._files() if is_plain(f.name)), key=lambda f: f.name))

    def put(self, source: Path, name: str, sha256: str) -> None:
        with readable(source), source.open("rb") as file:
            size_bytes = os.fstat(file.fileno()).st_size
        self._put(source, size_bytes, self._validate_name(name), sha256)

    def put_bytes(self, content: bytes, name: str) -> None:
        self._put(content, len(content), self._validate_name(name), hashlib.sha256(content).hexdigest())

    def remove(self, name: str) -> None:
        self._remove([self._validate_name(name)])

    def free_bytes(self) -> int | None:
        """Return the free space, or None if it is unknown, as with SFTP and object stores."""
        return None

    def tidy(self, older_than_s: float, now: float) -> tuple[str, ...]:
        """Delete the partial files that killed runs left behind, and return their names."""
        old = tuple(sorted(file.name for file in self._files() if is_leftover(file, older_than_s, now)))
        if old:
            self._remove(old)
        return old

    @abstractmethod
    def _files(self) -> Iterable[StoreEntry]:
        """List all regular files, including partial ones, but not links."""

    @abstractmethod
    def _put(self, source: Path | bytes, size_bytes: int, name: str, sha256: str) -> None: ...

    @abstractmethod
    def _remove(self, names: Sequence[str]) -> None: ...

    def _validate_name(self, name: str) -> str:
        if not is_plain(name):
            remedy = "use letters, digits, dots and dashes only"
            raise StoreError(f"{self.url}: invalid file name {name!r}", remedy=remedy)
        return name

    def _verify_checksum(self, name: str, actual: str, expected: str) -> None:
        """Raise StoreError if the SHA-256 of an uploaded file is wrong. The caller deletes the file."""
        if actual != expected:
            raise StoreError(
                f"{self.url}: {name} was corrupted during the upload and has been removed "
                f"(SHA-256 {actual[:16]}…, expected {expected[:16]}…)",
                remedy="try again; if it persists, check memory, disks and network on both sides, or use another "
                "destination",
            )

    def _missing(self, name: str) -> StoreError:
        return StoreError(f"{self.url}: {name} not found", remedy=suggest.orchestrator("etcd list --from", self.url))

    def _check_size(self, name: str, size_bytes: int, limit_bytes: int | None) -> None:
        if limit_bytes is not None and size_bytes > limit_bytes:
            problem = f"{name} is larger than the expected {limit_bytes} bytes"
            raise StoreError(f"{self.url}: {problem}", remedy="find out what wrote that file")


def is_plain(name: str) -> bool:
    """Check that a name is a non-hidden file directly in the directory."""
    return bool(name) and not name.startswith(".") and "/" not in name and name.isprintable()


def part_name(name: str) -> str:
    """Return a temporary name for a file that is being written."""
    return f".{name}.part-{secrets.token_hex(8)}"


def is_leftover(file: StoreEntry, older_than_s: float, now: float) -> bool:
    """Check whether a file is a partial file that is no longer being written."""
    return bool(_PART.fullmatch(file.name)) and file.modified <= now - older_than_s


def read_pieces(source: Path | bytes, piece_bytes: int = PIECE_BYTES) -> Generator[bytes]:
    """Read a local file piece by piece; bytes are one piece."""
    if isinstance(source, bytes):
        yield source
        return
    with readable(source), source.open("rb") as file:
        while piece := file.read(piece_bytes):
            yield piece


@contextlib.contextmanager
def readable(source: Path) -> Iterator[None]:
    """Report an OSError of the block as a local file that cannot be read."""
    try:
        yield
    except OSError as err:
        raise StoreError(f"cannot read {source}: {err.strerror}", remedy=f"ls -ld {source}") from err


@contextlib.contextmanager
def atomic_path(target: Path) -> Iterator[Path]:
    """Yield a temporary path that replaces `target` at the end of the block. An error leaves nothing behind."""
    part = target.with_name(part_name(target.name))
    try:
        refuse_special_file(target)
        yield part
        with part.open("rb") as file:
            fsync_file(file.fileno())
        part.replace(target)
        fsync_directory(target.parent)
    except OSError as err:
        where = shlex.quote(str(target.parent))
        raise StoreError(
            f"cannot write {target}: {err.strerror}",
            remedy=f"check permissions and free space: ls -ld {where}; df -h {where}",
        ) from err
    finally:
        with contextlib.suppress(OSError):  # it is gone, or its directory caused the error above
            part.unlink()


@contextlib.contextmanager
def atomic_writer(target: Path) -> Iterator[Callable[[bytes], object]]:
    """Like `atomic_path`, but yield a write function. Only this user can read the file."""
    flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC
    with atomic_path(target) as part, open(os.open(part, flags, 0o600), "wb") as file:  # noqa: PTH123  a descriptor
        yield file.write


def save(pieces: Generator[bytes], target: Path) -> None:
    """Write a downloaded file. If the download fails, `target` stays as it is."""
    with contextlib.closing(pieces):
        first = next(pieces, b"")  # a missing source fails here, before anything is created
        with atomic_writer(target) as write:
            write(first)
            for piece in pieces:
                write(piece)
