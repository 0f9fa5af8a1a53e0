"""The plan of the `replace` strategy: new workers join, pods move to them, and the old ones are removed. Pure."""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.engine.plan import History, Plan, Step
from orchestrator.maintenance.drain import plan as cordons
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.nodes.membership.add import plan as add
from orchestrator.maintenance.nodes.membership.add.steps import PrepareMachine
from orchestrator.maintenance.nodes.membership.remove import plan as remove
from orchestrator.maintenance.nodes.membership.remove.steps import DeleteNode, LeaveEtcd, ResetHost
from orchestrator.maintenance.nodes.membership.replace.steps import CreateMachine, DestroyMachine
from orchestrator.maintenance.rolling.plan import MaintenanceSteps
from orchestrator.maintenance.rolling.provisioning import Machines
from orchestrator.maintenance.run_steps import TidyHost

#: The time that a step has in addition to the timeout of the user's command.
COMMAND_EXTRA_S = 60.0
#: Names of health conditions.
_WORKLOADS_READY = "owners"
_PDBS_HEALTHY = "budgets"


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
    maintenance: MaintenanceSteps,
    batch: Sequence[Replacement],
    provisioning: Machines,
    request: add.AddRequest,
    update: Callable[[add.NewMachine], Iterable[Step[Any]]] = _no_update,
) -> None:
    """Add the waves that replace a batch of workers.

    `request` applies to all new workers. `update` returns the steps that update a machine before it joins.
    """
    # A wave starts when the one before has succeeded: no old worker is touched before all new ones are Ready.
    maintenance.build.wave(*(_join(maintenance, replacement, provisioning, request, update) for replacement in batch))
    new_node_names = tuple(replacement.new.name for replacement in batch)
    maintenance.build.wave(
        *(_leave(maintenance, replacement, provisioning, request, new_node_names) for replacement in batch)
    )


def _join(
    maintenance: MaintenanceSteps,
    replacement: Replacement,
    provisioning: Machines,
    request: add.AddRequest,
    update: Callable[[add.NewMachine], Iterable[Step[Any]]],
) -> Iterator[Step[Any]]:
    """Create the machine if necessary, and make it a node with the labels and taints of the old worker."""
    if provisioning.create_command:
        create = CreateMachine.Params(
            argv=provisioning.create_command,
            run_timeout_s=provisioning.timeout_s,
            variables=provisioning.variables,
            replaces=replacement.old,
            version=request.version,
        )
        yield maintenance.build.step(replacement.new.name, create, provisioning.timeout_s + COMMAND_EXTRA_S)
    yield from update(replacement.new)
    request = replace(request, labels=replacement.labels, taints=replacement.taints, gate_s=maintenance.options.gate_s)
    yield from add.prepare_and_join_steps(maintenance.build, replacement.new, request)


def _leave(
    maintenance: MaintenanceSteps,
    replacement: Replacement,
    provisioning: Machines,
    request: add.AddRequest,
    new_node_names: tuple[str, ...],
) -> Iterator[Step[Any]]:
    """Drain the old worker, wait until its workloads are ready elsewhere, and only then remove it."""
    options = maintenance.options
    removal = remove.RemoveRequest(
        options.owner, options.drain_params, options.drain_timeout_s, options.hooks, options.safeguards
    )
    yield maintenance.baseline(replacement.old)
    # The old worker is reset only after its workloads and PDBs have recovered, and the pods on the new ones respond.
    id_suffix = "settled"
    settled = maintenance.gate(
        replacement.old,
        id_suffix,
        _WORKLOADS_READY,
        _PDBS_HEALTHY,
        version=request.version,
        reachability_nodes=new_node_names,
    )
    removal_steps = remove.remove_steps(maintenance.build, remove.RemoveTarget(replacement.old), removal)
    yield from _insert_after_drain(removal_steps, settled)
    if provisioning.destroy:
        destroy = DestroyMachine.Params(
            argv=provisioning.destroy,
            run_timeout_s=provisioning.timeout_s,
            variables=provisioning.variables,
            removed=maintenance.build.latest(replacement.old, DeleteNode.Params),
            address=replacement.address,
            provider=replacement.provider,
        )
        yield maintenance.build.step(replacement.old, destroy, provisioning.timeout_s + COMMAND_EXTRA_S)


def _insert_after_drain(steps: Iterable[Step[Any]], inserted: Step[Any]) -> Iterator[Step[Any]]:
    for step in steps:
        yield step
        if step.action == DrainParams.ACTION:
            yield inserted


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Uncordon what `run` cordoned and did not remove, and clean new machines that have not finished joining."""
    old_workers = {step.node for step in plan.steps_of(DeleteNode.Params)}
    new_workers = {step.node for step in plan.steps_of(PrepareMachine.Params)}
    joined = {step.node for step in plan.steps_of(TidyHost.Params) if step.id in history}  # the last step of a join
    updated_in_place = set(plan.nodes()) - old_workers - new_workers  # such as control plane nodes
    parts = (
        cordons.undo(run, _lanes_of(plan, updated_in_place), history),
        remove.undo(run, _lanes_of(plan, old_workers), history),
        add.undo(run, _lanes_of(plan, new_workers - joined), history),
    )
    # Journals call an undo `release`.
    return Plan("release", f"release {run}", tuple(wave for part in parts for wave in part.waves))


def cleanup(run: str, plan: Plan, history: History) -> Plan:
    """Clean up after a superseded run that may add or remove nodes. A node whose removal has begun stays cordoned."""
    removals = (step for step in plan.steps() if step.action in (LeaveEtcd.Params.ACTION, ResetHost.Params.ACTION))
    intact = set(plan.nodes()) - {step.node for step in removals if step.id in history}
    parts = (cordons.undo(run, _lanes_of(plan, intact), history), add.cleanup(run, plan, history))
    return Plan("release", f"release {run}", tuple(wave for part in parts for wave in part.waves))


def _lanes_of(plan: Plan, nodes: Collection[str]) -> Plan:
    """Return the plan with the lanes of these nodes only."""
    waves = (replace(wave, lanes=tuple(lane for lane in wave.lanes if lane.node in nodes)) for wave in plan.waves)
    return replace(plan, waves=tuple(waves))
