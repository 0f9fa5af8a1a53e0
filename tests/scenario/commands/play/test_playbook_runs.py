"""Playbooks on an API server in memory, by real processes."""

import os
import re
import signal

import pytest

from tests.fakes import wire
from tests.fakes.server import said

pytestmark = pytest.mark.slow

NIGHT = """\
name: Night
steps:
  - cordon: n1
  - run: echo "$ORCHESTRATOR_OUTCOME" >> told; test -e ready
  - cordon: n2
  - run: echo "$ORCHESTRATOR_OUTCOME $ORCHESTRATOR_ERROR" >> told
    when: always
  - run: echo only after a failure >> told
    when: failed
"""


@pytest.fixture(autouse=True)
def _night(desk):
    (desk.path / "night.yaml").write_text(NIGHT)


def test_a_playbook_runs_its_steps_in_order(desk):
    (desk.path / "ready").touch()

    done = desk.run("play", "night.yaml", "--yes", "-o", "json")

    assert done.code == 0, done.err
    assert '"command": "play"' in done.out
    assert desk.cordoned() == ["n1", "n2"]
    assert desk.told() == ["ok", "ok "]


def test_a_dry_run_shows_all_steps_and_changes_nothing(desk):
    done = desk.run("play", "night.yaml", "--dry-run")

    assert done.code == 3
    assert re.findall(r"step (\d of \d)", done.err) == [f"{n} of 5" for n in range(1, 6)]
    assert "n2: cordon" in done.err
    assert (desk.cordoned(), desk.told()) == ([], [])


