"""Build the documents that `-o json` and `-o yaml` print. Their types are msgspec Structs derived from `Shape`."""

from __future__ import annotations

from datetime import UTC, datetime
from typing import Any

import msgspec

from orchestrator.formats.decoding import convert
from orchestrator.output import API_VERSION, schema


def utc(at: float) -> str:
    """Format a time as RFC 3339 in UTC, to the second."""
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%SZ")


def iso(at: float | None) -> str | None:
    """Format a time as `utc` does. None stays None."""
    return None if at is None else utc(at)


def build[S: schema.Shape](kind: type[S], *sources: object, **fields: Any) -> S:
    """Build a document. A field that is not given is taken from the first source with an attribute of that name.

    For example, `build(RunShape, run, started=utc(run.started))` copies `id`, `state` and `title` from `run`.
    Nested objects are converted by their attributes, too.
    """
    values: dict[str, Any] = {"api_version": API_VERSION, "kind": kind.__name__}
    for source in reversed(sources):
        values |= {name: getattr(source, name) for name in kind.__struct_fields__ if hasattr(source, name)}
    values |= fields
    # `convert` expects the JSON names of the fields, such as `apiVersion` for `api_version`.
    names = zip(kind.__struct_fields__, kind.__struct_encode_fields__, strict=True)
    return convert({encoded: values[name] for name, encoded in names if name in values}, kind, from_attributes=True)


def body(document: schema.Shape) -> dict[str, Any]:
    """Return the fields of a document without `apiVersion` and `kind`, as a part of another document."""
    values: dict[str, Any] = msgspec.to_builtins(document)
    return {k: v for k, v in values.items() if k not in ("apiVersion", "kind")}
