"""The last lines of a run: what was checked, what was ignored, and what could not be checked.

They come from the run's journal: the comparison with the cluster's health before the run (the baseline), the user's
own health checks, and the tests of nodes with a temporary pod (probes).
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import read_facts, recorded
from orchestrator.maintenance.health.custom.model import HealthCheck, check_names
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.notes import (
    HealthSummary,
    NodeProbe,
    ProbeRecovery,
    RealPodProof,
    RunBaseline,
)
from orchestrator.maintenance.health.verification.real_pod_steps import (
    AwaitMovedPods,
    RealPodParams,
    RestartSpareReplica,
)
from orchestrator.messages.text import elapsed, names
from orchestrator.output.run_result import VerificationShape
from orchestrator.output.text import count, wrap_to_terminal

_MAX_LINES = 5
_LABEL_WIDTH = len("Not checked: ")


def verification_of(run: Contents) -> VerificationShape | None:
    """Return the result of a run's checks; None if it had none."""
    baseline = notes.baseline_of(run.history)
    summary = recorded(run.history, notes.SUMMARY, HealthSummary)
    if baseline is None or summary is None:
        return None
    checked = []
    not_checked = []
    if summary.not_compared:
        not_checked.append(f"nodes and workloads against a baseline: {summary.not_compared}")
    else:
        checked.append(
            f"{count(summary.nodes, 'node')} and {count(summary.workloads, 'workload')}, against the baseline"
        )
    if checks := _user_checks_that_ran(run, baseline, summary):
        checked.append(f"health checks: {check_names(checks)}")
    for name, error in baseline.skipped_checks.items():
        not_checked.append(f"health check {name}: unavailable before the run: {error}")

    probed_nodes = sorted(notes.noted_nodes(run.history, notes.PROBED))
    probes = {node: read_facts(run.history[notes.PROBED + node], NodeProbe) for node in probed_nodes}
    checked += _describe_passed(probes)
    not_checked += _describe_skipped(probes)
    not_checked += _describe_skipped_by_steps(run)
    proofs = (facts for name, facts in run.history.items() if name.startswith(notes.REAL_PODS))
    if proven := sorted({read_facts(facts, RealPodProof).node for facts in proofs}):
        checked.append(f"new pods of applications on {names(proven)}")
    elif _has_looked_for_real_pods(run):
        not_checked.append("new pods of applications: none ran on a changed worker before the next one was changed")
    if not baseline.probes_enabled:
        not_checked.append("new pods, DNS and Services: probe-pods is off")
    gone = sorted({*notes.noted_nodes(run.history, notes.DELETED), *summary.deleted})
    deleted = [f"{node}: deleted during the run" for node in gone]
    return VerificationShape(
        checked=checked,
        ignored=[*deleted, *summary.ignored],
        not_checked=not_checked,
        recovered=_describe_recovered(run),
    )


def _has_looked_for_real_pods(run: Contents) -> bool:
    """Return whether the run has gone from one worker to another."""
    kinds: tuple[type[RealPodParams], ...] = (AwaitMovedPods.Params, RestartSpareReplica.Params)
    for step in (step for kind in kinds for step in run.plan.steps_of(kind)):
        workers = {step.node, *step.params.changed}.difference(step.params.control_planes)
        if step.id in run.history and step.node in workers and len(workers) > 1:
            return True
    return False


def _user_checks_that_ran(run: Contents, baseline: RunBaseline, summary: HealthSummary) -> tuple[HealthCheck, ...]:
    """They ran in the plan's health gates, or else with each comparison against the baseline."""
    for gate in run.plan.steps_of(HealthGate.Params):
        if gate.id in run.history and gate.params.custom_checks:
            return gate.params.custom_checks
    return () if summary.not_compared else baseline.checks


def _describe_passed(probes: Mapping[str, NodeProbe]) -> list[str]:
    nodes_by_checks: dict[str, list[str]] = {}
    for node, probe in probes.items():
        if probe.passed:
            nodes_by_checks.setdefault(", ".join(probe.passed), []).append(node)
    return [
        f"on {nodes[0] if len(nodes) == 1 else count(len(nodes), 'node')}: {checks}"
        for checks, nodes in nodes_by_checks.items()
    ]


def _describe_skipped(probes: Mapping[str, NodeProbe]) -> list[str]:
    nodes_by_reason: dict[str, list[str]] = {}
    for node, probe in probes.items():
        if probe.not_checked:
            nodes_by_reason.setdefault(probe.not_checked, []).append(node)
    return [f"probe on {names(nodes, max_names=3)}: {reason}" for reason, nodes in nodes_by_reason.items()]


def _describe_recovered(run: Contents) -> list[str]:
    recoveries_by_problem: dict[str, dict[str, float]] = {}
    for node in sorted(notes.noted_nodes(run.history, notes.RECOVERED)):
        recovery = read_facts(run.history[notes.RECOVERED + node], ProbeRecovery)
        recoveries_by_problem.setdefault(recovery.problem, {})[node] = recovery.failed_s
    return [
        f"probe on {names(list(failed_s), max_names=3)}: "
        f"passes now. For {elapsed(max(failed_s.values()))}, it had reported: {problem}"
        for problem, failed_s in recoveries_by_problem.items()
    ]


def _describe_skipped_by_steps(run: Contents) -> list[str]:
    """A step lists what it could not check on its node in the field `unchecked` of its facts: what -> why."""
    nodes_by_check: dict[tuple[str, str], list[str]] = {}
    for step in run.plan.steps():
        for what, why in run.history.get(step.id, {}).get("unchecked", {}).items():
            nodes = nodes_by_check.setdefault((what, why), [])
            if step.node not in nodes:  # an upgrade has the same step for each minor version
                nodes.append(step.node)
    return [f"{what} on {names(nodes, max_names=3)}: {why}" for (what, why), nodes in nodes_by_check.items()]


def verification_lines(result: VerificationShape) -> Iterator[str]:
    """Format the result for people."""
    for label, items in (
        ("Checked:", result.checked),
        ("Recovered:", result.recovered),
        ("Ignored:", result.ignored),
        ("Not checked:", result.not_checked),
    ):
        shown = items[:_MAX_LINES]
        if len(items) > _MAX_LINES:
            shown.append(f"and {len(items) - _MAX_LINES} more")
        for number, item in enumerate(shown):
            prefix = label if number == 0 else ""
            yield from wrap_to_terminal(prefix.ljust(_LABEL_WIDTH) + item, _LABEL_WIDTH + 2)
