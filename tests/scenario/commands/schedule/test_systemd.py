"""Schedules as timers of systemd."""

from dataclasses import replace
from pathlib import Path

import pytest

from orchestrator.commands.schedule.calendar_event import calendar_of
from orchestrator.commands.schedule.job import Job
from orchestrator.commands.schedule.systemd import Systemd, home_hint
from orchestrator.commands.schedule.times import parse_weekly
from orchestrator.errors import BadUsage, CommandFailed, Refused

ARGV = ("/opt/my tools/python", "-m", "orchestrator", "play", "/srv/night.yaml", '--var=cost="5$ or 50%"', "--yes")
JOB = Job("/srv/night.yaml", "daily 02:00", ARGV, "/srv/100%", {"HOME": "/root", "KUBECONFIG": "/etc/a b:/etc/$c"})
SERVICE = r"""# Written by `orchestrator schedule install`. `orchestrator schedule remove` deletes it.
[Unit]
Description=orchestrator play /srv/night.yaml
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
WorkingDirectory=/srv/100%%
Environment="HOME=/root"
Environment="KUBECONFIG=/etc/a b:/etc/$c"
ExecStart="/opt/my tools/python" "-m" "orchestrator" "play" "/srv/night.yaml" "--var=cost=\"5$$ or 50%%\"" "--yes"
# Only the playbook gets the stop signal. It passes it on to the running command.
KillMode=mixed
# Long enough for any step that must not be interrupted to finish.
TimeoutStopSec=10min
# Paused, for example by the end of a maintenance window.
SuccessExitStatus=4
"""
TIMER = """# Written by `orchestrator schedule install`. `orchestrator schedule remove` deletes it.
[Unit]
Description=orchestrator play /srv/night.yaml

[Timer]
OnCalendar=*-*-* 02:00:00
Persistent=true
RandomizedDelaySec=5min

[Install]
WantedBy=timers.target
"""
NAME = "orchestrator-schedule-night"


@pytest.fixture
def systemd(programs, tmp_path):
    (programs / "booted").touch()
    return Systemd(tmp_path / "units", user=True)


def test_a_schedule_is_a_service_and_a_timer_that_starts(systemd, programs, tmp_path):
    systemd.install(JOB)

    assert {path.name: path.read_text() for path in (tmp_path / "units").iterdir()} == {
        f"{NAME}.service": SERVICE,
        f"{NAME}.timer": TIMER,
    }
    assert (programs / "told").read_text().splitlines() == ["--user daemon-reload", f"--user enable --now {NAME}.timer"]


def test_an_installed_schedule_is_listed_and_removed_and_others_stay(systemd, programs, tmp_path):
    systemd.install(JOB)
    others = [tmp_path / "units" / "orchestrator-schedule-mine.timer", tmp_path / "units" / "backup.timer"]
    for other in others:
        other.write_text("[Unit]\nDescription=orchestrator play /srv/mine.yaml\n")
    (programs / "told").unlink()

    [schedule] = systemd.scheduled()
    removed = systemd.remove(schedule)

    assert (schedule.playbook, schedule.at) == ("/srv/night.yaml", "*-*-* 02:00:00")
    assert schedule.next == "Thu 2026-12-24 02:00:00 UTC"
    assert len(removed) == 2
    assert sorted((tmp_path / "units").iterdir()) == sorted(others)
    assert (programs / "told").read_text().splitlines() == [
        f"--user disable --now {NAME}.timer",
        f"--user clean --what=state {NAME}.timer",
        "--user daemon-reload",
    ]


@pytest.mark.parametrize(
    ("ended", "last"),
    [
        ("Result=exit-code\nExecMainExitTimestamp=Wed 2026-12-23 02:03:11 UTC\n", "failed Wed 2026-12-23 02:03:11 UTC"),
        ("ExecMainExitTimestamp=Wed 2026-12-23 02:03:11 UTC\nResult=success\n", "ok Wed 2026-12-23 02:03:11 UTC"),
        ("Result=success\nExecMainExitTimestamp=\n", ""),
        ("Result=resources\nExecMainExitTimestamp=\n", "failed"),
        ("", ""),
    ],
)
def test_a_schedule_shows_how_its_last_run_ended(systemd, programs, ended, last):
    systemd.install(JOB)
    (programs / "ended").write_text(ended)

    assert [schedule.last for schedule in systemd.scheduled()] == [last]


