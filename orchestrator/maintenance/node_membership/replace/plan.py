"""The plan of the `replace` strategy: new workers join, pods move to them, and the old ones are removed. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.engine.plan import History, Plan, Step
from orchestrator.maintenance.drain import plan as cordons
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.node_membership.add import plan as add
from orchestrator.maintenance.node_membership.add.steps import PrepareMachine
from orchestrator.maintenance.node_membership.remove import plan as remove
from orchestrator.maintenance.node_membership.remove.steps import DeleteNode
from orchestrator.maintenance.node_membership.replace.steps import CreateMachine, DestroyMachine
from orchestrator.maintenance.rolling.plan import MaintenanceSteps
from orchestrator.maintenance.rolling.provisioning import Machines
from orchestrator.maintenance.rolling.steps import TidyHost

#: Seconds for the checks around a user command.
COMMAND_EXTRA_S = 60.0


@dataclass(frozen=True, slots=True)
class Replacement:
    """An old worker, and the machine that replaces it."""

    old: str
    new: add.NewMachine
    labels: tuple[str, ...] = ()  # of the old worker, for the new one, as `KEY=VALUE`
    taints: tuple[str, ...] = ()  # the same, as `KEY=VALUE:EFFECT` or `KEY:EFFECT`
    address: str = ""  # the address and the provider ID of the old worker, for the command that destroys its machine
    provider: str = ""


def _no_update(_: add.NewMachine) -> Iterable[Step[Any]]:
    return ()


def replace_batch(
    steps: MaintenanceSteps,
    batch: Sequence[Replacement],
    machines: Machines,
    request: add.AddRequest,
    update: Callable[[add.NewMachine], Iterable[Step[Any]]] = _no_update,
) -> None:
    """Add the waves that replace a batch of workers.

    `request` applies to all new workers. `update` returns the steps that come before a machine joins.
    """
    # A wave starts when the one before has succeeded: no old worker is touched before all new ones are Ready.
    steps.build.wave(*(_join(steps, replacement, machines, request, update) for replacement in batch))
    new_node_names = tuple(replacement.new.name for replacement in batch)
    steps.build.wave(*(_leave(steps, replacement, machines, request, new_node_names) for replacement in batch))


def _join(
    steps: MaintenanceSteps,
    replacement: Replacement,
    machines: Machines,
    request: add.AddRequest,
    update: Callable[[add.NewMachine], Iterable[Step[Any]]],
) -> Iterator[Step[Any]]:
    """Create the machine if necessary, and make it a node with the labels and taints of the old worker."""
    if machines.create:
        create = CreateMachine.Params(
            argv=machines.create,
            run_timeout_s=machines.timeout_s,
            variables=machines.variables,
            replaces=replacement.old,
            version=request.version,
        )
        yield steps.build.step(replacement.new.name, create, machines.timeout_s + COMMAND_EXTRA_S)
    yield from update(replacement.new)
    yield from add.prepare_and_join_steps(
        steps.build, replacement.new, replace(request, labels=replacement.labels, taints=replacement.taints)
    )


def _leave(
    steps: MaintenanceSteps,
    replacement: Replacement,
    machines: Machines,
    request: add.AddRequest,
    new_node_names: tuple[str, ...],
) -> Iterator[Step[Any]]:
    """Drain the old worker, wait until its workloads are ready elsewhere, and only then remove it."""
    options = steps.options
    removal = remove.RemoveRequest(
        options.owner, options.drain_params, options.drain_timeout_s, options.hooks, options.safeguards
    )
    yield steps.baseline(replacement.old)
    # The old worker is reset only after its workloads and PDBs have recovered, and the pods on the new ones respond.
    checks = ("owners", "budgets")
    settled = steps.gate(replacement.old, "settled", *checks, version=request.version, serving=new_node_names)
    removal_steps = remove.remove_steps(steps.build, remove.RemoveTarget(replacement.old), removal)
    yield from _insert_after_drain(removal_steps, settled)
    if machines.destroy:
        destroy = DestroyMachine.Params(
            argv=machines.destroy,
            run_timeout_s=machines.timeout_s,
            variables=machines.variables,
            removed=steps.build.latest(replacement.old, DeleteNode.Params),
            address=replacement.address,
            provider=replacement.provider,
        )
        yield steps.build.step(replacement.old, destroy, machines.timeout_s + COMMAND_EXTRA_S)


def _insert_after_drain(steps: Iterable[Step[Any]], inserted: Step[Any]) -> Iterator[Step[Any]]:
    for step in steps:
        yield step
        if step.action == DrainParams.ACTION:
            yield inserted


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Uncordon what `run` cordoned and did not remove, and clean new machines that have not finished joining."""
    old = {step.node for step in plan.steps_of(DeleteNode.Params)}
    new = {step.node for step in plan.steps_of(PrepareMachine.Params)}
    joined = {step.node for step in plan.steps_of(TidyHost.Params) if step.id in history}  # the last step of a lane
    updated_in_place = set(plan.nodes()) - old - new
    parts = (
        cordons.undo(run, _lanes_of(plan, updated_in_place), history),
        remove.undo(run, _lanes_of(plan, old), history),
        add.undo(run, _lanes_of(plan, new - joined), history),
    )
    return Plan("release", f"release {run}", tuple(wave for part in parts for wave in part.waves))


def _lanes_of(plan: Plan, nodes: Collection[str]) -> Plan:
    """Return the plan with the lanes of these nodes only."""
    waves = (replace(wave, lanes=tuple(lane for lane in wave.lanes if lane.node in nodes)) for wave in plan.waves)
    return replace(plan, waves=tuple(waves))
