"""Run health checks. A check that cannot be run has an error, and never passes.

A check reads Kubernetes `objects`, queries an `alertmanager`, or runs a `command`. An `optional` check is skipped if
the cluster lacks its resource type.
"""

from __future__ import annotations

import re
import threading
import time
from collections.abc import Callable, Iterable, Sequence
from contextlib import suppress
from functools import cache, partial

import msgspec

from orchestrator.cluster.protocols import CheckSource
from orchestrator.engine.parallel import run_all
from orchestrator.errors import OrchestratorError
from orchestrator.kube import wait_for
from orchestrator.kube.discovery import ResourceType
from orchestrator.kube.model import WebAnswer
from orchestrator.kube.openapi import KindSchema, OpenApiDocument
from orchestrator.maintenance.health.custom import alerts, objects, references
from orchestrator.maintenance.health.custom.model import BUILT_IN, NO_SUBJECT, CheckResult, HealthCheck
from orchestrator.messages.text import printable_line

#: As for grep and test, this exit code means "no". Any other one means that the command could not find out.
UNHEALTHY = 1
_MAX_CHARACTERS = 200
#: kubectl also exits with 1 if it could not find out. Source: kubectl, `pkg/cmd/util/helpers.go`.
_KUBECTL_ERROR = re.compile(
    r"Error from server \(|Unable to connect to the server|The connection to the server .* was refused"
    r"|error: (the server doesn't have a resource type|You must be logged in|no matching resources|unknown command)"
    r"|See 'kubectl .*' for "
)


def validate_and_run(
    source: CheckSource, checks: Iterable[HealthCheck], wall: Callable[[], float] = time.time
) -> list[CheckResult]:
    """Run the checks that apply to this cluster. Their results carry the checks with their API `path` filled in.

    A check that refers to something that does not exist gets an error. It could never pass, or never fail.
    Only an unknown or ambiguous type also sets `is_misconfigured`, which commands report as a usage error.
    """
    groups = cache(source.api_groups)
    types = cache(source.resource_types)
    runnable = []
    failed = []
    for check in checks:
        if not check.objects:
            runnable.append(check)
            continue
        try:
            if resource := _resolve_type(check, groups, types):
                namespace = check.namespace if resource.namespaced else ""
                runnable.append(msgspec.structs.replace(check, path=resource.path(namespace)))
        except ValueError as err:
            failed.append(CheckResult(check, error=str(err), is_misconfigured=True))
        except (_LikelyTypoError, OrchestratorError) as err:  # the check itself may be right
            failed.append(CheckResult(check, error=str(err)))
    runner = _ValidatingRunner(source, types, now=wall())
    results = run_all(runnable, runner.run)
    return [*results.values(), *failed]


class _LikelyTypoError(Exception):
    """The cluster lacks the type of an optional check, but has one with almost the same name."""


def _resolve_type(
    check: HealthCheck, served_groups: Callable[[], Iterable[str]], served_types: Callable[[], Sequence[ResourceType]]
) -> ResourceType | None:
    """Return the type of the check's objects; None to skip an optional check whose type the cluster lacks.

    Raise ValueError if the type is ambiguous, or if it is unknown and the check is not optional.
    Raise _LikelyTypoError instead of skipping a user's check, if the cluster has a type with a similar name.
    """
    kind, _ = objects.kind_and_name(check)
    if not check.optional:
        return objects.find_type(kind, served_types())
    # Listing API groups is much cheaper than full discovery, and most clusters lack those of the built-in checks.
    if _is_group_missing(kind, served_groups):
        return None
    if any(resource.is_called(kind) for resource in served_types()):
        return objects.find_type(kind, served_types())
    if check.source != BUILT_IN and (meant := references.misspelled_type(kind, served_types())):
        raise _LikelyTypoError(f"the cluster has no resource type `{kind}`: did you mean `{meant}`?")
    return None


def _is_group_missing(kind: str, served_groups: Callable[[], Iterable[str]]) -> bool:
    """Return whether `kind` has the form `TYPE.GROUP`, with an API group that the cluster does not serve."""
    return "." in kind and not any(kind.lower().endswith(f".{group}") for group in served_groups())