def test_what_the_operator_added_to_a_service_is_kept_and_named(systemd, tmp_path):
    systemd.install(JOB)
    own = tmp_path / "units" / f"{NAME}.service.d"
    own.mkdir()

    removed = systemd.remove(systemd.scheduled()[0])

    assert str(own) in removed[-1]
    assert own.is_dir()


def test_a_file_for_something_else_is_not_overwritten(systemd, tmp_path):
    (tmp_path / "units").mkdir()
    (tmp_path / "units" / f"{NAME}.service").write_text("[Service]\n")

    with pytest.raises(Refused, match=r"night\.service.*/srv/night\.yaml"):
        systemd.files(JOB)


def test_a_new_schedule_forgets_the_last_run_of_the_old_one_and_starts_with_the_new_times(systemd, programs):
    systemd.install(JOB)
    (programs / "told").unlink()

    systemd.install(replace(JOB, at="daily 03:00"))

    assert [schedule.at for schedule in systemd.scheduled()] == ["*-*-* 03:00:00"]
    assert (programs / "told").read_text().splitlines() == [
        "--user daemon-reload",
        f"--user stop {NAME}.timer",
        f"--user clean --what=state {NAME}.timer",
        f"--user enable --now {NAME}.timer",
    ]


@pytest.mark.parametrize("verb", ["daemon-reload", "stop", "enable"])
def test_if_systemd_refuses_the_new_schedule_the_old_one_stays(systemd, programs, tmp_path, verb):
    systemd.install(JOB)
    (programs / "refused").write_text(verb)

    with pytest.raises(CommandFailed, match="Access denied") as refused:
        systemd.install(replace(JOB, at="daily 03:00"))

    assert (tmp_path / "units" / f"{NAME}.timer").read_text() == TIMER
    assert (tmp_path / "units" / f"{NAME}.service").read_text() == SERVICE
    start = f"--user enable --now {NAME}.timer"
    if verb == "enable":
        assert f"systemctl {start}" in refused.value.__notes__[0]
    else:
        assert (programs / "told").read_text().splitlines()[-1] == start


def test_if_systemd_refuses_the_first_schedule_no_files_are_left(systemd, programs, tmp_path):
    (programs / "refused").write_text("enable")

    with pytest.raises(CommandFailed, match="Access denied"):
        systemd.install(JOB)

    assert list((tmp_path / "units").iterdir()) == []


def test_a_directory_that_cannot_be_written_is_named(systemd, tmp_path):
    (tmp_path / "units").touch()

    with pytest.raises(Refused, match="units"):
        systemd.install(JOB)


def test_a_manager_that_refuses_is_quoted(systemd, programs):
    (programs / "booted").unlink()

    assert not systemd.available()
    with pytest.raises(CommandFailed, match="`systemctl --user daemon-reload` failed: System has not been booted"):
        systemd.install(JOB)


@pytest.mark.parametrize(
    ("at", "calendar"),
    [
        ("daily 02:00", "*-*-* 02:00:00"),
        ("2:05", "*-*-* 02:05:00"),
        ("sat,sun 22:30", "Sat,Sun *-*-* 22:30:00"),
        ("Mon-Fri 00:00", "Mon,Tue,Wed,Thu,Fri *-*-* 00:00:00"),
        ("weekend 23:59", "Sat,Sun *-*-* 23:59:00"),
        ("sunday 10:30pm", "Sun *-*-* 22:30:00"),
        ("30 22 * * 0,6", "Sat,Sun *-*-* 22:30:00"),
        ("5 2 * * 1-5", "Mon,Tue,Wed,Thu,Fri *-*-* 02:05:00"),
        ("0 3 * * *", "*-*-* 03:00:00"),
    ],
)
def test_days_and_a_time_are_a_calendar_event(at, calendar):
    assert calendar_of(at).events == (calendar,)


