"""The checks of the whole cluster that are added to the plan of a command that changes hosts. Pure.

`with_verification` is called right before the preview, with the `Verification` that the command's `feature.py`
declares. Planners cannot call it: the checks depend on what an unfinished run has changed, and on the forecast of the
finished plan. It changes none of the planner's steps, but `probe-pods: false` drops those that only try pods.

The baseline is the cluster's health before the run. A probe tries a new pod on a node. A batch is a wave that finishes
the work on some nodes. The sample is a few nodes that stand for the whole cluster. A run has these steps:

    RecordBaseline
    VerifyCluster          EACH_NODE, if an unfinished run has changed other nodes
    the planner's waves, and for EACH_NODE:
        AwaitMovedPods     after each drain of a node that returns to service, unless it is the only batch
        ProbeNode          before the node returns to service
        VerifyCluster      after each batch, soak, pause and removal of a node
    VerifyCluster          AT_THE_END and AFTER_A_REPAIR
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from itertools import groupby
from typing import Any

import msgspec

from orchestrator.engine.plan import Lane, Plan, Step, StepEffect, StepParams, Wave
from orchestrator.features import Verification
from orchestrator.maintenance.drain.balancer_steps import RejoinBalancers
from orchestrator.maintenance.drain.cordon_steps import Cordon, UncordonAfterMaintenance
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.health.custom.model import HealthCheck
from orchestrator.maintenance.health.gates.baseline_steps import NoteBaseline
from orchestrator.maintenance.health.gates.conditions import NODE
from orchestrator.maintenance.health.gates.steps import HealthGate
from orchestrator.maintenance.health.probe.prober import SAMPLE_SIZE
from orchestrator.maintenance.health.verification.addon_steps import ProbeAddons
from orchestrator.maintenance.health.verification.notes import RunBaseline
from orchestrator.maintenance.health.verification.real_pod_steps import AwaitMovedPods, RestartSpareReplica
from orchestrator.maintenance.health.verification.soak_steps import Soak
from orchestrator.maintenance.health.verification.steps import ProbeNode, RecordBaseline, VerifyCluster
from orchestrator.maintenance.run_steps import PauseRun

#: Whichever of these comes first in a lane lets requests or pods reach the node again.
_BACK_IN_SERVICE = (RejoinBalancers.name, UncordonAfterMaintenance.name)
#: The steps of a plan that start pods only to try them.
_TRY_PODS = (ProbeAddons.name, RestartSpareReplica.name)
#: Moved pods are looked for on this many of the nodes that were changed last.
_MAX_CHANGED_NODES = 8


@dataclass(frozen=True, slots=True, kw_only=True)
class VerificationRequest:
    """How a plan is verified."""

    mode: Verification
    timeout_s: float | None  # how long the cluster may take to recover; None for no limit
    probes_enabled: bool = True
    checks: tuple[HealthCheck, ...] = ()
    displaced: tuple[str, ...] = ()  # workloads for which the drain forecast found no node
    earlier: RunBaseline | None = None  # of the run that this one repeats or reverses


def with_verification(plan: Plan, request: VerificationRequest) -> Plan:
    """Return the plan with its checks. The steps that it had keep their IDs, and it gains no nodes."""
    if not plan.nodes():
        return plan
    if request.mode is Verification.EACH_NODE:
        waves = [*_check_earlier_run(plan, request), *_waves_with_checks(plan, request)]
    elif request.mode is Verification.BY_A_LATER_RUN:
        waves = list(plan.waves)  # the run leaves the cluster stopped, so it only records the baseline
    else:  # AT_THE_END or AFTER_A_REPAIR
        final = VerifyCluster.Params(
            changed=plan.nodes(), probes_sample=True, may_lack_access=True, skipped_nodes=_skipped_nodes(plan)
        )
        last = list(plan.steps())[-1]
        waves = [*plan.waves, _single_step_wave(_step_next_to(last, final, request))]

    plan_without_baseline = replace(plan, waves=tuple(waves))
    cluster_checks = [step.params for step in plan_without_baseline.steps_of(VerifyCluster.Params)]
    first_step = next(plan.steps())
    baseline = _step_next_to(first_step, _baseline_params(plan, cluster_checks, request), request)
    return replace(plan, waves=(_single_step_wave(baseline), *waves))


def _skipped_nodes(plan: Plan) -> tuple[str, ...]:
    """Return the nodes that the operator has declared down, with `--skip-node` in a restore or a start."""
    return tuple(node for step in plan.steps() for node in step.params.nodes_declared_down())


def _baseline_params(
    plan: Plan, cluster_checks: Collection[VerifyCluster.Params], request: VerificationRequest
) -> RecordBaseline.Params:
    """Return what to record before the run, so that the cluster checks can compare with it."""
    gates_run_user_checks = any(step.params.custom_checks for step in plan.steps_of(HealthGate.Params))
    is_verified_later = request.mode is Verification.BY_A_LATER_RUN
    return RecordBaseline.Params(
        probes_enabled=request.probes_enabled,
        nodes_to_probe=_nodes_to_probe_before_run(request.mode, cluster_checks),
        probes_sample=is_verified_later or any(check.probes_sample for check in cluster_checks),
        api_may_be_down=request.mode is not Verification.EACH_NODE,
        checks=() if gates_run_user_checks else request.checks,
        displaced=request.displaced,
        earlier=request.earlier,
        skipped_nodes=_skipped_nodes(plan),
    )


def _nodes_to_probe_before_run(
    mode: Verification, cluster_checks: Collection[VerifyCluster.Params]
) -> tuple[str, ...] | None:
    """Return the nodes that the baseline probes in addition to the sample; None if it probes nothing at all."""
    if mode is Verification.EACH_NODE:
        return tuple(dict.fromkeys(node for check in cluster_checks for node in check.changed))
    return None if mode is Verification.AFTER_A_REPAIR else ()


def _check_earlier_run(plan: Plan, request: VerificationRequest) -> Iterator[Wave]:
    """Check what an unfinished run has changed, unless this one starts with the same nodes, and so may repair them."""
    changed = request.earlier.changed_nodes if request.earlier else ()
    first_nodes = next(iter(_nodes_by_batch(plan).values()), ())
    may_repair_them = set(first_nodes) <= set(changed)
    if changed and not may_repair_them:
        first_step = next(plan.steps())
        check = _step_next_to(first_step, VerifyCluster.Params(changed=changed), request, id_suffix=":earlier")
        yield _single_step_wave(check)


def _waves_with_checks(plan: Plan, request: VerificationRequest) -> Iterator[Wave]:
    """Yield the plan's waves with a probe before each uncordon, and a cluster check after each batch of nodes."""
    nodes_by_batch = _nodes_by_batch(plan)
    last_control_plane_batches = _last_control_plane_batches(plan, list(nodes_by_batch))
    for number, unprobed in enumerate(_with_real_pod_checks(plan, request)):
        lanes = (_with_probe(lane, request) for lane in unprobed.lanes)
        wave = Wave(tuple(lane for lane in lanes if lane.steps))
        if wave.lanes:
            yield wave
        changed = _changed_nodes_to_check(nodes_by_batch, number)
        yield from _cluster_check_after(wave, changed, request, probes_sample=number in last_control_plane_batches)


