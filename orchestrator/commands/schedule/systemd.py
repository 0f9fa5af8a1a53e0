"""Schedules as systemd timers, for the system or for a user."""

from __future__ import annotations

import os
import re
import shlex
import sys
from collections.abc import Mapping
from pathlib import Path

from orchestrator.commands.schedule.calendar_event import Calendar, calendar_of
from orchestrator.commands.schedule.job import LOCK_WAIT_S, Job, Scheduled
from orchestrator.commands.schedule.programs import check, run
from orchestrator.commands.schedule.times import shortest_interval_s
from orchestrator.errors import Refused
from orchestrator.local.paths import exists, is_dir, replace_file, user_directory
from orchestrator.messages import suggest
from orchestrator.messages.suggest import ORCHESTRATOR

_PREFIX = "orchestrator-schedule-"
#: The first line of each file. Installed files are recognized by it, so this text can never change.
_MARK = f"# Written by `{ORCHESTRATOR} schedule install`. `{ORCHESTRATOR} schedule remove` deletes it.\n"
#: The start of a unit's description, before its playbook. Units are recognized by it, so never change it either.
_DESCRIPTION = f"{ORCHESTRATOR} play "
_SERVICE = """\
[Unit]
Description={description}
Wants=network-online.target
After=network-online.target

[Service]
Type=oneshot
WorkingDirectory={directory}
{environment}
ExecStart={command}
# Only the playbook gets the stop signal. It passes it on to the running command.
KillMode=mixed
# Long enough for any step that must not be interrupted to finish.
TimeoutStopSec=10min
# Paused, for example by the end of a maintenance window.
SuccessExitStatus=4
"""
_TIMER = """\
[Unit]
Description={description}

[Timer]
{calendar}
Persistent=true
RandomizedDelaySec={delay}

[Install]
WantedBy=timers.target
"""


class Systemd:
    """The timers of one service manager: this `user`'s, or the system's."""

    def __init__(self, directory: Path, *, user: bool) -> None:
        self._directory = directory
        self._user = user
        self._systemctl = ("systemctl", "--user") if user else ("systemctl",)

    @classmethod
    def of_system(cls) -> Systemd:
        """Return the service manager of the system, whose timers are root's. Everybody may read them."""
        return cls(Path("/etc/systemd/system"), user=False)

    @classmethod
    def of_this_user(cls) -> Systemd:
        """Return the service manager of the system for root, else that of the user. Source: systemd.unit(5)."""
        if os.geteuid() == 0:
            return cls.of_system()
        config_home = user_directory("XDG_CONFIG_HOME", ".config").parent  # without our own subdirectory
        return cls(config_home / "systemd" / "user", user=True)

    def available(self) -> bool:
        """Return whether the service manager responds."""
        return run(*self._systemctl, "show", "--property=Version").returncode == 0

    def lock_wait_s(self, at: str) -> int:
        """Return how long a run may wait for the lock. Source: systemd.timer(5): runs of a timer never overlap."""
        del at
        return LOCK_WAIT_S

    def files(self, job: Job) -> dict[str, str]:
        """Return the files of a schedule by their paths."""
        service = self._unit_path(job, "service")
        timer = self._unit_path(job, "timer")
        for path in (service, timer):
            if exists(path) and _unit_value(path, "Description") != _DESCRIPTION + job.playbook:
                raise Refused(
                    f"{path} already exists, and is not for {job.playbook}",
                    remedy=f"rename the playbook. To list the schedules: {suggest.orchestrator('schedule show')}",
                )
        description = _escape_percent(_DESCRIPTION + job.playbook)
        return {
            str(service): _MARK + _format_service(job, description),
            str(timer): _MARK + _format_timer(calendar_of(job.at), description),
        }

    def _unit_path(self, job: Job, unit_type: str) -> Path:
        name = re.sub(r"[^A-Za-z0-9_.-]", "-", Path(job.playbook).stem)
        return self._directory / f"{_PREFIX}{name}.{unit_type}"

    def install(self, job: Job) -> None:
        """Write the files of a schedule, and start its timer. If that fails, an older schedule stays."""
        files = {Path(path): text.encode() for path, text in self.files(job).items()}
        old_files = {path: path.read_bytes() if exists(path) else None for path in files}
        timer = self._unit_path(job, "timer")
        had_timer = bool(old_files[timer])
        try:
            self._write(files)
            check(*self._systemctl, "daemon-reload")
            if had_timer:
                check(*self._systemctl, "stop", timer.name)
                self._forget_last_run(timer)
            check(*self._systemctl, "enable", "--now", timer.name)
        except BaseException as err:
            self._restore(old_files, timer, err)
            raise

    def _restore(self, old_files: Mapping[Path, bytes | None], timer: Path, err: BaseException) -> None:
        """Restore the files from before, and the state of their timer."""
        had_timer = bool(old_files[timer])
        if not had_timer:
            run(*self._systemctl, "disable", "--now", timer.name)
        self._write(old_files)
        run(*self._systemctl, "daemon-reload")
        if had_timer:
            start = (*self._systemctl, "enable", "--now", timer.name)
            result = run(*start)
            if result.returncode != 0:
                err.add_note(f"the old schedule may be inactive; to start it, run `{' '.join(start)}`")

    def _write(self, files: Mapping[Path, bytes | None]) -> None:
        """Write the files, and delete those whose content is None."""
        try:
            self._directory.mkdir(parents=True, exist_ok=True)
            for path, content in files.items():
                if content is None:
                    path.unlink(missing_ok=True)
                else:
                    replace_file(path, content, 0o644)
        except OSError as err:
            raise Refused(
                f"cannot write to {self._directory}: {err.strerror}",
                remedy=f"check the permissions: `ls -ld {shlex.quote(str(self._directory))}`",
            ) from err

    def _forget_last_run(self, timer: Path) -> None:
        """Delete the time of the last run. Otherwise a new timer would immediately catch up on missed runs."""
        run(*self._systemctl, "clean", "--what=state", timer.name)

    def scheduled(self) -> tuple[Scheduled, ...]:
        """Return the schedules that are installed."""
        schedules = []
        for path in sorted(self._directory.glob(f"{_PREFIX}*.timer")):
            if playbook := _unit_value(path, "Description").removeprefix(_DESCRIPTION):
                shown = run(*self._systemctl, "show", "--property=NextElapseUSecRealtime", "--value", path.name)
                at = "; ".join(_unit_values(path, "OnCalendar"))
                last = self._last_result(path.with_suffix(".service"))
                schedules.append(Scheduled(playbook, at, shown.stdout.strip(), last, str(path)))
        return tuple(schedules)

    def _last_result(self, service: Path) -> str:
        """Return a service's last result since this machine booted. Source: org.freedesktop.systemd1(5)."""
        shown = run(*self._systemctl, "show", "--property=Result,ExecMainExitTimestamp", service.name)
        properties = dict(line.split("=", 1) for line in shown.stdout.splitlines() if "=" in line)
        ended = properties.get("ExecMainExitTimestamp", "")
        if properties.get("Result", "success") != "success":
            return f"failed {ended}".strip()
        return f"ok {ended}".strip() if ended else ""

    def remove(self, schedule: Scheduled) -> tuple[str, ...]:
        """Stop a timer, and delete its files. Return what was done. A running playbook continues."""
        timer = Path(schedule.location)
        check(*self._systemctl, "disable", "--now", timer.name)
        self._forget_last_run(timer)
        paths = (timer.with_suffix(".service"), timer)
        for path in paths:
            path.unlink(missing_ok=True)
        check(*self._systemctl, "daemon-reload")
        messages = [f"deleted {path}" for path in paths]
        drop_in_directory = timer.with_suffix(".service.d")
        if is_dir(drop_in_directory):
            messages.append(f"kept {drop_in_directory}, which `systemctl edit` wrote")
        return tuple(messages)

    def hint(self) -> str:
        """Return what else is needed for the timers to run, or ""."""
        if not self._user:
            return home_hint(Path(sys.executable))
        linger_query = ("loginctl", "show-user", str(os.geteuid()), "--property=Linger", "--value")
        if run(*linger_query).stdout.strip() == "yes":
            return ""
        return "The timer only runs while you are logged in. To change that, run `loginctl enable-linger`."


