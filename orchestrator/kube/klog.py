"""Read the log lines of Kubernetes components. Pure."""

from __future__ import annotations

import re

#: Source: klog, `formatHeader`: `Lmmdd hh:mm:ss.uuuuuu threadid file:line] `.
_HEADER = re.compile(r"^[IWEF]\d{4} [\d:.]+ +\d+ \S+\] ")
#: Source: component-base, `cli/run.go`: how a component reports the error with which it exits.
_FATAL_ERROR = re.compile(r'"command failed" err="(.*)"')


def log_message(line: str) -> str:
    """Return the message in a log line, without the time and the process ID, which differ after each restart."""
    message = _HEADER.sub("", line.strip())
    fatal = _FATAL_ERROR.fullmatch(message)
    return fatal[1].replace('\\"', '"') if fatal else message
