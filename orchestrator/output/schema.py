"""The documents that `-o json` and `-o yaml` print: version 1. Each is defined in the `schema.py` of its feature.

The comment next to a field is its documentation: `make docs` writes it to `docs/reference/output.md` and the JSON
Schema.

Within a version, fields are added. They are never renamed or removed, and never get another meaning. Times are RFC 3339
in UTC. Null means "unknown" or "does not apply", never "no".
"""

from __future__ import annotations

import msgspec


class Shape(msgspec.Struct, rename="camel", forbid_unknown_fields=True):
    """A document or a part of one."""


class Document(Shape):
    """The result of a command."""

    api_version: str  # `kube-orchestrator.io/v1`.
    kind: str  # The name of the document, as in the heading.


class FleetRow(Shape):
    """What every command reports for each cluster of a fleet."""

    name: str  # The name in the fleet file, or else the context.
    context: str  # The context of the kubeconfig.
    exit_code: int  # The exit code of the command for this cluster alone.
    error: str  # Why there is no result. Otherwise empty.