def _with_real_pod_checks(plan: Plan, request: VerificationRequest) -> Iterator[Wave]:
    """Yield the plan's waves, with a check of the moved pods between each drain and the work that follows it."""
    nodes_by_batch = _nodes_by_batch(plan)
    first_batch = next(iter(nodes_by_batch.values()), ())
    earlier = [node for node in request.earlier.changed_nodes if node not in first_batch] if request.earlier else []
    if len(nodes_by_batch) < 2 and not earlier:
        yield from plan.waves
        return
    stage, changed_in_stage = 0, set[str]()
    changed = earlier[-_MAX_CHANGED_NODES:]
    baselines: dict[str, Step[Any]] = {}  # the latest one of each node, which may be in an earlier wave than its drain
    for number, wave in enumerate(plan.waves):
        batch = nodes_by_batch.get(number, ())
        if changed_in_stage.intersection(batch):  # the next minor version
            stage, changed_in_stage, changed = stage + 1, set(), []
        others = tuple(node for node in changed if node not in batch)
        baselines |= {step.node: step for step in wave.steps() if step.action == NoteBaseline.name}
        lanes = (_with_moved_pod_check(lane, baselines.get(lane.node), others, stage, request) for lane in wave.lanes)
        yield Wave(tuple(lanes))
        changed_in_stage.update(batch)
        changed = [*others, *batch][-_MAX_CHANGED_NODES:]


def _with_moved_pod_check(
    lane: Lane, baseline: Step[Any] | None, changed: tuple[str, ...], stage: int, request: VerificationRequest
) -> Lane:
    by_action = {step.action: step for step in lane.steps}
    returns_after_a_drain = by_action.keys() >= {Cordon.name, DrainParams.ACTION, UncordonAfterMaintenance.name}
    if baseline is None or not returns_after_a_drain:
        return lane
    drain = by_action[DrainParams.ACTION]
    params = AwaitMovedPods.Params(
        changed=changed,
        owner=by_action[Cordon.name].params.owner,
        stage=stage,
        baseline_step_id=baseline.id,
        control_planes=baseline.params.control_planes,
        only_if=drain.params.only_if,
    )
    steps = list(lane.steps)
    steps.insert(steps.index(drain) + 1, _step_next_to(drain, params, request))
    return Lane(lane.node, tuple(steps))


