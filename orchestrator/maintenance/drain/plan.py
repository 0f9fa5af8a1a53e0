"""Plans for uncordon and drain, and for undoing cordons and drains.

To *move* a pod is to detach it from its ReplicaSet, so that its replacement starts before the eviction.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from orchestrator.engine.plan import History, Plan, PlanBuilder, Step, StepParams, recorded
from orchestrator.maintenance.drain.balancer_steps import LeaveBalancers, RejoinBalancers
from orchestrator.maintenance.drain.cordon_steps import (
    PATCH_TIMEOUT_S,
    Cordon,
    Uncordon,
    UndoCordon,
    inherited_cordon,
    was_unschedulable,
)
from orchestrator.maintenance.drain.interrupt_steps import AwaitInterrupted
from orchestrator.maintenance.drain.job_steps import AwaitJobs
from orchestrator.maintenance.drain.moves.steps import EndMoves
from orchestrator.maintenance.drain.request_steps import WithdrawRequests
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.steps import Drain
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.kubeadm.api_address import plan as api_address_handover

#: For the pods of one node.
END_MOVES_TIMEOUT_S = 300.0
#: A database may have to replay its log.
INTERRUPTED_TIMEOUT_S = 1800.0


def uncordon(
    nodes: Iterable[str],
    *,
    owner: str,
    force_owner: bool,
    moving: Iterable[str] = (),
    excluded: Mapping[str, str] | None = None,
) -> Plan:
    """Uncordon all nodes together. Then clean up the moves that a killed drain left on the `moving` nodes.

    `excluded` maps each node that has to rejoin its load balancers to the run that removed it.
    """
    names = tuple(nodes)
    params = Uncordon.Params(owner=owner, force_owner=force_owner)
    build = PlanBuilder()
    _add_wave(build, names, params, PATCH_TIMEOUT_S)
    _add_wave(build, moving, EndMoves.Params(), END_MOVES_TIMEOUT_S)
    rejoin_balancers(build, excluded or {})
    return build.plan("uncordon", _title("uncordon", names))


def drain(
    nodes: Iterable[str],
    *,
    owner: str,
    reason: str,
    flags: DrainParams,
    timeout_s: float | None,
    waves: Iterable[Iterable[str]] = (),
    hooks: NodeHooks = NO_HOOKS,
    cordon_first: bool = True,
) -> Plan:
    """Cordon all nodes first, so that no pod moves to one that is drained next. Then drain them.

    `waves` lists the nodes that are drained together; by default one after another. Without `cordon_first`, each
    wave's nodes are only cordoned when it is their turn.
    """
    names = tuple(nodes)
    build = PlanBuilder()
    cordon_params = Cordon.Params(owner=owner, reason=reason)
    if cordon_first:
        _add_cordon_wave(build, names, cordon_params)

    def lane(node: str) -> list[Step[Any]]:
        steps = empty_node(build, node, flags, timeout_s) + wait_for_interrupted_pods(build, node, flags, cordoned=True)
        return hooks.around(build, node, steps)

    groups = [tuple(wave) for wave in waves]
    if not groups:
        groups = [(name,) for name in names]
    for wave in groups:
        if not cordon_first:
            _add_cordon_wave(build, wave, cordon_params)
        build.wave(*map(lane, wave))
    return build.plan("drain", _title("drain", names))


def empty_node(build: PlanBuilder, node: str, flags: DrainParams, timeout_s: float | None) -> list[Step[Any]]:
    """Return the steps that drain a node that an earlier step cordons. With `--wait-for-jobs`, Jobs finish first."""
    cordon_step_id = build.latest(node, Cordon.Params)
    steps: list[Step[Any]] = []
    if flags.wait_for_jobs_s:
        jobs = AwaitJobs.Params(cordon=cordon_step_id, pod_selector=flags.pod_selector)
        steps.append(build.step(node, jobs, flags.wait_for_jobs_s))
    drain_params = msgspec.structs.replace(flags, cordon=cordon_step_id)  # the flags are the drain step's `Params`
    return [*steps, build.step(node, drain_params, timeout_s)]


def wait_for_interrupted_pods(build: PlanBuilder, node: str, flags: DrainParams, *, cordoned: bool) -> list[Step[Any]]:
    """Wait for the workloads of `--interrupt`, if the plan has drained the node.

    `cordoned` says whether the node is still cordoned during the wait.
    """
    drain_step_id = build.latest(node, DrainParams)
    if not flags.interrupt or not drain_step_id:
        return []
    params = AwaitInterrupted.Params(workloads=flags.interrupt, drain=drain_step_id, cordoned=cordoned)
    return [build.step(node, params, INTERRUPTED_TIMEOUT_S)]


def rejoin_balancers(build: PlanBuilder, excluded: Mapping[str, str]) -> None:
    """Add a wave that returns nodes to load balancers. `excluded` maps each node to the run that removed it."""
    lanes = [
        [build.step(node, RejoinBalancers.Params(plan=run, delay_s=0.0), PATCH_TIMEOUT_S)]
        for node, run in excluded.items()
    ]
    if lanes:
        build.wave(*lanes)


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Undo what `run` did: end the moves that its drains began, and restore the scheduling that its cordons found."""
    build = PlanBuilder(undone_run=run)
    end_drains(build, plan, history)
    api_address_handover.undo(build, plan, history)
    lanes = []
    for step in plan.steps_of(Cordon.Params):
        if step.id in history:
            params = UndoCordon.Params(
                found_unschedulable=was_unschedulable(history, step.id),
                inherited_from=inherited_cordon(history, step.id),
            )
            lanes.append([build.step(step.node, params, PATCH_TIMEOUT_S)])
    if lanes:
        build.wave(*lanes)
    return build.plan("release", f"release {run}")  # journals call an undo a "release"


def end_drains(build: PlanBuilder, plan: Plan, history: History) -> None:
    """Add waves that end what the drains of `plan` began: eviction requests, moves, and exclusions from balancers."""
    with_requests = []
    end_moves_by_node = {}
    for drain_step in plan.steps_of(DrainParams):
        facts = recorded(history, drain_step.id, Drain.Facts)
        if facts is None:  # the run did not reach this drain
            continue
        if facts.uses_eviction_requests:
            with_requests.append(drain_step.node)
        if facts.moves or facts.relabels:
            end_moves_by_node[drain_step.node] = EndMoves.Params(grace_period_s=drain_step.params.grace_period_s)
    _add_wave(build, with_requests, WithdrawRequests.Params(), END_MOVES_TIMEOUT_S)
    if end_moves_by_node:
        lanes = [[build.step(node, params, END_MOVES_TIMEOUT_S)] for node, params in end_moves_by_node.items()]
        build.wave(*lanes)
    started_exclusions = (step for step in plan.steps_of(LeaveBalancers.Params) if step.id in history)
    # An exclusion identifies its run by the name of the run's plan.
    rejoin_balancers(build, {step.node: step.params.plan for step in started_exclusions})


def _add_cordon_wave(build: PlanBuilder, nodes: Iterable[str], params: Cordon.Params) -> None:
    _add_wave(build, nodes, params, PATCH_TIMEOUT_S)


def _add_wave(build: PlanBuilder, nodes: Iterable[str], params: StepParams, timeout_s: float) -> None:
    """Run the same step once on each node, concurrently."""
    lanes = [[build.step(node, params, timeout_s)] for node in dict.fromkeys(nodes)]
    if lanes:
        build.wave(*lanes)


def _title(verb: str, nodes: tuple[str, ...]) -> str:
    return f"{verb} {nodes[0]}" if len(nodes) == 1 else f"{verb} {len(nodes)} nodes"
