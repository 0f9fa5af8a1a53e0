"""How the restore benchmark finds the beginning and the end of its interval."""

import pytest

from lab.bench.restore_observer import STREAK, first_stop, works_from
from lab.errors import LabError
from lab.upgrades.answers import Answer, Answers
from lab.upgrades.asking import RIGHT


def answers(pattern):
    """One request a second; `+` is a success."""
    return Answers.of(Answer(at, 0.1, RIGHT if mark == "+" else "refused") for at, mark in enumerate(pattern))


def test_service_with_some_stale_endpoints_does_not_work_yet():
    assert works_from(answers("-++-+")) is None
    assert works_from(answers("-++-" + "+" * STREAK)) == 4


def test_interval_begins_when_the_first_api_server_stops():
    assert first_stop([answers("+-+++----+"), answers("++++-----+")]) == 4


def test_api_server_that_never_stopped_invalidates_the_run():
    with pytest.raises(LabError):
        first_stop([answers("+++")])
