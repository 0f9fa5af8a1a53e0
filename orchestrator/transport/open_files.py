"""How many connections this process can keep open."""

from __future__ import annotations

import contextlib
import resource

#: macOS starts with 256, and may reject more than this. Source: its setrlimit(2), `OPEN_MAX`.
_WANTED = 10_240
#: For the API, journals, and the files and pipes that the hosts being connected need for a moment.
_RESERVED = 192


def connection_limit() -> int:
    """Raise the soft limit of open files as far as allowed, and return how many are left for connections."""
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    if soft == resource.RLIM_INFINITY:
        return _WANTED
    allowed = _WANTED if hard == resource.RLIM_INFINITY else min(hard, _WANTED)
    if soft < allowed:
        with contextlib.suppress(OSError, ValueError):
            resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
            soft = allowed
    return max(soft - _RESERVED, 1)