class _ValidatingRunner:
    """Runs checks, and verifies what the user's own checks refer to. A schema is read once, and only if needed."""

    def __init__(self, source: CheckSource, types: Callable[[], Sequence[ResourceType]], now: float) -> None:
        self._source = source
        self._types = types
        self._now = now
        self._documents: dict[str, OpenApiDocument] = {}
        self._documents_lock = threading.Lock()

    def run(self, check: HealthCheck) -> CheckResult:
        find_mistake = None if check.source == BUILT_IN else self._find_mistake
        return _run_check(self._source, self._now, check, find_mistake)

    def _find_mistake(self, check: HealthCheck, manifests: references.Manifests) -> str:
        """Describe a condition, field or namespace that the check refers to but that does not exist; else ""."""
        kind, _ = objects.kind_and_name(check)
        resource = objects.find_type(kind, self._types())
        if why := references.unknown_condition(check, resource, manifests):
            return why
        for field in references.unseen_fields(check, manifests):
            if why := self._load_schema(resource).why_impossible(field.path, field.value):
                return why
        passes_without_objects = not manifests and wait_for.DELETE in map(str.lower, check.wait_for)
        if passes_without_objects:  # with a misspelled namespace, it would always pass
            return self._why_namespace_missing(check, resource)
        return ""

    def _why_namespace_missing(self, check: HealthCheck, resource: ResourceType) -> str:
        if check.optional or not resource.namespaced or not check.namespace:
            return ""
        with suppress(OrchestratorError):  # the check itself needs no permission for namespaces
            if not self._source.manifests("/api/v1/namespaces", name=check.namespace):
                return f"there is no namespace `{check.namespace}`; if that is expected, add `optional: true`"
        return ""

    def _load_schema(self, resource: ResourceType) -> KindSchema:
        version = resource.api_version
        with self._documents_lock:
            if version not in self._documents:
                try:
                    self._documents[version] = self._source.openapi(version)
                except OrchestratorError:  # forbidden, or not published: then any field may exist
                    self._documents[version] = OpenApiDocument()
        return self._documents[version].schema_of(resource.group, resource.kind)


def run_checks(source: CheckSource, checks: Sequence[HealthCheck], now: float | None = None) -> list[CheckResult]:
    """Run checks at the same time. They must come from `validate_and_run`, which fills in their API paths.

    With `now`, a check of a Rook CephCluster also verifies that its status is recent.
    """
    return list(run_all(checks, partial(_run_check, source, now)).values())


def _run_check(
    source: CheckSource,
    now: float | None,
    check: HealthCheck,
    find_mistake: Callable[[HealthCheck, references.Manifests], str] | None = None,
) -> CheckResult:
    """Run one check. `find_mistake` first validates it against the objects that were read."""
    try:
        if check.objects:
            _, name = objects.kind_and_name(check)
            manifests = source.manifests(check.path, selector=check.selector, name=name)
            if find_mistake and (why := find_mistake(check, manifests)):
                return CheckResult(check, error=why)
            return objects.evaluate(check, manifests, now)
        if check.alertmanager:
            # The alerts come first: if Alertmanager restarts in between, its status says so.
            alerts_response = _read_alertmanager(source, check, alerts.ALERTS)
            return alerts.evaluate(check, alerts_response, _read_alertmanager(source, check, alerts.STATUS))
        return _run_command(source, check)
    except OrchestratorError as err:
        return CheckResult(check, error=str(err))


def _read_alertmanager(source: CheckSource, check: HealthCheck, path: str) -> WebAnswer:
    if proxied := alerts.proxied_service(check.alertmanager):
        return source.read_service(proxied.namespace, proxied.service, proxied.prefix + path)
    return source.read_url(check.alertmanager.rstrip("/") + path)


def _run_command(source: CheckSource, check: HealthCheck) -> CheckResult:
    result = source.run_check(check.command, check.directory)
    if result.rc == 0:
        return CheckResult(check)
    output = (result.stderr.strip() or result.stdout.strip()).decode(errors="replace")
    last_line = printable_line(output.rpartition("\n")[2])[:_MAX_CHARACTERS]
    why = f"the command exited with code {result.rc}" + (f": {last_line}" if last_line else "")
    # kubectl's own failure is an error, not a problem: a run tolerates problems that existed before it.
    if result.rc != UNHEALTHY or _KUBECTL_ERROR.search(last_line):
        return CheckResult(check, error=why)
    return CheckResult(check, problems={NO_SUBJECT: why})
