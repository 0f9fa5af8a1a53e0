"""Thread-safe decoding and conversion with msgspec.

msgspec inspects a type when it first decodes or converts to it. Two threads that do this at once crash the interpreter
with a segmentation fault (seen with msgspec 0.22 on Python 3.11), so types are inspected under a lock.
"""

from __future__ import annotations

import threading
from typing import Any

import msgspec

_decoders: dict[Any, msgspec.json.Decoder[Any]] = {}
_building = threading.Lock()


def decoder[T](kind: type[T]) -> msgspec.json.Decoder[T]:
    """Return the decoder of a type. Thread-safe."""
    with _building:
        if kind not in _decoders:
            _decoders[kind] = msgspec.json.Decoder(kind)
        return _decoders[kind]


def convert[T](value: object, kind: type[T], *, strict: bool = True, from_attributes: bool = False) -> T:
    """Do what `msgspec.convert` does. Thread-safe."""
    decoder(kind)  # msgspec keeps what it has found out on the classes, and does not inspect them again
    return msgspec.convert(value, kind, strict=strict, from_attributes=from_attributes)  # noqa: TID251  already inspected
