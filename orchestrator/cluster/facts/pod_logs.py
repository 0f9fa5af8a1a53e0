"""Quote the logs of static pods and units that crash or do not become ready. Pure."""

from __future__ import annotations

import contextlib
import json
import re

from orchestrator.cluster.facts.sections import Sections, define
from orchestrator.kube.klog import log_message
from orchestrator.messages.text import shorten, without_passwords
from orchestrator.shell import script

#: The end of the log of each control plane component that has a manifest and no process.
CRASHES = define("crashes", script(__file__, "crashes.sh"), 30.0)
#: The end of the last two logs of each control plane component, even if it is running.
RECENT_LOGS = define("recent logs", script(__file__, "recent_logs.sh"), 30.0)
_MAX_QUOTE_LENGTH = 300

#: Source: the CRI's log format is `TIME STREAM TAG MESSAGE`. Docker writes JSON with the message in `log`.
_CRI_PREFIX = re.compile(r"^\S+ std(?:out|err) [FP] ?")
#: Source: klog's header begins with the severity and the date. etcd logs JSON, with `level` first.
_ERROR = re.compile(r'[EF]\d{4} |Error: |panic: |fatal error: |\{"level":"(?:fatal|panic)"')
#: The same for units. Source: in klog's JSON format, only errors lack the field `v`; runtimes and k3s use logrus.
_UNIT_ERROR = re.compile(rf'{_ERROR.pattern}|\{{"ts":(?!.*"v":\d)|time="[^"]*" level=error ')
#: The lines with which a process gives up. Source: component-base, `cli/run.go`; Go's runtime and its package `flag`;
#: the `main` of containerd and etcd (3.4 logs `C |`); systemd, if it cannot execute the binary.
_FATAL = re.compile(
    r'F\d{4} |E\d{4} .*\] "command failed"|\{"ts":.*"msg":"command failed"|Error: |panic: |fatal error: '
    r'|\{"level":"(?:fatal|panic)"|\{"level":"warn".*"msg":"failed to verify flags"|flag provided but not defined'
    r'|time="[^"]*" level=fatal |containerd: '
    r"|\S+\.service: Failed at step |[\d-]+ [\d:.]+ C \| "
)
_LOGRUS_HEADER = re.compile(r'^time="[^"]*" level=\w+ msg="((?:[^"\\]|\\.)*)"')
#: Source: kube-apiserver, `storage/cacher`: the cache of a resource whose objects cannot be decrypted or decoded logs
#: this and tries again. Meanwhile only the check `informer-sync` fails.
_UNREADABLE = re.compile(r"cacher \([^)]*\): unexpected ListAndWatch error: (.*?)(?:; reinitializing.*)?$")
#: Source: klog, `ErrorS`: a structured entry has its cause in `err`.
_CAUSE = re.compile(r' err="((?:[^"\\]|\\.)*)"')
#: The start of a log entry of any severity, from klog or etcd.
_LOGGED = re.compile(r'[IWEF]\d{4} |\{"level":')


def crashes(parts: Sections) -> list[str]:
    """Return a line such as `etcd exited: LAST MESSAGE` for each `crashed` section that has a log."""
    quotes = ((section.fields[0], crash_message(section.text)) for section in parts.get("crashed", ()))
    return [f"{component} exited: {quote}" for component, quote in quotes if quote]


def unreadable_objects(parts: Sections) -> list[str]:
    """Return why a running API server cannot read objects from etcd, according to the section `server-log`."""
    matches = (_UNREADABLE.search(line) for line in reversed(_log_lines(parts.text("server-log"))))
    match = next(filter(None, matches), None)
    return [_quoted(match[1])] if match else []


def crash_message(log: str) -> str:
    """Return why a component exited, according to the end of its log."""
    return _quoted(_message_of(_line_with_cause(_log_lines(log))))


def fatal_error(log: str, *, shortened: bool = True) -> str:
    """Return the error with which a process has ended itself; "" if there is none, as after a kill."""
    message = _message_of(next((line for line in reversed(_log_lines(log)) if _FATAL.match(line)), ""))
    return _quoted(message) if shortened else message


def last_error_line(log: str) -> str:
    """Return the last line of a unit's log that reports an error, fatal or not; "" if there is none."""
    return next((line for line in reversed(log.splitlines()) if _UNIT_ERROR.match(line)), "")


def fatal_errors(parts: Sections) -> dict[str, str]:
    """Return the last fatal error of each component in the answer of `RECENT_LOGS`."""
    return {section.fields[0]: error for section in parts.get("crashed", ()) if (error := fatal_error(section.text))}


def _message_of(line: str) -> str:
    line = _LOGRUS_HEADER.sub(lambda header: header[1].replace('\\"', '"'), line)
    if fields := _json_fields(line):  # etcd logs JSON
        line = ": ".join(str(fields[key]) for key in ("msg", "error", "err") if key in fields)
    return log_message(line)


def last_error(log: str) -> str:
    """Return the last error of a component that keeps running; "" if the end of its log has none."""
    errors = [line for line in _log_lines(log) if _ERROR.match(line)]
    if not errors:
        return ""
    cause = _CAUSE.search(errors[-1])
    return _quoted(cause[1].replace('\\"', '"') if cause else log_message(errors[-1]))


def _line_with_cause(lines: list[str]) -> str:
    """Return the last log entry if it is an error, and otherwise the last line.

    An entry is a line that starts with a severity. Other lines, such as a stack trace or a usage text, may follow it.
    """
    entries = [line for line in lines if _ERROR.match(line) or _LOGGED.match(line)]
    if entries and _ERROR.match(entries[-1]):
        return entries[-1]
    return lines[-1] if lines else ""


def _log_lines(log: str) -> list[str]:
    """Return the lines of a log without the container runtime's framing."""
    lines = (str(_json_fields(line).get("log") or _CRI_PREFIX.sub("", line)).strip() for line in log.splitlines())
    return [line for line in lines if line]


def _json_fields(line: str) -> dict[str, object]:
    with contextlib.suppress(ValueError):
        if isinstance(fields := json.loads(line), dict):
            return fields
    return {}


def _quoted(message: str) -> str:
    return shorten(without_passwords(message), _MAX_QUOTE_LENGTH)
