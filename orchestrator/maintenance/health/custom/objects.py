"""Evaluate a health check against Kubernetes objects. Pure.

Problems are keyed by their subject: an object's `NAMESPACE/NAME`, followed by the reason if there is one.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.kube import jsonpath, wait_for
from orchestrator.kube.discovery import ResourceType
from orchestrator.maintenance.health.custom import storage
from orchestrator.maintenance.health.custom.model import NO_SUBJECT, CheckResult, HealthCheck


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
    """Report the objects that fail the check. As in `kubectl wait`, it is an error if there is no object to check.

    With `now`, a stale status of Ceph is an error too.
    """
    conditions = [text.lower() for text in check.wait_for]
    if wait_for.DELETE in conditions:
        return CheckResult(check, {name: f"{name} exists" for name in map(_namespaced_name, manifests)})
    if not manifests and not check.optional:
        missing = f"no object matches {check.objects}"
        if wait_for.CREATE in conditions:
            return CheckResult(check, {NO_SUBJECT: missing})
        return CheckResult(check, error=missing)
    return _evaluate_conditions(check, manifests, now)


def _evaluate_conditions(check: HealthCheck, manifests: Sequence[Mapping[str, Any]], now: float | None) -> CheckResult:
    kind, _ = kind_and_name(check)
    try:
        if kind == storage.CEPH:
            return _evaluate_ceph(check, manifests, now)
        if kind == storage.LONGHORN:
            return _evaluate_longhorn(check, manifests)
        return CheckResult(check, dict(_problems(check, manifests)), status_times=_status_times(check, manifests))
    except wait_for.AmbiguousPath as err:
        return CheckResult(check, error=str(err))


def _evaluate_longhorn(check: HealthCheck, volumes: Sequence[Mapping[str, Any]]) -> CheckResult:
    """Report a volume that is being attached or detached separately, so that it does not fail the check."""
    in_transition = [volume for volume in volumes if storage.is_in_transition(volume)]
    settled = [volume for volume in volumes if not storage.is_in_transition(volume)]
    return CheckResult(
        check,
        transient_problems=dict(_problems(check, in_transition)),
        problems=dict(_problems(check, settled)),
        status_times=_status_times(check, volumes),
    )


def _evaluate_ceph(check: HealthCheck, ceph_clusters: Sequence[Mapping[str, Any]], now: float | None) -> CheckResult:
    if why := _why_ceph_is_stale(check, ceph_clusters, now):
        return CheckResult(check, error=why)
    problems = dict(_problems(check, ceph_clusters))
    status_times = _status_times(check, ceph_clusters)
    if not problems:
        return CheckResult(check, status_times=status_times)
    # A run tolerates the problems that Ceph had before it began, but only while they do not get worse.
    severity_counts, worse = _compare_severity_counts(check, ceph_clusters)
    return CheckResult(check, problems | worse, status_times=status_times, severity_counts=severity_counts)


def _why_ceph_is_stale(check: HealthCheck, ceph_clusters: Iterable[Mapping[str, Any]], now: float | None) -> str:
    if not check.updated or now is None:
        return ""
    for ceph in ceph_clusters:
        if why := storage.why_stale(ceph, now):
            return f"{_namespaced_name(ceph)}: {why}"
    return ""


def _status_times(check: HealthCheck, manifests: Iterable[Mapping[str, Any]]) -> dict[str, str]:
    """Return when each object's status was last updated, if the check has a JSONPath for that."""
    times = {}
    for manifest in manifests:
        for time in _values_at_path(check.updated, manifest):
            times[_namespaced_name(manifest)] = time
    return times


def _compare_severity_counts(
    check: HealthCheck, ceph_clusters: Iterable[Mapping[str, Any]]
) -> tuple[dict[str, float], dict[str, str]]:
    """Return the counts in Ceph's warnings, and a problem for each that has grown since the run began."""
    before = dict(check.preexisting_counts)
    severity_counts = {}
    worse = {}
    for ceph in ceph_clusters:
        for name, value, message in storage.ceph_numbers(ceph):
            subject = f"{_namespaced_name(ceph)} {name}"
            severity_counts[subject] = value
            if subject in before and storage.is_worse(name, before[subject], value):
                worse[subject] = f"{_namespaced_name(ceph)} is worse than before the run: {message}"
    return severity_counts, worse


def _problems(check: HealthCheck, manifests: Iterable[Mapping[str, Any]]) -> Iterator[tuple[str, str]]:
    """Yield the subject and the message of each problem: one for each failing object, or for each of its reasons."""
    required = wait_for.requirements(check.wait_for)
    unless = [wait_for.parse(text) for text in check.unless]
    for manifest in manifests:
        is_exempt = bool(unless) and all(_is_met(condition, manifest) for condition in unless)
        if is_exempt:
            continue
        problem = _first_problem(required, manifest)
        if not problem:
            continue
        key = _namespaced_name(manifest)
        reasons = _values_at_path(check.reasons, manifest)
        if not reasons:
            yield key, f"{key}: {problem}"
        for reason in reasons:
            yield f"{key} {reason}", f"{key}: {reason}"


def _first_problem(conditions: Iterable[wait_for.Requirement], manifest: Mapping[str, Any]) -> str:
    for condition in conditions:
        if problem := condition.problem(manifest):
            return problem
    return ""


def _is_met(condition: wait_for.Requirement, manifest: Mapping[str, Any]) -> bool:
    return not condition.problem(manifest)


def _values_at_path(path: str, manifest: Mapping[str, Any]) -> list[str]:
    """Return what an optional JSONPath selects. Of a map, return the keys."""
    selected = jsonpath.parse(path).find(manifest) if path else []
    items: list[Any] = []
    for value in selected:
        items.extend(value if isinstance(value, dict | list) else [value])
    return [text for item in items if (text := wait_for.format_like_go(item))]


def _namespaced_name(manifest: Mapping[str, Any]) -> str:
    metadata = manifest["metadata"]
    return "/".join(filter(None, (metadata.get("namespace"), metadata["name"])))
