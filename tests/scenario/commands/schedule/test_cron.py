"""Schedules as lines of a crontab."""

import subprocess
from datetime import datetime

import pytest

from orchestrator.commands.schedule.cron import Cron
from orchestrator.commands.schedule.job import Job
from orchestrator.errors import BadUsage, CommandFailed, Refused

ARGV = ("/usr/bin/printf", "%s|", "it's $HOME", "50%")
OTHERS = b"MAILTO=ops\r\n# caf\xe9\n0 1 * * * orchestrator play /srv/100%\n"
NOON = datetime(2026, 12, 23, 12).astimezone().timestamp()


@pytest.fixture
def cron(programs):
    return Cron(lambda: NOON)


def job(at="sun,mon 02:05", playbook="/srv/100%"):
    return Job(playbook, at, ARGV, "/", {"HOME": "/root"})


def test_a_schedule_is_one_line_and_all_others_stay_as_they_are(cron, programs):
    (programs / "table").write_bytes(OTHERS)

    cron.install(job())
    table = (programs / "table").read_bytes()
    [schedule] = cron.scheduled()
    removed = cron.remove(schedule)

    assert table.startswith(OTHERS)
    assert table.removeprefix(OTHERS).startswith(b"5 2 * * 0,1 cd / && env HOME=/root /usr/bin/printf ")
    assert table.endswith(b" # scheduled by orchestrator: /srv/100\\%\n")
    assert (schedule.playbook, schedule.at) == ("/srv/100%", "mon,sun 02:05")
    assert schedule.next.startswith("Sun 2026-12-27 02:05:00")
    assert len(removed) == 1
    assert (programs / "table").read_bytes() == OTHERS


def test_the_shell_reads_the_line_as_it_was_meant(cron):
    [line] = cron.files(job(at="daily 02:00")).values()
    command = line.removeprefix("0 2 * * * ").replace(r"\%", "%")  # as cron does

    done = subprocess.run(["/bin/sh", "-c", command], capture_output=True, text=True, check=True)

    assert done.stdout == "it's $HOME|50%|"


def test_a_first_schedule_needs_no_crontab(cron, programs):
    cron.install(job())

    assert cron.available()
    assert (programs / "table").read_text().count("\n") == 1


def test_a_crontab_that_cannot_be_read_is_never_overwritten(cron, programs):
    (programs / "table").mkdir()

    assert not cron.available()
    with pytest.raises(Refused, match="crontab"):
        cron.install(job())


def test_a_new_schedule_takes_the_place_of_the_old_one_in_one_step(cron, programs):
    cron.install(job(at="daily 01:00"))
    cron.install(job(at="daily 01:00", playbook="/srv/other"))
    before = (programs / "table").read_text()
    (programs / "full").touch()

    with pytest.raises(CommandFailed, match="No space left on device"):
        cron.install(job(at="daily 02:00"))
    kept = (programs / "table").read_text()
    (programs / "full").unlink()
    cron.install(job(at="daily 02:00"))

    assert kept == before
    assert [(schedule.playbook, schedule.at) for schedule in cron.scheduled()] == [
        ("/srv/other", "daily 01:00"),
        ("/srv/100%", "daily 02:00"),
    ]


def test_the_line_runs_by_the_clock_of_the_machine_whatever_the_crontab_and_the_login_say(cron, programs, monkeypatch):
    below = "CRON_TZ=America/New_York\n0 1 * * * mine\n"
    (programs / "table").write_text(f"MAILTO=ops\n{below}")
    monkeypatch.setenv("TZ", "Asia/Tokyo")

    cron.install(job(at="daily 22:00"))
    [schedule] = cron.scheduled()
    table = (programs / "table").read_text()

    assert table.startswith("MAILTO=ops\n0 22 * * * ")
    assert table.endswith(below)
    assert schedule.next.startswith("Wed 2026-12-23 22:00:00 ")
    assert not schedule.next.endswith(("EST", "JST"))


def test_of_a_line_below_another_zone_the_next_run_is_reported_in_that_zone(cron, programs):
    [line] = cron.files(job(at="daily 22:00")).values()
    (programs / "table").write_text(f"CRON_TZ=America/New_York\n{line}")

    assert [schedule.next for schedule in cron.scheduled()] == ["Wed 2026-12-23 22:00:00 EST"]


def test_a_line_that_cron_would_refuse_for_its_length_is_refused_with_what_helps(cron):
    long = Job("/srv/a.yaml", "daily 02:00", ARGV, "/", {"PATH": "/nix/store/x:" * 90})

    with pytest.raises(BadUsage, match="998") as refused:
        cron.files(long)

    assert "`export PATH=/usr/local/bin:/usr/bin:/bin:/usr/bin`" in refused.value.remedy


def test_times_that_need_two_lines_are_one_schedule(cron, programs):
    cron.install(job(at="hourly"))

    cron.install(job(at="03:00, 23:30"))
    [schedule] = cron.scheduled()
    removed = cron.remove(schedule)

    assert schedule.at == "daily 03:00; daily 23:30"
    assert schedule.next.startswith("Wed 2026-12-23 23:30:00")
    assert len(removed) == 2
    assert (programs / "table").read_text() == ""


def test_times_that_only_systemd_has_are_refused(cron):
    with pytest.raises(BadUsage, match="--at"):
        cron.files(job(at="*-*-01 02:00"))


@pytest.mark.parametrize(
    ("times", "at", "next_day"),
    [
        ("5 2 * * 1-5", "mon,tue,wed,thu,fri 02:05", "Thu"),
        ("5 2 * * mon", "mon 02:05", "Mon"),
        ("5 2 * * 0-7", "daily 02:05", "Thu"),
        (" 5\t2  * * 7", "sun 02:05", "Sun"),
        ("5 2 * * */2", "5 2 * * */2", "Thu"),
        ("*/5 2 1 * *", "*/5 2 1 * *", "Fri"),
        ("@daily", "@daily", "Thu"),
        ("@reboot", "@reboot", ""),
        ("5~9 2 * * *", "5~9 2 * * *", ""),
    ],
)
def test_line_with_edited_times_is_listed_and_can_be_removed(cron, programs, times, at, next_day):
    disabled = "# 5 2 * * * true # scheduled by orchestrator: /srv/off\n"
    (programs / "table").write_text(f"{disabled}{times} true # scheduled by orchestrator: /srv/night\n")

    [schedule] = cron.scheduled()
    cron.remove(schedule)

    assert (schedule.at, schedule.next[:3]) == (at, next_day)
    assert (programs / "table").read_text() == disabled
