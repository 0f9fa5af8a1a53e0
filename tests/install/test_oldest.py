"""The oldest supported Python with every direct dependency at its lower bound."""

import tomllib
from importlib.metadata import distributions

import pytest
from packaging.requirements import Requirement
from packaging.utils import canonicalize_name
from packaging.version import Version

from lab.installation import PYPROJECT, find_python, install_oldest, supported_pythons
from tests.install.harness import Installation
from tests.install.suite import InstalledProgram

pytestmark = pytest.mark.lab_full


@pytest.fixture(scope="module")
def installed(tmp_path_factory):
    python = find_python(supported_pythons()[0])
    with Installation(install_oldest(tmp_path_factory.mktemp("oldest"), python)) as installation:
        yield installation


class TestOldest(InstalledProgram):
    def test_installed_versions_are_the_lower_bounds(self, installed):
        """A bound below what another package requires, or below the first release, would never be tested."""
        requirements = map(Requirement, tomllib.loads(PYPROJECT.read_text())["project"]["dependencies"])
        bounds = {
            canonicalize_name(requirement.name): Version(specifier.version)
            for requirement in requirements
            if not requirement.marker or requirement.marker.evaluate()
            for specifier in requirement.specifier
            if specifier.operator == ">="
        }
        [site_packages] = installed.binaries.parent.glob("lib/python*/site-packages")

        versions = {canonicalize_name(d.name): Version(d.version) for d in distributions(path=[str(site_packages)])}

        assert {name: versions[name] for name in bounds} == bounds
