"""Run health checks, and quote the crashes that may explain their failures."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from functools import partial

from orchestrator.cluster.facts import pod_logs
from orchestrator.cluster.facts.sections import sections
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.errors import OrchestratorError
from orchestrator.maintenance.health.gates.baseline import problems_if_temporary
from orchestrator.maintenance.health.gates.conditions import (
    NODE,
    HealthCondition,
    Scope,
)


def find_problems(
    reader: ClusterReader, scope: Scope, chosen: Mapping[str, HealthCondition]
) -> tuple[list[str], list[str]]:
    """Run the checks that need no baseline, in parallel. Return all problems, and those of the scope's own node.

    Crashes of static pods are listed first. A failure to read the node is not a problem of the node.
    """
    checks = {name: each.problems for name, each in chosen.items() if each.problems}
    found: dict[str, list[str]] = {}  # only by checks that could run

    def check(name: str) -> list[str]:
        found[name] = checks[name](reader, scope)
        return found[name]

    problems_by_check = run_all(checks, lambda name: run_check(partial(check, name)))
    problems = [text for texts in problems_by_check.values() for text in texts]
    return _crashes(reader, scope, problems_by_check) + problems, found.get(NODE, [])


def run_check(check: Callable[[], list[str]]) -> list[str]:
    """Return what a check found, or its error if waiting may help."""
    try:
        return check()
    except OrchestratorError as err:
        return problems_if_temporary(err)


def _crashes(reader: ClusterReader, scope: Scope, problems_by_check: Mapping[str, list[str]]) -> list[str]:
    """Quote the static pods that have exited, on the hosts that the failed checks are about."""
    if problems_by_check.get("leaders"):
        hosts = scope.control_planes
    elif problems_by_check.get("components") or problems_by_check.get("etcd"):
        hosts = (scope.node,)
    else:
        hosts = ()
    outcomes = attempt_all(hosts, lambda host: pod_logs.crashes(sections(reader.ask(host, pod_logs.CRASHES))))
    already_quoted = "\n".join(problems_by_check.get("api", ()))
    quotes = []
    for outcome in outcomes:
        host = outcome.item
        crashes = outcome.value or ()  # none if the host could not be read
        quotes += [f"{host}: {crash}" for crash in crashes if crash not in already_quoted]
    return quotes
