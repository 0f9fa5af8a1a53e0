"""The platforms that docs/install.md lists, and the dependencies and wheels that apply to each."""

from __future__ import annotations

import sys
import tomllib
from dataclasses import dataclass
from typing import TYPE_CHECKING
from urllib.parse import unquote

from packaging import tags
from packaging.markers import Marker
from packaging.utils import parse_wheel_filename

from lab.installation import supported_pythons, uv

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

_OLDEST_GLIBC_MINOR = 28
_OLDEST_MACOS = 13


@dataclass(frozen=True, slots=True)
class Dependency:
    """One version of a package, with its wheels for all platforms."""

    name: str
    version: str
    marker: str  # empty if every platform needs it
    wheel_urls: tuple[str, ...]


@dataclass(frozen=True, slots=True)
class Platform:
    """An operating system, at its oldest supported version, on one architecture."""

    system: str  # `sys.platform`
    architecture: str  # as Kubernetes calls it
    machine: str  # `platform.machine()`

    @property
    def name(self) -> str:
        """The name for `make dist PLATFORM=…`, such as `linux-amd64`."""
        return f"{self.system}-{self.architecture}"

    @property
    def operating_system(self) -> str:
        """The supported versions, in words."""
        if self.system == "darwin":
            return f"macOS {_OLDEST_MACOS} or later"
        return f"Linux with glibc 2.{_OLDEST_GLIBC_MINOR} or later"

    @property
    def wheel_platforms(self) -> list[str]:
        """The platform tags of the wheels that run here, best first.

        Source: Python Packaging User Guide, "Platform compatibility tags".
        """
        if self.system == "darwin":
            return list(tags.mac_platforms((_OLDEST_MACOS, 0), self.machine))
        by_glibc = [f"manylinux_2_{minor}_{self.machine}" for minor in range(_OLDEST_GLIBC_MINOR, 4, -1)]
        return [*by_glibc, f"manylinux2014_{self.machine}"]

    def select_wheels(self, dependencies: Iterable[Dependency], python: str) -> dict[Dependency, str | None]:
        """Map each dependency that a minor version of CPython needs here to the URL of its best wheel, if any.

        Source: pypa/pip#11664: `pip download --platform` cannot do this, because it evaluates markers for this machine.
        """
        version = tuple(map(int, python.split(".")))
        interpreter = cpython_tag(python)
        accepted = [
            *tags.cpython_tags(version, [interpreter], self.wheel_platforms),
            *tags.compatible_tags(version, interpreter, self.wheel_platforms),
        ]
        return {each: _best_wheel(each, accepted) for each in dependencies if self._matches(each.marker, python)}

    def _matches(self, marker: str, python: str) -> bool:
        environment = {
            "sys_platform": self.system,
            "platform_system": self.system.capitalize(),
            "platform_machine": self.machine,
            "python_version": python,
            "python_full_version": f"{python}.0",
        }
        return not marker or Marker(marker).evaluate(environment)


PLATFORMS = {
    platform.name: platform
    for platform in (
        Platform("linux", "amd64", "x86_64"),
        Platform("linux", "arm64", "aarch64"),
        Platform("darwin", "amd64", "x86_64"),
        Platform("darwin", "arm64", "arm64"),
    )
}


def resolve_dependencies(*sources: Path) -> list[Dependency]:
    """Look up what lock files or a pyproject.toml require on any platform, in the package index."""
    options = ["--universal", "--format=pylock.toml", f"--python={sys.executable}"]
    pylock = uv("pip", "compile", *map(str, sources), *options, f"--python-version={supported_pythons()[0]}")
    return [
        Dependency(
            name=package["name"],
            version=package["version"],
            marker=package.get("marker", ""),
            wheel_urls=tuple(wheel["url"] for wheel in package.get("wheels", ())),
        )
        for package in tomllib.loads(pylock)["packages"]
    ]


def _best_wheel(dependency: Dependency, accepted: Iterable[tags.Tag]) -> str | None:
    urls = {}
    for url in dependency.wheel_urls:
        *_, wheel_tags = parse_wheel_filename(unquote(url.rpartition("/")[2]))
        urls.update(dict.fromkeys(wheel_tags, url))
    return next((urls[tag] for tag in accepted if tag in urls), None)


def cpython_tag(python: str) -> str:
    """Return the interpreter and ABI tag of a minor version: `cp315` for `3.15`."""
    return f"cp{python.replace('.', '')}"
