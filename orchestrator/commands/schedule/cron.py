"""Schedules as lines in this user's crontab.

The fallback for machines without systemd. `Cron` has the same methods as `Systemd`.
"""

from __future__ import annotations

import os
import re
import shlex
from collections.abc import Callable
from datetime import datetime, tzinfo
from pathlib import Path
from zoneinfo import ZoneInfo

from orchestrator.commands.schedule.job import LOCK_WAIT_S, Job, Scheduled
from orchestrator.commands.schedule.programs import check, run
from orchestrator.commands.schedule.times import REBOOT, is_reboot, parse_times, parse_weekly, shortest_interval_s
from orchestrator.engine.window import DAYS
from orchestrator.errors import BadUsage, Refused

#: The end of each of our lines; the shell treats it as a comment.
_MARK = " # scheduled by orchestrator: "
#: Source: crontab(5): five fields, or a nickname such as `@daily`.
_FIVE_FIELDS = r"[^#@\s]\S*(?:\s+\S+){4}"
_NICKNAME = r"@\w+"
#: One of our lines, whose times the user may have edited: `0 3 * * * COMMAND # scheduled by orchestrator: PLAYBOOK`.
_SCHEDULE_LINE = re.compile(rf"\s*(?P<times>{_NICKNAME}|{_FIVE_FIELDS})\s.*{_MARK}(?P<playbook>.+)")
#: What `crontab -l` prints if there is no crontab: on Debian and Red Hat, and with BusyBox.
_NO_CRONTAB = re.compile(r"no crontab for|No such file or directory")
#: `CRON_TZ=Europe/Berlin`, with optional quotes.
#: Source: crontab(5) of cronie, the cron of Fedora, Red Hat and Arch: the zone of all lines below. Others ignore it.
_CRON_TZ_LINE = re.compile(r"\s*CRON_TZ\s*=\s*[\"']?([^\"'\s]*)[\"']?\s*")
#: Debian's cron rejects longer commands: "command too long".
_MAX_BYTES = 998


