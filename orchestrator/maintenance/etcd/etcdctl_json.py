"""Decode the JSON output of etcdctl into typed values. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

import msgspec

from orchestrator.errors import FactUnreadable
from orchestrator.formats.decoding import decoder

#: etcdctl's output if no endpoint responds. Seen on 3.6, on a member whose cluster was restored without it.
_NO_ENDPOINTS = "null"


def decode_output[T](kind: type[T], stdout: str, command: str) -> T:
    try:
        return decoder(kind).decode(stdout.encode())
    except msgspec.MsgspecError as err:
        raise unreadable_output(command, str(err)) from err


def decode_endpoints[T](kind: type[T], stdout: str, part: str, command: str) -> tuple[T, ...]:
    """Decode a list of `{"Endpoint": …, PART: {"header": {…}, …}}`, flattening each item into one `kind`."""
    if stdout.strip() == _NO_ENDPOINTS:
        return ()
    try:
        rows = [_flatten(row, part) for row in decode_output(list[Any], stdout, command)]
    except (LookupError, TypeError, AttributeError) as err:
        raise unreadable_output(command, f"an endpoint has no {part}") from err
    flat_json = msgspec.json.encode(rows).decode()  # `decode_output` validates the types, and only accepts text
    return decode_output(tuple[kind, ...], flat_json, command)  # type: ignore[valid-type]


def _flatten(row: Mapping[str, Any], part: str) -> dict[str, Any]:
    response = row[part]
    header = response.get("header", {})
    return {**header, **response, **row}


def unreadable_output(command: str, why: str) -> FactUnreadable:
    return FactUnreadable(f"cannot parse the output of `{command}`: {why}", remedy=f"run `{command} -w json` by hand")
