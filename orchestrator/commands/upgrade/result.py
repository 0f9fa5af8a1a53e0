"""The last lines of an upgrade or a rollback. They come from the journal, so `resume` prints the same ones."""

from __future__ import annotations

from itertools import pairwise
from typing import TYPE_CHECKING

from orchestrator.commands.upgrade.outline_rows import describe_rollback
from orchestrator.commands.upgrade.rollback_hints import rollback_command
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.steps import UpgradeKubelet, UpgradeWithKubeadm
from orchestrator.engine import journal, runs
from orchestrator.kube.versions import parse
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot, describe_snapshot
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.verification.notes import DELETED, noted_nodes
from orchestrator.maintenance.kubeadm.edits import comparison_steps, patches
from orchestrator.maintenance.kubeadm.edits.steps import VerifyEdits
from orchestrator.maintenance.nodes.membership.add.steps import JoinCluster
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed
from orchestrator.output.text import count

if TYPE_CHECKING:
    from orchestrator.cluster.protocols import ClusterReader
    from orchestrator.engine.journal import Contents
    from orchestrator.engine.plan import Plan

#: The key in a run's metadata for the version of the oldest API server before the upgrade. Older runs lack it.
FROM_VERSION = "from_version"
#: The key in a rollback's metadata for the lines about what it does not revert.
NOT_ROLLED_BACK = "not_rolled_back"
#: The prefix of a rollback's note about an upgrade that it has closed, and whose cordons remain. Its run ID follows.
NEEDS_UNDO = "needs-undo/"
#: Actions that give a node its new Kubernetes version.
_UPGRADING = frozenset({UpgradeWithKubeadm.name, UpgradeKubelet.name, SwitchService.name, JoinCluster.name})


def last_lines(run_id: str, cluster: str, reader: ClusterReader) -> str:
    """Return what a finished run achieved, where its backup is, and how to roll back."""
    run = journal.read(runs.directory(run_id))
    plan = run.plan
    checked = " Health checks passed." if any(step.action == HealthGate.name for step in plan.steps()) else ""
    headline = f"{_achievement(run, cluster)} in {elapsed(_working_time_s(run_id=run.run))}.{checked}"
    rows = [("Backup", describe_snapshot(reader, step.params.file)) for step in plan.steps_of(TakeSnapshot.Params)]
    if any(plan.steps_of(comparison_steps.SaveOriginals.Params)):
        rows.append(("Old files", f"in {comparison_steps.DIRECTORY} on each node"))
    kept = [edit for step in plan.steps_of(VerifyEdits.Params) for edit in step.params.edits]
    if kept and not any(patches.has_patch_target(edit.target) for edit in kept):
        rows.append(("Manual edits", "kept"))
    elif kept:
        rows.append(("Manual edits", "kept; to keep them in an upgrade with plain kubeadm, add"))
        rows.append(("", f"--patches {patches.SAVED_PATCH_DIR}"))
    if not _upgrades_only_addons(run):
        rows += _next_steps(run)
    rows.append(("Report", str(suggest.orchestrator("runs show", run.run))))
    width = max(len(label) for label, _ in rows) + 1
    lines = [headline]
    for label, text in rows:
        prefix = f"{label}:" if label else ""
        lines.append(f"{prefix:<{width}} {text}")
    return "\n".join([*lines, *run.meta.get(NOT_ROLLED_BACK, ())])


def _achievement(run: Contents, cluster: str) -> str:
    plan = run.plan
    to = _target_version(run.plan)
    before = run.meta.get(FROM_VERSION)
    if plan.kind == "rollback":
        return f"Rolled back {describe_rollback(plan, cluster)}"
    if not to:
        return f"Updated {count(len(plan.nodes()), 'host')} of {cluster}"
    if _starts_trial(plan):
        return f"Started a trial of {to} on {cluster}"
    if _upgrades_only_addons(run):
        return f"Upgraded the add-ons of {cluster} to {to}"
    nodes = {step.node for step in plan.steps() if step.action in _UPGRADING}
    deleted_during_run = noted_nodes(run.history, DELETED)
    nodes -= set(deleted_during_run)
    origin = f" from {before}" if before and before != to else ""
    return f"Upgraded {count(len(nodes), 'node')} of {cluster}{origin} to {to}"


def _next_steps(run: Contents) -> list[tuple[str, str]]:
    plan = run.plan
    if plan.kind == "rollback":
        upgrades = [name.removeprefix(NEEDS_UNDO) for name in run.history if name.startswith(NEEDS_UNDO)]
        uncordons = [("To uncordon", str(suggest.orchestrator("undo", upgrade))) for upgrade in upgrades]
        return [*uncordons, ("To retry", str(suggest.orchestrator("upgrade plan")))]
    if _starts_trial(plan):
        return [
            ("To finish", str(suggest.orchestrator("upgrade finish"))),
            ("To roll back", str(suggest.orchestrator("upgrade rollback"))),
        ]
    if any(plan.steps_of(UpgradeWithKubeadm.Params)):
        return [("To roll back", str(rollback_command(plan)))]
    if any(step.action in _UPGRADING for step in plan.steps()):
        return [("Rollback", f"see the guide: {suggest.orchestrator('help rollback')}")]
    return []


def _upgrades_only_addons(run: Contents) -> bool:
    plan = run.plan
    upgrade_actions = {step.action for step in plan.steps()} & _UPGRADING
    runs_only_kubeadm = upgrade_actions == {UpgradeWithKubeadm.name}
    is_trial = _starts_trial(plan) or _ends_trial(plan)
    return runs_only_kubeadm and run.meta.get(FROM_VERSION) == _target_version(plan) and not is_trial


def _starts_trial(plan: Plan) -> bool:
    """Return whether the plan makes the new control plane emulate the old minor version."""
    return any(step.params.emulated for step in plan.steps_of(UpgradeWithKubeadm.Params))


def _ends_trial(plan: Plan) -> bool:
    """Return whether the plan clears the emulated version. In an ordinary upgrade, `emulated` is None."""
    return any(step.params.emulated == "" for step in plan.steps_of(UpgradeWithKubeadm.Params))


def _target_version(plan: Plan) -> str:
    """Return the Kubernetes version that the plan's title ends with; "" if the plan keeps the version."""
    version = parse(plan.title.rpartition(" ")[2])
    # An upgrade of etcd alone has etcd's version, 3.x, in its title.
    return str(version) if version and (version.major == 1 or plan.kind == "rollback") else ""


def _working_time_s(run_id: str) -> float:
    """Return how long a run took, without the time between a stop and its resume."""
    # `resume --accept` writes a note between the stop and the resume.
    records = [record for record in journal.records(runs.directory(run_id)) if record["kind"] != "noted"]
    return float(sum(after["at"] - before["at"] for before, after in pairwise(records) if after["kind"] != "resumed"))
