"""Validate single values of a health check. A validator raises ValueError or BadUsage for an invalid one."""

from __future__ import annotations

import re
import unicodedata
from collections.abc import Callable
from urllib.parse import urlsplit

from orchestrator.kube import proxies, wait_for
from orchestrator.maintenance.health.custom import alerts, matchers

MAX_NAME_LENGTH = 63


def matching(pattern: str, form: str) -> Callable[[str], object]:
    """Return a validator for a pattern. `form` describes the pattern in the error."""

    def validate(text: str) -> None:
        if not re.fullmatch(pattern, text):
            raise ValueError(f"`{text}` must be {form}")

    return validate


def validate_requirement(text: str) -> None:
    """Accept `create`, `delete` or a condition, like `kubectl wait --for`."""
    if text.lower() not in (wait_for.CREATE, wait_for.DELETE):
        validate_condition(text)


def validate_condition(text: str) -> None:
    """Accept one condition. Reject operators and quotes, which kubectl would read as part of a name or a value."""
    condition = wait_for.parse(text)
    if re.search(f"=\\s*[{matchers.TYPOGRAPHIC_QUOTES}]", text):
        raise ValueError(f"`{text}` has typographic quotes: remove them")
    if isinstance(condition, wait_for.StatusCondition):
        has_operator_or_quote = re.search(r"""[!<>=,|&'"]""", condition.name + condition.status)
        if not condition.name or not condition.status or has_operator_or_quote:
            raise ValueError(f"`{text}` must be one condition, such as `condition=Ready` or `condition=Ready=False`")
    elif condition.path.text.endswith(("!", "<", ">")):
        raise ValueError(f"`{text}` can only compare with `=`")


def validate_name(text: str) -> None:
    """Accept a short name in any script."""
    if len(text) > MAX_NAME_LENGTH:
        raise ValueError(f"it has {len(text)} characters, but the limit is {MAX_NAME_LENGTH}")
    for character in re.findall(r"[^\w .-]", text):
        if not unicodedata.category(character).startswith("M"):  # accents, and the vowels of many scripts
            raise ValueError(f"`{text}` contains {character!r}: use letters, digits, spaces, `.`, `_` and `-`")
    if not re.match(r"\w", text):
        raise ValueError(f"`{text}` must start with a letter or a digit")


def validate_address(text: str) -> None:
    """Accept an Alertmanager's Service, or its URL without credentials."""
    if alerts.proxied_service(text):
        return
    if "@" in text:
        raise ValueError("the URL contains credentials, which runs would store: put them in ~/.netrc")
    if not proxies.is_url(text) or urlsplit(text).scheme not in ("http", "https") or re.search("[?#]", text):
        raise ValueError(f"`{text}` must be a URL such as https://alerts.example.com, or NAMESPACE/SERVICE:PORT")
