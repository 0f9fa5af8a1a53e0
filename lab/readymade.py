"""Install prebuilt binaries from conda-forge into a directory, without conda, a compiler or root."""

from __future__ import annotations

import asyncio
import platform
import shutil
from typing import TYPE_CHECKING

import rattler
from rattler import exceptions

from lab import cache, versions
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Coroutine, Sequence
    from pathlib import Path

CHANNEL = "conda-forge"
#: py-rattler's download and extraction errors, which have no common base class.
_FAILURES = (
    exceptions.GatewayError,
    exceptions.FetchRepoDataError,
    exceptions.InstallerError,
    exceptions.IoError,
    exceptions.SolverError,
)


def programs(name: str, *packages: str) -> Path:
    """Return a directory with the binaries of some packages.

    Args:
        name: A short name for the set of packages.
        packages: conda-forge packages with versions, such as `kubernetes-server ==1.34.3`.
    """

    def build(out: Path) -> None:
        prefix = out / "prefix"
        _install(packages, prefix)
        for program in (prefix / "bin").iterdir():
            program.rename(out / program.name)
        shutil.rmtree(prefix)

    return cache.artifact(name, _inputs(packages), build)


def environment(name: str, *packages: str) -> Path:
    """Return a prefix with some packages and their dependencies, such as `python 3.11.*`. Binaries are in its `bin`."""
    inputs = _inputs(packages)
    final = cache.location(name, inputs)
    return cache.artifact(name, inputs, lambda out: _run(packages, out, _fetch_with_dependencies(packages, out, final)))


def go() -> Path:
    """Return Go's own command, with the rest of Go around it."""
    packages = (f"go {versions.GO}",)
    return cache.artifact("go", _inputs(packages), lambda out: _install(packages, out)) / "go/bin/go"


def _inputs(packages: Sequence[str]) -> list[str]:
    return [CHANNEL, platform.system(), platform.machine(), *packages]


def _install(packages: Sequence[str], prefix: Path) -> None:
    """Install packages without their dependencies: Go binaries need no libraries."""
    _run(packages, prefix, _fetch(packages, prefix))


def _run(packages: Sequence[str], prefix: Path, installation: Coroutine[None, None, None]) -> None:
    """Run an installation of packages into a prefix.

    Raises:
        LabError: The network or the channel does not provide them.
    """
    try:
        asyncio.run(installation)
    except _FAILURES as error:
        cause = str(error).strip().splitlines()
        raise LabError(
            f"{', '.join(packages)} cannot be fetched from {CHANNEL}: {cause[0]} ({cause[-1]})",
            remedy=f"check the space in {prefix.parents[1]}, the network, and HTTPS_PROXY if there is a proxy",
        ) from error


def _gateway() -> rattler.Gateway:
    """Return a reader of the channel's index that keeps its copy in the lab's cache."""
    return rattler.Gateway(cache_dir=cache.root() / "conda-index")


async def _fetch(packages: Sequence[str], prefix: Path) -> None:
    """Install the oldest version that each package may have, in its newest build. The channel's index has checksums."""
    here = rattler.Subdir.current()
    specs = [rattler.MatchSpec(package) for package in packages]
    found = await _gateway().query([rattler.Channel(CHANNEL)], [here], specs, recursive=False)
    records = [record for some in found for record in some]
    chosen = []
    for package, spec in zip(packages, specs, strict=True):
        matching = [record for record in records if spec.matches(record)]
        if not matching:
            raise LabError(f"{CHANNEL} has no {package} for {here}", remedy="use Linux on amd64, or install Docker")
        chosen.append(min(matching, key=lambda record: (record.version, -record.build_number)))
    await rattler.install(chosen, target_prefix=prefix, cache_dir=prefix.parent / "packages", show_progress=False)
    shutil.rmtree(prefix.parent / "packages", ignore_errors=True)


async def _fetch_with_dependencies(packages: Sequence[str], prefix: Path, final: Path) -> None:
    """Install into `prefix`, which is renamed to `final` afterwards: packages have their location built in."""
    system = rattler.VirtualPackage.detect()
    records = await rattler.solve([CHANNEL], packages, gateway=_gateway(), virtual_packages=system)
    downloads = prefix / "downloads"
    await rattler.install(
        records, target_prefix=prefix, alternative_target_prefix=final, cache_dir=downloads, show_progress=False
    )
    shutil.rmtree(downloads, ignore_errors=True)
