"""Maintenance windows, as people write them."""

import time
from datetime import datetime
from zoneinfo import ZoneInfo

import pytest

from orchestrator.engine.window import check, parse
from orchestrator.errors import BadUsage

BERLIN = ZoneInfo("Europe/Berlin")


def at(text, zone=BERLIN):
    return datetime.fromisoformat(text).replace(tzinfo=zone).timestamp()


@pytest.mark.parametrize(
    "text",
    [
        "sat,sun 22:00-04:00 Europe/Berlin",
        "Sat, Sun 22:00 - 04:00 europe/berlin",
        "Saturday and Sunday 22:00\u201304:00 Europe/Berlin",
        "sat-sun 10pm-4am Europe/Berlin",
        "weekend 22-4 Europe/Berlin",
        "sa,su 22:00-04:00 Europe/Berlin",
        "sat sun 22.00-04.00 (Europe/Berlin)",
        "SAT/SUN 22h-4h EUROPE/BERLIN",
    ],
)
def test_equivalent_spellings_give_the_same_window(text):
    assert str(parse(text)) == "sat,sun 22:00-04:00 Europe/Berlin"


@pytest.mark.parametrize(
    ("now", "closes"),
    [
        ("2026-12-19T21:59", None),
        ("2026-12-19T22:00", "2026-12-20T04:00"),  # Saturday
        ("2026-12-20T03:59", "2026-12-20T04:00"),
        ("2026-12-20T04:00", None),
        ("2026-12-21T01:00", "2026-12-21T04:00"),  # the night after Sunday
        ("2026-12-21T23:00", None),
    ],
)
def test_a_night_belongs_to_the_day_on_which_it_begins(now, closes):
    assert parse("sat,sun 22:00-04:00 Europe/Berlin").closes_at(at(now)) == (closes and at(closes))


def test_consecutive_whole_days_are_one_window():
    weekend = parse("sat,sun 00:00-24:00 Europe/Berlin")
    always = parse("daily 00:00-24:00 Europe/Berlin")

    assert weekend.closes_at(at("2026-12-19T23:50")) == at("2026-12-21T00:00")
    assert always.refusal("n1", at("2026-12-19T23:50"), needed_s=1200) == ""


def test_it_opens_again():
    window = parse("mon 08:00-09:00 Europe/Berlin")

    assert window.opens_at(at("2026-12-21T08:30")) == at("2026-12-28T08:00")


@pytest.mark.parametrize(("night", "hours"), [("2027-03-27", 5), ("2027-10-30", 7), ("2027-11-06", 6)])
def test_a_night_in_which_the_clocks_change_ends_by_the_clock(night, hours):
    start = at(f"{night}T22:00")

    assert parse("daily 22:00-04:00 Europe/Berlin").closes_at(start) == start + hours * 3600


@pytest.mark.parametrize(
    ("variable", "opens"),
    [("America/New_York", "22:00:00-05:00"), (":Asia/Tokyo", "22:00:00+09:00"), ("XYZ-3", "22:00:00+03:00")],
)
def test_without_a_zone_the_variable_tz_counts_as_everywhere(monkeypatch, variable, opens):
    with monkeypatch.context() as changed:
        changed.setenv("TZ", variable)
        time.tzset()
        window = parse("22:00-04:00")
        found = window.to_datetime(window.opens_at(at("2026-12-21T08:30"))).isoformat()
    time.tzset()

    assert found.partition("T")[2] == opens


def test_without_days_it_opens_daily_and_utc_is_a_zone():
    assert str(parse("00:00-24:00 UTC")) == "daily 00:00-24:00 UTC"


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", "22:00-04:00"),
        ("sat", "22:00-04:00"),
        ("sat 25:00-26:00", ": 25:00"),
        ("sat 13pm-2am", ": 13pm"),
        ("sat 22:00-22:00", "same time"),
        ("samstag 22:00-04:00", "`samstag`"),
        ("sat 22:00-04:00 Europe/Berln", "Europe/Berlin?"),
        ("sat 22:00-04:00 Mars", "`Mars`"),
    ],
)
def test_invalid_window_is_reported_with_the_bad_part(text, why):
    with pytest.raises(BadUsage, match="invalid window") as caught:
        parse(text)

    assert why in str(caught.value)


@pytest.mark.parametrize(
    ("text", "meant"),
    [
        ("9-11pm", "21:00-23:00"),
        ("10-2am", "22:00-02:00"),
        ("11-1pm", "11:00-13:00"),
        ("12-4am", "00:00-04:00"),
        ("9am-5", "09:00-17:00"),
        ("10pm-12", "22:00-24:00"),
        ("9-9pm", "09:00-21:00"),
        ("09:00-11pm", "09:00-23:00"),
        ("10:00-02:00", "10:00-02:00"),
        ("22-4", "22:00-04:00"),
        ("1-5", "01:00-05:00"),
    ],
)
def test_hours_are_read_as_meant(text, meant):
    check(text)

    assert str(parse(f"{text} UTC")) == f"daily {meant} UTC"


def test_ambiguous_hours_are_refused_but_a_stored_run_can_read_them():
    with pytest.raises(BadUsage, match="ambiguous"):
        check("9-5 UTC")

    assert str(parse("9-5 UTC")) == "daily 09:00-05:00 UTC"


@pytest.mark.parametrize(
    ("zone", "hint"),
    [
        *((name, "a region and a city") for name in ("CEST", "WEST", "PST", "Central", "UTC+5:30", "UTC+99")),
        ("UTC+2", "Etc/GMT-2 "),
        ("-05:00", "Etc/GMT+5 "),
        ("Rome", "Europe/Rome?"),
    ],
)
def test_suggested_zone_is_not_hours_off(zone, hint):
    with pytest.raises(BadUsage) as caught:
        parse(f"22:00-04:00 {zone}")

    assert hint in str(caught.value)


def test_window_that_daylight_saving_skips_opens_a_week_later():
    assert parse("sun 02:00-03:00 Europe/Berlin").opens_at(at("2027-03-21T04:00")) == at("2027-04-04T02:00")


@pytest.mark.parametrize("text", ["11-10", "12-10", "12-11"])
def test_bare_hours_with_two_digits_can_be_ambiguous(text):
    with pytest.raises(BadUsage, match="ambiguous"):
        check(text)


@pytest.mark.parametrize("text", ["22-6", "13-12", "09-05", "11:00-10:00", "10-11"])
def test_unambiguous_hours_are_accepted(text):
    check(text)


@pytest.mark.parametrize("days", ["t.", "ts", "mon-t."])
def test_ambiguous_day_is_accepted_only_in_a_stored_window(days):
    text = f"{days} 22:00-23:00 UTC"

    assert 1 in parse(text).days
    with pytest.raises(BadUsage, match="ambiguous"):
        check(text)


def test_unambiguous_abbreviations_are_accepted():
    check("m., tu., thurs, sundays 22:00-23:00 UTC")


@pytest.mark.parametrize(("day", "next_day"), [("sat", "sun"), ("sun", "mon"), ("daily", "daily")])
def test_opening_at_24_00_means_the_end_of_the_day(day, next_day):
    assert parse(f"{day} 24:00-04:00 UTC") == parse(f"{next_day} 00:00-04:00 UTC")
