"""The plan that undoes a rollback: restore the newer manifests and packages, then uncordon the node. Pure.

`history` has the facts that each step of the rollback found, so `step.id in history` means that the step has begun.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace
from typing import Any

import msgspec

from orchestrator.commands.upgrade.rollback.kubelet_steps import RestoreKubeletConfig, replaced_files_directory
from orchestrator.commands.upgrade.rollback.steps import (
    DowngradePackages,
    ReinstateStaticPods,
    RestoreKubeadmSettings,
    RollBackStaticPods,
)
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.timeouts import FILE_S, KUBEADM_S, PACKAGE_S
from orchestrator.engine.plan import History, Plan, PlanBuilder, Step, read_facts
from orchestrator.errors import Refused
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.drain import plan as drains
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.kubeadm.components.static_pods import StaticPodVersions
from orchestrator.maintenance.kubeadm.packages.steps import PackageFacts, SetPackageRepository
from orchestrator.maintenance.rolling.plan import API_STABLE_S, GATE_S
from orchestrator.maintenance.run_steps import TidyHost
from orchestrator.messages import suggest

#: Action -> why a rollback cannot be undone once such a step has begun.
_IRREVERSIBLE = {
    RestoreKubeadmSettings.name: "the older version is running, and kubeadm's configuration may already refer to it",
    UncordonAfterMaintenance.name: "the older version is in service",
    TidyHost.name: "the older version is in service",
    SwitchService.name: "it has switched services to the older version",
}


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Undo what a rollback did, last change first. Raise Refused if that would not restore the state before it."""
    _check_reversible(run, plan, history)
    build = PlanBuilder(undone_run=run)
    reinstate_step_id = _add_static_pod_waves(build, plan, history)
    # Packages follow the manifests, because a kubelet must not be newer than its API server.
    build.wave(*(_reinstall_packages(build, plan, history, node) for node in plan.nodes()))
    _add_uncordons(build, drains.undo(run, plan, history), reinstate_step_id)
    non_empty_waves = tuple(wave for wave in build.waves if wave.lanes)
    # "release" is the stored kind of undo plans.
    return replace(build.plan("release", f"undo {run}"), waves=non_empty_waves)


def _check_reversible(run: str, plan: Plan, history: History) -> None:
    # The uncordon of a node that the rollback does not change is no obstacle.
    harmless = {step.id for step in plan.steps_of(UncordonAfterMaintenance.Params) if not step.params.cordon_step_id}
    begun_actions = [step.action for step in plan.steps() if step.id in history and step.id not in harmless]
    reasons = [_IRREVERSIBLE[action] for action in begun_actions if action in _IRREVERSIBLE]
    if any(step.params.restores_etcd_data and step.id in history for step in plan.steps_of(RollBackStaticPods.Params)):
        reasons.append("it has begun to replace etcd's data")
    if not reasons:
        return
    last_step = list(plan.steps())[-1]
    rollback_finished = last_step.id in history
    if rollback_finished:
        remedies = [f"to upgrade again: {suggest.orchestrator('upgrade plan')}"]
    else:
        remedies = [
            f"to finish the rollback: {suggest.orchestrator('resume', run)}",
            f"to abandon it: {suggest.orchestrator('undo', run, '--abandon')}",
        ]
        cordoned = [step.node for step in plan.steps_of(Cordon.Params) if step.id in history]
        remedies += [f"to only uncordon the node: {suggest.orchestrator('uncordon', node)}" for node in cordoned[-1:]]
    raise Refused(f"run {run} cannot be undone: {reasons[0]}", remedy="\n".join(remedies))


def _add_static_pod_waves(build: PlanBuilder, plan: Plan, history: History) -> str:
    """Add a wave for each node whose manifests were rolled back. Return the ID of the first new step, or ""."""
    rolled_back = [step for step in plan.steps_of(RollBackStaticPods.Params) if step.id in history]
    first_step_id = ""
    for step in reversed(rolled_back):
        lock_node = rolled_back[0].node  # a run has one lock, so all steps name the same node
        lane = list(_reinstate_static_pods(build, step, history, lock_node=lock_node))
        build.wave(lane)
        first_step_id = first_step_id or lane[0].id
    return first_step_id


