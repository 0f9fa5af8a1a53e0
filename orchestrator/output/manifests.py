"""Kubernetes objects as YAML and JSON.

Source: kubectl reads YAML 1.1 (sigs.k8s.io/yaml 1.6), where `yes` is a boolean, and parses numbers as Go does: `1e3`.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from functools import lru_cache
from typing import Any

#: A string that needs no quotes. Numbers and dates never begin with a letter.
_PLAIN = re.compile(
    r"(?!(?:y|n|yes|no|on|off|true|false|null)\Z)"  # not a boolean or null
    r"[a-z_/]"  # the first character
    r"(?:[\w./@+=,;-]"  # then any of: a harmless character,
    r"|:(?=[\w/])"  # a colon inside a word, as in `nginx:1.27`,
    r"| (?=[\w./@+=]))*",  # a space before another word
    re.IGNORECASE,
)
#: Characters that YAML does not allow, or treats as a line break. Source: YAML 1.1, 5.1 and 5.4.
_SPECIAL = re.compile("[\x00-\x08\x0b-\x1f\x7f-\x9f\u2028\u2029\ud800-\udfff\ufeff\ufffe\uffff]")
_LINE_WITH_TEXT = re.compile(r"\n(?=[^\n])")
#: A longer key needs a question mark. Source: YAML 1.1, 9.3.1: 1024 characters.
_MAX_KEY = 1000


def as_yaml(manifest: Mapping[str, Any]) -> str:
    """Format an object as YAML that kubectl reads unchanged. PyYAML takes ten times as long."""
    out: list[str] = []
    _write_map(out, manifest, before_first="", newline="\n")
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


def _write(out: list[str], value: Any, newline: str, *, after_dash: bool = False) -> None:
    """Write a value after its key or its dash. `newline` includes the indentation of that key or dash."""
    if isinstance(value, str):
        out.append(" " + _text(value, newline + "  "))
    elif isinstance(value, dict) and value:
        indented = newline + "  "
        _write_map(out, value, before_first=" " if after_dash else indented, newline=indented)
    elif isinstance(value, list) and value:
        if after_dash:  # a nested list begins on the same line: `- - a`
            _write_list(out, value, before_first=" ", newline=newline + "  ")
        else:
            _write_list(out, value, before_first=newline, newline=newline)
    else:
        text = json.dumps(value)
        if isinstance(value, float) and "." not in text:
            text = text.replace("e", ".0e")  # YAML 1.1 requires a dot in numbers with an exponent
        out.append(" " + text)


def _write_list(out: list[str], items: Sequence[Any], before_first: str, newline: str) -> None:
    prefix = before_first
    for item in items:
        out.append(prefix + "-")
        _write(out, item, newline, after_dash=True)
        prefix = newline


def _write_map(out: list[str], entries: Mapping[str, Any], before_first: str, newline: str) -> None:
    prefix = before_first
    for key, value in entries.items():
        is_short = len(key) < _MAX_KEY // 8  # even if every character has to be escaped
        out.append(f"{prefix}{_key(key)}:" if is_short else f"{prefix}? {_quoted(key)}{newline}:")
        _write(out, value, newline)
        prefix = newline


@lru_cache(4096)
def _key(key: str) -> str:
    return key if _PLAIN.fullmatch(key) else _quoted(key)


def _text(text: str, newline: str) -> str:
    """Format a string: plain, as a literal block, or quoted."""
    if "\n" not in text:
        return text if _PLAIN.fullmatch(text) else _quoted(text)
    if _SPECIAL.search(text) or not text.strip("\n"):
        return _quoted(text)
    return _literal_block(text, newline)


def _literal_block(text: str, newline: str) -> str:
    # YAML infers the indentation from the first line, so it must be stated if the text begins with whitespace.
    indentation_indicator = "2" if text[0] in " \t\n" else ""
    lines = _LINE_WITH_TEXT.sub(newline, "\n" + text)
    # `|-` strips the final line break, `|` keeps one, and `|+` keeps all of them.
    if not text.endswith("\n"):
        return f"|{indentation_indicator}-{lines}"
    chomping_indicator = "+" if text.endswith("\n\n") else ""
    lines = lines.removesuffix("\n")  # whatever is written next begins with a line break
    return f"|{indentation_indicator}{chomping_indicator}{lines}"


def _quoted(text: str) -> str:
    return _SPECIAL.sub(lambda match: f"\\u{ord(match[0]):04x}", json.dumps(text, ensure_ascii=False))
