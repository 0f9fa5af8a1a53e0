"""Plans that replace an etcd member, undo the replacement while that is possible, and delete the old data.

Journals store an undo as the kind `release`, and a cleanup as `confirm`.
"""

from __future__ import annotations

import msgspec

from orchestrator.cluster.facts.services import API_SERVER
from orchestrator.commands.etcd.replace_member import steps
from orchestrator.commands.etcd.restore.plan import (
    ANY_REVISION,
    FILE_S,
    GATE_S,
    QUORUM_S,
    STAGE_S,
    START_S,
    STOP_S,
    SWAP_S,
    gate,
    last_gates,
)
from orchestrator.commands.etcd.steps import DisarmAlarms
from orchestrator.engine.plan import History, Plan, PlanBuilder, Step, StepParams
from orchestrator.errors import Refused
from orchestrator.maintenance.backups.snapshot_steps import TakeSnapshot
from orchestrator.maintenance.backups.store.records import RecordedHost
from orchestrator.maintenance.etcd.member_changes import MemberParams
from orchestrator.maintenance.kubeadm.components.static_pod_steps import KUBE_COMPONENTS
from orchestrator.maintenance.run_steps import TidyHost
from orchestrator.messages import suggest

KIND = "replace-member"
#: Seconds. etcd changes its members only after the others have been connected for five seconds.
CHANGE_S = 120.0
#: Seconds for the leader to send all data to a new member: several GB, over a slow link.
SYNC_S = 3600.0
#: Seconds to take the snapshot, and to move or delete a data directory. A restore has the same limits.
_BACKUP_S = STAGE_S
_DATA_DIR_S = SWAP_S


def replace(  # noqa: PLR0913  keyword arguments with defaults
    node: str,
    member: MemberParams,
    snapshot_node: str,
    *,
    only_needs_promotion: bool = False,  # the node already has a running learner
    is_stray: bool = False,  # the node's etcd serves a different cluster
    has_alarms: bool = False,  # etcd has an alarm, so it rejects writes
    other_lost_ids: tuple[str, ...] = (),  # the hex IDs of other members that do not respond either
    components_to_stop: tuple[str, ...] = KUBE_COMPONENTS,
    separate_api_hosts: tuple[str, ...] | None = None,  # the API server hosts, if they differ from the etcd hosts
    recorded_hosts: tuple[RecordedHost, ...] = (),  # for the snapshot's record
) -> Plan:
    """Replace the member. Stop etcd before changing the member list, so old and new never share an address."""
    build = _MemberPlanBuilder(member)
    etcd_hosts = (*member.others, node)
    api_hosts = etcd_hosts if separate_api_hosts is None else separate_api_hosts
    # The backup step looks for keys under an API server's --etcd-prefix. Its own host may only run etcd.
    fallback_api_hosts = () if snapshot_node in api_hosts else api_hosts
    backup = TakeSnapshot.Params(
        file=f"{member.plan}-before.db",
        reason="pre-replace",
        hosts=recorded_hosts,
        control_planes=fallback_api_hosts,
    )
    disarm_on = snapshot_node if has_alarms else None
    if only_needs_promotion:
        build.add(snapshot_node, backup, _BACKUP_S)
    elif is_stray:  # it stops before the backup, because every write that it accepts is lost
        stop_step_id = _add_stop_steps(build, node, components_to_stop)
        build.add(snapshot_node, backup, _BACKUP_S)
        _add_member_swap(build, node, member, stop_step_id, disarm_on=disarm_on)
    else:
        build.add(snapshot_node, backup, _BACKUP_S)
        stop_step_id = _add_stop_steps(build, node, components_to_stop)
        _add_member_swap(build, node, member, stop_step_id, disarm_on=disarm_on)

    build.add(node, steps.PromoteLearner.Params(), SYNC_S)
    if steps.etcd_unit(member):
        build.add(node, steps.RemoveJoinFiles.Params(), FILE_S)
    all_respond = steps.WaitForMemberQuorum.Params(members=etcd_hosts, revision=ANY_REVISION, lost=other_lost_ids)
    build.add(member.others[0], all_respond, QUORUM_S)
    _add_restart_steps(build, node, components_to_stop, api_hosts)

    # etcd's health check cannot pass while another member is lost.
    final_checks = (gate(api_hosts, "api"),) if other_lost_ids else last_gates(api_hosts, etcd_hosts)
    for check in final_checks:
        build.add(node, check, GATE_S)
    build.add(snapshot_node, TidyHost.Params(), FILE_S)
    # `with_verification` adds a baseline before these steps, and a check of the cluster after them.
    return build.plan(KIND, f"replace the etcd member on {node}")


def _add_stop_steps(build: PlanBuilder, node: str, clients: tuple[str, ...]) -> str:
    """Stop etcd's clients on the node, then etcd. Return the ID of the step that stops etcd."""
    if clients:
        build.add(node, steps.StopComponents.Params(names=clients), STOP_S)
    return build.add(node, steps.StopComponents.Params(names=("etcd",)), STOP_S)


