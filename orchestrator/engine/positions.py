"""Number a plan's nodes and steps, so that a run can report its progress, such as `node 7 of 12`."""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Collection, Mapping
from typing import Any, NamedTuple

from orchestrator.engine.plan import Plan, Step

#: In a node's progress, even the quickest step counts as this many seconds.
_MIN_STEP_S = 1.0


class Estimate(NamedTuple):
    """Where a step lies in time, if all steps take as long as expected."""

    step_s: float = 0.0
    rest_s: float = 0.0  # the rest of its lane, and all later waves
    node_from: float = 0.0  # the share of its node's work that is done before it
    node_to: float = 0.0  # and after it


def count_steps(plan: Plan, done: Collection[str]) -> dict[str, dict[str, int]]:
    """Return node -> how many steps it has in all, and how many are left."""
    counts = {node: {"all": 0, "left": 0} for node in plan.nodes()}
    for step in plan.steps():
        counts[step.node]["all"] += 1
        if step.id not in done:
            counts[step.node]["left"] += 1
    return counts


def nodes_taken_out(plan: Plan) -> dict[str, int]:
    """Return the nodes that the plan takes out of service, numbered from 1 in that order."""
    nodes = dict.fromkeys(step.node for step in plan.steps() if step.params.takes_node_out_of_service)
    return {node: number for number, node in enumerate(nodes, start=1)}


def progress_texts(plan: Plan) -> dict[int, str]:
    """Map wave numbers to the progress text that is shown from then on, such as `node 7 of 12`."""
    node_numbers = nodes_taken_out(plan)
    return _progress_by_node_taken_out(plan, node_numbers) if node_numbers else _progress_by_last_wave(plan)


def _progress_by_node_taken_out(plan: Plan, node_numbers: Mapping[str, int]) -> dict[int, str]:
    """Map wave numbers to progress texts. A node counts once the wave that takes it out of service starts."""
    progress = {}
    for wave_number, wave in enumerate(plan.waves, start=1):
        taken_out = [node_numbers[step.node] for step in wave.steps() if step.params.takes_node_out_of_service]
        if taken_out:
            progress[wave_number] = f"node {max(taken_out)} of {len(node_numbers)}"
    return progress


def _progress_by_last_wave(plan: Plan) -> dict[int, str]:
    """Map wave numbers to progress texts. A node counts once its last wave starts."""
    noun = "node" if all(step.params.ON_NODE for step in plan.steps()) else "step"
    last_wave_by_node = {}
    for wave_number, wave in enumerate(plan.waves, start=1):
        for lane in wave.lanes:
            last_wave_by_node[lane.node] = wave_number

    finishing_by_wave = Counter(last_wave_by_node.values())
    progress = {}
    counted = 0
    for wave_number in sorted(finishing_by_wave):
        counted += finishing_by_wave[wave_number]
        progress[wave_number] = f"{noun} {counted} of {len(last_wave_by_node)}"
    return progress


def step_positions(plan: Plan) -> dict[str, dict[str, int]]:
    """Return step ID -> the event fields that say where the step is in the plan."""
    totals = Counter(step.node for step in plan.steps())
    node_numbers = nodes_taken_out(plan)
    seen: Counter[str] = Counter()
    positions = {}
    for lane in (lane for wave in plan.waves for lane in wave.lanes):
        out_of_service = False
        for step in lane.steps:
            seen[step.node] += 1
            positions[step.id] = {"step_number": seen[step.node], "step_count": totals[step.node]}
            if step.params.takes_node_out_of_service:
                out_of_service = True  # for the rest of the lane
            if out_of_service and step.node in node_numbers:
                positions[step.id]["node_number"] = node_numbers[step.node]
    return positions


def estimates(plan: Plan, expected_s: Callable[[Step[Any]], float]) -> dict[str, Estimate]:
    """Return the estimate of each step, by its ID."""
    seconds = {step.id: expected_s(step) for step in plan.steps()}
    rest_s = {}
    later_waves_s = 0.0
    for wave in reversed(plan.waves):
        wave_s = 0.0
        for lane in wave.lanes:
            lane_s = 0.0
            for step in reversed(lane.steps):
                rest_s[step.id] = lane_s + later_waves_s
                lane_s += seconds[step.id]
            wave_s = max(wave_s, lane_s)
        later_waves_s += wave_s

    node_s = dict.fromkeys(plan.nodes(), 0.0)
    spans = {}
    for step in plan.steps():
        start_s = node_s[step.node]
        node_s[step.node] += max(_MIN_STEP_S, seconds[step.id])
        spans[step.id] = (start_s, node_s[step.node])
    return {
        step.id: Estimate(
            round(seconds[step.id], 1),
            round(rest_s[step.id], 1),
            *(round(at_s / node_s[step.node], 3) for at_s in spans[step.id]),
        )
        for step in plan.steps()
    }
