"""No command lacks an install test, and every platform in docs/install.md installs without a compiler."""

import re
import tomllib
from itertools import product

import pytest

from lab.installation import CHECKOUT, PYPROJECT, supported_pythons
from lab.platforms import PLATFORMS, resolve_dependencies
from orchestrator.features import features
from tests.install.cases import CASES

GUIDE = (CHECKOUT / "docs" / "install.md").read_text()
PYTHONS = supported_pythons()


def test_every_command_has_a_case():
    declared = {command.name for feature in features() for command in feature.commands if command.function}

    assert {case.command for case in CASES} == declared


def test_every_shipped_playbook_has_a_case():
    shipped = {path.stem for path in (CHECKOUT / "playbooks").glob("*.yaml")}

    assert {case.arguments.split()[0] for case in CASES if case.command == "play"} == shipped


def test_guide_lists_the_tested_platforms_and_python_versions():
    rows = re.findall(r"^\| (.+) \| (a\w\w64(?:, a\w\w64)*) \|", GUIDE, re.MULTILINE)
    tested = {(platform.operating_system, platform.architecture) for platform in PLATFORMS.values()}

    assert {(system, each) for system, architectures in rows for each in architectures.split(", ")} == tested
    assert f"You need Python {' or '.join(PYTHONS)}." in GUIDE
    assert tomllib.loads(PYPROJECT.read_text())["project"]["requires-python"] == f">={PYTHONS[0]}"


@pytest.mark.parametrize("source", ["pyproject.toml", "requirements/dev.txt"])  # the other lock files are subsets
@pytest.mark.lab_full
def test_every_dependency_has_a_wheel_for_every_platform(source):
    """`pip download --only-binary --platform` would not show this.

    It evaluates markers for this machine, and it falls back to older releases where `pip install` would compile.
    """
    dependencies = resolve_dependencies(CHECKOUT / source)

    missing = [
        f"{dependency.name} {dependency.version} for Python {python} on {platform.name}"
        for platform, python in product(PLATFORMS.values(), PYTHONS)
        for dependency, url in platform.select_wheels(dependencies, python).items()
        if url is None
    ]

    assert "cryptography" in {dependency.name for dependency in dependencies}
    assert missing == []
