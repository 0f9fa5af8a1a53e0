"""Evaluate a health check against Kubernetes objects. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.kube import jsonpath, wait_for
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.custom_checks import storage
from orchestrator.maintenance.custom_checks.model import CheckResult, HealthCheck


def kind_and_name(check: HealthCheck) -> tuple[str, str]:
    """Split `objects`, such as `deployment/web`. The name is "" for all objects of the kind."""
    kind, _, name = check.objects.partition("/")
    return kind, name


def find_type(kind: str, served: Iterable[ResourceType]) -> ResourceType:
    """Return the resource type that a user means. As in kubectl, the core group wins. Raise ValueError."""
    matching = [resource for resource in served if resource.is_called(kind)]
    core = [resource for resource in matching if not resource.group]
    if not matching:
        raise ValueError(f"the cluster has no resource type `{kind}`")
    if len(matching) > 1 and not core:
        raise ValueError(f"`{kind}` is ambiguous: write {' or '.join(resource.full_name for resource in matching)}")
    return (core or matching)[0]


def evaluate(check: HealthCheck, manifests: Sequence[Mapping[str, Any]], now: float | None = None) -> CheckResult:
    """Return the objects that do not meet the check. As for `kubectl wait`, it is an error if there are none.

    With `now`, a stale status of Ceph is an error too.
    """
    wanted = [text.lower() for text in check.wait_for]
    if wait_for.DELETE in wanted:
        return CheckResult(
            check, {_namespaced_name(manifest): f"{_namespaced_name(manifest)} exists" for manifest in manifests}
        )
    if not manifests and not check.optional:
        missing = f"no object matches {check.objects}"
        return CheckResult(check, {"": missing}) if wait_for.CREATE in wanted else CheckResult(check, error=missing)
    kind, _ = kind_and_name(check)
    ceph_clusters = manifests if kind == storage.CEPH else ()
    for ceph in ceph_clusters:
        if check.updated and now is not None and (why := storage.why_stale(ceph, now)):
            return CheckResult(check, error=f"{_namespaced_name(ceph)}: {why}")
    changing = (manifest for manifest in manifests if kind == storage.LONGHORN and storage.is_in_transition(manifest))
    try:
        unsettled = dict(_problems(check, changing))
        problems = {subject: text for subject, text in _problems(check, manifests) if subject not in unsettled}
    except wait_for.AmbiguousPath as err:
        return CheckResult(check, error=str(err))
    versions = {}
    for manifest in manifests:
        for version in _values(check.updated, manifest):
            versions[_namespaced_name(manifest)] = version
    numbers, worse = _compare_numbers(check, ceph_clusters if problems else ())
    return CheckResult(check, problems | worse, versions=versions, unsettled=unsettled, numbers=numbers)


def _compare_numbers(
    check: HealthCheck, ceph_clusters: Iterable[Mapping[str, Any]]
) -> tuple[dict[str, float], dict[str, str]]:
    """Return the numbers in Ceph's warnings, and a problem for each that has grown since the run began."""
    before = dict(check.known_numbers)
    numbers = {}
    worse = {}
    for ceph in ceph_clusters:
        for name, value, message in storage.ceph_numbers(ceph):
            subject = f"{_namespaced_name(ceph)} {name}"
            numbers[subject] = value
            if subject in before and storage.is_worse(name, before[subject], value):
                worse[subject] = f"{_namespaced_name(ceph)} is worse than before the run: {message}"
    return numbers, worse


def _problems(check: HealthCheck, manifests: Iterable[Mapping[str, Any]]) -> Iterator[tuple[str, str]]:
    required = wait_for.requirements(check.wait_for)
    exempting = [wait_for.parse(text) for text in check.unless]
    for manifest in manifests:
        if exempting and not any(condition.problem(manifest) for condition in exempting):
            continue
        problem = next(filter(None, (condition.problem(manifest) for condition in required)), "")
        if not problem:
            continue
        key = _namespaced_name(manifest)
        reasons = _values(check.reasons, manifest)
        if not reasons:
            yield key, f"{key}: {problem}"
        for reason in reasons:
            yield f"{key} {reason}", f"{key}: {reason}"


def _values(path: str, manifest: Mapping[str, Any]) -> list[str]:
    """Return what an optional JSONPath selects. Of a map, return the keys."""
    selected = jsonpath.parse(path).find(manifest) if path else []
    items: list[Any] = []
    for value in selected:
        items.extend(value if isinstance(value, dict | list) else [value])
    return [text for item in items if (text := wait_for.plain(item))]


def _namespaced_name(manifest: Mapping[str, Any]) -> str:
    metadata = manifest["metadata"]
    return "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
