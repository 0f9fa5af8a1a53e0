"""Arguments before anything is sent."""

import json

import pytest

from orchestrator.cli.context import progress_sink, write_stopping_event
from orchestrator.cli.main import explain
from orchestrator.cli.options import LogFormat
from orchestrator.engine.json_lines import JsonLines
from orchestrator.errors import ApiUnreachable, BadUsage, Paused, Refused
from orchestrator.kube.durations import duration, long_duration
from orchestrator.kube.selectors import parse_selector
from orchestrator.output.console import Lines


@pytest.mark.parametrize(
    ("text", "seconds"),
    [
        ("0", 0),
        ("0s", 0),
        ("90s", 90),
        ("5m", 300),
        ("1m30s", 90),
        ("1.5h", 5400),
        ("250ms", 0.25),
        ("1h1m1s", 3661),
        ("30d", 2592000),
        ("2W", 1209600),
        ("1y", 31536000),
        ("400 d", 34560000),
    ],
)
def test_duration_has_the_syntax_of_go_plus_days_weeks_and_years(text, seconds):
    assert duration(text, "--timeout") == seconds


@pytest.mark.parametrize("text", ["", "5", "-1s", "6M", "1e3s", "5mm", "m", "1s ", "s1"])
def test_invalid_duration_is_refused_with_an_example(text):
    with pytest.raises(BadUsage, match="--timeout") as caught:
        duration(text, "--timeout")

    assert "90s" in caught.value.remedy


def test_minutes_that_could_mean_months_are_refused_for_a_long_duration():
    with pytest.raises(BadUsage, match="6m") as caught:
        long_duration("6m", "--expires-within")

    assert "180d" in caught.value.remedy
    assert (long_duration("90m", "--x"), long_duration("360s", "--x")) == (5400, 360)


@pytest.mark.parametrize(
    "selector",
    [
        "",
        "a=b",
        "a==b",
        "a!=b",
        "a=",
        "a",
        "!a",
        "a,b=c",
        "a in (b,c)",
        "a notin (b), c",
        "node-role.kubernetes.io/control-plane",
        "!node-role.kubernetes.io/control-plane, zone in (a, b),x=y",
    ],
)
def test_valid_label_selector_is_accepted(selector):
    parse_selector("--selector", selector)


@pytest.mark.parametrize("selector", ["=b", "a=b=c", "a b", "a in b", "a in (b", "a,", ",", "a>b", "é=x", "a=b;c"])
def test_invalid_label_selector_is_refused(selector):
    with pytest.raises(BadUsage, match="--selector"):
        parse_selector("--selector", selector)


def test_progress_is_lines_or_json_without_a_terminal():
    assert isinstance(progress_sink(LogFormat.TEXT), Lines)
    assert isinstance(progress_sink(LogFormat.JSON), JsonLines)


def test_a_notice_for_programs_is_an_event(capfd):
    write_stopping_event("stopping now")

    event = json.loads(capfd.readouterr().err)
    assert (event["event"], event["why"], event["level"]) == ("run.stopping", "stopping now", "warning")


def test_error_shows_the_problem_its_location_and_the_remedy():
    err = ApiUnreachable("no answer", remedy="look\nthen try")
    err.add_note("tried 3 times in 2 s")

    assert explain(err) == "error: no answer\n  tried 3 times in 2 s\nhint: look\nhint: then try\n"


def test_error_of_a_run_ends_with_the_commands_to_resume_and_undo():
    err = Refused("no", remedy="see")
    err.run = "drain-1"

    resume, undo = explain(err).splitlines()[-2:]

    assert resume.endswith("orchestrator resume drain-1")
    assert undo.endswith("orchestrator undo drain-1")


def test_requested_pause_is_not_an_error():
    err = Paused("run u-1 pauses as asked", remedy="orchestrator resume u-1")

    assert explain(err) == "paused: run u-1 pauses as asked\nhint: orchestrator resume u-1\n"


def test_multiline_error_is_shown_as_one_error():
    text = explain(Refused("n1 cannot be drained\n  a: x\n  b: y", remedy="see"))

    assert [line for line in text.splitlines() if line.startswith("error:")] == ["error: n1 cannot be drained"]
