"""The README's support tables say what the tests on real nodes assert."""

import re

import pytest

from lab import support
from lab.state import IMITATIONS
from tests.lab.imitation_cases import CASES

LAB_TESTS = support.README.parent / "tests" / "lab"
EVIDENCE = [cell for cells in support.OTHER_CLUSTERS.values() for cell in cells if isinstance(cell, support.Evidence)]


def test_readme_has_the_current_tables():
    readme = support.README.read_text()

    assert support.with_tables(readme) == readme, "run `make docs`"


def test_every_row_of_the_imitations_has_a_test_and_every_test_has_a_row():
    assert list(support.OPERATIONS) == [*CASES, "rehearse"]


def test_every_exception_belongs_to_a_cell():
    cells = {(like, operation) for like in IMITATIONS for operation in support.OPERATIONS}

    assert support.REFUSALS.keys() <= cells


@pytest.mark.parametrize("evidence", EVIDENCE, ids=lambda evidence: evidence.test)
def test_test_behind_a_cell_exists_in_the_target_that_the_cell_names(evidence):
    module = (LAB_TESTS / evidence.module).read_text()
    [markers] = re.findall(r"^pytestmark = .*$", module, re.MULTILINE)

    assert f"def {evidence.test}(" in module
    assert ("lab_full" not in markers) == (evidence.module == support.IN_CI)