@pytest.mark.parametrize(
    "at", ["", "daily", "25:00", "someday 02:00", "*-*-01 02:00", "02:00 Europe/Berlin", "0 3 1 * *"]
)
def test_other_times_are_left_to_systemd(at):
    assert parse_weekly(at) is None


def test_the_zone_of_a_login_is_that_of_the_timer(monkeypatch):
    monkeypatch.setenv("TZ", "America/New_York")

    assert calendar_of("daily 22:00").events == ("*-*-* 22:00:00 America/New_York",)


def test_systemd_s_own_times_are_checked_by_systemd(systemd, programs):
    analyze = programs / "systemd-analyze"
    analyze.write_text('#!/bin/sh\n[ "$2" = "*-*-01 02:00" ]\n')
    analyze.chmod(0o755)

    timer = systemd.files(Job("x", "*-*-01 02:00", ("/bin/x",), "/", {}))

    assert any("OnCalendar=*-*-01 02:00\n" in text for text in timer.values())
    with pytest.raises(BadUsage, match='invalid --at "someday"'):
        systemd.files(Job("x", "someday", ("/bin/x",), "/", {}))


@pytest.fixture
def analyze(programs):
    """A systemd-analyze that accepts a few calendar events, as the real one does."""
    script = programs / "systemd-analyze"
    script.write_text(
        "#!/bin/sh\ncase $2 in weekly|minutely|03:00,15:00) ;; "
        '2020-01-01) echo "Next elapse: never" ;; *) exit 1 ;; esac\n'
    )
    script.chmod(0o755)


@pytest.mark.usefixtures("analyze")
@pytest.mark.parametrize(
    ("at", "shown", "delay"),
    [
        ("0 3 1 * mon", "*-*-01 03:00:00; Mon *-*-* 03:00:00", "5min"),
        ("03:00, 15:30", "*-*-* 03:00:00; *-*-* 15:30:00", "5min"),
        ("@weekly", "Sun *-*-* 00:00:00", "5min"),
        ("weekly", "weekly", "5min"),
        ("*/30 * * * *", "*-*-* *:00,30:00", "0"),
        ("minutely", "minutely", "0"),
    ],
)
def test_a_timer_has_all_of_the_times_and_no_delay_that_could_skip_one(systemd, tmp_path, at, shown, delay):
    systemd.install(replace(JOB, at=at))

    assert [schedule.at for schedule in systemd.scheduled()] == [shown]
    assert f"RandomizedDelaySec={delay}\n" in (tmp_path / "units" / f"{NAME}.timer").read_text()


@pytest.mark.usefixtures("analyze")
@pytest.mark.parametrize(("at", "warning"), [("03:00,15:00", "--at '03:00, 15:00'"), ("2020-01-01", "never")])
def test_a_surprising_calendar_event_keeps_its_meaning_and_gets_a_warning(at, warning):
    calendar = calendar_of(at)

    assert calendar.events == (at,)
    assert warning in calendar.warning


@pytest.mark.parametrize(
    ("program", "enforce", "told"),
    [("/home/jo/bin/python", "1", True), ("/home/jo/bin/python", "0", False), ("/opt/o/bin/python", "1", False)],
)  # fmt: skip
def test_selinux_hint_is_given_for_a_program_in_a_home_directory(tmp_path, program, enforce, told):
    (tmp_path / "enforce").write_text(enforce)

    assert bool(home_hint(Path(program), tmp_path / "enforce")) is told
    assert home_hint(Path(program), tmp_path / "no-selinux") == ""


@pytest.mark.parametrize("name", ["a\nExecStart=b", "a\\", "a\x1b"])
def test_a_name_that_could_be_read_as_another_line_is_refused(name):
    with pytest.raises(BadUsage, match="cannot be scheduled"):
        Job(name, "02:00", ("/bin/x",), "/", {})
