"""No command lacks an install test, and every platform in docs/install.md installs without a compiler."""

import re
import sys
import tomllib
from itertools import product
from urllib.parse import unquote

import pytest
from packaging import tags
from packaging.markers import Marker
from packaging.utils import parse_wheel_filename

from lab.installation import CHECKOUT, PYPROJECT, supported_pythons, uv
from orchestrator.features import features
from tests.install.cases import CASES

GUIDE = (CHECKOUT / "docs" / "install.md").read_text()
PYTHONS = supported_pythons()
#: Operating system and architecture as the guide lists them -> `sys.platform` and `platform.machine()`.
PLATFORMS = {
    ("Linux with glibc 2.28 or later", "amd64"): ("linux", "x86_64"),
    ("Linux with glibc 2.28 or later", "arm64"): ("linux", "aarch64"),
    ("macOS 13 or later", "amd64"): ("darwin", "x86_64"),
    ("macOS 13 or later", "arm64"): ("darwin", "arm64"),
}


def test_every_command_has_a_case():
    declared = {command.name for feature in features() for command in feature.commands if command.function}

    assert {case.command for case in CASES} == declared


def test_every_shipped_playbook_has_a_case():
    shipped = {path.stem for path in (CHECKOUT / "playbooks").glob("*.yaml")}

    assert {case.arguments.split()[0] for case in CASES if case.command == "play"} == shipped


def test_guide_lists_the_tested_platforms_and_python_versions():
    rows = re.findall(r"^\| (.+) \| (a\w\w64(?:, a\w\w64)*) \|", GUIDE, re.MULTILINE)

    assert {(system, each) for system, architectures in rows for each in architectures.split(", ")} == set(PLATFORMS)
    assert f"Python {PYTHONS[0]} to {PYTHONS[-1]}" in GUIDE
    assert tomllib.loads(PYPROJECT.read_text())["project"]["requires-python"] == f">={PYTHONS[0]}"


@pytest.mark.parametrize("source", ["pyproject.toml", "requirements/dev.txt"])  # the other lock files are subsets
@pytest.mark.lab_full
def test_every_dependency_has_a_wheel_for_every_platform(source):
    """`pip download --only-binary --platform` would not show this.

    It evaluates markers for this machine, and it falls back to older releases where `pip install` would compile.
    """
    options = ["--universal", "--format", "pylock.toml", "--python", sys.executable, "--python-version", PYTHONS[0]]
    packages = tomllib.loads(uv("pip", "compile", str(CHECKOUT / source), *options))["packages"]

    missing = [
        f"{package['name']} {package['version']} for Python {python} on {system} {machine}"
        for (system, machine), python in product(PLATFORMS.values(), PYTHONS)
        for package in without_wheel(packages, system, machine, python)
    ]

    assert "cryptography" in {package["name"] for package in packages}
    assert missing == []


def without_wheel(packages, system, machine, python):
    """Yield the packages of a pylock.toml that a machine needs and would have to build from source."""
    accepted = accepted_tags(system, machine, python)
    environment = {
        "sys_platform": system,
        "platform_system": system.capitalize(),
        "platform_machine": machine,
        "python_version": python,
        "python_full_version": f"{python}.0",
    }
    for package in packages:
        if "marker" in package and not Marker(package["marker"]).evaluate(environment):
            continue
        names = (unquote(wheel["url"].rpartition("/")[2]) for wheel in package.get("wheels", ()))
        if not any(parse_wheel_filename(name)[3] & accepted for name in names):
            yield package


def accepted_tags(system, machine, python):
    """Source: Python Packaging User Guide, "Platform compatibility tags"."""
    if system == "darwin":
        platforms = list(tags.mac_platforms((13, 0), machine))
    else:
        platforms = [f"manylinux_2_{minor}_{machine}" for minor in range(5, 29)] + [f"manylinux2014_{machine}"]
    version = tuple(map(int, python.split(".")))
    interpreter = f"cp{python.replace('.', '')}"
    return {
        *tags.cpython_tags(version, [interpreter], platforms),
        *tags.compatible_tags(version, interpreter, platforms),
    }
