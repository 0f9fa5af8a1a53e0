"""Judge the objects of a health check. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.kube import jsonpath, wait_for
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.checks.model import CheckResult, HealthCheck


def kind_and_name(check: HealthCheck) -> tuple[str, str]:
    """Split `objects`, such as `deployment/web`. The name is "" for all objects of the kind."""
    kind, _, name = check.objects.partition("/")
    return kind, name


def find_type(kind: str, served: Iterable[ResourceType]) -> ResourceType:
    """Return the resource type that a user means. As in kubectl, the core group wins. Raise ValueError."""
    found = [each for each in served if each.is_called(kind)]
    core = [each for each in found if not each.group]
    if not found:
        raise ValueError(f"the cluster has no resource type `{kind}`")
    if len(found) > 1 and not core:
        raise ValueError(f"`{kind}` is ambiguous: write {' or '.join(each.full_name for each in found)}")
    return (core or found)[0]


def judge(check: HealthCheck, manifests: Sequence[Mapping[str, Any]]) -> CheckResult:
    """Return the objects that do not meet the check. As for `kubectl wait`, it is an error if there are none."""
    wanted = [text.lower() for text in check.wait_for]
    if wait_for.DELETE in wanted:
        return CheckResult(check, {_key(each): f"{_key(each)} exists" for each in manifests})
    if not manifests and not check.optional:
        missing = f"no object matches {check.objects}"
        return CheckResult(check, {"": missing}) if wait_for.CREATE in wanted else CheckResult(check, error=missing)
    try:
        problems = dict(_problems(check, manifests))
    except wait_for.AmbiguousPath as err:
        return CheckResult(check, error=str(err))
    versions = {_key(each): version for each in manifests for version in _values(check.updated, each)}
    return CheckResult(check, problems, versions=versions)


def _problems(check: HealthCheck, manifests: Iterable[Mapping[str, Any]]) -> Iterator[tuple[str, str]]:
    required = [wait_for.parse(text) for text in check.wait_for if text.lower() != wait_for.CREATE]
    exempting = [wait_for.parse(text) for text in check.unless]
    for manifest in manifests:
        if exempting and not any(each.problem(manifest) for each in exempting):
            continue
        problem = next(filter(None, (each.problem(manifest) for each in required)), "")
        if not problem:
            continue
        key, reasons = _key(manifest), _values(check.reasons, manifest)
        if not reasons:
            yield key, f"{key}: {problem}"
        for reason in reasons:
            yield f"{key} {reason}", f"{key}: {reason}"


def _values(path: str, manifest: Mapping[str, Any]) -> list[str]:
    """Return what an optional JSONPath selects. Of a map, return the keys."""
    found = jsonpath.parse(path).find(manifest) if path else []
    items = (item for value in found for item in (value if isinstance(value, dict | list) else [value]))
    return [text for item in items if (text := wait_for.plain(item))]


def _key(manifest: Mapping[str, Any]) -> str:
    metadata = manifest["metadata"]
    return "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
