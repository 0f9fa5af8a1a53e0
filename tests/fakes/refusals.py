"""Read which findings a refusal lists."""

import re
from contextlib import contextmanager
from dataclasses import dataclass

import pytest

from orchestrator.errors import Refused

_HEADING = re.compile(r"^(?:FORBIDDEN|ERROR)  (\S+) \(", re.MULTILINE)


def blocking_checks(screen):
    """Return the names of the findings that block a run, from its stderr or from the message of its error."""
    return set(_HEADING.findall(screen))


def unwrapped(screen):
    """Return a text on one line, so that a phrase can be found wherever the lines were broken."""
    return " ".join(screen.split())


@dataclass
class Refusal:
    text: str = ""  # all findings with their hints, on one line
    with_flags: tuple[str, ...] = ()


@contextmanager
def refused_by(*checks, match=""):
    """Expect a refusal that lists exactly these checks, and whose text matches a pattern."""
    refusal = Refusal()
    with pytest.raises(Refused) as raised:
        yield refusal
    refusal.text, refusal.with_flags = unwrapped(str(raised.value)), raised.value.with_flags
    assert blocking_checks(str(raised.value)) == set(checks), str(raised.value)
    assert re.search(match, refusal.text), refusal.text
