"""`make dist`: build the wheel, the source archive, and bundles for hosts without internet access."""

from __future__ import annotations

import argparse
import hashlib
import shlex
import shutil
import sys
import tarfile
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from lab.errors import LabError
from lab.installation import CHECKOUT, build_sdist, build_wheel, supported_pythons
from lab.platforms import PLATFORMS, Platform, cpython_tag, resolve_dependencies
from lab.processes import run

if TYPE_CHECKING:
    from collections.abc import Iterable, Sequence

_RUNTIME_LOCK = CHECKOUT / "requirements/image.txt"
_INSTALLER_LOCK = CHECKOUT / "requirements/installer.txt"
_INSTALL_SCRIPT = CHECKOUT / "lab/files/install-bundle.sh"


def build_release(output: Path, platforms: Sequence[Platform]) -> list[Path]:
    """Build the files of a release in `output`, and return them. If a download fails, `output` is unchanged."""
    with tempfile.TemporaryDirectory(prefix="orchestrator-dist-") as temporary:
        scratch = Path(temporary)
        wheel, sdist = build_wheel(scratch), build_sdist(scratch)
        bundles = [_build_bundle(scratch, wheel, platform) for platform in platforms]
        output.mkdir(parents=True, exist_ok=True)
        files = [shutil.copyfile(file, output / file.name) for file in (wheel, sdist, *bundles)]
    return [*files, _write_checksums(output, files)]


def _build_bundle(scratch: Path, wheel: Path, platform: Platform) -> Path:
    """Pack the wheel with its locked dependencies for every supported Python, with pip, and with an install script."""
    package, version, *_ = wheel.name.split("-")
    bundle = scratch / f"orchestrator-{version}-{platform.name}"
    wheels = bundle / "wheels"
    wheels.mkdir(parents=True)
    _download_dependencies(wheels, platform)
    verify_locked_hashes(wheels)
    shutil.copy(wheel, wheels)
    shutil.copy(_INSTALL_SCRIPT, bundle / "install.sh")
    own_requirement = f"{package}=={version} --hash=sha256:{_sha256(wheel)}\n"
    (bundle / "requirements.txt").write_text(own_requirement + _RUNTIME_LOCK.read_text())
    settings = {
        "pythons": " ".join(supported_pythons()),
        "platform": f"{platform.operating_system} on {platform.machine}",
    }
    (bundle / "bundle.env").write_text("".join(f"{key}={shlex.quote(value)}\n" for key, value in settings.items()))
    _write_checksums(bundle, [path for path in bundle.rglob("*") if path.is_file()])

    archive = scratch / f"{bundle.name}.tar.gz"
    with tarfile.open(archive, "w:gz", compresslevel=1) as tar:  # wheels are already compressed
        tar.add(bundle, bundle.name, filter=_normalize_member)
    return archive


def _download_dependencies(directory: Path, platform: Platform) -> None:
    dependencies = resolve_dependencies(_RUNTIME_LOCK, _INSTALLER_LOCK)
    downloaded: set[str] = set()
    for python in supported_pythons():
        target = f"Python {python} on {platform.name}"
        urls = set()
        for dependency, url in platform.select_wheels(dependencies, python).items():
            if url is None:
                raise LabError(
                    f"{dependency.name} {dependency.version} has no wheel for {target}",
                    remedy="check that your package index has all files of that release",
                )
            urls.add(url)
        print(f"downloading the wheels for {target}", file=sys.stderr)
        _download_wheels(urls - downloaded, directory, platform, python)
        downloaded |= urls


def _download_wheels(urls: Iterable[str], directory: Path, platform: Platform, python: str) -> None:
    """Download with pip, which knows the index's proxy, CA and credentials. It rejects wheels for another target."""
    pip = [sys.executable, "-m", "pip", "download", "--quiet", "--no-input", "--disable-pip-version-check", "--no-deps"]
    target = [f"--python-version={python}", "--implementation=cp", f"--abi={cpython_tag(python)}"]
    # Source: pypa/pip#10760: a manylinux tag does not imply the older ones.
    target += [f"--platform={tag}" for tag in platform.wheel_platforms]
    with tempfile.NamedTemporaryFile("w", suffix=".txt") as requirements:
        print(*sorted(urls), sep="\n", file=requirements, flush=True)
        run([*pip, *target, f"--dest={directory}", f"--requirement={requirements.name}"])


def verify_locked_hashes(directory: Path) -> None:
    """Raise LabError unless the lock files contain the hash of every file in `directory`."""
    locked = _RUNTIME_LOCK.read_text() + _INSTALLER_LOCK.read_text()
    for wheel in directory.iterdir():
        if f"--hash=sha256:{_sha256(wheel)}" not in locked:
            raise LabError(
                f"the hash of {wheel.name} is not in the lock files",
                remedy="check your package index; if the wheel was published after the lock, run `make lock`",
            )


def _normalize_member(member: tarfile.TarInfo) -> tarfile.TarInfo:
    """Drop the builder's user and umask, which tar restores if root extracts the archive."""
    member.uid = member.gid = 0
    member.uname = member.gname = ""
    member.mode = 0o755 if member.isdir() or member.name.endswith(".sh") else 0o644
    return member


def _write_checksums(directory: Path, files: Iterable[Path]) -> Path:
    checksums = directory / "SHA256SUMS"
    checksums.write_text("".join(f"{_sha256(file)}  {file.relative_to(directory)}\n" for file in sorted(files)))
    return checksums


def _sha256(file: Path) -> str:
    return hashlib.sha256(file.read_bytes()).hexdigest()


def main() -> int:
    """Build into `dist`, print the files, and return the exit code."""
    parser = argparse.ArgumentParser(prog="python -m lab.dist", description=__doc__)
    parser.add_argument("platforms", nargs="+", choices=PLATFORMS, metavar="PLATFORM", help="one of %(choices)s")
    names = sorted(set(parser.parse_args().platforms))
    try:
        files = build_release(CHECKOUT / "dist", [PLATFORMS[name] for name in names])
    except LabError as error:
        print(f"error: {error}\nhint: {error.remedy}", file=sys.stderr)
        return 1
    for file in files:
        print(file.relative_to(CHECKOUT))
    return 0


if __name__ == "__main__":
    sys.exit(main())
