"""The last lines of a run: what was checked, what was ignored, and what could not be checked.

They come from the run's journal: the comparison with the cluster's health before the run (the baseline), the user's
own health checks, and the tests of nodes with a temporary pod (probes).
"""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.engine.journal import Contents
from orchestrator.engine.plan import read_facts, recorded
from orchestrator.maintenance.custom_checks.model import check_names
from orchestrator.maintenance.health.steps import HealthGate
from orchestrator.maintenance.verification import notes
from orchestrator.maintenance.verification.notes import HealthSummary, NodeProbe
from orchestrator.output.run_result import VerificationShape
from orchestrator.output.text import count, wrap_to_terminal
from orchestrator.text import names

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
    # The user's own checks ran in the plan's health gates, or else with each comparison against the baseline.
    started_gates = (step for step in run.plan.steps_of(HealthGate.Params) if step.id in run.history)
    baseline_checks = () if summary.not_compared else baseline.checks
    checks = next((gate.params.custom_checks for gate in started_gates if gate.params.custom_checks), baseline_checks)
    if checks:
        checked.append(f"health checks: {check_names(checks)}")
    for name, error in baseline.skipped_checks.items():
        not_checked.append(f"health check {name}: unavailable before the run: {error}")

    nodes_by_passed_checks: dict[tuple[str, ...], list[str]] = {}
    nodes_by_skip_reason: dict[str, list[str]] = {}
    for node in sorted(notes.noted_nodes(run.history, notes.PROBED)):
        probe = read_facts(run.history[notes.PROBED + node], NodeProbe)
        if probe.passed:
            nodes_by_passed_checks.setdefault(probe.passed, []).append(node)
        if probe.not_checked:
            nodes_by_skip_reason.setdefault(probe.not_checked, []).append(node)
    checked += [f"on {count(len(nodes), 'node')}: {', '.join(what)}" for what, nodes in nodes_by_passed_checks.items()]
    not_checked += [f"probe on {names(nodes, max_names=3)}: {why}" for why, nodes in nodes_by_skip_reason.items()]
    if not baseline.probes_enabled:
        not_checked.append("new pods, DNS and Services: probe-pods is off")
    gone = sorted({*notes.noted_nodes(run.history, notes.DELETED), *summary.deleted})
    deleted = [f"{node}: deleted during the run" for node in gone]
    return VerificationShape(checked=checked, ignored=[*deleted, *summary.ignored], not_checked=not_checked)


def verification_lines(result: VerificationShape) -> Iterator[str]:
    """Format the result for people."""
    for label, items in (
        ("Checked:", result.checked),
        ("Ignored:", result.ignored),
        ("Not checked:", result.not_checked),
    ):
        shown = items[:_MAX_LINES]
        if len(items) > _MAX_LINES:
            shown.append(f"and {len(items) - _MAX_LINES} more")
        for number, item in enumerate(shown):
            prefix = label if number == 0 else ""
            yield from wrap_to_terminal(prefix.ljust(_LABEL_WIDTH) + item, _LABEL_WIDTH + 2)
