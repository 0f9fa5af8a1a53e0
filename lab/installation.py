"""Install this checkout the way users do: as a wheel, in a fresh virtual environment, without the lock files."""

from __future__ import annotations

import ast
import functools
import os
import shutil
import sys
import tomllib
from pathlib import Path

lazy from uv import find_uv_bin  # the demos import this module, but do not install uv

from lab import cache, readymade
from lab.processes import run

CHECKOUT = Path(__file__).parents[1]
PYPROJECT = CHECKOUT / "pyproject.toml"
#: The commits of the releases, oldest first.
RELEASES = ("43f5680", "8174201", "0dfe122", "0e18af3e", "09b037b6")
#: The newest and the oldest. Their runs are also resumed on real nodes.
RELEASES_ON_NODES = (RELEASES[-1], RELEASES[0])
#: All of them support this version, and their locked dependencies have wheels for it.
PYTHON_OF_RELEASES = "3.11"
_PYTHON_CLASSIFIER = "Programming Language :: Python :: "
#: pip's settings, and the variables that set the same for uv, which does not read pip's configuration.
_UV_VARIABLES = {"index-url": "UV_DEFAULT_INDEX", "extra-index-url": "UV_INDEX", "cert": "SSL_CERT_FILE"}
#: Source: pip, "Configuration", precedence: later sections override earlier ones.
_PIP_SECTIONS = ("global", "install", ":env:")


def supported_pythons() -> list[str]:
    """Return the supported Python versions, such as `3.15`, oldest first."""
    classifiers: list[str] = tomllib.loads(PYPROJECT.read_text())["project"]["classifiers"]
    return [line.removeprefix(_PYTHON_CLASSIFIER) for line in classifiers if line.startswith(_PYTHON_CLASSIFIER)]


def find_python(version: str) -> Path:
    """Return an interpreter of a minor version: the running one if it matches, otherwise one from conda-forge."""
    if version == f"{sys.version_info.major}.{sys.version_info.minor}":
        return Path(sys.executable)
    return prebuilt_python(version) / "bin" / "python"


def prebuilt_python(version: str) -> Path:
    """Return a prefix with a minor version of Python and all libraries that it needs, except glibc."""
    return readymade.environment(f"python-{version}", f"python {version}.*")


def install_newest(directory: Path, python: Path = Path(sys.executable)) -> Path:
    """Install into `directory` with plain pip, which picks the newest dependencies. Return the `bin` directory."""
    run([str(python), "-m", "venv", str(directory)])
    binaries = directory / "bin"
    # Compiling takes most of pip's time, and most modules of the dependencies are never imported.
    run([str(binaries / "pip"), "install", "--quiet", "--no-input", "--no-compile", str(build_wheel(directory))])
    return binaries


def install_oldest(directory: Path, python: Path = Path(sys.executable)) -> Path:
    """Install into `directory` with each direct dependency at its lower bound. Return the `bin` directory."""
    uv("venv", "--python", str(python), str(directory))
    binaries = directory / "bin"
    # For uv, the dependencies of a wheel are not direct ones, so pyproject.toml is passed as well.
    requirements = ["--requirements", str(PYPROJECT), str(build_wheel(directory))]
    uv("pip", "install", "--python", str(binaries / "python"), "--resolution", "lowest-direct", *requirements)
    return binaries


def release_program(commit: str) -> Path:
    """Install a release from the git history, with the dependencies that it had locked. Return its command."""
    python = str(find_python(PYTHON_OF_RELEASES))

    def install(directory: Path) -> None:
        source, archive = directory / "source", directory / "source.tar"
        run(["git", "archive", "--output", str(archive), commit], cwd=CHECKOUT)
        source.mkdir()
        run(["tar", "--extract", "--file", str(archive), "--directory", str(source)])
        uv("venv", "--relocatable", "--python", python, str(directory / "venv"))
        locked = ["--constraints", str(source / "requirements/dev.txt")]
        uv("pip", "install", "--python", str(directory / "venv/bin/python"), *locked, str(source))
        archive.unlink()
        shutil.rmtree(source)

    return cache.artifact(f"release-{commit}", [commit, python], install) / "venv/bin/orchestrator"


def uv(*arguments: str) -> str:
    """Run uv with the package index and the CA certificates that pip is configured to use. Return its output."""
    environment = {"UV_CACHE_DIR": str(cache.root() / "uv"), **_pip_settings(), **os.environ}
    # Otherwise uv downloads an interpreter whenever it resolves for a Python version that is not installed.
    environment["UV_PYTHON_DOWNLOADS"] = "never"
    return run([find_uv_bin(), *arguments], env=environment)


@functools.cache
def _pip_settings() -> dict[str, str]:
    """Return pip's settings as environment variables for uv. A URL may contain a password, so it stays out of argv."""
    lines = run([sys.executable, "-m", "pip", "config", "list"]).splitlines()
    configured = dict(line.split("=", 1) for line in lines)
    variables = {}
    for section in _PIP_SECTIONS:
        for setting, variable in _UV_VARIABLES.items():
            if quoted := configured.get(f"{section}.{setting}"):
                variables[variable] = ast.literal_eval(quoted).replace("\n", " ").strip()
    return variables


def build_wheel(directory: Path, source: Path = CHECKOUT) -> Path:
    """Build a wheel of this checkout, or of an extracted source archive, below `directory`."""
    return _build("wheel", source, directory / "dist")


def build_sdist(directory: Path) -> Path:
    """Build a source archive of this checkout below `directory`."""
    return _build("sdist", CHECKOUT, directory / "sdist")


def _build(target: str, source: Path, output: Path) -> Path:
    hatchling = [sys.executable, "-m", "hatchling", "build", "--clean"]
    run([*hatchling, "--target", target, "--directory", str(output)], cwd=source)
    [built] = output.iterdir()
    return built
