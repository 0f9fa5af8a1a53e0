"""Random operations, each with a fault. A test's ID has its seed, so running that test again repeats the journey."""

import os

import pytest

from tests.fakes.matrix import WHOLE
from tests.scenario.random_journey.journey import journey_of

FIRST_SEED = int(os.environ.get("FIRST_SEED", "0"))
JOURNEYS, FAULTS = (500, 10) if WHOLE else (2, 4)


@pytest.mark.matrix
@pytest.mark.parametrize("seed", range(FIRST_SEED, FIRST_SEED + JOURNEYS), ids="seed-{}".format)
def test_cluster_recovers_from_every_fault(seed, tmp_path):
    with journey_of(seed, tmp_path) as journey:
        journey.travel(FAULTS)
