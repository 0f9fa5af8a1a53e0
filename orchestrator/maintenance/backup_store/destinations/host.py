"""Backups in a directory on another machine, read and written by shell commands."""

from __future__ import annotations

import contextlib
import hashlib
import re
import shlex
import tempfile
from collections.abc import Sequence
from pathlib import Path
from typing import Any

from orchestrator.cluster.stores import RECORD_BYTES, StoreEntry
from orchestrator.engine.host import Completed, Host
from orchestrator.errors import StoreError
from orchestrator.maintenance.backup_store.destinations.base import StoreBase, atomic_path, part_name
from orchestrator.shell import command_line

#: Below this rate the connection counts as broken.
_MIN_BYTES_PER_S = 128 << 10
_BASE_TIMEOUT_S = 60.0
_DOWNLOAD_TIMEOUT_S = 86400.0
_EXIT_COMMAND_NOT_FOUND = 127
#: Exit codes of the scripts below.
_EXIT_MISSING = 44
_EXIT_IS_DIRECTORY = 45

# POSIX, except `stat -c`, `sync -d` and sha256sum, which GNU and BusyBox have. $1 is the directory.
#: Writes standard input to the file $2, and deletes the file if that fails.
_WRITE = (
    'umask 077; mkdir -p -- "$1" && cd -- "$1" || exit; rm -f -- "$2"; set -C;'
    ' { cat > "$2" && { sync -d -- "$2" 2>/dev/null || sync; }; } || { rc=$?; rm -f -- "$2"; exit $rc; }'
)
#: Renames $2 to $3. If $3 were a directory or a link to one, `mv` would move the file into it.
_RENAME = (
    f'cd -- "$1" || exit; if [ -L "$3" ]; then rm -f -- "$3"; fi;'
    f' if [ -d "$3" ]; then exit {_EXIT_IS_DIRECTORY}; fi;'
    ' mv -f -- "$2" "$3" && { sync -d . 2>/dev/null || sync; }'
)
#: Prints `SIZE MTIME ./NAME` for each regular file.
_LIST = (
    'if [ ! -e "$1" ]; then exit 0; fi; cd -- "$1" || exit;'
    " find . ! -name . -prune -type f -exec stat -c '%s %Y %n' {} +"
)
_HASH = 'cd -- "$1" && sha256sum < "$2"'
#: Prints up to $3 bytes of the regular file $2. Callers ask for one byte more than their limit, to detect larger files.
_READ = f'cd -- "$1" 2>/dev/null && [ -f "$2" ] && [ ! -L "$2" ] || exit {_EXIT_MISSING}; head -c "$3" < "$2"'
_REMOVE = 'if [ ! -e "$1" ]; then exit 0; fi; cd -- "$1" || exit; shift; rm -f -- "$@"'
#: Runs df on the directory, or on its nearest parent that exists.
_FREE = 'd=$1; while [ ! -e "$d" ]; do d=$(dirname -- "$d"); done; df -Pk -- "$d"'
_NO_LIMIT = 1 << 62


class HostStore(StoreBase):
    """A directory on another machine; `./DIR` is relative to the home directory. It is created with mode 0700."""

    def __init__(self, host: Host, directory: str, url: str, *, sudo: bool = False) -> None:
        super().__init__(url)
        self._host = host
        self._directory = directory.rstrip("/") or "/"
        self._sudo = sudo

    def get(self, name: str, target: Path, *, limit_bytes: int | None = None) -> None:
        with atomic_path(target) as part:
            self._fetch(self._validate_name(name), part, limit_bytes)

    def get_bytes(self, name: str, limit_bytes: int = RECORD_BYTES) -> bytes:
        result = self._run(_READ, self._validate_name(name), str(limit_bytes + 1), private=True)
        content = self._check_read(result, name).stdout
        self._check_size(name, len(content), limit_bytes)
        return content

    def free_bytes(self) -> int | None:
        last_line = self._run(_FREE).text.rpartition("\n")[2]
        fields = last_line.split()  # file system, size, used, available KiB, capacity, mount point
        return int(fields[3]) * 1024 if len(fields) > 5 and fields[3].isdigit() else None

    def _remove(self, names: Sequence[str]) -> None:
        self._check(self._run(_REMOVE, *names), f"cannot remove {', '.join(names)}")

    def _files(self) -> list[StoreEntry]:
        output = self._check(self._run(_LIST), "cannot list files").stdout.decode(errors="replace")
        files = re.findall(r"^(\d+) (-?\d+) \./(.+)$", output, re.MULTILINE)
        return [StoreEntry(name, int(size), float(modified)) for size, modified, name in files]

    def _put(self, source: Path | bytes, size_bytes: int, name: str, sha256: str) -> None:
        part = part_name(name)
        try:
            result = self._run(_WRITE, part, stdin=source, size_bytes=size_bytes)
            self._check(result, f"cannot write {name} ({size_bytes} bytes)")
            self._verify_checksum(name, self._hash(part, size_bytes), sha256)
            renamed = self._run(_RENAME, part, name)
            if renamed.rc == _EXIT_IS_DIRECTORY:
                raise StoreError(f"{self.url}: {name} is a directory", remedy="move it away, and try again")
            self._check(renamed, f"cannot rename the upload to {name}")
        except BaseException:
            with contextlib.suppress(Exception):  # report the first error; `tidy` deletes the file later
                self._run(_REMOVE, part)
            raise

    def _hash(self, name: str, size_bytes: int) -> str:
        """Return the SHA-256 of a file. If the machine has no sha256sum, the file is downloaded and hashed here."""
        result = self._run(_HASH, name, size_bytes=size_bytes)
        if result.rc == _EXIT_COMMAND_NOT_FOUND:
            with tempfile.TemporaryDirectory(prefix="orchestrator-") as scratch:
                copy = Path(scratch) / "copy"
                self._fetch(name, copy, limit_bytes=None)
                with copy.open("rb") as file:
                    return hashlib.file_digest(file, "sha256").hexdigest()
        return self._check(result, f"cannot read back {name}").text.partition(" ")[0]

    def _fetch(self, name: str, target: Path, limit_bytes: int | None) -> None:
        max_bytes = str(_NO_LIMIT if limit_bytes is None else limit_bytes + 1)
        self._check_read(self._run(_READ, name, max_bytes, stdout_to=target, timeout_s=_DOWNLOAD_TIMEOUT_S), name)
        self._check_size(name, target.stat().st_size, limit_bytes)

    def _check_read(self, result: Completed, name: str) -> Completed:
        if result.rc == _EXIT_MISSING:
            raise self._missing(name)
        return self._check(result, f"cannot read {name}")

    def _check(self, result: Completed, problem: str) -> Completed:
        if result.rc == 0:
            return result
        directory = shlex.quote(self._directory)
        last_line = result.stderr.decode(errors="replace").strip().rpartition("\n")[2][-200:]
        raise StoreError(
            f"{self.url}: {problem}: {last_line or f'exit code {result.rc}'}",
            remedy=f"on {self._host.name}, run: ls -ld {directory}; df -h {directory}",
        )

    def _run(self, script: str, *args: str, size_bytes: int = 0, timeout_s: float = 0.0, **options: Any) -> Completed:
        """Run a script with the directory as $1. The default timeout allows for transferring `size_bytes`."""
        argv = command_line(script, [self._directory, *args])
        timeout_s = timeout_s or _BASE_TIMEOUT_S + size_bytes / _MIN_BYTES_PER_S
        return self._host.run(argv, timeout_s=timeout_s, sudo=self._sudo, repeatable=True, **options)
