"""The preflight findings and the plan of an upgrade, as text and as JSON."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Collection, Iterable, Mapping, Sequence
from itertools import groupby
from typing import Any

from orchestrator.engine.plan import Plan, Step
from orchestrator.kube.versions import Version
from orchestrator.output.bodies import build
from orchestrator.output.console import verb
from orchestrator.output.text import count, wrapped
from orchestrator.system import output as systems
from orchestrator.text import names
from orchestrator.upgrade import schema
from orchestrator.upgrade.command import PreparedUpgrade
from orchestrator.upgrade.preflight.all_checks import HIDING
from orchestrator.upgrade.preflight.facts import Finding
from orchestrator.upgrade.services import output as services
from orchestrator.upgrade.trial import output as trials
from orchestrator.upgrade.trial.facts import TrialPhase

#: (step, node) -> seconds; and (step, kind of node) -> seconds, for nodes without a time of their own.
Durations = dict[tuple[str, str], float]


def step_name(step: Step[Any]) -> str:
    """Return a step's name within its lane, such as `cluster.gate:before`."""
    return step.id.split("/", 2)[2]


def node_kind(step: Step[Any], plan: Plan) -> str:
    """Return `control-plane` or `worker`."""
    return "control-plane" if step.node in plan.control_planes else "worker"


def durations(runs: Iterable[tuple[Plan, Mapping[str, float]]]) -> Durations:
    """Return how long steps took when they last changed something. The oldest run comes first."""
    seconds: Durations = {}
    for plan, took in runs:
        for step in plan.steps():
            if step.id in took:
                name = step_name(step)
                seconds[name, step.node] = seconds[name, node_kind(step, plan)] = took[step.id]
    return seconds


def last_duration(step: Step[Any], plan: Plan, took: Durations) -> float | None:
    """Return how long the step took last on this node, or else on another node of its kind."""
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


def findings_text(findings: Sequence[Finding], accepted: Collection[str]) -> str:
    """Return the findings with their remedies. Equal findings of several nodes become one."""
    lines = []
    groups: defaultdict[tuple[str, ...], list[Finding]] = defaultdict(list)
    for finding in findings:
        groups[finding.severity, finding.check, finding.text, finding.remedy, finding.detail].append(finding)
    for (severity, check, text, remedy, detail), same in groups.items():
        suffix = ", accepted" if check in accepted else ""
        lines += wrapped(f"{severity.upper()}  {check}{suffix} ({names([f.where for f in same])}): {text}", 4)
        if remedy and check not in accepted:
            lines += [f"    hint: {line}" for line in remedy.splitlines()]
        lines += [f"    | {line}" for line in detail.splitlines()[:40]]
    return "\n".join(lines)


def trial_lines(upgrade: PreparedUpgrade, now: float) -> list[str]:
    """Say that a trial is on, and what the plan does with one."""
    said = [f"a trial is {trials.describe(upgrade.trial, now)}"] if upgrade.trial else []
    if upgrade.hops and upgrade.phase is TrialPhase.BEGIN:
        said.append(
            f"API servers, controller managers and schedulers get {upgrade.hops[0].to}, and behave like the version "
            "before. etcd stays, because it cannot go back a minor version. Kubelets and addons wait for "
            "`upgrade finish`, too."
        )
    if upgrade.phase is TrialPhase.FINISH:
        said.append("this ends the trial: afterwards there is no way back without a loss of data")
    return [line for text in said for line in wrapped(text, 0)]


