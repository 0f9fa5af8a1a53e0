"""Run health checks. A check that cannot be run has an error, and never passes."""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Sequence
from functools import cache, partial

import msgspec

from orchestrator.cluster.protocols import CheckSource
from orchestrator.engine.parallel import run_all
from orchestrator.errors import OrchestratorError
from orchestrator.kube.model import WebAnswer
from orchestrator.maintenance.checks import alerts, objects
from orchestrator.maintenance.checks.model import CheckResult, HealthCheck
from orchestrator.text import printable_line

#: As for grep and test, this exit code means "no". Any other one means that the command could not find out.
UNHEALTHY = 1
_MOST_CHARACTERS = 200


def first_results(
    source: CheckSource, checks: Iterable[HealthCheck], wall: Callable[[], float] = time.time
) -> list[CheckResult]:
    """Run the checks that apply to this cluster. Their results carry the checks with `path` filled in."""
    groups, types = cache(source.api_groups), cache(source.resource_types)
    located, failed = [], []
    for check in checks:
        if not check.objects:
            located.append(check)
            continue
        kind, _ = objects.kind_and_name(check)
        try:
            # Most clusters have none of the built-in checks' groups, which is much cheaper to find out.
            if check.optional and "." in kind and not any(kind.endswith(f".{group}") for group in groups()):
                continue
            if check.optional and not any(each.is_called(kind) for each in types()):
                continue
            found = objects.find_type(kind, types())
        except ValueError as err:
            failed.append(CheckResult(check, error=str(err), mistaken=True))
        except OrchestratorError as err:
            failed.append(CheckResult(check, error=str(err)))
        else:
            located.append(msgspec.structs.replace(check, path=found.path(check.namespace if found.namespaced else "")))
    return [*ask_all(source, located, wall()), *failed]


def ask_all(source: CheckSource, checks: Sequence[HealthCheck], now: float | None = None) -> list[CheckResult]:
    """Run checks at the same time. With `now`, also check the age of Ceph's status."""
    return list(run_all(checks, partial(_ask, source, now)).values())


def _ask(source: CheckSource, now: float | None, check: HealthCheck) -> CheckResult:
    try:
        if check.objects:
            _, name = objects.kind_and_name(check)
            return objects.judge(check, source.manifests(check.path, selector=check.selector, name=name), now)
        if check.alertmanager:
            # The alerts come first: if Alertmanager restarts in between, its status says so.
            listed = _read_alertmanager(source, check, alerts.ALERTS)
            return alerts.judge(check, listed, _read_alertmanager(source, check, alerts.STATUS))
        return _run_command(source, check)
    except OrchestratorError as err:
        return CheckResult(check, error=str(err))


def _read_alertmanager(source: CheckSource, check: HealthCheck, path: str) -> WebAnswer:
    if proxied := alerts.proxied_service(check.alertmanager):
        return source.read_service(proxied.namespace, proxied.service, proxied.prefix + path)
    return source.read_url(check.alertmanager.rstrip("/") + path)


def _run_command(source: CheckSource, check: HealthCheck) -> CheckResult:
    done = source.run_check(check.command, check.directory)
    if done.rc == 0:
        return CheckResult(check)
    output = (done.stderr.strip() or done.stdout.strip()).decode(errors="replace")
    last_line = printable_line(output.rpartition("\n")[2])[:_MOST_CHARACTERS]
    why = f"the command exited with code {done.rc}" + (f": {last_line}" if last_line else "")
    return CheckResult(check, {"": why}) if done.rc == UNHEALTHY else CheckResult(check, error=why)
