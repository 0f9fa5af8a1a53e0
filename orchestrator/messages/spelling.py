"""Suggest what a misspelled name may have meant. Pure."""

from __future__ import annotations

import difflib
from collections.abc import Iterable


def closest(name: str, known: Iterable[str], *, min_similarity: float = 0.6) -> str | None:
    """Return the known name that is most like `name`. Similarity ranges from 0 to 1."""
    matches = difflib.get_close_matches(name, list(known), n=1, cutoff=min_similarity)
    return matches[0] if matches else None


def did_you_mean(name: str, known: Iterable[str], *, otherwise: str) -> str:
    """Return a hint that suggests the closest known name, or `otherwise` if none is close."""
    match = closest(name, known)
    return f"did you mean {match}?" if match else otherwise


def near(name: str, known: Iterable[str]) -> str:
    """Return a suggestion to append to a message about a key in a file; "" if no known key is close."""
    match = closest(name.lower(), known)
    return f": did you mean `{match}`?" if match else ""