def _add_member_swap(
    build: PlanBuilder, node: str, member: MemberParams, stop_step_id: str, *, disarm_on: str | None
) -> None:
    """Remove the stopped member, and start a learner in its place. Clear alarms through the node `disarm_on`."""
    # Source: etcd's documentation, "Runtime reconfiguration": remove the old member first, then add the new one;
    # "Learner": a learner counts for no quorum until it is promoted.
    set_aside_step_id = build.add(node, steps.SetDataAside.Params(stop_step_id=stop_step_id), _DATA_DIR_S)
    remove_step_id = build.add(node, steps.RemoveMember.Params(stop_step_id=stop_step_id), CHANGE_S)
    if disarm_on:  # until the old member's alarm is cleared, the API server rejects writes
        build.add(disarm_on, DisarmAlarms.Params(members=member.others, after=remove_step_id), CHANGE_S)
    add_step_id = build.add(node, steps.AddLearner.Params(remove_step_id=remove_step_id), CHANGE_S)
    if steps.etcd_unit(member):
        build.add(node, steps.JoinByUnit.Params(add_step_id=add_step_id), FILE_S)
    else:
        build.add(node, steps.UpdateManifest.Params(stop_step_id=stop_step_id, add_step_id=add_step_id), FILE_S)
    build.add(node, steps.StartComponents.Params(names=("etcd",), set_aside_step_id=set_aside_step_id), START_S)


def _add_restart_steps(build: PlanBuilder, node: str, components: tuple[str, ...], api_hosts: tuple[str, ...]) -> None:
    """Start the API server, and its clients once it is healthy. None of them has data that was set aside."""
    if API_SERVER in components:
        build.add(node, steps.StartComponents.Params(names=(API_SERVER,), set_aside_step_id=""), START_S)
        build.add(node, gate(api_hosts, "api"), GATE_S)
    if api_clients := tuple(name for name in components if name != API_SERVER):
        build.add(node, steps.StartComponents.Params(names=api_clients, set_aside_step_id=""), START_S)


def undo(run: str, plan: Plan, history: History) -> Plan:
    """Start the old member again. Raise Refused if the journal shows that the list of members has changed.

    If the journal does not show it, the first step asks etcd.
    """
    names = _stopped_components(plan, history)
    if not names:
        return Plan("release", f"release {run}", waves=())
    node, member = _node_and_member(plan)
    if _has_changed_members(plan, history):
        raise Refused(
            f"the old data on {node} belongs to a member that was removed, so it cannot be used again",
            remedy=f"complete the run: {suggest.orchestrator('resume', run)}",
        )
    build = _MemberPlanBuilder(member, undone_run=run)
    build.add(node, steps.RequireListedMember.Params(), FILE_S)
    if any(step.id in history for step in plan.steps_of(steps.SetDataAside.Params)):
        build.add(node, steps.PutMemberDataBack.Params(), _DATA_DIR_S)
    build.add(node, steps.ReturnStaticPods.Params(names=names), START_S)
    build.add(next(plan.steps_of(TakeSnapshot.Params)).node, TidyHost.Params(), FILE_S)
    return build.plan("release", f"release {run}")


def restart_components(run: str, plan: Plan, history: History) -> Plan:
    """Clean up after a superseded replacement: start what it has stopped, unless it has set the member's data aside."""
    node, member = _node_and_member(plan)
    build = _MemberPlanBuilder(member, undone_run=run)
    names = _stopped_components(plan, history)
    if names and not any(step.id in history for step in plan.steps_of(steps.SetDataAside.Params)):
        build.add(node, steps.ReturnStaticPods.Params(names=names), START_S)
    return build.plan("release", f"release {run}")


def _stopped_components(plan: Plan, history: History) -> tuple[str, ...]:
    stopped = (step for step in plan.steps_of(steps.StopComponents.Params) if step.id in history)
    return tuple(dict.fromkeys(name for step in stopped for name in step.params.names))


def _has_changed_members(plan: Plan, history: History) -> bool:
    """Return whether the journal proves that a member was removed or added.

    `history` only shows that a step has started, so the proof that it has finished is the start of a later step.
    """
    add_steps = plan.steps_of(steps.AddLearner.Params)  # follows RemoveMember, which does nothing without `old_ids`
    start_steps = plan.steps_of(steps.StartComponents.Params)  # these follow AddLearner
    old_was_removed = any(step.params.old_ids and step.id in history for step in add_steps)
    new_was_added = any(step.id in history for step in start_steps)
    return old_was_removed or new_was_added


def cleanup(run: str, plan: Plan) -> Plan:
    """Delete the old data, once the operator is satisfied with the new member."""
    node, member = _node_and_member(plan)
    build = _MemberPlanBuilder(member)
    if any(plan.steps_of(steps.SetDataAside.Params)):
        build.add(node, steps.ForgetMemberData.Params(), _DATA_DIR_S)
    return build.plan("confirm", f"delete the old data of {run}")


def _node_and_member(plan: Plan) -> tuple[str, MemberParams]:
    step = next(plan.steps_of(steps.PromoteLearner.Params))
    return step.node, step.params


class _MemberPlanBuilder(PlanBuilder):
    """Fills in the parameters that describe the member."""

    _MEMBER_FIELDS = ("data_dir", "member", "peers", "others", "old_ids", "without_api", "units")

    def __init__(self, member: MemberParams, *, undone_run: str = "") -> None:
        super().__init__(plan=member.plan, undone_run=undone_run)
        self._member = member

    def step[P: StepParams](self, node: str, params: P, timeout_s: float | None, id_suffix: str = "") -> Step[P]:
        if isinstance(params, MemberParams):
            member_values = {name: getattr(self._member, name) for name in self._MEMBER_FIELDS}
            params = msgspec.structs.replace(params, **member_values)
        return super().step(node, params, timeout_s, id_suffix)