def _reinstate_static_pods(
    build: PlanBuilder, step: Step[RollBackStaticPods.Params], history: History, *, lock_node: str
) -> Iterator[Step[Any]]:
    before = read_facts(history[step.id], StaticPodVersions)
    params = ReinstateStaticPods.Params(
        plan=_undo_plan_name(step),
        lock_node=lock_node,  # the API may be down, so the run's lock is on this node's disk
        address=step.params.address,
        provider=step.params.provider,
        control_planes=step.params.control_planes,
        rollback_plan=step.params.plan,
        rollback_step_id=step.id,
        versions_before=dict(before.manifest_versions),
        version=step.params.version,
    )
    yield build.step(step.node, params, KUBEADM_S)
    api_server_was_running = "kube-apiserver" in before.running_versions
    if api_server_was_running:  # do not wait for a newer version that was already broken
        # Accept any version, and compare with no baseline.
        gate = HealthGate.Params(
            checks=("api",),
            version="",
            control_planes=(step.node,),
            api_stable_s=API_STABLE_S,
            baseline_step_id="",
            rollback=True,
        )
        yield build.step(step.node, gate, GATE_S, ":reinstated")
    yield build.step(step.node, TidyHost.Params(plan=_undo_plan_name(step)), FILE_S)


def _reinstall_packages(build: PlanBuilder, plan: Plan, history: History, node: str) -> Iterator[Step[Any]]:
    """Return to the kubelet's files, the repository and the versions that the rollback found."""
    for restore in plan.steps_of(RestoreKubeletConfig.Params):
        if restore.node == node and restore.id in history:
            copies = replaced_files_directory(restore.params.plan)
            yield build.step(node, RestoreKubeletConfig.Params(copies=copies, plan=_undo_plan_name(restore)), FILE_S)
    for repository_step in plan.steps_of(SetPackageRepository.Params):
        if repository_step.node == node and repository_step.id in history:
            previous = msgspec.structs.replace(
                repository_step.params, minor=_repository_minor_before(repository_step, history)
            )
            yield build.step(node, previous, FILE_S)
    downgrades = [step for step in plan.steps_of(DowngradePackages.Params) if step.node == node and step.id in history]
    for step in reversed(downgrades):
        package = step.params.packages[0]
        installed = read_facts(history[step.id], PackageFacts).installed.get(package, step.params.version)
        # Despite its name, `DowngradePackages` also installs the newer version again.
        params = msgspec.structs.replace(step.params, version=installed, plan=_undo_plan_name(step))
        yield build.step(node, params, PACKAGE_S, f":{package}")
    if downgrades:
        yield build.step(node, TidyHost.Params(plan=_undo_plan_name(downgrades[0])), FILE_S)


def _repository_minor_before(step: Step[SetPackageRepository.Params], history: History) -> str:
    """Return the newest minor version that the host's repository files had before the step."""
    minors_by_file = read_facts(history[step.id], SetPackageRepository.Facts).minors_by_file
    versions = [parse(text) for minors in minors_by_file.values() for text in minors]
    return minor(max(version for version in versions if version))


def _add_uncordons(build: PlanBuilder, drain_undo: Plan, reinstate_step_id: str) -> None:
    """Append the waves that undo the drain.

    The API may be down until the manifests are back, so the preview must not probe these steps. `only_if` is set
    just for that effect. It skips nothing here, because `ReinstateStaticPods` never records `needed=False`.
    """

    def without_preview(step: Step[Any]) -> Step[Any]:
        return build.step(step.node, msgspec.structs.replace(step.params, only_if=reinstate_step_id), step.timeout_s)

    for wave in drain_undo.waves:
        lanes = [[without_preview(step) for step in lane.steps] for lane in wave.lanes]
        build.wave(*lanes)


def _undo_plan_name(step: Step[Any]) -> str:
    return f"{step.params.plan}-undo"
