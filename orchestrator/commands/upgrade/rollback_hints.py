"""The rollback command below the error of a stopped upgrade. Pure."""

from __future__ import annotations

from typing import Any

from orchestrator.accepting import accept_flag
from orchestrator.cli.drain_settings import risk_subject
from orchestrator.commands.upgrade.services.steps import SwitchService
from orchestrator.commands.upgrade.steps import UpgradeWithKubeadm, is_only_control_plane
from orchestrator.engine.plan import History, Plan, Step
from orchestrator.errors import ApiUnreachable, CommandFailed, GoalNotReached, LeaseLost, Paused, Refused
from orchestrator.maintenance.drain.rules.params import AT_RISK, DrainParams
from orchestrator.maintenance.nodes.membership.replace.steps import CreateMachine
from orchestrator.messages import suggest

#: After other errors, the API or a host is out of reach, or a command is still running there.
_ERRORS_THAT_ALLOW_IT = (GoalNotReached, CommandFailed, Refused, Paused)


def rollback_hint(plan: Plan, history: History, err: Exception) -> str:
    """Return how to roll back what a stopped upgrade has changed; "" if no rollback would help."""
    kubeadm_steps = [step for step in plan.steps_of(UpgradeWithKubeadm.Params) if step.id in history]
    started: list[Step[Any]] = [*kubeadm_steps, *(s for s in plan.steps_of(SwitchService.Params) if s.id in history)]
    only_control_plane = next((step.node for step in started if is_only_control_plane(step)), "")
    api_down = isinstance(err, ApiUnreachable) or (isinstance(err, LeaseLost) and err.api_was_down)
    if only_control_plane and api_down:
        command = suggest.orchestrator("upgrade rollback", only_control_plane)
        return f"if the API server stays down, roll back: {command}"
    if kubeadm_steps and isinstance(err, _ERRORS_THAT_ALLOW_IT) and _one_command_suffices(plan, history):
        return f"to roll back the upgrade: {rollback_command(plan)}"
    if started and isinstance(err, GoalNotReached):
        return f"for a rollback, see: {suggest.orchestrator('help rollback')}"
    return ""


def _one_command_suffices(plan: Plan, history: History) -> bool:
    # Only `undo` removes a machine that has not finished joining.
    if any(step.action == CreateMachine.name and step.id in history for step in plan.steps()):
        return False
    # A trial that is only finished on some control plane nodes can neither be rolled back as a trial nor as an upgrade.
    kubeadm_steps = list(plan.steps_of(UpgradeWithKubeadm.Params))
    finishes_trial = any(step.params.emulated == "" for step in kubeadm_steps)
    has_reached_workers = any(step.id in history and step.node not in plan.control_planes for step in kubeadm_steps)
    return has_reached_workers or not finishes_trial


def rollback_command(upgrade: Plan) -> suggest.Suggestion:
    """Return `upgrade rollback`, with the flags without which the upgrade's drains would have been refused."""
    flags = []
    if drain := next(upgrade.steps_of(DrainParams), None):
        if drain.params.force:
            flags.append("--force")
        if drain.params.delete_emptydir_data:
            flags.append("--delete-emptydir-data")
        flags += [f"--interrupt={workload}" for workload in drain.params.interrupt]
        for risk in drain.params.accepted_risks:
            flags += accept_flag(AT_RISK, risk_subject(risk)).split()
    return suggest.orchestrator("upgrade rollback", *flags)
