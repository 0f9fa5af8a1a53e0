"""The etcd binaries, laid out like etcd's release downloads."""

from __future__ import annotations

import hashlib
import tarfile
from typing import TYPE_CHECKING

from lab import aptsite, cache, gobuild, versions
from lab.scratch.host import ETCD_PROGRAMS

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

_SITE = "etcd"
#: For nodes: in the place of https://github.com/etcd-io/etcd/releases/download.
URL = aptsite.address(_SITE).rstrip("/")


def release(version: str) -> Path:
    """Return a directory with `etcd-vVERSION-linux-amd64.tar.gz` and `SHA256SUMS`, for a version of etcd.

    Source: etcd 3.6, scripts/build-binary.sh and scripts/release.sh: the archive has one directory of its own name.
    """
    programs, name = gobuild.etcd(version), f"etcd-v{version}-linux-amd64"

    def build(out: Path) -> None:
        archive = out / f"{name}.tar.gz"
        with tarfile.open(archive, "w:gz", compresslevel=1) as tar:
            for program in ETCD_PROGRAMS:
                tar.add(programs / program, f"{name}/{program}")
        (out / "SHA256SUMS").write_text(f"{hashlib.sha256(archive.read_bytes()).hexdigest()}  {archive.name}\n")

    return cache.artifact(f"etcd-release-{version}", [programs.name], build)


def serve(offered: Iterable[str]) -> None:
    """Offer the etcd of these versions of Kubernetes at `URL`, as `vVERSION/FILE`."""
    for version in {versions.KUBERNETES[each].etcd for each in offered}:
        aptsite.offer(f"{_SITE}/v{version}", release(version))
