"""Maintenance windows: no node is started outside, and a run continues in the next one."""

from datetime import UTC, datetime, timedelta

import pytest

from orchestrator.engine.window import DAYS


def hours(days):
    """A window of a whole day, so many days from now."""
    return f"{DAYS[(datetime.now(UTC) + timedelta(days)).weekday()]} 00:00-24:00 UTC"


OPEN = "daily 00:00-24:00 UTC"


def test_outside_of_its_window_a_run_pauses_and_changes_nothing(desk):
    paused = desk.run("drain", "n1", "n2", "--yes", "--window", hours(3))
    again = desk.run("resume", "last")

    assert (paused.code, again.code) == (4, 4)
    assert hours(3) in paused.err
    assert "orchestrator resume drain-" in paused.err
    assert desk.cordoned() == []


def test_within_its_window_it_continues(desk):
    done = desk.run("drain", "n1", "--yes", "--window", OPEN)

    assert done.code == 0, done.err
    assert desk.cordoned() == ["n1"]


@pytest.mark.lab_full
@pytest.mark.parametrize(("window", "code", "cordoned"), [(3, 4, []), (0, 0, ["n1"])])
def test_a_playbook_has_a_window_of_its_own(desk, window, code, cordoned):
    text = hours(window) if window else OPEN
    (desk.path / "night.yaml").write_text(f"window: {text}\nsteps:\n  - cordon: n1\n")

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == code, done.err
    assert desk.cordoned() == cordoned


def test_a_window_that_is_not_understood_changes_nothing(desk):
    done = desk.run("drain", "n1", "--yes", "--window", "sun 2-3 Mars")

    assert done.code == 2
    assert "`Mars`" in done.err
    assert desk.cordoned() == []
