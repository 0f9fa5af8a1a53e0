"""The steps of a playbook get the report of its run so far."""

import json

import pytest

pytestmark = pytest.mark.slow

PLAYBOOK = """\
name: Night
steps:
  - cordon: n1
  - run: cp "$ORCHESTRATOR_REPORT" first.md; false
  - run: cp "$ORCHESTRATOR_REPORT" after.md
    when: failed
"""


@pytest.mark.lab_full
def test_a_line_gets_the_report_of_the_playbook_so_far(desk):
    (desk.path / "night.yaml").write_text(PLAYBOOK)

    done = desk.run("play", "night.yaml", "--yes")

    first, after = ((desk.path / name).read_text().splitlines() for name in ("first.md", "after.md"))
    assert done.code == 11, done.err
    assert (first[0], after[0]) == ("# play Night: running", "# play Night: failed")
    assert "## cordon n1: finished" in first
    assert any("code 1" in line for line in after[:5])


@pytest.mark.lab_full
def test_no_report_is_written_for_commands_which_do_not_read_it(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n")

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 0, done.err
    assert [*desk.path.rglob("journal*")]
    assert [*desk.path.rglob("report.md")] == []


@pytest.mark.lab_full
def test_report_shows_that_ctrl_c_stopped_the_run(desk):
    code = desk.play_until_ctrl_c()

    run = json.loads(desk.run("runs", "show", "last", "-o", "json").out)["run"]

    assert (run["state"], run["exitCode"]) == ("stopped", code) == ("stopped", 130)
    assert "script at line 2" in run["error"]