def table(upgrade: PreparedUpgrade, took: Durations) -> str:
    """Return the result of `upgrade plan`: the steps, then the findings."""
    if upgrade.trial and not upgrade.phase:
        return findings_text(upgrade.findings, ())
    recognised = [*services.table(upgrade.services), ""] if upgrade.services else []
    if not upgrade.hops and not upgrade.etcd and upgrade.work.idle and not upgrade.renews_keys:
        hiding = [f for f in upgrade.findings if f.check in (*HIDING, "RepositoryKey")]
        lines = [*recognised, nothing_to_do(upgrade.current, upgrade.behind, hiding)]
        return "\n".join([*lines, findings_text(hiding, upgrade.accepted)] if hiding else lines)
    hops = (f"{h.to}{'' if h.workers else ' (control planes only)'}" for h in upgrade.hops)
    why = f" ({upgrade.why})" if upgrade.why else ""
    lines = [*recognised, *services.etcd_line(upgrade.services, upgrade.etcd)]
    lines += [f"Kubernetes {' → '.join([str(upgrade.current), *hops])}; strategy {upgrade.strategy}{why}", ""]
    lines += [*waves(upgrade.plan, took), ""]
    total_s = 0.0
    for wave in upgrade.plan.waves:  # the lanes of a wave run at once
        lanes_s = (sum(last_duration(step, upgrade.plan, took) or 0.0 for step in lane.steps) for lane in wave.lanes)
        total_s += max(lanes_s, default=0.0)
    if total_s:
        lines.append(f"about {total_s / 60:.0f} min, by the last times of these steps")
    lines.append(_summary(upgrade.findings, upgrade.accepted))
    if upgrade.findings:
        lines.append(findings_text(upgrade.findings, upgrade.accepted))
    return "\n".join(lines)


def nothing_to_do(current: Version, behind: Sequence[str], hiding: Sequence[Finding] = ()) -> str:
    """Say that there is nothing to do, unless `hiding` findings may hide a newer version."""
    if any(f.severity.value in ("forbidden", "error") for f in hiding):
        return f"the cluster is at {current}; there may be a newer version:"
    if behind:
        return f"the selected nodes are at {current} already: nothing to do; older nodes are {names(behind)}"
    return f"the cluster is at {current} already: nothing to do"


def waves(plan: Plan, took: Durations) -> list[str]:
    """Return a line for all nodes of a wave that have the same steps."""
    lines = []
    for number, wave in enumerate(plan.waves, start=1):
        groups: defaultdict[str, list[str]] = defaultdict(list)
        for lane in wave.lanes:
            groups[_describe_all(lane.steps, plan, took)].append(lane.node)
        for steps, nodes in groups.items():
            lines += wrapped(f"{number:>3}  {names(nodes)}: {steps}", 5)
    return lines


def _describe_all(steps: Sequence[Step[Any]], plan: Plan, took: Durations) -> str:
    """Name steps in their order; those that may turn out to be needless are in brackets."""
    parts = []
    for depends, group in groupby(steps, key=lambda step: bool(step.params.only_if)):
        text = " → ".join(_describe(step, plan, took) for step in group)
        parts.append(f"(if needed: {text})" if depends else text)
    return " → ".join(parts)


def _describe(step: Step[Any], plan: Plan, took: Durations) -> str:
    text, mark = verb(step.action), step.id.partition(":")[2]
    if step.action == "cluster.gate":
        text = f"gate {mark}".rstrip()
    elif step.action == "packages.prefetch" and not step.params.images:
        text = "fetch packages"
    elif step.action == "kubeadm.upgrade":
        text += f" {step.params.mode}"
    elif step.action == "service.switch":
        text = f"switch {mark} to {step.params.version}"
    elif step.action == "hook.run":
        text = f"hook {mark}"
    seconds = last_duration(step, plan, took) or 0.0
    return text if seconds < 1 else f"{text} ({seconds:.0f} s)"


def _summary(findings: Sequence[Finding], accepted: Collection[str]) -> str:
    """Count the findings by severity, such as `1 error, 2 warnings`. Equal findings of several nodes count once."""
    different = {(f.severity, f.check, f.text, f.remedy, f.detail): f for f in findings}.values()
    counts = Counter("accepted" if f.check in accepted else f.severity.value for f in different)
    if not counts:
        return "nothing prevents it"
    adjectives = ("accepted", "forbidden")
    return ", ".join(f"{n} {word}" if word in adjectives else count(n, word) for word, n in counts.items())


def refusal(unaccepted: Sequence[Finding], what: str = "the upgrade") -> tuple[str, str]:
    """Return why an upgrade, or another run, does not start, and a remedy."""
    errors = dict.fromkeys(f.check for f in unaccepted if f.severity.value == "error")
    flags = " ".join(f"--accept {check}" for check in errors)
    remedy = "fix these" + (f"; to accept what is fine as it is: {flags}" if flags else "")
    return f"{what} does not start; nothing was changed\n{findings_text(unaccepted, ())}", remedy
