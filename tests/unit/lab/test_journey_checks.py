"""The rules by which a journey judges writes, and reads what a screen announces or advises."""

from types import SimpleNamespace

import pytest

from tests.journeys.interruptions import kill, shows
from tests.journeys.terminal import Screen, Terminal
from tests.journeys.writes import Rewind, Write, write_problems

#: One write a second. The backup runs during b and c, and the restore during f and g.
WRITES = [Write(name, second, second + 0.1) for second, name in enumerate("abcdefgh")]
REWIND = Rewind(backup=(0.5, 2.5), restore=(4.5, 6.5))


def confirming(text):
    return Screen("orchestrator", 0, text, confirmation=text)


def test_without_a_restore_every_acknowledged_write_must_exist():
    assert write_problems(WRITES, set("abcdefgh")) == []
    assert write_problems(WRITES, set("abcdefg")) == ["1 acknowledged writes are lost"]


@pytest.mark.parametrize("present", ["ah", "abh", "abcgh", "abcfgh"])
def test_restore_may_cut_anywhere_within_the_backup_and_the_restore(present):
    assert write_problems(WRITES, set(present), REWIND) == []


@pytest.mark.parametrize(
    ("present", "problem"),
    [
        ("h", "1 writes from before the snapshot are lost"),
        ("abc", "1 writes from after the restore are lost"),
        ("abcdefgh", "2 writes from after the snapshot survived the restore"),
        ("ach", "1 writes survived between lost ones"),
    ],
)
def test_restore_must_leave_exactly_the_snapshots_writes(present, problem):
    assert write_problems(WRITES, set(present), REWIND) == [problem]


@pytest.mark.parametrize(
    ("text", "api", "workload"),
    [
        ("API downtime:      none expected\nWorkload downtime: none expected", False, False),
        ("API downtime:      15-45s while cp-1 is upgraded\nWorkload downtime: shop/web-2", True, False),
        ("Workload downtime: shop/db,\n                   shop/web\nWarnings: none", False, True),
        ("Workload downtime: none expected\nWarnings: shop/web", False, False),
        ("Downtime:  the API, usually less than a minute; pods keep running", True, False),
        ("Downtime: the API and all applications, until you start the cluster again.", True, True),
        ("", False, False),
    ],
)
def test_downtime_counts_as_announced_only_if_the_confirmation_names_it(text, api, workload):
    screen = confirming(text)

    assert (screen.announces_api_downtime, screen.announces_downtime_of("shop/web")) == (api, workload)


def test_next_command_is_found_on_the_same_line_or_the_next():
    screen = confirming("To finish:    orchestrator upgrade finish --ssh\nhint: or anyway:\nhint: orchestrator x --y")

    assert screen.command_after("To finish:") == "orchestrator upgrade finish --ssh"
    assert screen.command_after("anyway:") == "orchestrator x --y"


@pytest.mark.parametrize(("prompt", "answer"), [("Proceed? [y/N] ", "y"), ("type the cluster's name (prod): ", "prod")])
def test_operator_confirms_and_keeps_the_screen(tmp_path, prompt, answer):
    (tmp_path / "ask").write_text(f'echo Downtime: the API; printf %s "{prompt}"; read -r reply; echo "got $reply"')

    screen = Terminal(tmp_path, {"PATH": "/usr/bin:/bin"}).run("sh ask")

    assert screen.text.endswith(f"got {answer}")
    assert screen.announces_api_downtime
    assert screen.text in (tmp_path / "screen-1.txt").read_text()


def test_operator_kills_a_command_when_a_text_appears(tmp_path):
    (tmp_path / "work").write_text("echo replacing etcd; read -r never")
    terminal = Terminal(tmp_path, {"PATH": "/usr/bin:/bin"})
    journey = SimpleNamespace(terminal=terminal, run=terminal.run)

    screen = kill(journey, "sh work", shows(journey, "replacing etcd"))

    assert screen.text == "replacing etcd"
