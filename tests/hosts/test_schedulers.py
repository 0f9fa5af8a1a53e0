"""Random values of `--at` against Debian's cron and systemd."""

import re
import subprocess
from datetime import datetime

import pytest

from lab import debianprograms
from orchestrator.commands.schedule.calendar_event import on_calendar
from orchestrator.commands.schedule.cron import Cron
from orchestrator.commands.schedule.job import Job
from orchestrator.commands.schedule.times import parse_times
from tests.fakes.cron_expressions import START, first_times, random_expressions

pytestmark = pytest.mark.root

TIMES = 40


@pytest.fixture(scope="module")
def expressions():
    return [typed for typed in random_expressions(200) if first_times(typed, 1)]


def test_systemd_elapses_when_cron_would_run(expressions):
    root = debianprograms.unpacked(("systemd", "libsystemd-shared"))
    analyze = [root / "usr/bin/systemd-analyze", "calendar", f"--base-time={START}", f"--iterations={TIMES}"]
    env = {"TZ": "UTC", "LD_LIBRARY_PATH": str(root / debianprograms.LIBRARIES / "systemd")}

    for typed in expressions:
        events = on_calendar(*parse_times(typed), zone=None)
        shown = subprocess.run([*analyze, *events], env=env, capture_output=True, text=True, check=True).stdout

        elapses = {datetime.fromisoformat(time) for time in re.findall(r"(?:elapse|#\d+): \w+ (.*) UTC", shown)}
        wanted = first_times(typed, TIMES)
        assert sorted(elapses)[: len(wanted)] == wanted, (typed, events)


def test_cron_accepts_every_line(expressions):
    crontab = debianprograms.unpacked(("cron",)) / "usr/bin/crontab"
    values = [*expressions, "5/15 * ? * 1/2", "@reboot", "hourly", "03:00, 15:30"]
    table = "".join(Cron(lambda: 0.0).files(Job("x", at, ("/bin/true",), "/", {}))["crontab"] for at in values)
    script = 'mount -t tmpfs none /var/spool && mkdir -p /var/spool/cron/crontabs && "$0" -n -'

    def check(text):
        argv = ["unshare", "--mount", "sh", "-c", script, crontab]
        return subprocess.run(argv, input=text, capture_output=True, text=True, check=False)

    assert check(table).returncode == 0, check(table).stderr
    assert "bad minute" in check("5/15 * * * * true\n").stderr
