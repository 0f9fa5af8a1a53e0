"""The warnings that the operator sees before confirming the replacement of an etcd member."""

from __future__ import annotations

from orchestrator.commands.etcd.replace_member.state import ClusterState, is_started_learner
from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd.members import quorum


def replacement_warnings(state: ClusterState) -> tuple[str, ...]:
    node = state.node
    if is_started_learner(state):
        return (f"the member on {node} is a learner that only needs promoting",)
    warnings = []
    voters = [member.name for member in state.other_members]
    quorum_needs_all_voters = quorum(len(voters)) == len(voters)
    if state.other_lost_ids:
        gone = ", ".join(m.name or m.hex_id for m in state.other_members if m.hex_id in state.other_lost_ids)
        warnings.append(f"{gone} does not respond either: until both are replaced, no other member may fail")
    elif not membership.tolerates_new_member(len(voters)):
        warnings.append(f"from now on, etcd needs both members: {voters[0]} and {node}")
    elif quorum_needs_all_voters:
        warnings.append(f"until the new member votes, none of {', '.join(voters)} may fail")
    if state.host.is_stray:
        warnings.append(f"{node} serves a different etcd cluster: what was written there stays only in its old data")
    if not state.target_members:
        warnings.append(f"{node} is not in the member list: a new member is added")
    warnings += [f"an alarm is cleared once the old member is removed: {alarm}" for alarm in state.facts.alarms]
    return tuple(warnings)