class Cron:
    """The crontab of this user."""

    def __init__(self, wall: Callable[[], float]) -> None:
        self._wall = wall

    def available(self) -> bool:
        """Return whether there is a program `crontab` that this user may use."""
        return self._read() is not None

    def lock_wait_s(self, at: str) -> int:
        """Return how long a run may wait for the lock: until the next one is due, or they would pile up."""
        return LOCK_WAIT_S if is_reboot(at) else min(LOCK_WAIT_S, shortest_interval_s(parse_times(at)))

    def files(self, job: Job) -> dict[str, str]:
        """Return what `install` would write, by location: a line in the crontab for each cron expression."""
        expressions = (REBOOT,) if is_reboot(job.at) else parse_times(job.at)
        variables = [f"{name}={value}" for name, value in job.environment.items()]
        command = f"cd {shlex.quote(job.directory)} && {shlex.join(['env', *variables, *job.argv])}"
        command = command.replace("%", r"\%") + _line_suffix(job.playbook)
        if len(os.fsencode(command)) > _MAX_BYTES:
            path = os.pathsep.join(["/usr/local/bin", "/usr/bin", "/bin", str(Path(job.argv[0]).parent)])
            raise BadUsage(
                f"the crontab line would be {len(os.fsencode(command))} bytes long, but cron allows {_MAX_BYTES}",
                remedy=f"the line includes PATH; shorten it with `export PATH={shlex.quote(path)}`, then try again",
            )
        return {"crontab": "".join(f"{expression} {command}" for expression in expressions)}

    def install(self, job: Job) -> None:
        """Write the lines of a schedule into the crontab, replacing any older one for the same playbook."""
        lines = [line for line in self._lines() if not line.endswith(_line_suffix(job.playbook))]
        # The line uses the machine's time zone, so it goes above any CRON_TZ setting.
        lines.insert(_count_lines_above_cron_tz(lines), self.files(job)["crontab"])
        check("crontab", "-", stdin="".join(lines))

    def scheduled(self) -> tuple[Scheduled, ...]:
        """Return the schedules that are installed."""
        lines_by_playbook: dict[str, list[tuple[str, tzinfo | None]]] = {}
        zone = _zone(name="")  # the machine's, until a CRON_TZ line changes it
        for line in (self._read() or "").split("\n"):
            if zone_setting := _CRON_TZ_LINE.fullmatch(line):
                zone = _zone(zone_setting[1])
            if ours := _SCHEDULE_LINE.fullmatch(line):
                playbook = ours["playbook"].replace(r"\%", "%")
                lines_by_playbook.setdefault(playbook, []).append((" ".join(ours["times"].split()), zone))
        return tuple(self._as_schedule(playbook, lines) for playbook, lines in lines_by_playbook.items())

    def _as_schedule(self, playbook: str, lines: list[tuple[str, tzinfo | None]]) -> Scheduled:
        """Describe a playbook's lines, each of which is given as its times and their zone."""
        at = "; ".join(_describe_times(times) for times, _ in lines)
        starts = [start for times, zone in lines if (start := self._next_run(times, zone))]
        next_run = f"{min(starts):%a %Y-%m-%d %H:%M:%S %Z}" if starts else ""
        return Scheduled(playbook=playbook, at=at, next=next_run, last="", location="crontab")

    def _next_run(self, times: str, zone: tzinfo | None) -> datetime | None:
        try:
            [expression] = parse_times(times)
        except BadUsage:  # `@reboot`, or a line that the user has edited
            return None
        start = next(expression.times_after(datetime.fromtimestamp(self._wall(), zone)))
        return start if zone else start.astimezone()

    def remove(self, schedule: Scheduled) -> tuple[str, ...]:
        """Delete the lines of a schedule. Return what was deleted."""
        end = _line_suffix(schedule.playbook)
        lines = self._lines()
        check("crontab", "-", stdin="".join(line for line in lines if not line.endswith(end)))
        return tuple(f"deleted from the crontab: {line.rstrip()}" for line in lines if line.endswith(end))

    def hint(self) -> str:
        """Return no hint: unlike a systemd timer, a crontab line needs no further setup."""
        return ""

    def _lines(self) -> list[str]:
        """Return all lines with their line endings. No part of the crontab may be lost."""
        text = self._read()
        if text is None:
            raise Refused("cannot read the crontab; nothing was changed", remedy="to see why, run `crontab -l`")
        return [f"{line}\n" for line in text.removesuffix("\n").split("\n")] if text else []

    def _read(self) -> str | None:
        """Return the crontab; "" if there is none yet, and None if it cannot be read."""
        listed = run("crontab", "-l")
        if listed.returncode == 0:
            return listed.stdout
        return "" if _NO_CRONTAB.search(listed.stderr) else None


def _count_lines_above_cron_tz(lines: list[str]) -> int:
    for index, line in enumerate(lines):
        if _CRON_TZ_LINE.fullmatch(line.rstrip("\n")):
            return index
    return len(lines)


def _describe_times(times: str) -> str:
    """Return the times of a line as `--at` accepts them: as days and a time, if they are that simple."""
    weekly = parse_weekly(times)
    if weekly is None:
        return times
    days = "daily" if len(weekly.days) == len(DAYS) else ",".join(DAYS[day] for day in sorted(weekly.days))
    return f"{days} {weekly.opens:%H:%M}"


def _zone(name: str) -> tzinfo | None:
    """Return a zone by its name; without a name, the machine's zone, whatever `TZ` says in this login."""
    try:
        if name:
            return ZoneInfo(name)
        with open("/etc/localtime", "rb") as file:  # noqa: PTH123  as in the documentation of zoneinfo
            return ZoneInfo.from_file(file)
    except KeyError, ValueError, OSError:
        return None


def _line_suffix(playbook: str) -> str:
    """Return the end of a playbook's line. Source: crontab(5): `%` ends the command unless it is escaped."""
    return f"{_MARK}{playbook}\n".replace("%", r"\%")
