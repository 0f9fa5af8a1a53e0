"""Backups in a directory of an SSH account (`sftp://`), which has a shell or SFTP only."""

from __future__ import annotations

import contextlib
import hashlib
import posixpath
import stat
from collections.abc import Callable, Generator, Sequence
from functools import cached_property
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from orchestrator.cluster.stores import RECORD_BYTES, Store, StoreEntry
from orchestrator.engine.host import FileRefused, Files, Host, ProtocolError
from orchestrator.errors import HostLacks, StoreError
from orchestrator.maintenance.backups.store.destinations.base import StoreBase, part_name, read_pieces, save
from orchestrator.maintenance.backups.store.destinations.host import HostStore
from orchestrator.shell import invocation

#: Give up on a server that sends nothing for this long.
IDLE_TIMEOUT_S = 60.0
_SHELL_CHECK_S = 20.0
_SHELL_MARKER = "shell"


def has_shell(host: Host) -> bool:
    """Check whether the account runs commands."""
    # Source: sshd_config(5), ForceCommand: the forced command runs in place of any other, and prints something else.
    # SFTP-only servers refuse commands; accounts without a shell print a message, and fail.
    try:
        result = host.run(invocation(f"echo {_SHELL_MARKER}"), timeout_s=_SHELL_CHECK_S, sudo=False, repeatable=True)
    except HostLacks:
        return False
    return result.rc == 0 and result.text == _SHELL_MARKER


class AccountStore:
    """Forwards every call to a `HostStore` if the SSH account has a shell, and otherwise to an `SftpStore`.

    A shell is preferred, because it can hash an uploaded file without a download.
    """

    def __init__(self, host: Host, directory: str, url: str) -> None:
        self.url = url
        self._host = host
        self._directory = directory

    @cached_property
    def chosen(self) -> Store:
        """The store that does the work. The account is checked at the first use."""
        store_class = HostStore if has_shell(self._host) else SftpStore
        return store_class(self._host, self._directory, self.url)

    def __getattr__(self, name: str) -> Any:
        return getattr(self.chosen, name)


