"""Simulated years. A test's ID has its seed, so running that test again repeats the year."""

import pytest

from tests.fakes.matrix import WHOLE
from tests.scenario.random_journey.backup_year import backup_year_of
from tests.scenario.random_journey.test_random_journey import FIRST_SEED
from tests.scenario.random_journey.year import year_of

YEARS, EVENTS = (200, 30) if WHOLE else (1, 15)
BACKUP_YEARS = 60 if WHOLE else 1


@pytest.mark.matrix
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + YEARS), ids="seed-{}".format)
def test_stored_runs_do_no_harm_later(seed, tmp_path):
    with year_of(seed, tmp_path) as year:
        year.travel(EVENTS)


@pytest.mark.matrix
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + BACKUP_YEARS), ids="seed-{}".format)
def test_good_backups_survive_and_missing_ones_are_noticed(seed, tmp_path):
    with backup_year_of(seed, tmp_path) as year:
        year.travel(EVENTS)
