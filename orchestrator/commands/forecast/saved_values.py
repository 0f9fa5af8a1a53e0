"""Convert the values of a saved object to the form in which the API server returns them. Pure.

`forecast --from` decodes files like API responses, but they may have been written by hand or by other tools. For
example, the label `version: 2` becomes `"2"`, and the time `2026-01-15 10:00:00` becomes `2026-01-15T10:00:00Z`.
"""

from __future__ import annotations

import json
import re
from typing import Any

from orchestrator.commands.forecast.saved_objects import CONTROLLERS, PDB, kind_of
from orchestrator.formats.kubernetes_yaml import MAX_DEPTH, TOO_DEEP

_STRING_MAPS = frozenset({"labels", "annotations", "matchLabels", "nodeSelector", "selector"})
#: Fields whose value, or whose direct items, are always strings.
TEXT_FIELDS = _STRING_MAPS | {"name", "namespace", "nodeName", "claimName", "uid", "resourceVersion", "value", "values"}
_TIME_FIELDS = frozenset({"creationTimestamp", "deletionTimestamp", "lastTransitionTime", "timeAdded", "time"})
#: Source: yaml.org/type/timestamp: a space may precede the time and the zone, and the default zone is UTC.
_TIMESTAMP = re.compile(r"(\d{4}-\d\d-\d\d)[Tt ](\d\d:\d\d:\d\d(?:\.\d+)?) ?(Z|[-+]\d\d:?\d\d)?")


def normalize(manifest: dict[str, Any]) -> dict[str, Any]:
    """Return a copy with the API server's types and defaults. Raise ValueError if it is nested too deeply."""
    normalized: dict[str, Any] = _normalize_value(manifest, field="", depth=0)
    spec = normalized.get("spec")
    if not isinstance(spec, dict):
        return normalized
    kind = kind_of(normalized)
    # Source: `pkg/apis/apps/v1/defaults.go`: the default is one replica.
    if kind in CONTROLLERS and kind.name not in ("DaemonSet", "Job"):
        spec.setdefault("replicas", 1)
    # Source: Kubernetes, "Deprecated API Migration Guide", v1.25: in v1beta1, an empty selector selects no pods.
    if kind == PDB and normalized["apiVersion"] == "policy/v1beta1":
        selector = spec.get("selector")
        if isinstance(selector, dict) and not any(selector.values()):
            del spec["selector"]
    return normalized


def _normalize_value(value: Any, field: str, depth: int) -> Any:
    if isinstance(value, str):
        return _as_rfc3339(value) if field in _TIME_FIELDS else value
    if depth > MAX_DEPTH:
        raise ValueError(TOO_DEEP)
    if isinstance(value, list):
        return [_normalize_value(item, field, depth + 1) for item in value]
    if isinstance(value, dict):
        # A `selector` is either a map of strings, as in a Service, or a LabelSelector.
        if field in _STRING_MAPS and not _is_label_selector(value):
            return {key: _as_string(item) for key, item in value.items()}
        # Source: Go, `encoding/json`: null leaves a field unset.
        return {key: _normalize_value(item, key, depth + 1) for key, item in value.items() if item is not None}
    return _as_string(value) if field in TEXT_FIELDS else value  # a number, a boolean or null


def _is_label_selector(value: dict[str, Any]) -> bool:
    return "matchLabels" in value or "matchExpressions" in value


def _as_string(value: Any) -> Any:
    """Return a scalar as a string. Floats are left for the decoder to refuse: 1.1 may have been `1.10`."""
    if value is None:
        return ""
    return json.dumps(value) if isinstance(value, int) else value  # a bool is an int too: True becomes "true"


def _as_rfc3339(text: str) -> str:
    match = _TIMESTAMP.fullmatch(text)
    return f"{match[1]}T{match[2]}{match[3] or 'Z'}" if match else text
