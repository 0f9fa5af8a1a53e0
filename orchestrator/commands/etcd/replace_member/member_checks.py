"""Check that the other etcd members can take a new one, and that the member to replace is not healthy."""

from __future__ import annotations

from collections.abc import Iterator

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.etcd.replace_member.hints import status_or_restore_hint
from orchestrator.commands.etcd.replace_member.state import ClusterState, target_status
from orchestrator.maintenance.etcd import checks as shared  # not by name: --accept would offer them
from orchestrator.maintenance.etcd import membership
from orchestrator.maintenance.etcd.members import NO_LEADER, NOSPACE, MemberStatus, keys_differ, serves_reads_despite
from orchestrator.maintenance.etcd.status import hashes
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

HEALTHY_MEMBER = Check("HealthyMember", Severity.ERROR, "the etcd member to replace shows no sign of damage")
NO_SPARE = Check("NoSpare", Severity.ERROR, "etcd would lose quorum if the new member failed")
DUPLICATE_MEMBER = Check(
    "DuplicateMember", Severity.FORBIDDEN, "the etcd member to replace has the name or address of another one"
)


def duplicate_identity_findings(state: ClusterState) -> Iterator[Finding]:
    """Check that no other host has the member to replace."""
    for name, host in state.other_member_hosts.items():
        for member in state.target_members:
            if member.name == host.member_name or set(member.peer_urls) & set(host.peer_urls):
                yield DUPLICATE_MEMBER.finding(
                    state.node,
                    f"member {member.id:x} has the same name or address as {name}",
                    f"compare --name and --initial-advertise-peer-urls in {host.config_source} on "
                    f"{state.node} and {name}",
                )


def other_member_findings(reader: ClusterReader, state: ClusterState) -> Iterator[Finding]:
    """Check that the other members can take a new one."""
    health_findings = [*_unhealthy_member_findings(state), *_unrelated_alarm_findings(state)]
    yield from health_findings
    yield from _spare_member_findings(state)
    if not health_findings:  # an unhealthy member may return no hash, and a corrupt one has a different hash
        yield from _key_findings(reader, state)


def _unhealthy_member_findings(state: ClusterState) -> Iterator[Finding]:
    """Check that etcd would not reject a new member because of the other members.

    Recent etcd versions tolerate a second lost member if the rest still form a quorum. That is not an obstacle, and
    only gets a warning. In every other case, etcd needs all other members.
    """
    unhealthy = membership.obstacles_to_new_member(state.facts, removed=state.target_ids)
    if unhealthy:
        text = f"the replacement needs all other members, but not all are healthy: {'; '.join(unhealthy)}"
        yield shared.ETCD_HEALTH.finding(CLUSTER, text, status_or_restore_hint(), severity=Severity.FORBIDDEN)


def _unrelated_alarm_findings(state: ClusterState) -> Iterator[Finding]:
    """Report the alarms that replacing this member cannot resolve."""
    for alarm in state.facts.alarms:
        # Source: etcd, `corrupt.go`: if no majority has equal hashes, the alarm is on member 0.
        member_id = alarm.rpartition(" ")[2]
        if alarm.startswith(NOSPACE):
            text = f"etcd has an active alarm: {alarm}"
            yield shared.ETCD_ALARM.finding(CLUSTER, text, suggest.orchestrator("etcd disarm"))
        elif member_id not in ("0", *state.target_ids):
            text = f"another member has an active alarm: {alarm}"
            yield shared.ETCD_ALARM.finding(CLUSTER, text, "replace that member first")


def _spare_member_findings(state: ClusterState) -> Iterator[Finding]:
    """Check that the others keep their quorum if the new member fails."""
    voters = len(state.other_members)
    if not membership.tolerates_new_member(voters):
        yield NO_SPARE.finding(
            CLUSTER,
            f"only {voters} other member is left: once the new one votes, the API goes down if either of them fails",
            f"take a backup, and add a third member soon: {suggest.orchestrator('etcd backup')}",
        )


def _key_findings(reader: ClusterReader, state: ClusterState) -> Iterator[Finding]:
    """Check that the others have the same keys: the new member copies them from one of the others."""
    revision = min((s.revision for s in state.other_statuses), default=0)
    hash_by_node = hashes(reader, state.responding_nodes, revision)
    answered = {name: each for name, each in hash_by_node.items() if each}
    if without_hash := [name for name in hash_by_node if name not in answered]:
        yield shared.DIFFERENT_KEYS.finding(
            CLUSTER,
            f"cannot compare the keys of the other members: no hash from {', '.join(without_hash)}",
            f"try again; if this persists, check the members: {suggest.orchestrator('etcd status')}",
        )
    if keys_differ(answered.values()):
        listed = ", ".join(f"{name} {each.hash:x}" for name, each in sorted(answered.items()))
        yield shared.DIFFERENT_KEYS.finding(
            CLUSTER,
            f"the other members do not have the same keys: {listed}",
            f"check the members: {suggest.orchestrator('etcd status')}\n"
            f"if no majority has the same keys: {suggest.orchestrator('etcd restore last')}",
        )


def healthy_member_findings(reader: ClusterReader, state: ClusterState) -> Iterator[Finding]:
    """Check that the member to replace shows a sign of damage."""
    status = target_status(state)
    if status is None or _shows_damage(state, status):
        return
    revision = min(s.revision for s in (*state.other_statuses, status))
    hash_by_node = hashes(reader, (state.node, *state.responding_nodes), revision)
    if keys_differ(filter(None, hash_by_node.values())):
        return
    keys = "has the same keys as the others" if all(hash_by_node.values()) else "its keys could not be compared"
    yield HEALTHY_MEMBER.finding(
        state.node,
        f"the member is healthy: it responds, votes, and {keys}",
        f"to find the broken member: {suggest.orchestrator('etcd status')}",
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