class SftpStore(StoreBase):
    """A directory on another machine, using only SFTP. An uploaded file is downloaded again and hashed locally."""

    # SFTP can neither sync a file to the disk nor report free space, and paramiko lacks OpenSSH's extensions
    # for both.

    def __init__(self, host: Host, directory: str, url: str, *, silence_s: float = IDLE_TIMEOUT_S) -> None:
        super().__init__(url)
        self._silence_s = silence_s
        self._host = host
        self._directory = directory.rstrip("/") or "/"

    def get(self, name: str, target: Path, *, limit_bytes: int | None = None) -> None:
        self._validate_name(name)
        self._with_sftp(lambda files: save(self._pieces(files, name, limit_bytes), target), f"cannot read {name}")

    def get_bytes(self, name: str, limit_bytes: int = RECORD_BYTES) -> bytes:
        self._validate_name(name)
        return self._with_sftp(lambda files: b"".join(self._pieces(files, name, limit_bytes)), f"cannot read {name}")

    def _remove(self, names: Sequence[str]) -> None:
        def work(files: Files) -> None:
            for name in names:
                files.remove(self._path_of(name))

        self._with_sftp(work, f"cannot remove {', '.join(names)}")

    def _files(self) -> list[StoreEntry]:
        def work(files: Files) -> list[StoreEntry]:
            try:
                listed = files.list_directory(self._directory)
            except FileRefused as err:
                # OpenSSH also reports "no such file" when listing a regular file.
                if err.missing and not self._directory_exists(files):
                    return []  # the first upload creates the directory
                raise
            return [
                StoreEntry(
                    f.name,
                    self._require_attribute(f.size_bytes, f.name),
                    float(self._require_attribute(f.modified, f.name)),
                )
                for f in listed
                if stat.S_ISREG(self._require_attribute(f.mode, f.name))
            ]

        return self._with_sftp(work, "cannot list files")

    def _directory_exists(self, files: Files) -> bool:
        """Return whether the directory exists. Raise StoreError if something else is in its place."""
        status = files.stat(self._directory, follow=True)
        if status and status.mode is not None and not stat.S_ISDIR(status.mode):
            raise StoreError(f"{self.url} is not a directory", remedy="move it away, or choose another destination")
        return status is not None

    def _put(self, source: Path | bytes, size_bytes: int, name: str, sha256: str) -> None:
        part = self._path_of(part_name(name))  # a temporary name, until the upload is verified

        def work(files: Files) -> None:
            if not self._directory_exists(files):
                _make_directories(files, self._directory)
            status = files.stat(self._path_of(name))
            if status and stat.S_ISDIR(self._require_attribute(status.mode, name)):
                raise StoreError(f"{self.url}: {name} is a directory", remedy="move it away, and try again")
            files.remove(part)  # left by an earlier attempt, if the connection was lost
            files.write(part, read_pieces(source))
            self._verify_checksum(name, self._download_and_hash(files, part), sha256)
            files.rename(part, self._path_of(name))

        try:
            self._with_sftp(work, f"cannot write {name} ({size_bytes} bytes)")
        except BaseException:
            with contextlib.suppress(Exception):  # report the first error; `tidy` deletes the file later
                self._with_sftp(lambda files: files.remove(part), f"cannot remove {part}")
            raise

    def _download_and_hash(self, files: Files, path: str) -> str:
        status = files.stat(path)
        size_bytes = self._require_attribute(status.size_bytes if status else None, path)
        digest = hashlib.sha256()
        for piece in files.read(path, size_bytes):
            digest.update(piece)
        return digest.hexdigest()

    def _pieces(self, files: Files, name: str, limit_bytes: int | None) -> Generator[bytes]:
        status = files.stat(self._path_of(name))
        if status is None or not stat.S_ISREG(self._require_attribute(status.mode, name)):
            raise self._missing(name)
        size_bytes = self._require_attribute(status.size_bytes, name)
        self._check_size(name, size_bytes, limit_bytes)
        return files.read(self._path_of(name), size_bytes)

    def _require_attribute(self, value: int | None, name: str) -> int:
        """Return an attribute of a file. The protocol makes attributes optional, but all servers send them."""
        if value is None:
            raise StoreError(
                f"{self.url}: its SFTP server does not report the type, size and time of {name}",
                remedy="use another destination, or an account with a shell",
            )
        return value

    def _path_of(self, name: str) -> str:
        return posixpath.join(self._directory, name)

    def _with_sftp[T](self, work: Callable[[Files], T], problem: str) -> T:
        """Call `work` with an SFTP client. If the connection is lost, `work` is called again from the beginning."""
        command = f"sftp sftp://{urlsplit(self.url).netloc}"

        def work_or_explain(files: Files) -> T:
            try:
                return work(files)
            except FileRefused as err:
                raise StoreError(
                    f"{self.url}: {problem}: {err}",
                    remedy=f"check permissions and space: `{command}`, then `ls -la {self._directory}` and `df -h`",
                ) from err
            except ProtocolError as err:
                raise StoreError(
                    f"{self.url}: {problem}: {err}", remedy=f"test the connection with `{command}`, and try again"
                ) from err

        try:
            return self._host.with_sftp(work_or_explain, silence_s=self._silence_s)
        except ProtocolError as err:  # not from `work`, so the SFTP session did not start
            raise StoreError(
                f"{self.url}: {self._host.name} does not offer SFTP to this account: {err}",
                remedy=f"try `{command}`; check ForceCommand and Subsystem in the server's sshd_config",
            ) from err


def _make_directories(files: Files, directory: str) -> None:
    """Create a directory and its parents. Another run may create them at the same time."""
    parent = posixpath.dirname(directory)
    if parent and files.stat(parent, follow=True) is None:
        _make_directories(files, parent)
    try:
        files.make_directory(directory, 0o700)
    except FileRefused:
        if files.stat(directory, follow=True) is None:
            raise
