"""This machine's cache of the binaries and images that were downloaded or unpacked for `--files`.

A plan stores their paths, so they must still exist when a run is resumed.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import tarfile
import tempfile
import time
import zlib
from collections.abc import Callable
from pathlib import Path, PurePosixPath

from orchestrator.errors import BadUsage
from orchestrator.local.paths import is_dir, user_directory
from orchestrator.maintenance.kubeadm.packages.files.facts import BINARIES

#: Entries that nothing used for this long are deleted.
KEPT_S = 30 * 86400.0
#: Anything larger is not a Kubernetes release: the server archive holds about 1 GiB.
MAX_BYTES = 16 << 30
MAX_FILES = 100_000


def cached(key: str, fill: Callable[[Path], None]) -> Path:
    """Return the cache directory for `key`, a checksum or an image ID. On a cache miss, `fill` writes its files."""
    root = user_directory("XDG_CACHE_HOME", ".cache") / "files"
    hex_digest = key.rpartition(":")[2]
    entry = root / hex_digest[:32]
    try:
        if is_dir(entry):
            os.utime(entry)  # marks it as used
            return entry
        root.mkdir(mode=0o700, parents=True, exist_ok=True)
        _delete_unused_entries(root)
        _fill_atomically(entry, fill)
    except OSError as err:
        text = f"cannot write to {root}: {err.strerror or err}"
        raise BadUsage(text, remedy="free up space there, or set XDG_CACHE_HOME to another directory") from err
    return entry


def _delete_unused_entries(root: Path) -> None:
    for entry in root.iterdir():
        with contextlib.suppress(FileNotFoundError):  # another process was faster
            if time.time() - entry.stat().st_mtime > KEPT_S:
                shutil.rmtree(entry, ignore_errors=True)


def _fill_atomically(entry: Path, fill: Callable[[Path], None]) -> None:
    with tempfile.TemporaryDirectory(dir=entry.parent, prefix="part-") as part:
        files = Path(part, "files")
        files.mkdir()
        fill(files)
        try:
            files.rename(entry)
        except OSError:
            if not is_dir(entry):  # otherwise, another process has filled it meanwhile
                raise


def unpack(archive: Path, shown_as: str, into: Path) -> None:
    """Unpack the binaries, image archives and `version` files of a tar archive. Links and other files are skipped."""
    remedy = "use a release archive, such as kubernetes-server-linux-amd64.tar.gz"
    size_bytes = 0
    try:
        with tarfile.open(archive, "r|*") as tar:
            for number, member in enumerate(tar):
                size_bytes += member.size
                if size_bytes > MAX_BYTES or number > MAX_FILES:
                    text = f"{shown_as} contains more than {MAX_BYTES >> 30} GiB or {MAX_FILES} files"
                    raise BadUsage(text, remedy=remedy)
                path = PurePosixPath(member.name.lstrip("/"))
                is_wanted = path.name in (*BINARIES, "version") or path.suffix == ".tar"
                is_safe = member.isfile() and ".." not in path.parts
                if is_wanted and is_safe:
                    _extract_file(tar, member, into / path)
    except (tarfile.TarError, EOFError, zlib.error) as err:
        raise BadUsage(f"{shown_as} is damaged, or is not a tar archive: {err}", remedy=remedy) from err


def _extract_file(tar: tarfile.TarFile, member: tarfile.TarInfo, destination: Path) -> None:
    content = tar.extractfile(member)
    if content is not None:
        destination.parent.mkdir(parents=True, exist_ok=True)
        with destination.open("wb") as file:
            shutil.copyfileobj(content, file, length=1 << 20)
