"""Read the flags of a Kubernetes component or of etcd, however they are written. Pure."""

from __future__ import annotations

import re
from collections.abc import Iterable

#: etcd also accepts flags with one dash. Source: Go's package `flag`.
_FLAG = re.compile(r"--?([A-Za-z][^=\s]*)(?:=(.*))?", re.DOTALL)


def join_flag_values(args: Iterable[str]) -> tuple[str, ...]:
    """Return the arguments with each `--name value` as `--name=value`."""
    joined: list[str] = []
    needs_value = False
    for word in args:
        flag = _FLAG.fullmatch(word)
        if needs_value and not flag:
            joined[-1] += f"={word}"
        else:
            joined.append(word)
        needs_value = flag is not None and flag[2] is None
    return tuple(joined)


def parse_flags(args: Iterable[str]) -> tuple[tuple[str, str], ...]:
    """Return the name, without dashes, and the value of each flag, in order. A flag without a value is `true`."""
    flags = filter(None, map(_FLAG.fullmatch, join_flag_values(args)))
    return tuple((flag[1], "true" if flag[2] is None else flag[2]) for flag in flags)
