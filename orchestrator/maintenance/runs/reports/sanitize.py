"""Remove from a report what must not be shown or sent."""

from __future__ import annotations

import re
from typing import Any

from orchestrator.messages.text import COLORS, without_passwords

#: Source: XML 1.0, 2.2, "Char": these characters are not allowed in a document, even if escaped.
_CONTROLS = re.compile("[^\t\n\x20-\ud7ff\ue000-\ufffd\U00010000-\U0010ffff]|[\x7f-\x9f]")


def printable(value: Any) -> Any:
    """Return a JSON value whose strings have no colors, no control characters and no passwords in URLs.

    Reports are sent to others, and neither terminals nor XML accept control characters.
    """
    if isinstance(value, str):
        text = without_passwords(COLORS.sub("", value)).replace("\r\n", "\n").replace("\r", "\n")
        return _CONTROLS.sub("\ufffd", text)
    if isinstance(value, list):
        return [printable(item) for item in value]
    return {key: printable(item) for key, item in value.items()} if isinstance(value, dict) else value
