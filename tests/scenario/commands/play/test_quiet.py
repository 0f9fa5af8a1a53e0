"""`--quiet` of commands that cron starts, by real processes on an API server in memory."""

import pytest

from tests.scenario.commands.play.test_windows import hours

pytestmark = pytest.mark.slow

NIGHT = """\
steps:
  - drain: n1
  - run: echo from the shell; echo and its errors >&2; test -e ready
  - {name: Tell the team, run: echo told, when: always}
"""


@pytest.fixture(autouse=True)
def _night(desk):
    (desk.path / "night.yaml").write_text(NIGHT)


@pytest.mark.parametrize(
    "words",
    [
        ("drain", "n1", "n2", "--yes", "--quiet"),
        ("drain", "-l", "role=none", "--allow-empty", "-q"),
        ("play", "night.yaml", "--yes", "-q"),
    ],
)
@pytest.mark.lab_full
def test_success_prints_nothing_also_if_nothing_is_left_to_do(desk, words):
    (desk.path / "ready").touch()

    first, second = desk.run(*words), desk.run(*words)

    assert (first.code, first.out, first.err) == (0, "", "")
    assert (second.code, second.out, second.err) == (0, "", "")


def test_a_result_that_is_asked_for_is_still_printed(desk):
    done = desk.run("drain", "n1", "-q", "-o", "json")

    assert '"outcome": "drained"' in done.out
    assert done.err == ""


@pytest.mark.lab_full
def test_a_dry_run_still_shows_the_steps(desk):
    done = desk.run("play", "night.yaml", "-q", "--dry-run")

    assert done.code == 3
    assert "step 3 of 3: Tell the team" in done.err


@pytest.mark.lab_full
def test_a_failure_shows_the_output_of_the_step_that_failed_and_no_other(desk):
    failed = desk.run("play", "night.yaml", "--yes", "-q")
    (desk.path / "ready").touch()
    resumed = desk.run("resume", "last", "-q")
    again = desk.run("resume", "last", "-q")

    assert (failed.code, failed.out) == (11, "")
    assert failed.err.startswith("from the shell\nand its errors\nerror: ")
    assert "orchestrator resume play-" in failed.err
    assert "told" not in failed.err
    assert (resumed.code, resumed.out, resumed.err) == (0, "", "")
    assert (again.code, again.out, again.err) == (0, "", "")


@pytest.mark.lab_full
def test_what_a_step_would_refuse_is_shown(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n  - cordon: n3\n")

    refused = desk.run("play", "night.yaml", "--yes", "-q")

    assert refused.code == 20
    assert refused.err.startswith('error: node "n3"')
    assert "n1: cordon" not in refused.err


@pytest.mark.lab_full
def test_a_step_prints_no_document_either(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: {node: n1, output: json}\n")

    done = desk.run("play", "night.yaml", "--yes", "-q")

    assert (done.code, done.out, done.err) == (0, "", "")


def test_why_a_run_pauses_is_printed(desk):
    paused = desk.run("drain", "n1", "--window", hours(3), "-q")
    again = desk.run("resume", "last", "-q")

    assert (paused.code, again.code) == (4, 4)
    assert paused.err.startswith("paused: ")
    assert again.err.startswith("paused: ")
    assert hours(3) in again.err