@pytest.mark.lab_full
def test_what_one_step_would_refuse_is_known_before_the_first_one_starts(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n  - cordon: n3\n")

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 20
    assert '"n3"' in done.err
    assert desk.cordoned() == []


def test_dry_runs_stop_at_the_first_api_error(desk, api):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n  - cordon: n2\n")
    api.on("GET", "/api/v1/nodes/*", said(401, "Unauthorized"))

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 20
    assert re.findall(r"step (\d) of 2", done.err) == ["1"]


def test_a_wait_without_a_unit_is_named_with_its_line_before_the_first_step_starts(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n  - status:\n      wait: 10\n")

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 2
    assert re.search("night.yaml:3: .*--wait.*10", done.err)
    assert desk.cordoned() == []


def test_a_variable_without_a_value_is_one_mistake(desk):
    refused = desk.run("play", "rolling-upgrade", "--dry-run")

    assert refused.code == 2
    assert refused.err.count("rolling-upgrade.yaml:") == refused.err.count("-e version=VALUE") == 1


def test_without_a_terminal_a_playbook_has_to_be_confirmed(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - run: echo ran >> told\n")

    done = desk.run("play", "night.yaml")

    assert done.code == 20
    assert "--yes" in done.err
    assert desk.told() == []


@pytest.mark.lab_full
def test_failure_steps_run_and_resume_continues_at_the_failed_step(desk):
    failed = desk.run("play", "night.yaml", "--yes")
    before = desk.cordoned(), desk.told()
    (desk.path / "ready").touch()

    resumed = desk.run("resume", "last")

    assert failed.code == 11
    assert before[0] == ["n1"]
    assert before[1][0] == "ok"
    assert before[1][1].startswith("failed ")
    assert before[1][2] == "only after a failure"
    assert resumed.code == 0, resumed.err
    assert desk.cordoned() == ["n1", "n2"]
    assert desk.told()[3:] == ["ok", "ok "]


@pytest.mark.parametrize("name", ["prod", "prod-admin@kubernetes"])
def test_a_playbook_for_another_cluster_is_refused(desk, name):
    (desk.path / "night.yaml").write_text(f"cluster: {name}\n{NIGHT}")

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 20
    assert f"--context {name}" in done.err
    assert desk.cordoned() == []


@pytest.mark.parametrize("name", ["kubernetes", "kubernetes-admin@kubernetes"])
@pytest.mark.lab_full
def test_a_name_that_all_clusters_have_is_refused_with_a_better_one(desk, name):
    (desk.path / "night.yaml").write_text(f"cluster: {name}\n{NIGHT}")

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 20
    assert "kubectl config rename-context" in done.err
    [address] = re.findall(r"`(cluster: http\S+)`", done.err)
    (desk.path / "night.yaml").write_text(f"{address}\nsteps: [cordon: n1]")
    assert desk.run("play", "night.yaml", "--yes").code == 0


@pytest.mark.lab_full
def test_lines_end_with_the_first_that_fails_and_the_next_step_does_not_start(desk):
    (desk.path / "night.yaml").write_text(
        "steps:\n  - run: |\n      cat missing\n      echo on >> told\n  - cordon: n1\n"
    )

    done = desk.run("play", "night.yaml", "--yes")

    assert done.code == 11
    assert (desk.cordoned(), desk.told()) == ([], [])


@pytest.mark.lab_full
def test_missing_flag_is_suggested_as_a_key_with_its_line(desk, api):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n2\n  - drain: n1\n")
    api.pods["web"] = wire.pod("web", owner=None)

    done = desk.run("play", "night.yaml", "--yes")

    assert re.search("hint: .*-e drain.force-drain=true", done.err)
    assert "orchestrator drain" not in done.err


@pytest.mark.lab_full
def test_the_question_says_what_happens_to_hosts(desk):
    (desk.path / "night.yaml").write_text("name: Sunday\nsteps:\n  - drain: n1\n  - run: date\n")

    done = desk.run("play", "night.yaml", "--yes")

    assert re.search(r"stub.*Sunday.*2 steps.*drained", done.err, re.MULTILINE)


@pytest.mark.lab_full
def test_the_whole_playbook_has_one_lock(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - run: cat fifo\n  - cordon: n1\n")
    os.mkfifo(desk.path / "fifo")
    with desk.start("play", "night.yaml", "--yes") as playing:
        with (desk.path / "fifo").open("w"):  # its first step is under way
            other = desk.run("cordon", "n2")
        playing.communicate()

    assert playing.returncode == 0
    assert other.code == 21
    assert "play-" in other.err
    assert desk.cordoned() == ["n1"]


@pytest.mark.lab_full
def test_a_playbook_waits_for_one_that_holds_the_cluster(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - run: cat fifo\n  - cordon: n1\n")
    (desk.path / "other.yaml").write_text("steps:\n  - cordon: n2\n")
    os.mkfifo(desk.path / "fifo")
    with desk.start("play", "night.yaml", "--yes") as playing:
        with (desk.path / "fifo").open("w"):  # its first step is under way
            refused = desk.run("play", "other.yaml", "--yes")
            other = desk.start("play", "other.yaml", "--yes", "--wait", "1m")
            assert "play-" in next(line for line in other.stderr if line.startswith("waiting: "))
        playing.communicate()
    with other:
        other.communicate()

    assert (refused.code, playing.returncode, other.returncode) == (21, 0, 0)
    assert desk.cordoned() == ["n1", "n2"]


def test_killed_playbook_resumes_inside_its_step(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n  - run: cat fifo; echo ran >> told\n")
    os.mkfifo(desk.path / "fifo")
    playing = desk.start("play", "night.yaml", "--yes")
    with (desk.path / "fifo").open("w"):
        os.killpg(playing.pid, signal.SIGKILL)
    playing.communicate()
    (desk.path / "fifo").unlink()
    (desk.path / "fifo").touch()

    resumed = desk.run("resume", "last")

    assert resumed.code == 0, resumed.err
    assert desk.told() == ["ran"]
    assert len([*desk.path.rglob("runs/cordon-*")]) == 1


@pytest.mark.lab_full
def test_a_command_that_stopped_halfway_is_resumed_with_the_flags_that_it_had(desk, api):
    (desk.path / "night.yaml").write_text("steps:\n  - drain: {node: n1, timeout: 1s}\n")
    api.pods["web"], api.full = wire.pod("web"), True
    failed = desk.run("play", "night.yaml", "--yes", "--owner", "night", "--window", "daily 00:00-24:00 UTC")
    api.full = False

    resumed = desk.run("resume", "last")

    assert failed.code == 11
    assert resumed.code == 0, resumed.err
    assert api.pods == {}


@pytest.mark.lab_full
def test_failure_lists_the_undo_of_each_finished_command(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - cordon: n1\n  - run: test -e ready\n")
    failed = desk.run("play", "night.yaml", "--yes")

    released = desk.run("undo", "last", "--yes")

    assert failed.code == 11
    assert "step 2 (script at line " in failed.err
    assert released.code == 0, released.err
    assert "n1: orchestrator undo cordon-" in failed.err
    [back] = re.findall(r"  n1: orchestrator (.+)$", released.out)
    assert desk.cordoned() == ["n1"]
    desk.run(*back.split())
    assert desk.cordoned() == []


def test_a_playbook_that_is_not_there_is_named_once(desk):
    refused = desk.run("play", "no.yaml")

    assert refused.code == 2
    assert refused.err.count("no.yaml") == 1


def test_a_failing_always_step_runs_once(desk):
    (desk.path / "night.yaml").write_text("steps:\n  - run: echo tried >> told; false\n    when: always\n")

    assert desk.run("play", "night.yaml", "--yes").code == 11
    assert desk.told() == ["tried"]
