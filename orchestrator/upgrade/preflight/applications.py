"""Preflight checks of what the drains do to applications, by the forecast of the plan. Pure."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence

from orchestrator.forecast.facts import ApplicationForecast, Fate, Verdict
from orchestrator.forecast.output import refusal
from orchestrator.text import names
from orchestrator.upgrade.preflight.facts import CLUSTER, Finding, Severity, Situation

AT_RISK = "ApplicationsAtRisk"
#: The warnings: name, verdicts, what is said of the applications, and the remedy.
_WARNINGS = (
    (AT_RISK, (Verdict.LOST, Verdict.NEVER), "would not get through the drains", "accepted by --despite or --force"),
    ("ApplicationsUnknown", (Verdict.UNKNOWN,), "may not get through the drains", "watch them during the upgrade"),
    ("ApplicationsWait", (Verdict.WAITS,), "make a drain wait", "see that --drain-timeout is long enough"),
    ("ApplicationsDown", (Verdict.DOWN,), "are down meanwhile", "add replicas on other nodes, or tell their users"),
)


def applications(situation: Situation) -> Iterator[Finding]:
    """Find applications that stop the upgrade, that make it wait, or that are down meanwhile."""
    forecast = situation.forecast
    if stopping := [each for each in forecast.applications if each.stops]:
        yield _finding(AT_RISK, Severity.FORBIDDEN, stopping, "would not get through the drains", refusal(forecast)[1])
    # The finding PodsRefused has the applications with refusals.
    others = [each for each in forecast.applications if not each.stops and not each.refusals]
    for check, verdicts, what, remedy in _WARNINGS:
        if found := [each for each in others if each.fate.verdict in verdicts]:
            yield _finding(check, Severity.WARNING, found, what, remedy)
    for note in forecast.notes:
        yield Finding("ForecastIncomplete", Severity.NOTE, CLUSTER, note, "orchestrator doctor    # lists permissions")


def _finding(check: str, severity: Severity, found: Sequence[ApplicationForecast], what: str, remedy: str) -> Finding:
    text = f"applications that {what}: {names([each.name for each in found])}"
    detail = "\n".join(f"{each.name}: {each.fate.verdict}: {each.fate.why}" for each in found)
    return Finding(check, severity, CLUSTER, text, remedy, detail)


def room(situation: Situation) -> Iterator[Finding]:
    """Find pods that no other node takes while their node is out of service."""
    if situation.at_once:
        return  # that is nearly all pods, and no surprise
    pending: defaultdict[str, list[Fate]] = defaultdict(list)
    for fate in (fate for each in situation.forecast.applications for fate in each.fates):
        if fate.pending and fate.verdict is not Verdict.STAYS:
            pending[fate.node].append(fate)
    for node, fates in pending.items():
        if stuck := [fate for fate in fates if not fate.lacks]:
            text = f"{_so_many(stuck)} can run on no other node: {names(sorted(fate.name for fate in stuck))}"
            remedy = "add a node; or --strategy all-at-once: they are down during the upgrade of this node"
            yield Finding("NowhereToGo", Severity.WARNING, node, text, remedy)
        if short := [fate for fate in fates if fate.lacks]:
            listed = sorted(f"{fate.name} ({', '.join(fate.lacks)})" for fate in short)
            text = f"{_so_many(short)} fit on no other node: {names(listed)}"
            remedy = "add a node, lower requests, or upgrade fewer nodes at once (--max-unavailable)"
            yield Finding("NoRoom", Severity.WARNING, node, text, remedy, "\n".join(listed))


def _so_many(fates: Sequence[Fate]) -> str:
    return f"{'up to ' if any(fate.verdict is Verdict.UNKNOWN for fate in fates) else ''}{len(fates)} of its pods"


#: The checks of this module, for `all_checks`.
CHECKS = (applications, room)
