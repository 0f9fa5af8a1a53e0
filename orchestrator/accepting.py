"""The names that `--accept` takes: `NAME`, or `NAME=SUBJECT` to limit it to one object. Pure.

Names are shown in CamelCase, like Kubernetes' reasons. Case and dashes are ignored, so `other-cluster` is
`OtherCluster`. The code and stored runs may use either spelling.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.errors import BadUsage
from orchestrator.messages.spelling import did_you_mean

FLAG = "--accept"


def shown_name(name: str) -> str:
    """Return a name as users see it."""
    return "".join(word[:1].upper() + word[1:] for word in name.split("-"))


def accept_flag(name: str, subject: str = "") -> str:
    """Return the flag that overrides a refusal, for `with_flags` and for hints."""
    return f"{FLAG} {shown_name(name)}={subject}" if subject else f"{FLAG} {shown_name(name)}"


def accepted_names(
    values: Iterable[str] | None, known: Iterable[str], *, with_subject: Iterable[str] = (), keep_unknown: bool = False
) -> tuple[str, ...]:
    """Return the accepted names, spelled as in `known`. Raise BadUsage for a name that the command does not have.

    The names in `with_subject` may be given as `NAME=SUBJECT`. Such values are skipped: see `accepted_subjects`.
    With `keep_unknown`, other names without a subject are returned as typed.
    """
    items = _split_items(values)
    _refuse_empty_subjects(items)
    known_by_key = {_normalize(name): name for name in known}
    names_with_subject = tuple(with_subject)
    names = []
    for name, subject in _parse(items):
        key = _normalize(name)
        if key in known_by_key and not subject:
            names.append(known_by_key[key])
        elif is_among(name, names_with_subject):
            continue
        elif keep_unknown and not subject:
            names.append(name)
        else:
            choices = sorted({shown_name(each) for each in (*known_by_key.values(), *names_with_subject)})
            raise _unknown_name_error(f"{name}={subject}" if subject else name, choices)
    return tuple(dict.fromkeys(names))


def accepted_subjects(values: Iterable[str] | None, name: str) -> tuple[str, ...]:
    """Return each SUBJECT of `NAME=SUBJECT`; "" for the name alone."""
    return tuple(dict.fromkeys(subject for given, subject in _parse(values) if _normalize(given) == _normalize(name)))


def is_among(name: str, names: Iterable[str]) -> bool:
    """Return whether a name is one of `names`, in any spelling."""
    return _normalize(name) in map(_normalize, names)


def _split_items(values: Iterable[str] | None) -> list[str]:
    return [item.strip() for item in ",".join(values or ()).split(",") if item.strip()]


def _refuse_empty_subjects(items: Iterable[str]) -> None:
    """Refuse `NAME=`, as from an unset shell variable. Read as `NAME`, it would apply to every object."""
    for item in items:
        _name, equals, subject = item.partition("=")
        if equals and not subject:
            raise BadUsage(f'{FLAG} {item} needs a name after "="', remedy=f"use {FLAG} {item}NAME")


def _parse(values: Iterable[str] | None) -> list[tuple[str, str]]:
    """Return each name with its subject. In `NAME=shop/db,shop/web`, both subjects belong to the name."""
    pairs: list[tuple[str, str]] = []
    current_name = current_subject = ""
    for item in _split_items(values):
        name, equals, subject = (part.strip() for part in item.partition("="))
        # A subject is NAMESPACE/NAME, and a check's name never contains a slash.
        is_another_subject = "/" in name and not equals and bool(current_subject)
        if is_another_subject:
            current_subject = item
        else:
            current_name = name
            current_subject = subject
        pairs.append((current_name, current_subject))
    return pairs


def _normalize(name: str) -> str:
    return name.replace("-", "").lower()


def _unknown_name_error(value: str, choices: list[str]) -> BadUsage:
    remedy = did_you_mean(value, choices, otherwise=f"use one of: {', '.join(choices)}")
    return BadUsage(f'invalid {FLAG} "{value}": this command has no such check', remedy=remedy)
