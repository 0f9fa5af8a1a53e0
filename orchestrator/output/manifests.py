"""Kubernetes objects as YAML and JSON.

Source: kubectl reads YAML 1.1 (sigs.k8s.io/yaml 1.6), where `yes` is a boolean, and parses numbers as Go does: `1e3`.

A `margin` is a line break followed by the indentation of the next line.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

#: A string that needs no quotes. Numbers and dates never begin with a letter.
_PLAIN = re.compile(
    r"(?!(?:y|n|yes|no|on|off|true|false|null)\Z)[a-z_/](?:[\w./@+=,;-]|:(?=[\w/])| (?=[\w./@+=]))*", re.IGNORECASE
)
#: Characters that YAML does not allow, or treats as a line break. Source: YAML 1.1, 5.1 and 5.4.
_SPECIAL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")
_LINE_WITH_TEXT = re.compile(r"\n(?=[^\n])")
#: A longer key needs a question mark. Source: YAML 1.1, 9.3.1: 1024 characters.
_MAX_KEY = 1000


def as_yaml(manifest: Mapping[str, Any]) -> str:
    """Format an object as YAML that kubectl reads unchanged. PyYAML takes ten times as long."""
    out: list[str] = []
    _write_map(out, manifest, "", "\n")
    return "".join(out) + "\n"


def as_json(manifest: Mapping[str, Any]) -> str:
    """Format an object as JSON."""
    return json.dumps(manifest, indent=2) + "\n"


def all_as_yaml(manifests: Sequence[Mapping[str, Any]]) -> str:
    """Format objects as YAML documents."""
    return "---\n".join(map(as_yaml, manifests))


def all_as_json(manifests: Sequence[Mapping[str, Any]]) -> str:
    """Format objects as JSON: a single object, or a List."""
    if len(manifests) == 1:
        return as_json(manifests[0])
    return as_json({"apiVersion": "v1", "kind": "List", "items": list(manifests)})


def _write(out: list[str], value: Any, margin: str, *, item: bool = False) -> None:
    """Write a value after its key, or after the dash of an item. `margin` begins the line of the key or the dash."""
    if isinstance(value, str):
        out.append(" " + _text(value, margin + "  "))
    elif isinstance(value, dict) and value:
        _write_map(out, value, " " if item else margin + "  ", margin + "  ")
    elif isinstance(value, list) and value:
        dash_margin = margin + "  " if item else margin
        start = " " if item else margin
        for entry in value:
            out.append(start + "-")
            _write(out, entry, dash_margin, item=True)
            start = dash_margin
    else:
        text = json.dumps(value)  # YAML 1.1 requires a dot in numbers with an exponent
        out.append(" " + (text.replace("e", ".0e") if isinstance(value, float) and "." not in text else text))


def _write_map(out: list[str], entries: Mapping[str, Any], start: str, margin: str) -> None:
    """Write a mapping. `start` precedes the first key, and `margin`, a line break with indentation, each later one."""
    for key, value in entries.items():
        is_short = len(key) < _MAX_KEY // 8  # even if every character has to be escaped
        out.append(f"{start}{_key(key)}:" if is_short else f"{start}? {_quoted(key)}{margin}:")
        _write(out, value, margin)
        start = margin


@lru_cache(4096)
def _key(key: str) -> str:
    return key if _PLAIN.fullmatch(key) else _quoted(key)


def _text(text: str, margin: str) -> str:
    """Format a string: plain, as a literal block, or quoted."""
    if "\n" not in text:
        return text if _PLAIN.fullmatch(text) else _quoted(text)
    if _SPECIAL.search(text) or not text.strip("\n"):
        return _quoted(text)
    indentation_indicator = "2" if text[0] in " \t\n" else ""
    lines = _LINE_WITH_TEXT.sub(margin, "\n" + text)
    # `|-` strips the final line break, `|` keeps one, and `|+` keeps all of them.
    if not text.endswith("\n"):
        return f"|{indentation_indicator}-{lines}"
    chomping_indicator = "+" if text.endswith("\n\n") else ""
    return f"|{indentation_indicator}{chomping_indicator}{lines[:-1]}"


def _quoted(text: str) -> str:
    return _SPECIAL.sub(lambda match: f"\\u{ord(match[0]):04x}", json.dumps(text, ensure_ascii=False))
