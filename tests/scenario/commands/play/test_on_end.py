"""The setting `on-end`: a line for the shell after each run, by real processes on an API server in memory."""

import os
import re
import sys

import pytest

from orchestrator.cli.on_end import run_script

TELL = """\
on-end: >-
  printf '%s|%s|%s|%s|%s\\n' "$ORCHESTRATOR_OUTCOME" "$ORCHESTRATOR_EXIT_CODE" "$ORCHESTRATOR_TITLE"
  "$ORCHESTRATOR_CLUSTER" "$ORCHESTRATOR_ERROR" >> told; echo "$ORCHESTRATOR_RUN" >> ids
"""


@pytest.fixture(autouse=True)
def settings(desk):
    """The settings file of this user."""
    path = desk.path / ".config" / "orchestrator" / "orchestrator.yaml"
    path.parent.mkdir(parents=True)
    path.write_text(TELL)
    return path


def ids(desk):
    return (desk.path / "ids").read_text().splitlines()


def test_hook_gets_the_result_of_the_run(desk):
    done = desk.run("cordon", "n1")

    assert done.code == 0, done.err
    assert desk.told() == ["ok|0|cordon n1|stub|"]
    assert ids(desk)[0] in desk.run("runs").out


@pytest.mark.parametrize("words", [("cordon", "n1", "--dry-run"), ("status",), ("runs",)])
def test_hook_does_not_run_without_a_run(desk, words):
    desk.run(*words)

    assert desk.told() == []


@pytest.mark.lab_full
def test_a_playbook_is_one_run_whose_error_is_one_line(desk):
    (desk.path / "night.yaml").write_text(
        "name: Night\nsteps:\n  - run: test -e ready\n  - {cordon: n2, when: always}\n"
    )

    failed = desk.run("play", "night.yaml", "--yes")
    (desk.path / "ready").touch()
    resumed = desk.run("resume", "last")

    first, second = desk.told()
    assert (failed.code, resumed.code) == (11, 0), resumed.err
    assert first.startswith("failed|11|play Night|stub|script at line 3 ")
    assert second == "ok|0|play Night|stub|"
    assert ids(desk)[0] == ids(desk)[1]


def test_an_undo_is_a_run_too(desk):
    desk.run("cordon", "n1")

    released = desk.run("undo", "last")

    assert released.code == 0, released.err
    assert desk.told()[1].startswith("ok|0|release ")


@pytest.mark.lab_full
def test_after_ctrl_c_the_line_still_runs(desk):
    code = desk.play_until_ctrl_c()

    [told] = desk.told()
    assert code == 130
    assert told.startswith("stopped|130|play night|")


def test_failing_hook_is_a_warning_and_writes_to_stderr(desk, settings):
    settings.write_text("on-end: echo to the team; exit 7\n")

    done = desk.run("cordon", "n1", "-o", "json")

    assert done.code == 0
    assert "to the team" in done.err
    assert re.search("warning: .*on-end.* 7", done.err)
    assert "to the team" not in done.out


@pytest.mark.lab_full
def test_a_command_in_the_line_does_not_start_the_line_again(desk, settings):
    settings.write_text(f"on-end: echo again >> told; {sys.executable} -m orchestrator cordon n2\n")

    desk.run("cordon", "n1")

    assert desk.told() == ["again"]
    assert desk.cordoned() == ["n1", "n2"]


def test_hanging_hook_is_killed_with_its_children(tmp_path, capfd):
    os.mkfifo(tmp_path / "fifo")

    problem = run_script(f"cat {tmp_path}/fifo; echo late", dict(os.environ), limit_s=0.1)

    assert problem.endswith("0.1s")
    assert "late" not in capfd.readouterr().err


def test_lines_end_with_the_first_that_fails(tmp_path):
    problem = run_script(f"false\ntouch {tmp_path}/late", dict(os.environ))

    assert problem.endswith("code 1")
    assert not (tmp_path / "late").exists()


def test_a_line_that_cannot_start_is_reported(capfd):
    assert run_script("true", {"LONG": "x" * 200_000}).startswith("could not start: ")
