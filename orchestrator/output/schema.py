"""The documents that `-o json` and `-o yaml` print: version 1. Each stands in the `schema.py` of its feature.

The comment beside a field explains it to users: `make docs` writes it to `docs/reference/output.md` and the JSON Schema.

Within a version, fields are added. They are never renamed or removed, and never get another meaning. Times are RFC 3339
in UTC. Null stands for "not known" or "does not apply", never for "no".
"""

from __future__ import annotations

import msgspec


class Shape(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A document or a part of one."""


class Document(Shape):
    """The result of a command."""

    api_version: str  # `kube-orchestrator.io/v1`.
    kind: str  # The name of the document, as in the heading.
