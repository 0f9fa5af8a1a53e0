"""The value of `--at`, for cron, systemd and Kubernetes. tests/hosts and tests/api ask the real programs."""

import re
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from orchestrator.commands.schedule.calendar_event import on_calendar
from orchestrator.commands.schedule.manifest import cron_job_schedule
from orchestrator.commands.schedule.times import parse_times, shortest_interval_s
from orchestrator.errors import BadUsage
from tests.fakes.cron_expressions import meaning, random_expressions


@pytest.mark.parametrize(
    ("at", "expressions"),
    [
        ("0 */6 * * *", "0 */6 * * *"),
        (" 17\t3 1 * * ", "17 3 1 * *"),
        ("0,30 9-17/2 * JAN-mar Mon-Fri", "0,30 9-17/2 * 1,2,3 1,2,3,4,5"),
        ("0 */6 * * 5-7", "0 */6 * * 0,5,6"),
        ("5/20 3 ? * 1/2", "5,25,45 3 * * 1,3,5"),
        ("5-5/20 3 1 * *", "5 3 1 * *"),
        ("0 3 1-31 * mon", "0 3 * * *"),
        ("0 3 1-7 * */7", "0 3 1-7 * */7"),
        ("0 0 29 2 *", "0 0 29 2 *"),
        ("0 0 30 2 1", "0 0 30 2 1"),
        ("@hourly", "0 * * * *"),
        ("Hourly", "0 * * * *"),
        ("@weekly", "0 0 * * 0"),
        ("weekly", "0 0 * * 1"),
        ("03:00,11:00,19:00", "0 3,11,19 * * *"),
        ("mon-fri 6am and 6pm", "0 6,18 * * 1,2,3,4,5"),
        ("3:00 3:30 15:00 15:30", "0,30 3,15 * * *"),
        ("daily 03:00, 15:30", "0 3 * * *; 30 15 * * *"),
        ("sat 12:00, 24:00", "0 12 * * 6; 0 0 * * 0"),
        ("0 3 * * fri-mon", "0 3 * * 0,1,5,6"),  # this and the next are not cron's, but 0.3.0 accepted them
        ("0 24 * * weekend", "0 0 * * 0,1"),
    ],
)
def test_times_become_portable_cron_expressions(at, expressions):
    assert "; ".join(map(str, parse_times(at))) == expressions


@pytest.mark.parametrize(
    ("at", "why"),
    [
        ("60 * * * *", "`60` is not a valid minute"),
        ("0 22-2 * * *", "`22-2` is not a valid hour"),
        ("*/0 * * * *", "minute"),
        ("0 3 L * *", "day of the month"),
        ("0 3 * * mon#2", "day of the week"),
        ("0 3 * foo *", "month"),
        ("0 3 1, * *", "day of the month"),
        ("0 0 30 2 *", "never"),
        ("0 0 3 * * *", "5 fields, not 6"),
        ("0 3 * *", "5 fields, not 4"),
        ("@every 1h", "invalid"),
        ("03:00, 25:00", "invalid"),
        ("", "invalid"),
    ],
)
def test_invalid_times_are_refused_with_the_reason_and_examples_that_work(at, why):
    with pytest.raises(BadUsage, match=re.escape(why)) as refused:
        parse_times(at)

    assert all(map(parse_times, re.findall("'(.*?)'", refused.value.remedy)))


def test_random_expressions_keep_their_meaning_or_are_refused():
    for typed in random_expressions(30):
        wanted = meaning(typed)
        if not wanted[2]:
            continue

        [expression] = parse_times(typed)

        assert meaning(str(expression)) == wanted, typed
        try:
            assert meaning(str(cron_job_schedule(typed)), in_kubernetes=True) == wanted, typed
        except BadUsage:
            assert expression.day.startswith("*/") or expression.weekday.startswith("*/"), typed


@pytest.mark.parametrize(
    ("at", "instead"),
    [("0 3 */2 * mon", "0 3 1-31/2 * 1"), ("0 3 1-7 * */7", "0 3 1-7 * 0-6/7"), ("03:00, 15:30", "0 3,15 * * *")],
)
def test_what_a_cron_job_cannot_express_is_refused_with_what_it_can(at, instead):
    with pytest.raises(BadUsage, match="CronJob") as refused:
        cron_job_schedule(at)

    assert f"--at '{instead}'" in refused.value.remedy
    assert str(cron_job_schedule(instead)) == instead


@pytest.mark.parametrize(
    ("at", "events"),
    [
        ("*/20 * * * *", ["*-*-* *:00,20,40:00"]),
        ("0 3 */10 jan,jul *", ["*-01,07-01,11,21,31 03:00:00"]),
        ("0 3 1 * 6-7", ["*-*-01 03:00:00", "Sat,Sun *-*-* 03:00:00"]),
        ("0 3 1-3 * */7", ["Sun *-*-01,02,03 03:00:00"]),
    ],
)
def test_expression_as_calendar_events(at, events):
    assert list(on_calendar(*parse_times(at), zone=None)) == events


@pytest.mark.parametrize(
    ("at", "minutes"), [("*/10 * * * *", 10), ("*/25 * * * *", 10), ("23:30, 01:00", 90), ("monthly", 24 * 60)]
)
def test_shortest_interval(at, minutes):
    assert shortest_interval_s(parse_times(at)) == minutes * 60


@pytest.mark.parametrize(
    ("at", "zone", "instead"),
    [
        ("daily 02:00", "Europe/Berlin", "2027-03-28T03:00:00+02:00"),
        ("sun 02:30", "America/New_York", "2027-03-14T03:30:00-04:00"),
        ("15 2,14 28 * *", "Europe/Berlin", "2027-03-28T03:15:00+02:00"),
        ("0 2 1 * *", "Europe/Berlin", None),
        ("0 */2 * * *", "Europe/Berlin", None),
        ("mon 02:00", "Europe/Berlin", None),
        ("daily 03:00", "Europe/Berlin", None),
        ("daily 02:00", "UTC", None),
    ],
)
def test_time_skipped_by_daylight_saving_is_detected(at, zone, instead):
    [expression] = parse_times(at)

    skipped = expression.next_skipped_time(datetime(2026, 12, 21, tzinfo=ZoneInfo(zone)))

    assert (skipped and skipped[1].isoformat()) == instead
