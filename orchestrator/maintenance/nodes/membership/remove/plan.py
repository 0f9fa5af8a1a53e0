"""Plans that permanently remove nodes, and undo what can still be undone.

Journals call an undo `release`.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, replace
from typing import Any

from orchestrator.engine.plan import History, Plan, PlanBuilder, Step
from orchestrator.maintenance.drain.cordon_steps import PATCH_TIMEOUT_S, Cordon, was_unschedulable
from orchestrator.maintenance.drain.plan import end_drains, wait_for_interrupted_pods
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.hook_steps import NO_HOOKS, NodeHooks
from orchestrator.maintenance.kubeadm.api_address import plan as handover
from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.maintenance.kubeadm.api_address.steps import DisableKeepalived
from orchestrator.maintenance.nodes.membership.remove.steps import (
    DeleteNode,
    DeleteSiteFiles,
    LeaveEtcd,
    ResetHost,
    ReturnNode,
    WaitForVolumes,
)
from orchestrator.maintenance.rolling.plan import MaintenanceOptions, MaintenanceSteps
from orchestrator.maintenance.rolling.safeguards import NO_SAFEGUARDS, Safeguards
from orchestrator.maintenance.rolling.volume_steps import GRACE_S
from orchestrator.maintenance.run_steps import TidyHost

KIND = "node-remove"
_REASON = "node remove"
#: Seconds. etcd changes its members only after the others have been connected for five seconds.
MEMBER_S = 120.0
#: Seconds for `kubeadm reset`, which stops the containers one at a time.
RESET_S = 900.0
#: Seconds for the short steps on a host, such as deleting files.
FILE_S = 120.0


@dataclass(frozen=True, slots=True)
class RemoveTarget:
    """A node to remove."""

    name: str
    member: str = ""  # the name of its etcd member; "" without one
    peers: tuple[str, ...] = ()  # the member's peer URLs
    member_ids: tuple[str, ...] = ()  # the hex IDs of all members with its name or address; normally one
    reachable: bool = True  # its host is reachable; otherwise only the member and the Node object are removed
    files: tuple[str, ...] = ()  # files of administrators, such as encryption keys, that are deleted from the host
    failing_checks: tuple[str, ...] = ()  # the health checks that cannot pass once it is gone


@dataclass(frozen=True, slots=True)
class RemoveRequest:
    """How nodes are removed."""

    owner: str  # the owner of the cordons
    flags: DrainParams  # the parameters of drains
    drain_timeout_s: float | None
    hooks: NodeHooks = NO_HOOKS
    safeguards: Safeguards = NO_SAFEGUARDS
    cordon_first: bool = True  # cordon all nodes at the start, so that no pod moves to a node that is removed next
    api_address: ApiAddress | None = None  # None unless control plane nodes hold the API's address


def remove_steps(
    build: PlanBuilder,
    target: RemoveTarget,
    request: RemoveRequest,
    *,
    already_cordoned: bool = False,
    leaving: Sequence[str] = (),
) -> Iterator[Step[Any]]:
    """Return the steps that take a node out of the cluster. Create `build` with `PlanBuilder(plan=NAME)`.

    `leaving` are all the nodes that the plan removes; by default, only this one.
    """
    # Source: kubeadm's documentation, "Remove the node": drain, reset, delete the node. `kubeadm reset` also removes
    # the etcd member, but continues if that fails, and does not check the quorum. So the member is removed first.
    name = target.name
    steps = _maintenance_steps(build, request, request.safeguards)
    yield from steps.begin_node(name)
    drain_id = ""
    if target.reachable:
        if not already_cordoned:
            yield _cordon(build, name, request)
        yield from steps.drain_steps(name)
        drain_id = build.latest(name, DrainParams)
        yield build.step(name, WaitForVolumes.Params(), GRACE_S + PATCH_TIMEOUT_S)
        yield from wait_for_interrupted_pods(build, name, request.flags, cordoned=True)
        yield from handover.hand_over(build, name, request.api_address, leaving=leaving or (name,))
    yield from _leave_etcd_and_reset(build, target, request, drain_id)
    yield from _delete_node_with_hook(build, name, request.hooks)
    yield from _checks_after_removal(build, target, request)


def _checks_after_removal(build: PlanBuilder, target: RemoveTarget, request: RemoveRequest) -> Iterator[Step[Any]]:
    """Wait for the custom checks, except those that cannot pass without the node."""
    checks = tuple(check for check in request.safeguards.checks if check.name not in target.failing_checks)
    steps = _maintenance_steps(build, request, replace(request.safeguards, checks=checks))
    yield from steps.custom_checks(target.name, "checks-after", disrupted=True)


def _maintenance_steps(build: PlanBuilder, request: RemoveRequest, safeguards: Safeguards) -> MaintenanceSteps:
    """Return a builder for the steps that all node maintenance shares: hooks, the drain and health checks."""
    options = MaintenanceOptions(
        name="",  # `build` already has the plan's name
        owner=request.owner,
        drain_params=request.flags,
        drain_timeout_s=request.drain_timeout_s,
        hooks=request.hooks,
        safeguards=safeguards,
    )
    return MaintenanceSteps(build, control_planes=(), options=options, reason=_REASON)


def _leave_etcd_and_reset(
    build: PlanBuilder, target: RemoveTarget, request: RemoveRequest, drain_id: str
) -> Iterator[Step[Any]]:
    name = target.name
    has_etcd_member = bool(target.member_ids)
    # An undo needs keepalived, so disable it only after the first irreversible step: leaving etcd, or else the reset.
    has_keepalived = request.api_address is not None and name in request.api_address.configured_nodes
    if has_etcd_member:
        leave = LeaveEtcd.Params(
            member=target.member,
            peers=target.peers,
            old_ids=target.member_ids,
            unreachable=not target.reachable,
            drain_step_id=drain_id,
            takes_node_out_of_service=True,
        )
        yield build.step(name, leave, MEMBER_S)
        if has_keepalived:
            yield build.step(name, DisableKeepalived.Params(), FILE_S)
    if target.reachable:
        yield build.step(name, ResetHost.Params(drain_step_id=drain_id, takes_node_out_of_service=True), RESET_S)
        if has_keepalived and not has_etcd_member:
            yield build.step(name, DisableKeepalived.Params(), FILE_S)
        if target.files:
            yield build.step(name, DeleteSiteFiles.Params(files=target.files), FILE_S)
        yield build.step(name, TidyHost.Params(), FILE_S)


def _delete_node_with_hook(build: PlanBuilder, name: str, hooks: NodeHooks) -> Iterator[Step[Any]]:
    # The host's address is in the Node object, so a hook on the node cannot come after its deletion.
    after = hooks.after_steps(build, name)
    delete = build.step(name, DeleteNode.Params(), PATCH_TIMEOUT_S)
    if hooks.after and hooks.after.on_node:
        yield from after
        yield delete
    else:
        yield delete
        yield from after


def remove(name: str, targets: Sequence[RemoveTarget], request: RemoveRequest) -> Plan:
    """Remove nodes one at a time."""
    build = PlanBuilder(plan=name)
    reachable = [target.name for target in targets if target.reachable]
    if request.cordon_first and reachable:
        build.wave(*([_cordon(build, node, request)] for node in reachable))
    names = [target.name for target in targets]
    for target in targets:
        build.wave(remove_steps(build, target, request, already_cordoned=request.cordon_first, leaving=names))
    # `with_verification` adds a baseline before these steps, and a check of the cluster after each wave of nodes.
    return build.plan(KIND, f"remove {names[0]}" if len(names) == 1 else f"remove {len(names)} nodes")


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Uncordon the nodes that `run` cordoned, except those whose removal has started."""
    plan_name = next((step.params.plan for step in plan.steps_of(DeleteNode.Params)), "")
    build = PlanBuilder(undone_run=run, plan=plan_name)
    end_drains(build, plan, history)
    etcd_removals = {step.node: step.params for step in plan.steps_of(LeaveEtcd.Params) if step.id in history}
    reset_step_ids = {step.node: step.id for step in plan.steps_of(ResetHost.Params) if step.id in history}
    cordoned_before_run = {
        step.node: was_unschedulable(history, step.id) for step in plan.steps_of(Cordon.Params) if step.id in history
    }
    started = {step.node for step in plan.steps() if step.id in history}
    lanes = []
    for node in plan.nodes():
        if node not in started:
            continue
        etcd_removal = etcd_removals.get(node)
        params = ReturnNode.Params(
            found_unschedulable=cordoned_before_run.get(node, False),
            member_ids=etcd_removal.old_ids if etcd_removal else (),
            reset_step_id=reset_step_ids.get(node, ""),
            # Before a reachable node leaves etcd, its kubelet is stopped.
            may_have_stopped_kubelet=etcd_removal is not None and not etcd_removal.unreachable,
            may_have_stopped_keepalived=node in handover.paused_nodes(plan, history),
        )
        lanes.append([build.step(node, params, PATCH_TIMEOUT_S)])
    if lanes:
        build.wave(*lanes)
    return build.plan("release", f"release {run}")


def _cordon(build: PlanBuilder, node: str, request: RemoveRequest) -> Step[Cordon.Params]:
    return build.step(node, Cordon.Params(owner=request.owner, reason=_REASON), PATCH_TIMEOUT_S)
