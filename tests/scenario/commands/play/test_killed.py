"""`kill -9` of a playbook alone, as people and the kernel's OOM killer do it, on an API server in memory."""

import os
import re
import signal
from pathlib import Path

import pytest

from orchestrator.engine import journal
from tests.fakes import wire

pytestmark = pytest.mark.slow

RETRY_TIMEOUT_S = 300


@pytest.fixture
def states(desk):
    """The runs and their states, by the kind of run."""
    return lambda: dict(re.findall(r"^(\w+)-\S+ +(\w+)", desk.run("runs").out, re.MULTILINE))


@pytest.fixture
def draining(desk, api):
    """A playbook whose drain waits for a PDB."""
    (desk.path / "night.yaml").write_text("steps:\n  - drain: n1\n  - run: echo finished >> told\n    when: always\n")
    api.pods["web"], api.full = wire.pod("web"), True
    playing = desk.start("play", "night.yaml", "--yes")
    said = ""
    while "Waiting" not in said.partition("(drain): run")[2]:
        line = playing.stderr.readline()
        assert line, said
        said += line
    yield playing
    playing.kill()
    playing.communicate(timeout=RETRY_TIMEOUT_S)


def wait_for_end(desk, playing):
    """Wait for the programs of a killed playbook, and for the shells that end them, which keep its runs locked."""
    playing.communicate(timeout=RETRY_TIMEOUT_S)
    for run in desk.path.rglob("runs/*-*"):
        journal.wait_until_free(run)


def id_of(desk, kind):
    return re.search(rf"^{kind}-\S+", desk.run("runs").out, re.MULTILINE)[0]


@pytest.mark.lab_full
def test_killing_a_playbook_stops_its_command_and_resume_continues(desk, api, states, draining):
    draining.kill()
    wait_for_end(desk, draining)
    after = states()
    api.full = False

    resumed = desk.run("resume", "last")

    assert after == {"drain": "stopped", "play": "stopped"}
    assert resumed.code == 0, resumed.err
    assert states() == {"drain": "finished", "play": "finished"}
    assert (api.pods, desk.told()) == ({}, ["finished"])


@pytest.mark.lab_full
def test_undo_works_right_after_a_kill(desk, draining):
    draining.kill()
    draining.wait()

    released = desk.run("undo", "last", "--yes")

    assert released.code == 0, released.err
    assert desk.cordoned() == []


@pytest.mark.lab_full
def test_another_run_gets_the_lock_right_after_a_kill(desk, draining):
    draining.kill()
    draining.wait()

    other = desk.run("cordon", "n2")

    assert other.code == 0, other.err
    assert desk.cordoned() == ["n1", "n2"]


@pytest.mark.lab_full
def test_a_new_run_after_it_names_the_commands_that_continue_and_undo_the_old_one(desk, api, draining):
    """Else nobody uncordons the node: a new run leaves cordons as it finds them."""
    draining.kill()
    wait_for_end(desk, draining)
    stopped, api.full = id_of(desk, "play"), False

    new, after = (desk.run("play", "night.yaml", "--yes") for _ in range(2))

    assert new.code == 0, new.err
    assert re.findall(rf"orchestrator (\w+) {stopped}$", new.err, re.MULTILINE) == ["resume", "undo"]
    assert stopped not in after.err


@pytest.mark.lab_full
def test_lock_is_held_while_an_orphaned_command_still_runs(desk, api, states, draining):
    """The shells that would terminate the programs were killed, too."""
    children = Path(f"/proc/{draining.pid}/task/{draining.pid}/children").read_text().split()
    shells = [int(child) for child in children if Path(f"/proc/{child}/cmdline").read_text().startswith("/bin/sh")]
    for pid in (*shells, draining.pid):
        os.kill(pid, signal.SIGKILL)
    draining.wait()

    found = states()
    ends = {words: desk.run(*words).code for words in (("resume", "last"), ("undo", "last"), ("cordon", "n2"))}
    api.full = False
    wait_for_end(desk, draining)  # the drain runs to completion

    assert found == {"drain": "running", "play": "stopped"}
    assert set(ends.values()) == {21}, ends
    assert states()["drain"] == "finished"
    assert desk.cordoned() == ["n1"]
    assert desk.run("resume", "last").code == 0


@pytest.mark.lab_full
def test_a_request_to_stop_that_only_the_playbook_gets_reaches_its_command(desk, states, draining):
    """`kill`, a cancelled CI job and Kubernetes send SIGTERM to one process."""
    draining.terminate()
    _, err = draining.communicate(timeout=RETRY_TIMEOUT_S)

    assert draining.returncode == 130, err
    assert states() == {"drain": "stopped", "play": "stopped"}


def test_sigterm_reaches_all_processes_of_a_script(desk, states):
    (desk.path / "night.yaml").write_text("steps:\n  - run: (echo begun; sleep 600); echo late\n")
    playing = desk.start("play", "night.yaml", "--yes")
    while playing.stderr.readline() != "begun\n":
        pass
    playing.terminate()
    _, err = playing.communicate(timeout=RETRY_TIMEOUT_S)

    assert playing.returncode == 130, err
    assert "\nlate\n" not in err
    assert states() == {"play": "stopped"}


@pytest.mark.lab_full
def test_a_line_can_clean_up_and_the_run_has_not_ended_before(desk, states):
    (desk.path / "night.yaml").write_text(
        "steps:\n  - run: trap 'echo cleaning; read word < fifo; exit' TERM; echo begun; cat wait & wait\n"
    )
    for name in ("fifo", "wait"):
        os.mkfifo(desk.path / name)
    playing = desk.start("play", "night.yaml", "--yes")
    while playing.stderr.readline() != "begun\n":
        pass
    playing.kill()
    while playing.stderr.readline() != "cleaning\n":
        pass

    during = states()
    (desk.path / "fifo").write_text("done\n")
    wait_for_end(desk, playing)

    assert during == {"play": "running"}
    assert states() == {"play": "stopped"}


@pytest.mark.lab_full
def test_a_refused_resume_leaves_a_failed_playbook_as_it_was(desk, states):
    (desk.path / "bad.yaml").write_text("""\
steps:
  - run: exit 1
  - {run: echo always >> told, when: always}
  - {run: echo failed >> told, when: failed}
""")
    (desk.path / "drain.yaml").write_text("steps:\n  - run: cat fifo\n")
    os.mkfifo(desk.path / "fifo")
    failed = desk.run("play", "bad.yaml", "--yes")
    run = id_of(desk, "play")
    before = desk.run("runs", "show", run).out
    with desk.start("play", "drain.yaml", "--yes") as other:
        with (desk.path / "fifo").open("w"):  # another run holds the cluster
            refused = desk.run("resume", run)
        other.communicate(timeout=RETRY_TIMEOUT_S)

    assert (failed.code, refused.code) == (11, 21)
    assert desk.told() == ["always", "failed"]
    assert desk.run("runs", "show", run).out == before
