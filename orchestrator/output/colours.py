"""Write text for people: without the control characters of others, and with our own colors on a terminal."""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from typing import TextIO

from orchestrator.messages.text import printable_text
from orchestrator.output.text import terminal_width, wrap_long_lines

#: A regular expression for parts of a text -> their color. `^` and `$` match at each line.
Highlights = Mapping[str, str]

#: Source: ECMA-48, 8.3.117, “select graphic rendition”.
_COLOURS = {"red": 31, "green": 32, "yellow": 33, "cyan": 36}
WARNING: Highlights = {r".+": "yellow"}


def for_stream(text: str, stream: TextIO, highlights: Highlights | None = None, *, wrap: bool = True) -> str:
    """Return text as it is to be written: every writer of messages and results ends here.

    Annotations, hooks and hosts can put escape sequences into any text, so none is left. A terminal also gets wrapped
    lines and the highlights.
    """
    text = printable_text(text)
    if wrap:
        text = wrap_long_lines(text, terminal_width(stream))
    if not highlights or not wants_colour(stream):
        return text
    colours = list(highlights.values())
    pattern = "|".join(f"(?P<_{number}>{each})" for number, each in enumerate(highlights))

    def coloured(match: re.Match[str]) -> str:
        colour = colours[int(str(match.lastgroup).removeprefix("_"))]
        return f"\x1b[{_COLOURS[colour]}m{match[0]}\x1b[0m"

    return re.sub(pattern, coloured, text, flags=re.MULTILINE)


def wants_colour(stream: TextIO) -> bool:
    """Return whether the stream is a terminal, unless the user has decided otherwise."""
    # Source: no-color.org and force-color.org: NO_COLOR and FORCE_COLOR count if they are not empty. NO_COLOR wins.
    try:
        terminal = stream.isatty() and os.environ.get("TERM", "dumb") != "dumb"
    except AttributeError, ValueError:  # the stream is closed
        terminal = False
    return (terminal or bool(os.environ.get("FORCE_COLOR"))) and not os.environ.get("NO_COLOR")
