"""The preflight findings and the steps of an upgrade, as text and as JSON."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any

from orchestrator.accepting import FLAG
from orchestrator.engine.plan import Plan, Step
from orchestrator.output.bodies import build
from orchestrator.output.console import verb
from orchestrator.output.text import wrapped
from orchestrator.system import output as systems
from orchestrator.text import elapsed, names
from orchestrator.upgrade import schema
from orchestrator.upgrade.command import PreparedUpgrade
from orchestrator.upgrade.preflight.facts import Finding, Severity
from orchestrator.upgrade.services import output as services
from orchestrator.upgrade.trial import output as trials

#: (step, node) -> seconds; and (step, node role) -> seconds, as a fallback for nodes that have not run the step.
Durations = dict[tuple[str, str], float]

#: Notes that are shown even without `-v`, because they report the result of a check that took a while.
_ALWAYS_SHOWN = frozenset({"DataTried"})
_MAX_DETAIL_LINES = 40


def step_name(step: Step[Any]) -> str:
    """Return a step's name within its lane, such as `cluster.gate:before`."""
    return step.id.split("/", 2)[2]


def node_kind(step: Step[Any], plan: Plan) -> str:
    """Return `control-plane` or `worker`."""
    return "control-plane" if step.node in plan.control_planes else "worker"


def durations(runs: Iterable[tuple[Plan, Mapping[str, float]]]) -> Durations:
    """Return how long each step took the last time that it changed something. `runs` is ordered oldest first."""
    seconds: Durations = {}
    for plan, took in runs:
        for step in plan.steps():
            if step.id in took:
                name = step_name(step)
                seconds[name, step.node] = seconds[name, node_kind(step, plan)] = took[step.id]
    return seconds


def last_duration(step: Step[Any], plan: Plan, took: Durations) -> float | None:
    """Return how long the step last took on this node, or else on another node with the same role."""
    name = step_name(step)
    seconds = took.get((name, step.node), took.get((name, node_kind(step, plan))))
    return None if seconds is None else round(seconds, 1)


def document(upgrade: PreparedUpgrade, took: Durations) -> schema.UpgradePlan:
    """Return the JSON document of `upgrade plan`."""
    return build(
        schema.UpgradePlan,
        upgrade,
        current=str(upgrade.current),
        hops=[schema.HopShape(str(h.to), h.workers) for h in upgrade.hops],
        strategy_why=upgrade.why,
        services=services.document(upgrade.services),
        etcd_hops=[str(version) for version in upgrade.etcd],
        findings=finding_list(upgrade.findings, upgrade.accepted),
        steps=[
            schema.PlannedStep(number, step.node, step.action, step.id, last_duration(step, upgrade.plan, took))
            for number, wave in enumerate(upgrade.plan.waves, start=1)
            for lane in wave.lanes
            for step in lane.steps
        ],
        trial=trials.document(upgrade.trial),
        hosts=systems.document(upgrade.work) if upgrade.work.targets else None,
    )


def finding_list(findings: Iterable[Finding], accepted: Collection[str]) -> list[schema.UpgradeFinding]:
    """Return findings for a JSON document."""
    return [build(schema.UpgradeFinding, f, accepted=f.check in accepted) for f in findings]


def is_accepted(finding: Finding, accepted: Collection[str]) -> bool:
    """Return whether a finding would block the run, had the user not accepted it."""
    return finding.severity is Severity.ERROR and finding.check in accepted


def is_hidden_note(finding: Finding) -> bool:
    """Return whether a finding is a note that only `-v` shows."""
    return finding.severity is Severity.NOTE and finding.check not in _ALWAYS_SHOWN


def group_findings(findings: Iterable[Finding]) -> list[list[Finding]]:
    """Group the findings that differ only in their node."""
    groups: defaultdict[tuple[str, ...], list[Finding]] = defaultdict(list)
    for finding in findings:
        groups[finding.severity, finding.check, finding.text, finding.remedy, finding.detail].append(finding)
    return list(groups.values())


def findings_text(
    findings: Sequence[Finding], accepted: Collection[str], *, verbose: bool = True, can_accept: bool = True
) -> str:
    """Return the findings with their hints. Identical findings on several nodes are shown once.

    Without `verbose`, notes, accepted errors and the details of warnings are left out. `can_accept` is false for
    commands that have no `--accept`.
    """
    lines = []
    for group in group_findings(findings):
        finding = group[0]
        waived = is_accepted(finding, accepted)
        if not verbose and (waived or is_hidden_note(finding)):
            continue
        name = f"{finding.check}, accepted" if waived else finding.check
        lines += wrapped(f"{finding.severity.upper()}  {name} ({names([f.where for f in group])}): {finding.text}", 4)
        if verbose or finding.severity is not Severity.WARNING:
            lines += [f"    | {line}" for line in finding.detail.splitlines()[:_MAX_DETAIL_LINES]]
        if waived:
            continue
        for number, line in enumerate(finding.remedy.splitlines()):
            lines.append(f"    hint: {line}" if number == 0 else f"      {line}")
        if can_accept and finding.severity is Severity.ERROR:
            lines.append(f"    to continue anyway: {_accept_flag(finding)}")
    return "\n".join(lines)


def accept_flags(unaccepted: Sequence[Finding]) -> tuple[str, ...]:
    """Return the `--accept` flags that would let the run start; () if a finding cannot be accepted."""
    if any(finding.severity is not Severity.ERROR for finding in unaccepted):
        return ()
    return tuple(dict.fromkeys(_accept_flag(finding) for finding in unaccepted))


def _accept_flag(finding: Finding) -> str:
    # Not `accept_flag`, which would drop the dashes from kubeadm's names, such as `Port-6443`.
    return f"{FLAG} {finding.check}"


def waves(plan: Plan, took: Durations) -> list[str]:
    """List all steps of a plan. Nodes with the same steps in a wave share a line."""
    lines = []
    for number, wave in enumerate(plan.waves, start=1):
        groups: defaultdict[str, list[str]] = defaultdict(list)
        for lane in wave.lanes:
            groups[_describe_all(lane.steps, plan, took)].append(lane.node)
        for steps, nodes in groups.items():
            lines += wrapped(f"{number:>3}  {names(nodes)}: {steps}", 5)
    return lines


def _describe_all(steps: Sequence[Step[Any]], plan: Plan, took: Durations) -> str:
    """List steps in order, with the conditional ones in parentheses."""
    parts = []
    for depends, group in groupby(steps, key=lambda step: bool(step.params.only_if)):
        text = " → ".join(_describe(step, plan, took) for step in group)
        parts.append(f"(if needed: {text})" if depends else text)
    return " → ".join(parts)


def _describe(step: Step[Any], plan: Plan, took: Durations) -> str:
    text, mark = verb(step.action), step.id.partition(":")[2]
    if step.action == "packages.prefetch" and not step.params.images:
        text = "download packages"
    elif step.action == "kubeadm.upgrade":
        text = f"kubeadm upgrade {step.params.mode}"
    elif step.action == "service.switch":
        text = f"switch {mark} to {step.params.version}"
    elif step.action == "hook.run":
        text = f"{mark}-node hook"
    seconds = last_duration(step, plan, took) or 0.0
    return text if seconds < 1 else f"{text} ({elapsed(seconds)})"


def refusal(unaccepted: Sequence[Finding], what: str = "the upgrade") -> tuple[str, str]:
    """Return the message and the hint for an upgrade, or another run, that preflight checks block."""
    message = f"preflight checks block {what}; nothing was changed\n{findings_text(unaccepted, ())}"
    return message, "fix the problems above, then run the command again"
