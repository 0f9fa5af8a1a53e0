"""Backups in a directory on this machine."""

from __future__ import annotations

import contextlib
import errno
import fcntl
import hashlib
import os
import shlex
import stat
import sys
from collections.abc import Generator, Iterable, Sequence
from pathlib import Path

from orchestrator.cluster.stores import RECORD_BYTES, StoreEntry
from orchestrator.errors import StoreError
from orchestrator.local.paths import exists, fsync_directory, fsync_file
from orchestrator.maintenance.backups.store.destinations.base import (
    PIECE_BYTES,
    StoreBase,
    part_name,
    read_pieces,
    save,
)
from orchestrator.maintenance.backups.store.destinations.mounts import FSTAB, missing_mount
from orchestrator.messages import suggest

#: The disk is full, a quota is used up, or the file is too large.
_NO_SPACE_ERRORS = (errno.ENOSPC, errno.EDQUOT, errno.EFBIG)


class DirectoryStore(StoreBase):
    """A local directory. Missing directories are created for this user only."""

    def __init__(self, path: Path, fstab: Path = FSTAB) -> None:
        self._path = path.absolute()
        self._fstab = fstab
        super().__init__(str(self._path))

    def get(self, name: str, target: Path, *, limit_bytes: int | None = None) -> None:
        save(self._pieces(name, limit_bytes), target)

    def get_bytes(self, name: str, limit_bytes: int = RECORD_BYTES) -> bytes:
        return b"".join(self._pieces(name, limit_bytes))

    def free_bytes(self) -> int | None:
        directory = self._path
        try:
            while not exists(directory) and directory != directory.parent:
                directory = directory.parent
            status = os.statvfs(directory)
        except OSError:  # such as a network file system whose server is down: the backup itself reports that
            return None
        return status.f_bavail * status.f_frsize

    def _remove(self, names: Sequence[str]) -> None:
        for name in names:
            try:
                (self._path / name).unlink(missing_ok=True)
            except NotADirectoryError:  # the destination is not a directory, so none of the files exist
                return
            except OSError as err:
                raise self._failed(f"cannot remove {name}", err) from err

    def _files(self) -> list[StoreEntry]:
        files = []
        try:
            with os.scandir(self._path) as entries:
                for entry in entries:
                    with contextlib.suppress(FileNotFoundError):  # another run has just renamed or deleted the file
                        status = entry.stat(follow_symlinks=False)
                        if stat.S_ISREG(status.st_mode):
                            files.append(StoreEntry(entry.name, status.st_size, status.st_mtime))
        except FileNotFoundError:
            return []
        except OSError as err:
            raise self._failed("cannot list files", err) from err
        return files

    def _put(self, source: Path | bytes, size_bytes: int, name: str, sha256: str) -> None:
        if share := missing_mount(self._path, self._fstab):
            raise StoreError(
                f"{self.url}: {share} is in /etc/fstab, but is not mounted",
                remedy=f"mount {shlex.quote(share)} and try again, or remove it from /etc/fstab",
            )
        part = self._path / part_name(name)
        try:
            missing = [path for path in (self._path, *self._path.parents) if not exists(path)]
            for directory in reversed(missing):
                directory.mkdir(mode=0o700, exist_ok=True)
                fsync_directory(directory.parent)
            try:
                self._verify_checksum(name, _write_and_hash(part, read_pieces(source)), sha256)
                part.replace(self._path / name)
                fsync_directory(self._path)
            finally:
                part.unlink(missing_ok=True)
        except OSError as err:
            if err.errno not in _NO_SPACE_ERRORS:
                raise self._failed(f"cannot write {name}", err) from err
            raise StoreError(
                f"{self.url}: {name} needs {size_bytes} bytes, but only {self.free_bytes()} are free: {err.strerror}",
                remedy="choose another destination, or free up space\n"
                f"to see what could be deleted: {suggest.orchestrator('etcd prune --keep last=7 --dry-run')}",
            ) from err

    def _pieces(self, name: str, limit_bytes: int | None) -> Generator[bytes]:
        path = self._path / self._validate_name(name)
        try:
            fd = os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC)
            with open(fd, "rb", buffering=0) as file:  # noqa: PTH123  a descriptor
                size_bytes = 0
                while piece := file.read(PIECE_BYTES):
                    size_bytes += len(piece)
                    self._check_size(name, size_bytes, limit_bytes)
                    yield piece
        except FileNotFoundError as err:
            raise self._missing(name) from err
        except OSError as err:
            raise self._failed(f"cannot read {name}", err) from err

    def _failed(self, problem: str, err: OSError) -> StoreError:
        return StoreError(f"{self.url}: {problem}: {err.strerror}", remedy=f"ls -ld {err.filename or self.url}")


def _write_and_hash(path: Path, pieces: Iterable[bytes]) -> str:
    """Write a new file. Return its SHA-256, read back from the disk if the kernel drops its cache."""
    fd = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW | os.O_CLOEXEC, 0o600)
    with os.fdopen(fd, "wb") as file:
        _bypass_cache(fd)
        file.writelines(pieces)
        file.flush()
        fsync_file(fd)
    with path.open("rb") as written:
        _bypass_cache(written.fileno())
        return hashlib.file_digest(written, "sha256").hexdigest()


def _bypass_cache(fd: int) -> None:
    """Ask the kernel not to serve a file from memory. This is only a hint, so a refusal is ignored."""
    # Source: posix_fadvise(2): Linux drops the pages that are cached now. fcntl(2) of macOS, which has no such call:
    # F_NOCACHE turns off caching from now on, so it must be set before the file is written.
    with contextlib.suppress(OSError):
        if sys.platform == "darwin":
            fcntl.fcntl(fd, fcntl.F_NOCACHE, 1)
        else:
            os.posix_fadvise(fd, 0, 0, os.POSIX_FADV_DONTNEED)
