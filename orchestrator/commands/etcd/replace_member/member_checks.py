"""Refuse to replace an etcd member if the other members cannot take a new one, or if it is healthy."""

from __future__ import annotations

from collections.abc import Sequence

from orchestrator.accepting import accept_flag
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.replace_member.hints import status_or_restore_hint
from orchestrator.commands.etcd.replace_member.state import ClusterState, target_status
from orchestrator.errors import Refused
from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd.members import NO_LEADER, NOSPACE, MemberStatus, keys_differ, serves_reads_despite
from orchestrator.maintenance.etcd.status import hashes
from orchestrator.messages import suggest

#: Values of --accept.
ACCEPT_HEALTHY_MEMBER = "healthy-member"
ACCEPT_NO_SPARE = "no-spare"


def check_other_members(reader: ClusterReader, state: ClusterState, accept: Sequence[str]) -> None:
    _refuse_duplicate_identity(state)
    _refuse_unhealthy_others(state)
    _refuse_unrelated_alarms(state)
    if ACCEPT_NO_SPARE not in accept:
        _require_spare_member(state)
    _refuse_different_keys(reader, state)


def _refuse_duplicate_identity(state: ClusterState) -> None:
    for name, host in state.other_member_hosts.items():
        for member in state.target_members:
            if member.name == host.member_name or set(member.peer_urls) & set(host.peer_urls):
                raise Refused(
                    f"member {member.id:x} has the same name or address as {name}",
                    remedy=f"compare --name and --initial-advertise-peer-urls in {host.config_source} on "
                    f"{state.node} and {name}",
                )


def _refuse_unhealthy_others(state: ClusterState) -> None:
    """Refuse if etcd would reject a new member because of the other members.

    Recent etcd versions tolerate a second lost member if the rest still form a quorum. That is not an obstacle, and
    only gets a warning. In every other case, etcd needs all other members.
    """
    unhealthy = membership.obstacles_to_new_member(state.facts, removed=state.target_ids)
    if unhealthy:
        raise Refused(
            f"the replacement needs all other members, but not all are healthy: {'; '.join(unhealthy)}",
            remedy=status_or_restore_hint(),
        )


def _refuse_unrelated_alarms(state: ClusterState) -> None:
    """Refuse the alarms that replacing this member cannot resolve."""
    for alarm in state.facts.alarms:
        if alarm.startswith(NOSPACE):
            raise Refused(f"etcd has an active alarm: {alarm}", remedy=suggest.orchestrator("etcd disarm"))
        # Source: etcd, `corrupt.go`: if no majority has equal hashes, the alarm is on member 0.
        member_id = alarm.rpartition(" ")[2]
        if member_id not in ("0", *state.target_ids):
            raise Refused(f"another member has an active alarm: {alarm}", remedy="replace that member first")


def _require_spare_member(state: ClusterState) -> None:
    """Refuse unless the others keep their quorum if the new member fails."""
    voters = len(state.other_members)
    if not membership.tolerates_new_member(voters):
        raise Refused(
            f"only {voters} other member is left: once the new one votes, the API goes down if either of them fails",
            remedy=f"take a backup, and add a third member soon: {suggest.orchestrator('etcd backup')}\nthen run:",
            with_flags=[accept_flag(ACCEPT_NO_SPARE)],
        )


def _refuse_different_keys(reader: ClusterReader, state: ClusterState) -> None:
    """Refuse unless the others have the same keys: the new member copies them from one of the others."""
    hash_by_node = hashes(reader, state.responding_nodes, min(s.revision for s in state.other_statuses))
    answered = {name: each for name, each in hash_by_node.items() if each}
    if without_hash := [name for name in hash_by_node if name not in answered]:
        raise Refused(
            f"cannot compare the keys of the other members: no hash from {', '.join(without_hash)}",
            remedy=f"try again; if this persists, check the members: {suggest.orchestrator('etcd status')}",
        )
    if keys_differ(answered.values()):
        listed = ", ".join(f"{name} {each.hash:x}" for name, each in sorted(answered.items()))
        raise Refused(
            f"the other members do not have the same keys: {listed}",
            remedy=f"check the members: {suggest.orchestrator('etcd status')}\n"
            f"if no majority has the same keys: {suggest.orchestrator('etcd restore last')}",
        )


def refuse_healthy_member(reader: ClusterReader, state: ClusterState, accept: Sequence[str]) -> None:
    """Refuse to replace a member that shows no sign of damage."""
    status = target_status(state)
    if ACCEPT_HEALTHY_MEMBER in accept or status is None or _shows_damage(state, status):
        return
    revision = min(s.revision for s in (*state.other_statuses, status))
    hash_by_node = hashes(reader, (state.node, *state.responding_nodes), revision)
    if keys_differ(filter(None, hash_by_node.values())):
        return
    keys = "has the same keys as the others" if all(hash_by_node.values()) else "its keys could not be compared"
    raise Refused(
        f"the member on {state.node} is healthy: it responds, votes, and {keys}",
        remedy=f"to find the broken member: {suggest.orchestrator('etcd status')}\nto replace this one anyway, run:",
        with_flags=[accept_flag(ACCEPT_HEALTHY_MEMBER)],
    )


def _shows_damage(state: ClusterState, status: MemberStatus) -> bool:
    """Return whether etcd itself reports a problem, although the node's member responds."""
    serves_reads = serves_reads_despite(state.host.problem)
    if state.facts.alarms or not serves_reads:
        return True
    counts_toward_quorum = not membership.quorum_problems(state.target_members, state.facts)
    # Prefer the status that was read together with those of the other members.
    leader = state.facts.status_by_id.get(status.id, status).leader
    return not counts_toward_quorum or leader == NO_LEADER
