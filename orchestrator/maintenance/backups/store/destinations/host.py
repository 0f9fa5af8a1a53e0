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
from orchestrator.maintenance.backups.store.destinations.base import StoreBase, atomic_path, part_name
from orchestrator.shell import command_line

#: Below this rate the connection counts as broken.
_MIN_BYTES_PER_S = 128 << 10
_BASE_TIMEOUT_S = 60.0
_DOWNLOAD_TIMEOUT_S = 86400.0
_EXIT_COMMAND_NOT_FOUND = 127
#: Exit codes of the scripts below.
_EXIT_MISSING = 44
_EXIT_IS_DIRECTORY = 45

# POSIX, except `stat -c`, `sync -d` and sha256sum, which GNU and BusyBox have.

#: Writes standard input to a new file, and deletes the file if that fails. With `set -C` (noclobber), the write cannot
#: overwrite another file through a link that appears after the `rm`.
_WRITE = """
directory=$1 file=$2
sync_file() { sync -d -- "$file" 2>/dev/null || sync; }
umask 077
mkdir -p -- "$directory" || exit
cd -- "$directory" || exit
rm -f -- "$file"
set -C
cat > "$file" && sync_file
rc=$?
if [ "$rc" -ne 0 ]; then rm -f -- "$file"; fi
exit "$rc"
"""
#: Renames a file. If the target were a directory or a link to one, `mv` would move the file into it.
_RENAME = f"""
directory=$1 source=$2 target=$3
cd -- "$directory" || exit
if [ -L "$target" ]; then rm -f -- "$target"; fi
if [ -d "$target" ]; then exit {_EXIT_IS_DIRECTORY}; fi
mv -f -- "$source" "$target" || exit
sync -d . 2>/dev/null || sync
"""
#: Prints `SIZE MTIME ./NAME` for each regular file. `! -name . -prune` is POSIX for `-maxdepth 1`.
_LIST = """
directory=$1
if [ ! -e "$directory" ]; then exit 0; fi
cd -- "$directory" || exit
find . ! -name . -prune -type f -exec stat -c '%s %Y %n' {} +
"""
_HASH = """
directory=$1 file=$2
cd -- "$directory" && sha256sum < "$file"
"""
#: Prints the start of a regular file. Callers ask for one byte more than their limit, to detect larger files.
_READ = f"""
directory=$1 file=$2 max_bytes=$3
cd -- "$directory" 2>/dev/null || exit {_EXIT_MISSING}
if [ ! -f "$file" ] || [ -L "$file" ]; then exit {_EXIT_MISSING}; fi
head -c "$max_bytes" < "$file"
"""
_REMOVE = """
directory=$1
shift
if [ ! -e "$directory" ]; then exit 0; fi
cd -- "$directory" || exit
rm -f -- "$@"
"""
#: Runs df on the directory, or on its nearest parent that exists.
_FREE = """
directory=$1
while [ ! -e "$directory" ]; do directory=$(dirname -- "$directory"); done
df -Pk -- "$directory"
"""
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
            result = self._run(_WRITE, part, stdin=source, checksummed=True, timeout_s=_transfer_timeout_s(size_bytes))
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
        result = self._run(_HASH, name, timeout_s=_transfer_timeout_s(size_bytes))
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

    def _run(self, script: str, *args: str, timeout_s: float = _BASE_TIMEOUT_S, **options: Any) -> Completed:
        """Run a script with the directory as $1."""
        argv = command_line(script, [self._directory, *args])
        return self._host.run(argv, timeout_s=timeout_s, sudo=self._sudo, repeatable=True, **options)


def _transfer_timeout_s(size_bytes: int) -> float:
    return _BASE_TIMEOUT_S + size_bytes / _MIN_BYTES_PER_S
