"""The result of a restore, as a document and as text."""

from __future__ import annotations

from collections import Counter
from collections.abc import Sequence

from orchestrator.commands.resources.restore.records import Result
from orchestrator.commands.resources.restore.steps import ApplyObjects, FinishRestore
from orchestrator.engine.plan import Plan
from orchestrator.messages.text import names
from orchestrator.output.run_result import RestoredObject
from orchestrator.output.text import count

#: Outcome -> its line. Existing objects and the reasons for skipping are reported before the run.
_OUTCOME_LABELS = {
    "created": "created", "updated": "updated", "recreated": "recreated", "owned": "owner references set",
    "left out": "skipped",
}  # fmt: skip
#: The value of `--existing` -> what happens to those objects.
_EXISTING = {"skip": "left unchanged", "update": "updated in place", "recreate": "DELETED and recreated"}
#: Wave -> its name on the screen, if that is not just the wave without dashes.
_WAVE_LABELS = {
    "definitions": "CRDs",
    "accounts-and-roles": "ServiceAccounts and roles",
    "settings-and-claims": "ConfigMaps, Secrets and PVCs",
    "quotas": "quotas and LimitRanges",
    "aggregated-apis": "aggregated APIs",
    "admission": "webhooks and admission policies",
}


def summary(plan: Plan, cluster: str) -> str:
    """Return what the restore will do, for the confirmation; "" if there is nothing to restore."""
    steps = list(plan.steps_of(ApplyObjects.Params))
    if not steps:
        return ""
    lines = [f"Cluster {cluster}: {plan.title}"]
    for number, step in enumerate(steps, 1):
        # These steps run on no node: `step.node` is the name of their wave.
        wave = _WAVE_LABELS.get(step.node, step.node.replace("-", " "))
        lines.append(f"  {number}. {wave}: {count(step.params.objects, 'object')}")
    if created := next(plan.steps_of(FinishRestore.Params)).params.created:
        lines.append(f"New namespaces: {names(created)}")
    lines.append(f"Existing objects are {_EXISTING[steps[0].params.existing]}. Volume data is not restored.")
    return "\n".join(lines)


def text(results: Sequence[Result]) -> str:
    """Format the numbers, and every failure."""
    counts = Counter(result.outcome for result in results)
    lines = [f"  {what}: {counts[outcome]}" for outcome, what in _OUTCOME_LABELS.items() if counts[outcome]]
    lines += [f"  FAILED  {result.title}: {result.why}" for result in results if result.outcome == "failed"]
    return "\n".join(lines)


def documents(results: Sequence[Result]) -> list[RestoredObject]:
    """Build the list of all objects for `-o json`."""
    return [RestoredObject(name=result.title, outcome=result.outcome, why=result.why) for result in results]
