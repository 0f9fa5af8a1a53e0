"""Find the fields, values, conditions and types that a health check refers to, but that do not exist. Pure.

With a typo such as `condition=Redy`, a check could never pass, or never fail. `ask.py` looks for these before a run.
"""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.kube import jsonpath, wait_for
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.health.custom.model import HealthCheck

Manifests = Sequence[Mapping[str, Any]]

#: Schemas do not list conditions. Source: k8s.io/api, `apps/v1/types.go`.
_WORKLOAD_CONDITIONS = {
    "deployments.apps": ("Available", "Progressing", "ReplicaFailure"),
    "replicasets.apps": ("ReplicaFailure",),
    "statefulsets.apps": ("Progressing",),  # with the feature gate StatefulSetRecreateStrategy
    "daemonsets.apps": (),
}
_ANY_VALUE = None
_CONDITION_TYPES = jsonpath.parse(".status.conditions[*].type")


def unseen_fields(check: HealthCheck, manifests: Manifests) -> Iterator[wait_for.FieldValue]:
    """Yield the fields and values that no object has. Only the schema can tell whether one could."""
    for field in _referenced_fields(check):
        if not _any_object_has(field, manifests):
            yield field


def _requirements(check: HealthCheck) -> Iterable[wait_for.Requirement]:
    return wait_for.requirements(check.wait_for + check.unless)


def _referenced_fields(check: HealthCheck) -> list[wait_for.FieldValue]:
    fields = []
    for requirement in _requirements(check):
        if isinstance(requirement, wait_for.FieldValue):
            fields.append(requirement)
        else:  # a schema only shows whether the kind has conditions at all; `unknown_condition` checks the name
            fields.append(wait_for.FieldValue(_CONDITION_TYPES, _ANY_VALUE))
    json_paths = [jsonpath.parse(text) for text in (check.reasons, check.updated) if text]
    return fields + [wait_for.FieldValue(path, _ANY_VALUE) for path in json_paths]


def _any_object_has(field: wait_for.FieldValue, manifests: Manifests) -> bool:
    values = (value for manifest in manifests for value in field.path.find(manifest))
    return any(field.value is _ANY_VALUE or field.value == wait_for.format_like_go(value) for value in values)


def unknown_condition(check: HealthCheck, resource: ResourceType, manifests: Manifests) -> str:
    """Describe a condition that this kind never has, or that is misspelled; "" if there is none."""
    has_fixed_conditions = resource.full_name in _WORKLOAD_CONDITIONS  # other kinds may have any condition
    builtin = _WORKLOAD_CONDITIONS.get(resource.full_name, ())
    observed = [str(name) for manifest in manifests for name in _CONDITION_TYPES.find(manifest)]
    by_folded_name = {name.casefold(): name for name in (*observed, *builtin)}

    required = [each.name for each in _requirements(check) if isinstance(each, wait_for.StatusCondition)]
    for name in required:
        if name.casefold() in by_folded_name:
            continue
        missing = f"{resource.kind} has no condition `{name}`"
        if meant := _misspelled(name.casefold(), by_folded_name):
            return f"{missing}: did you mean `{by_folded_name[meant]}`?"
        if has_fixed_conditions:
            return f"{missing}, only {', '.join(builtin)}" if builtin else f"{missing}: use a JSONPath"
    return ""


def misspelled_type(kind: str, served: Iterable[ResourceType]) -> str:
    """Return the type that an unknown one is a typo of; "" if there is none."""
    return _misspelled(kind.lower(), (name for each in served for name in (each.name, each.full_name)))


def _misspelled(name: str, known: Iterable[str]) -> str:
    """Return a name that differs by one added, missing, changed or moved letter. `ipv4` is not a typo of `ipv6`."""
    for other in difflib.get_close_matches(name, list(known), cutoff=0.8):
        diff = list(difflib.ndiff(name, other))
        added = [line.removeprefix("+ ") for line in diff if line.startswith("+ ")]
        removed = [line.removeprefix("- ") for line in diff if line.startswith("- ")]
        is_single_edit = other != name and len(added) <= 1 and len(removed) <= 1
        if is_single_edit and not any(character.isdigit() for character in added + removed):
            return other
    return ""