def home_hint(program: Path, enforce: Path = Path("/sys/fs/selinux/enforce")) -> str:
    """Return a hint if SELinux keeps the system's services from starting a program in a home directory, or ""."""
    # Source: the targeted policy of Fedora and Red Hat, where init_t may not execute user_home_t: status 203/EXEC.
    at_home = program.is_relative_to("/home") or program.is_relative_to("/root")
    if at_home and _selinux_is_enforcing(enforce):
        return f"SELinux may keep systemd from starting {program} (203/EXEC). Install it under /opt instead."
    return ""


def _selinux_is_enforcing(enforce: Path) -> bool:
    return exists(enforce) and enforce.read_text(encoding="utf-8").strip() == "1"


def _format_service(job: Job, description: str) -> str:
    assignments = [f"{name}={value}" for name, value in job.environment.items()]
    program, *arguments = job.argv
    # Source: systemd.service(5), "Command lines": `$` begins a variable in arguments, not in the program's path.
    escaped_arguments = [argument.replace("$", "$$") for argument in arguments]
    return _SERVICE.format(
        description=description,
        directory=_escape_percent(job.directory),
        environment="\n".join(f"Environment={_quoted(assignment)}" for assignment in assignments),
        command=" ".join(_quoted(word) for word in (program, *escaped_arguments)),
    )


def _format_timer(calendar: Calendar, description: str) -> str:
    lines = "\n".join(f"OnCalendar={_escape_percent(event)}" for event in calendar.events)
    # A delay that is longer than the interval would skip runs.
    is_frequent = bool(calendar.expressions) and shortest_interval_s(calendar.expressions) < 3600
    return _TIMER.format(description=description, calendar=lines, delay="0" if is_frequent else "5min")


def _unit_value(path: Path, key: str) -> str:
    """Return a value of one of our files; "" if the file is not ours."""
    return next(iter(_unit_values(path, key)), "")


def _unit_values(path: Path, key: str) -> list[str]:
    text = path.read_text(encoding="utf-8", errors="replace")
    values = re.findall(rf"^{key}=(.*)$", text, re.MULTILINE) if text.startswith(_MARK) else []
    return [value.replace("%%", "%") for value in values]


def _quoted(text: str) -> str:
    """Quote one item. Source: systemd.syntax(7), "Quoting"."""
    return '"' + _escape_percent(text).replace('"', '\\"') + '"'


def _escape_percent(text: str) -> str:
    """Escape `%`, which would begin a specifier. Source: systemd.unit(5), "Specifiers"."""
    return text.replace("%", "%%")
