"""How long steps took in earlier runs, and how long a plan will take. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any

from orchestrator.engine.plan import Plan, Step
from orchestrator.messages.text import elapsed

#: Seconds by (`step_name`, node). For nodes that have not run the step, also by (`step_name`, `node_kind`).
Durations = dict[tuple[str, str], float]
#: Rough durations of the slow steps, for a cluster that has not been upgraded from this machine before. Those of
#: kubeadm and the kubelet are based on `python -m lab bench upgrade`. The others are guesses.
_TYPICAL_S = {
    "packages.prefetch": 30.0,
    "files.stage": 30.0,
    "node.drain": 30.0,
    "kubelet.upgrade": 15.0,
    "service.switch": 20.0,
    "system.install": 60.0,
    "system.update": 60.0,
    "system.reboot": 90.0,
    "command.run": 60.0,
    "replace.create": 60.0,
    "machine.join": 60.0,
    "kubeadm.rollback": 60.0,
    "packages.downgrade": 15.0,
}
_CONTROL_PLANE_UPGRADE_S = 135.0


def step_name(step: Step[Any]) -> str:
    """Return a step's name within its lane, such as `cluster.gate:before`."""
    _wave, _node, name = step.id.split("/", 2)
    return name


def node_kind(step: Step[Any], plan: Plan) -> str:
    """Return `control-plane` or `worker`."""
    return "control-plane" if step.node in plan.control_planes else "worker"


def durations(runs: Iterable[tuple[Plan, Mapping[str, float]]]) -> Durations:
    """Return how long each step took the last time that it changed something.

    `runs` has each run's plan and its seconds by step ID, oldest run first.
    """
    seconds: Durations = {}
    for plan, seconds_by_step_id in runs:
        for step in plan.steps():
            if step.id in seconds_by_step_id:
                name = step_name(step)
                seconds[name, step.node] = seconds_by_step_id[step.id]
                seconds[name, node_kind(step, plan)] = seconds_by_step_id[step.id]
    return seconds


def last_duration(step: Step[Any], plan: Plan, took: Durations) -> float | None:
    """Return how long the step last took on this node, or else on another node with the same role."""
    name = step_name(step)
    seconds = took.get((name, step.node), took.get((name, node_kind(step, plan))))
    return None if seconds is None else round(seconds, 1)


def restarts_api(step: Step[Any]) -> bool:
    """Return whether a step restarts an API server."""
    if step.action == "service.switch":
        return step.id.endswith((":etcd", ":kube-apiserver"))
    return step.action in ("kubeadm.upgrade", "kubeadm.rollback") and step.node in step.params.control_planes


def expected_s(step: Step[Any], plan: Plan, took: Durations) -> float:
    """Return how long a step should take: as long as in earlier runs, or else a typical time."""
    if step.action == "cluster.soak":
        return float(step.params.soak_s)
    if (last_s := last_duration(step, plan, took)) is not None:
        return last_s
    if step.action == "kubeadm.upgrade" and restarts_api(step):
        return _CONTROL_PLANE_UPGRADE_S
    if step.action == "balancer.rejoin":
        return 2 * float(step.params.delay_s)  # also counts the same delay when the node left
    return _TYPICAL_S.get(step.action, 0.0)


def estimated_duration(plan: Plan, took: Durations) -> str:
    """Estimate the duration of a plan."""
    total_s = 0.0
    for wave in plan.waves:
        lane_durations = [sum(expected_s(step, plan, took) for step in lane.steps) for lane in wave.lanes]
        total_s += max(lane_durations, default=0.0)  # the lanes of a wave run in parallel
    whole_minutes = max(1, round(total_s / 60))
    return f"about {elapsed(60 * whole_minutes)}"
