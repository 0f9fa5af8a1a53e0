"""Give a running node the programs that set today's Ubuntu apart, from Debian's packages."""

from __future__ import annotations

import shutil
import subprocess
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cache, debianprograms, images, ssh, systempackages, versions
from lab.processes import run

if TYPE_CHECKING:
    from lab.state import Cluster

#: On the node.
_DIRECTORY = Path("/opt/ubuntu")
#: With the libraries that Debian 12 has only in older versions.
_RUST_PACKAGES = ("sudo-rs", "rust-coreutils", "libc6", "libsystemd0")
_RUST_BINARIES = ("usr/lib/cargo/bin/sudo", "usr/bin/coreutils")
_UPDATERS = ("needrestart", "unattended-upgrades")


def install(cluster: Cluster, node: str) -> None:
    """Install sudo-rs, Rust coreutils, needrestart and unattended-upgrades. The node must have sudo's configuration."""
    files = cache.artifact("like-ubuntu", [versions.NEWER_SUITE, Path(__file__)], _build)
    with (files / "files.tar").open("rb") as archive:
        unpack = f"mkdir -p {_DIRECTORY} && tar -x -C {_DIRECTORY}"
        subprocess.run(ssh.command(cluster, node, (unpack,)), stdin=archive, check=True)
    run(
        ssh.command(cluster, node, ("sh", "-eus", str(_DIRECTORY))), stdin=(images.FILES / "like-ubuntu.sh").read_text()
    )


def _build(out: Path) -> None:
    tree = out / "tree"
    (tree / "packages").mkdir(parents=True)
    systempackages.download_for_nodes(tree / "packages", *_UPDATERS)

    systempackages.download(out, *_RUST_PACKAGES, suite=versions.NEWER_SUITE)
    for package in sorted(out.glob("*.deb")):
        run(["dpkg-deb", "--extract", str(package), str(tree)])
        package.unlink()
    patchelf = str(debianprograms.unpacked(("patchelf",)) / "usr/bin/patchelf")
    libraries = _DIRECTORY / debianprograms.LIBRARIES
    for binary in _RUST_BINARIES:
        run([patchelf, "--set-interpreter", str(libraries / "ld-linux-x86-64.so.2"), str(tree / binary)])
        run([patchelf, "--force-rpath", "--set-rpath", str(libraries), str(tree / binary)])

    run(["tar", "-c", "-f", str(out / "files.tar"), "-C", str(tree), "."])
    shutil.rmtree(tree)
