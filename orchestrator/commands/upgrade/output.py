"""The preflight findings and the steps of an upgrade, as text and as JSON.

Each step is shown with the time that it last took, if `durations` has a record of it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import groupby
from typing import Any

from orchestrator.cluster.unfinished import trial_output as trials
from orchestrator.commands.upgrade import itinerary, schema
from orchestrator.commands.upgrade.changes import unified_diff
from orchestrator.commands.upgrade.prepared import PreparedUpgrade
from orchestrator.commands.upgrade.services import output as services
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.steps import UpgradeWithKubeadm
from orchestrator.engine.plan import Plan, Step
from orchestrator.maintenance.hook_steps import RunHook
from orchestrator.maintenance.kubeadm.packages.steps import PrefetchPackages
from orchestrator.maintenance.nodes.updates import output as host_updates
from orchestrator.maintenance.preflight import finding_list
from orchestrator.maintenance.rolling.durations import Durations, last_duration
from orchestrator.messages.text import elapsed, names
from orchestrator.output.bodies import build
from orchestrator.output.console import step_label
from orchestrator.output.text import wrap_to_terminal


def document(upgrade: PreparedUpgrade, durations: Durations) -> schema.UpgradePlan:
    """Return the JSON document of `upgrade plan`."""
    facts = upgrade.facts
    return build(
        schema.UpgradePlan,
        upgrade,
        current=str(facts.current),
        hops=[
            schema.HopShape(str(leg.hop.to), leg.hop.workers, list(leg.chores), list(leg.blocked_by))
            for leg in itinerary.legs(upgrade)
        ],
        strategy=facts.strategy,
        behind=facts.behind,
        diff=unified_diff(facts),
        strategy_why=facts.strategy_reason,
        services=services.document(facts.layout.services),
        etcd_hops=[str(version) for version in facts.etcd_hops],
        findings=finding_list(upgrade.findings, upgrade.accepted),
        steps=[
            schema.PlannedStep(number, step.node, step.action, step.id, last_duration(step, upgrade.plan, durations))
            for number, wave in enumerate(upgrade.plan.waves, start=1)
            for lane in wave.lanes
            for step in lane.steps
        ],
        trial=trials.document(facts.trial),
        hosts=host_updates.document(facts.host_updates) if facts.host_updates.tasks else None,
    )


def waves(plan: Plan, durations: Durations) -> list[str]:
    """List all steps of a plan. Nodes with the same steps in a wave share a line."""
    lines = []
    for number, wave in enumerate(plan.waves, start=1):
        groups: defaultdict[str, list[str]] = defaultdict(list)
        for lane in wave.lanes:
            groups[_describe_all(lane.steps, plan, durations)].append(lane.node)
        for steps, nodes in groups.items():
            lines += wrap_to_terminal(f"{number:>3}  {names(nodes)}: {steps}", indent=5)
    return lines


def _describe_all(steps: Sequence[Step[Any]], plan: Plan, durations: Durations) -> str:
    """List steps in order, with the conditional ones in parentheses."""
    parts = []
    for is_conditional, group in groupby(steps, key=lambda step: bool(step.params.only_if)):
        text = " → ".join(_describe(step, plan, durations) for step in group)
        parts.append(f"(if needed: {text})" if is_conditional else text)
    return " → ".join(parts)


def _describe(step: Step[Any], plan: Plan, durations: Durations) -> str:
    text = step_label(step.action)
    id_suffix = step.id.partition(":")[2]  # the component of a switch, or the stage of a hook
    if step.action == PrefetchPackages.name and not step.params.images:
        text = "download packages"
    elif step.action == UpgradeWithKubeadm.name:
        text = f"kubeadm upgrade {step.params.mode}"
    elif step.action == SwitchService.name:
        text = f"switch {id_suffix} to {step.params.version}"
    elif step.action == RunHook.name:
        text = f"{id_suffix}-node hook"
    seconds = last_duration(step, plan, durations) or 0.0
    return text if seconds < 1 else f"{text} ({elapsed(seconds)})"
