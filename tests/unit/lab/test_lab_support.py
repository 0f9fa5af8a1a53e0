"""The support tables only say "passed" where a recorded result does."""

from datetime import UTC, datetime

import pytest

from lab import support
from lab.errors import LabError
from lab.installation import CHECKOUT
from lab.state import IMITATIONS
from lab.suites.catalog import SUITES, qualification
from lab.suites.results import Result
from tests.lab.imitation_cases import CASES


def test_pages_have_the_current_tables():
    for page, text in support.render(CHECKOUT).items():
        assert (CHECKOUT / page).read_text() == text, "run `make docs`"


def test_every_row_of_the_imitations_has_a_test_and_every_test_has_a_row():
    assert list(support.OPERATIONS) == [*CASES, "rehearse"]


def test_every_exception_belongs_to_a_cell():
    cells = {(like, operation) for like in IMITATIONS for operation in support.OPERATIONS}

    assert support.REFUSALS.keys() <= cells


def test_claims_refer_to_existing_suites():
    cells = [*(cell for row in support.CLAIMS.values() for cell in row), *support.OTHER_CLAIMS.values()]

    assert {name for cell in cells for name in support.suites_of(cell)} <= {suite.name for suite in SUITES}


@pytest.mark.parametrize(
    ("cell", "expected"),
    [
        ("good", "passed"),
        ("new", "not run"),
        ("good new", "not run"),
        ("good bad", "failed"),
        ("new bad", "failed"),
        (support.NO_TEST, "no test"),
        (support.UNSUPPORTED, "not supported"),
    ],
)
def test_cell_shows_the_worst_result_of_its_suites(cell, expected):
    run = {"commit": "b" * 12, "finished": datetime(2026, 12, 1, tzinfo=UTC), "duration_s": 1, "tests": 1}
    recorded = {"good": Result(outcome="passed", **run), "bad": Result(outcome="failed", last_passed="a" * 12, **run)}

    assert support.outcome(cell, recorded) == expected


def test_readme_names_a_commit_only_if_every_suite_of_the_qualification_ran_on_it():
    def on(commit):
        return Result(
            outcome="passed", commit=commit, finished=datetime(2026, 12, 1, tzinfo=UTC), duration_s=1, tests=1
        )

    first, *others = (suite.name for suite in qualification())
    incomplete = dict.fromkeys(others, on("b" * 12))

    assert "bbbbbbbb" in support.qualification({**incomplete, first: on("b" * 12)})
    assert "bbbbbbbb" not in support.qualification({**incomplete, first: on("a" * 12)})
    assert "bbbbbbbb" not in support.qualification(incomplete)


def test_page_without_markers_is_refused(tmp_path):
    (tmp_path / support.README).write_text("# Title\n")

    with pytest.raises(LabError, match="no place for its tables"):
        support.write(tmp_path)
