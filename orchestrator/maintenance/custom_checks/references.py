"""Find the fields, values, conditions and types that a health check refers to, but that do not exist. Pure."""

from __future__ import annotations

import difflib
from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.kube import jsonpath, wait_for
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.custom_checks.model import HealthCheck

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
    other_paths = (check.reasons, check.updated)  # JSONPaths, or ""
    other_fields = (wait_for.FieldValue(jsonpath.parse(text), _ANY_VALUE) for text in other_paths if text)
    any_condition = wait_for.FieldValue(_CONDITION_TYPES, _ANY_VALUE)
    for requirement in (*wait_for.requirements((*check.wait_for, *check.unless)), *other_fields):
        field = requirement if isinstance(requirement, wait_for.FieldValue) else any_condition
        values = (value for manifest in manifests for value in field.path.find(manifest))
        if not any(field.value in (_ANY_VALUE, wait_for.format_like_go(value)) for value in values):
            yield field


def unknown_condition(check: HealthCheck, resource: ResourceType, manifests: Manifests) -> str:
    """Describe a condition that this kind never has, or that is misspelled; "" if there is none."""
    defined = _WORKLOAD_CONDITIONS.get(resource.full_name)  # None if the kind may have any condition
    seen = (str(name) for manifest in manifests for name in _CONDITION_TYPES.find(manifest))
    known = {name.casefold(): name for name in (*seen, *(defined or ()))}
    for requirement in wait_for.requirements((*check.wait_for, *check.unless)):
        if not isinstance(requirement, wait_for.StatusCondition) or requirement.name.casefold() in known:
            continue
        missing = f"{resource.kind} has no condition `{requirement.name}`"
        if meant := _misspelled(requirement.name.casefold(), known):
            return f"{missing}: did you mean `{known[meant]}`?"
        if defined is not None:
            return f"{missing}, only {', '.join(defined)}" if defined else f"{missing}: use a JSONPath"
    return ""


def misspelled_type(kind: str, served: Iterable[ResourceType]) -> str:
    """Return the type that an unknown one is a typo of; "" if there is none."""
    return _misspelled(kind.lower(), (name for each in served for name in (each.name, each.full_name)))


def _misspelled(name: str, known: Iterable[str]) -> str:
    """Return a name that differs by one added, missing, changed or moved letter. `ipv4` is not a typo of `ipv6`."""
    for other in difflib.get_close_matches(name, list(known), cutoff=0.8):
        changes = [line for line in difflib.ndiff(name, other) if line[0] in "+-"]
        signs = sorted(line[0] for line in changes)
        is_single_edit = signs in (["+"], ["-"], ["+", "-"])
        changes_digit = any(line[-1].isdigit() for line in changes)
        if is_single_edit and not changes_digit:
            return other
    return ""
