"""Remove from a report what must not be shown or sent."""

from __future__ import annotations

from typing import Any

from orchestrator.messages.text import printable_text, without_passwords


def printable(value: Any) -> Any:
    """Return a JSON value whose strings have no colors, no control characters and no passwords in URLs.

    Reports are sent to others, and neither terminals nor XML accept control characters.
    """
    if isinstance(value, str):
        return without_passwords(printable_text(value))
    if isinstance(value, list):
        return [printable(item) for item in value]
    return {key: printable(item) for key, item in value.items()} if isinstance(value, dict) else value
