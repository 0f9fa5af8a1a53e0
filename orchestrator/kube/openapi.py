"""Find out from the API server's OpenAPI v3 schema whether objects can have a field or a value. Pure.

This catches typos in a user's health check, such as `.status.phse`, which would otherwise just never match.
Only what the schema rules out is reported. Whatever it leaves open may exist.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from orchestrator.kube.jsonpath import JsonPath
from orchestrator.kube.wait_for import format_like_go
from orchestrator.messages.spelling import near

#: How the values of each scalar type are printed.
_SCALARS = {"string": r"(?s).*", "integer": r"-?\d+", "number": r"[-+.\de]+", "boolean": "true|false"}


class _GroupVersionKind(msgspec.Struct, frozen=True):
    group: str = ""
    kind: str = ""


class Schema(msgspec.Struct, frozen=True, rename="camel"):
    """The schema of a value. An empty one allows anything."""

    type: str = ""
    properties: dict[str, Schema] = {}
    additional_properties: Schema | bool = False
    items: Schema | None = None
    enum: tuple[Any, ...] = ()
    all_of: tuple[Schema, ...] = ()
    ref: str = msgspec.field(default="", name="$ref")
    preserves_unknown: bool = msgspec.field(default=False, name="x-kubernetes-preserve-unknown-fields")
    kinds: tuple[_GroupVersionKind, ...] = msgspec.field(default=(), name="x-kubernetes-group-version-kind")


_ANYTHING = Schema()


class _Components(msgspec.Struct, frozen=True):
    schemas: dict[str, Schema] = {}


class OpenApiDocument(msgspec.Struct, frozen=True):
    """The schemas of one version of an API group."""

    components: _Components = msgspec.field(default_factory=_Components)

    def schema_of(self, group: str, kind: str) -> KindSchema:
        """Return the schema of a kind. If there is none, the result allows anything."""
        schemas = self.components.schemas
        wanted = _GroupVersionKind(group, kind)
        return KindSchema(kind, next((each for each in schemas.values() if wanted in each.kinds), _ANYTHING), schemas)


@dataclass(frozen=True, slots=True)
class KindSchema:
    """The schema of one kind, with the schemas that it refers to."""

    kind: str
    root: Schema
    schemas_by_name: Mapping[str, Schema]

    def why_impossible(self, path: JsonPath, value: str | None = None) -> str:
        """Return why no object can have this field, or this value in it; "" if one can."""
        try:
            schema = self._validate_path(path, self.root, self.kind)
        except ValueError as err:
            return str(err)
        if value is None or value == format_like_go(None):  # `<nil>`
            return ""
        allowed = [format_like_go(each) for each in schema.enum]
        if allowed and value not in allowed:
            return f"{path.text} is never `{value}`: use one of {', '.join(allowed)}"
        if schema.type in _SCALARS and not re.fullmatch(_SCALARS[schema.type], value):
            hint = "use true or false" if schema.type == "boolean" else f"its type is {schema.type}"
            return f"{path.text} is never `{value}`: {hint}"
        return ""

    def _validate_path(self, path: JsonPath, schema: Schema, where: str) -> Schema:
        """Raise ValueError if the schema rules out the path. Otherwise return the schema of what it selects.

        `where` is the location of `schema` for messages, such as `Pod.status`.
        """
        for part in path.parts:
            if part.name:
                schema = self._resolve_ref(_require_field(schema, part.name, where))
                where += f".{part.name}"
            elif part.is_recursive:
                return _ANYTHING
            elif part.needs_list and schema.type not in ("", "array"):
                raise ValueError(f"{where} is not a list")
            else:  # an index, a slice, a filter or `*`
                schema = self._resolve_ref(schema.items or _ANYTHING)
                for operand in part.operands:
                    self._validate_path(operand, schema, where)
        return schema

    def _resolve_ref(self, schema: Schema) -> Schema:
        # Source: OpenAPI 3.0 ignores the siblings of `$ref`, so a field with a description wraps it in `allOf`.
        ref = next((each.ref for each in (schema, *schema.all_of) if each.ref), "")
        return self.schemas_by_name.get(ref.rpartition("/")[2], _ANYTHING) if ref else schema


def _require_field(schema: Schema, name: str, where: str) -> Schema:
    if name in schema.properties:
        return schema.properties[name]
    if isinstance(schema.additional_properties, Schema):
        return schema.additional_properties
    if schema.type == "array":
        raise ValueError(f"{where} is a list: select an item, as in `[0].{name}`")
    if schema.type in _SCALARS:
        raise ValueError(f"{where} has no fields: if the dot is part of a name, write `\\.{name}`")
    # Source: apiextensions-apiserver, `buildKubeNative`: a CRD without a schema is an object without properties.
    if schema.preserves_unknown or schema.additional_properties or not schema.properties:
        return _ANYTHING
    raise ValueError(f"{where} has no field `{name}`{near(name, schema.properties)}")
