"""Find the binaries and image archives in a local directory that the user passed with `--files`.

Any layout works, such as `v1.37.2/bin/linux/amd64/kubelet`. Release archives are unpacked into the cache.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from orchestrator.errors import BadUsage
from orchestrator.kube.versions import Version
from orchestrator.local.paths import is_file
from orchestrator.maintenance.kubeadm.packages.files import cache, checksums
from orchestrator.maintenance.kubeadm.packages.files.facts import (
    BINARIES,
    ETCD_BINARIES,
    architecture_in,
    architecture_of,
    version_in,
)

_ELF_HEADER_BYTES = 20  # up to and including the architecture
ARCHIVES = (".tar.gz", ".tgz", ".tar.xz", ".tar.bz2")


@dataclass(frozen=True, slots=True)
class FoundFile:
    """A binary or an image archive, not verified yet."""

    binary_name: str  # "" for an image archive
    version: Version | None  # None if unknown
    architecture: str  # "" for an image archive without one in its path
    path: Path
    checksum_root: Path | None  # checksums are searched up to here; None if its origin was already verified

    @property
    def is_image_archive(self) -> bool:
        """Whether the file contains images, and is not a binary."""
        return not self.binary_name

    def verify(self) -> str:
        """Return the file's SHA-256, or raise if that is not the one that comes with the file."""
        try:
            return _verify(self.path, self.checksum_root) if self.checksum_root else checksums.digest(self.path)
        except OSError as err:
            raise _unreadable(self.path, err) from err


def read_directory(root: Path, *, trusted: bool = False, origin_path: str = "") -> Iterator[FoundFile]:
    """Find binaries and image archives, including those in release archives.

    `trusted` files need no checksums. Versions and architectures are parsed from the files' paths. A cache
    directory's name has neither, so for an unpacked archive, they are parsed from the archive's `origin_path`.
    """
    seen = 0
    for directory, directories, names in os.walk(root):
        directories.sort()
        seen += len(names) + 1
        if seen > cache.MAX_FILES:
            raise BadUsage(f"{root} has more than {cache.MAX_FILES} files", remedy="pass only the release's directory")
        for name in sorted(names):
            path = Path(directory, name)
            if name.endswith(ARCHIVES) and name.startswith(("kubernetes", "etcd")):
                yield from read_archive(path, root)
            elif (name in BINARIES or name.endswith(".tar")) and is_file(path):
                descriptive_path = f"{origin_path or root.resolve().name}/{path.relative_to(root)}"
                if file := _identify(path, root, descriptive_path, trusted=trusted):
                    yield file


def read_archive(path: Path, root: Path) -> Iterator[FoundFile]:
    """Verify a tar archive, and find what is in it."""
    try:
        sha256 = _verify(path, root)
    except OSError as err:
        raise _unreadable(path, err) from err
    origin_path = f"{root.resolve().name}/{path.relative_to(root)}"
    unpacked = cache.cached(sha256, fill=partial(cache.unpack, path, str(path)))
    return read_directory(unpacked, trusted=True, origin_path=origin_path)


def _identify(path: Path, root: Path, descriptive_path: str, *, trusted: bool) -> FoundFile | None:
    """Read a file's version and architecture. Return None if it is neither an image archive nor a Linux binary."""
    header = _read_header(path)
    checksum_root = None if trusted else root
    # A file's name may have an image's own version, as in `coredns-v1.12.1.tar`, so only the directories are searched.
    directories = descriptive_path.rpartition("/")[0]
    if path.name in ETCD_BINARIES:
        version = version_in(directories, path.name)
    else:
        version = _read_version_file(path, root) or _kubernetes_version_in(directories)

    if path.suffix == ".tar":
        return FoundFile("", version, architecture_in(descriptive_path), path, checksum_root)
    if architecture := architecture_of(header):
        return FoundFile(path.name, version, architecture, path, checksum_root)
    return None


def _read_header(path: Path) -> bytes:
    try:
        with path.open("rb") as file:
            return file.read(_ELF_HEADER_BYTES)
    except OSError as err:
        raise _unreadable(path, err) from err


def _kubernetes_version_in(text: str) -> Version | None:
    return version_in(text, binary="kubelet")  # all Kubernetes binaries share one version


def _read_version_file(path: Path, root: Path) -> Version | None:
    # Source: Kubernetes, `build/lib/release.sh`: the archives of a release have the file `kubernetes/version`.
    for directory in path.relative_to(root).parents:
        if content := _read(root, f"{directory}/version"):
            text = content.decode(errors="replace").replace("\0", "")  # without the NULs, UTF-16 reads as ASCII
            return _kubernetes_version_in(text)
    return None


def _verify(path: Path, root: Path) -> str:
    expected = checksums.expected_checksum(path.relative_to(root).as_posix(), partial(_read, root), str(path))
    return checksums.verify(path, expected, str(path))


def _read(root: Path, name: str) -> bytes | None:
    if not is_file(root / name):
        return None
    with (root / name).open("rb") as file:
        return file.read(checksums.MAX_BYTES)


def _unreadable(path: Path, err: OSError) -> BadUsage:
    return BadUsage(f"cannot read {path}: {err.strerror or err}", remedy="check the file's permissions")