def _changed_nodes_to_check(nodes_by_batch: dict[int, tuple[str, ...]], wave_number: int) -> tuple[str, ...]:
    """Return the nodes that a wave finishes. The last batch adds the run's first nodes, to catch delayed faults."""
    finished = nodes_by_batch.get(wave_number, ())
    last_batch = next(reversed(nodes_by_batch), None)
    if wave_number != last_batch:
        return finished
    first_nodes = [node for nodes in nodes_by_batch.values() for node in nodes][:SAMPLE_SIZE]
    return tuple(dict.fromkeys([*finished, *first_nodes]))


def _cluster_check_after(
    wave: Wave, changed: tuple[str, ...], request: VerificationRequest, *, probes_sample: bool
) -> Iterator[Wave]:
    """Yield a check of the whole cluster, if the wave needs one."""
    steps = [step for lane in wave.lanes for step in lane.steps]
    # These steps leave no node to probe, but the last check is out of date: a node is gone, or time has passed.
    outdates_last_check = deletes_node(steps) or any(step.action in (PauseRun.name, Soak.name) for step in steps)
    if changed or outdates_last_check:
        params = VerifyCluster.Params(
            changed=changed,
            probe_step_ids=tuple(step.id for step in steps if step.action == ProbeNode.name),
            probes_sample=probes_sample,
            precondition=True,  # a resumed run repeats the check
        )
        yield _single_step_wave(_step_next_to(steps[0], params, request))


def _nodes_by_batch(plan: Plan) -> dict[int, tuple[str, ...]]:
    """Return the number of each wave that finishes the work on some nodes, and those nodes."""
    return {number: nodes for number, wave in enumerate(plan.waves) if (nodes := _nodes_finished_in(wave))}


def _nodes_finished_in(wave: Wave) -> tuple[str, ...]:
    """Return the nodes whose work ends in this wave with a health check, and that stay in the cluster."""
    changed = []
    for lane in wave.lanes:
        gates = [step for step in lane.steps if step.action == HealthGate.name]
        leaves_service = any(step.params.takes_node_out_of_service for step in lane.steps)
        waits_for_own_node = any(NODE in gate.params.checks for gate in gates)  # as after a join
        changes_node = leaves_service or waits_for_own_node
        if gates and changes_node and not deletes_node(lane.steps):
            changed.append(lane.node)
    return tuple(changed)


def deletes_node(steps: Iterable[Step[Any]]) -> bool:
    """Return whether one of the steps deletes its Node object."""
    return any(step.params.CHANGES is StepEffect.NODE_DELETED for step in steps)


def _last_control_plane_batches(plan: Plan, batch_numbers: Sequence[int]) -> set[int]:
    """Return the last batch of each consecutive series that upgrades the control plane.

    That batch replaces kube-proxy and CoreDNS everywhere. An upgrade has one series for each minor version.
    """
    control_planes = plan.control_planes

    def upgrades_control_plane(number: int) -> bool:
        lanes = [lane for lane in plan.waves[number].lanes if lane.node in control_planes]
        return any(step.params.UPGRADES_COMPONENTS for lane in lanes for step in lane.steps)

    all_series = groupby(batch_numbers, key=upgrades_control_plane)
    return {max(series) for is_control_plane, series in all_series if is_control_plane}


def _with_probe(lane: Lane, request: VerificationRequest) -> Lane:
    """Insert a probe before the step that returns the node to service. If probes are off, remove the plan's own."""
    steps = [step for step in lane.steps if request.probes_enabled or step.action not in _TRY_PODS]
    back_in_service = next((step for step in steps if step.action in _BACK_IN_SERVICE), None)
    if back_in_service and request.probes_enabled:
        probe = ProbeNode.Params(only_if=back_in_service.params.only_if)
        steps.insert(steps.index(back_in_service), _step_next_to(back_in_service, probe, request))
    return Lane(lane.node, tuple(steps))


def _step_next_to(
    neighbor: Step[Any], params: StepParams, request: VerificationRequest, id_suffix: str = ""
) -> Step[Any]:
    """Return a step that is shown with the node of its neighbor."""
    wave = neighbor.id.partition("/")[0]  # an ID is `WAVE/NODE/ACTION`
    params = msgspec.structs.replace(params, plan=neighbor.params.plan)
    return Step(
        f"{wave}/{neighbor.node}/{params.ACTION}{id_suffix}", params.ACTION, neighbor.node, params, request.timeout_s
    )


def _single_step_wave(step: Step[Any]) -> Wave:
    return Wave((Lane(step.node, (step,)),))
