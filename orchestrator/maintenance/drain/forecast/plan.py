"""Find out from a plan, or from the arguments of `forecast`, which nodes are out of service when. Pure.

The result is what a forecast simulates: a `NodeStage` for each wave, with the nodes that it cordons, drains, and so on.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from orchestrator.engine.plan import Plan, StepEffect, Wave
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.drain.forecast.facts import NodeStage
from orchestrator.maintenance.drain.rules.params import DrainParams


def stages_of(plan: Plan) -> tuple[NodeStage, ...]:
    """Return a stage for each wave that changes which nodes are schedulable.

    If the plan also joins a node, as `node replace` does, every removed node counts as replaced.
    """
    plan_joins_node = any(step.params.CHANGES is StepEffect.NODE_CREATED for step in plan.steps())
    stages = (_stage(wave, plan_joins_node=plan_joins_node) for wave in plan.waves)
    empty_stage = NodeStage()
    return tuple(stage for stage in stages if stage != empty_stage)


def _stage(wave: Wave, *, plan_joins_node: bool) -> NodeStage:
    def nodes_with(action: str) -> tuple[str, ...]:
        return tuple(lane.node for lane in wave.lanes if any(step.action == action for step in lane.steps))

    removed = tuple(step.node for step in wave.steps() if step.params.CHANGES is StepEffect.NODE_DELETED)
    return NodeStage(
        replaced=removed if plan_joins_node else (),
        cordoned=nodes_with(Cordon.Params.ACTION),
        drained=nodes_with(DrainParams.ACTION),
        uncordoned=nodes_with(UncordonAfterMaintenance.Params.ACTION),
        removed=removed,
    )


def drain_stages(waves: Iterable[Sequence[str]], *, removed: bool = False) -> tuple[NodeStage, ...]:
    """Return the stages of `drain` or `node remove`: all nodes are cordoned first."""
    stages = [NodeStage(drained=tuple(wave), removed=tuple(wave) if removed else ()) for wave in waves]
    cordon_all = NodeStage(cordoned=tuple(node for stage in stages for node in stage.drained))
    return (cordon_all, *stages)


def reboot_stages(
    workers: Sequence[str], at_once: int = 1, control_planes: Iterable[str] = ()
) -> tuple[NodeStage, ...]:
    """Return the stages of `reboot`: `at_once` workers at a time, then each control plane node."""
    worker_waves = [tuple(workers[first : first + at_once]) for first in range(0, len(workers), at_once)]
    control_plane_waves: list[tuple[str, ...]] = [(node,) for node in control_planes]
    return tuple(NodeStage(cordoned=wave, drained=wave, uncordoned=wave) for wave in worker_waves + control_plane_waves)
