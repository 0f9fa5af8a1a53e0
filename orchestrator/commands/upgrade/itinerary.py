"""The whole path of an upgrade across several minor versions: what each hop does, and what blocks it. Pure.

A check does not say which hop its finding blocks. So the checks run again for each shorter path.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from dataclasses import dataclass, replace

from orchestrator.commands.upgrade.chores.table import ChoreParams
from orchestrator.commands.upgrade.preflight import all_checks
from orchestrator.commands.upgrade.preflight.long_path import plugin_checkpoints
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.kube.versions import Stage, Version
from orchestrator.maintenance.kubeadm.packages.steps import MoveRepository
from orchestrator.maintenance.preflight import unaccepted
from orchestrator.output.text import columns


@dataclass(frozen=True, slots=True)
class Leg:
    """One hop of an upgrade."""

    hop: Stage
    chores: tuple[str, ...]  # what it does besides the upgrade itself
    blocked_by: tuple[str, ...]  # the checks that block it, but not an earlier hop for the same reason


def legs(upgrade: PreparedUpgrade) -> list[Leg]:
    """Return the hops of an upgrade, in order."""
    chores = [step.params for step in upgrade.plan.steps() if isinstance(step.params, ChoreParams)]
    moves = [MoveRepository.label] if any(upgrade.plan.steps_of(MoveRepository.Params)) else []
    found: list[Leg] = []
    earlier: Counter[str] = Counter()
    for hop, blocking in zip(upgrade.facts.hops, _blocking_by_target(upgrade), strict=True):
        summaries = [*([] if found else moves), *(chore.summary for chore in chores if chore.version == str(hop.to))]
        found.append(Leg(hop, tuple(dict.fromkeys(summaries)), blocked_by=tuple(blocking - earlier)))
        earlier |= blocking
    return found


def _blocking_by_target(upgrade: PreparedUpgrade) -> Iterator[Counter[str]]:
    """For each hop, count the findings by check that would block an upgrade to its version."""
    facts, blocking = upgrade.facts, upgrade.blocking_findings
    repeatable = set(all_checks.findings(facts)) if blocking and len(facts.hops) > 1 else set()
    from_later_checks = [finding for finding in blocking if finding not in repeatable]
    for count, hop in enumerate(facts.hops, start=1):
        findings = blocking
        if blocking and count < len(facts.hops):
            shorter = replace(facts, hops=(*facts.hops[: count - 1], Stage(hop.to, workers=True)))
            reached = {"", *(str(each.to) for each in shorter.hops)}
            later = [finding for finding in from_later_checks if finding.version in reached]
            findings = unaccepted([*all_checks.findings(shorter), *later], upgrade.options.accept)
        yield Counter(finding.check for finding in findings)


def furthest_version(path: list[Leg]) -> Version | None:
    """Return the version before the first blocked hop; None if that is the first hop, or none is blocked."""
    first_blocked = next((index for index, leg in enumerate(path) if leg.blocked_by), 0)
    return path[first_blocked - 1].hop.to if first_blocked else None


def table(upgrade: PreparedUpgrade, path: list[Leg]) -> list[str]:
    """Return a row for each hop."""
    checkpoints = plugin_checkpoints(upgrade.facts)
    rows = []
    for number, leg in enumerate(path, start=1):
        notes = [f"BLOCKED by {', '.join(leg.blocked_by)}"] if leg.blocked_by else []
        notes += leg.chores
        if leg.hop.to in checkpoints:
            notes.append("then check the network plugin")
        rows.append((str(number), str(leg.hop.to), "drained" if leg.hop.workers else "skipped", "; ".join(notes)))
    return columns(("STEP", "VERSION", "WORKERS", "NOTES"), rows)
