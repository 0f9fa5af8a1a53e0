"""Check that etcd 3.6 would start with the same members as etcd 3.5 has now. Pure.

etcd stores its member list twice on every member. Up to 3.5 it uses the v2 store, which `etcdctl member list` shows.
3.6 uses the buckets `members` and `members_removed` of the v3 database, where old mistakes have gone unnoticed.

Source: etcd 3.5.21 and 3.6.5, `RaftCluster.Recover`; https://etcd.io/blog/2025/zombie_members_upgrade
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from orchestrator.commands.upgrade.facts import Membership, MembershipSurvey
from orchestrator.kube.versions import Version, parse
from orchestrator.maintenance.etcd.checks import ETCD_VERSION
from orchestrator.maintenance.etcd.members import REPAIRS_MEMBER_LIST_SINCE, EtcdFacts, Member
from orchestrator.maintenance.preflight import CLUSTER, Finding
from orchestrator.messages import suggest
from orchestrator.messages.text import names

#: Earlier versions of 3.5 never overwrite a member in the v3 copy, so a promoted learner remains a learner there.
#: Source: https://etcd.io/blog/2025/upgrade_from_3.5_to_3.6_issue
_OVERWRITES_MEMBERS = Version(3, 5, 20)


@dataclass(frozen=True, slots=True)
class RepairCommands:
    """The parts of the hints that depend on how etcd is installed."""

    etcdctl: str  # runs etcdctl against the cluster
    patch_upgrade: str  # how to upgrade etcd to a later patch release of 3.5


@dataclass(frozen=True, slots=True)
class _Difference:
    """One way in which the v3 copy differs from the member list in use."""

    text: str
    member_to_rewrite: Member | None = None  # None if `etcdctl member update` cannot remove the difference


def members_to_check(etcd: EtcdFacts) -> tuple[Member, ...]:
    """Return the members that may have a stale v3 copy. If there are any, this includes members that do not respond."""
    old_ids = _ids_older_than(etcd, REPAIRS_MEMBER_LIST_SINCE)  # from that version on, etcd repairs the copy itself
    if not old_ids:
        return ()
    with_database = (member for member in etcd.members if member.started)
    return tuple(member for member in with_database if member.id in old_ids or member.id not in etcd.status_by_id)


def findings(etcd: EtcdFacts, survey: MembershipSurvey, commands: RepairCommands) -> Iterator[Finding]:
    """Report members with a stale v3 copy, and members that could not be checked."""
    members = members_to_check(etcd)
    yield from _stale_findings(etcd, members, survey, commands)
    yield from _unchecked_findings(members, survey)


def _stale_findings(
    etcd: EtcdFacts, members: Sequence[Member], survey: MembershipSurvey, commands: RepairCommands
) -> Iterator[Finding]:
    member_ids = {member.id for member in members}
    all_differences: list[_Difference] = []
    details_by_host = {}
    for host, membership in survey.by_host.items():
        differences = list(_differences(membership))
        if differences and membership.member_id in member_ids:
            all_differences += differences
            details_by_host[host] = "\n".join(difference.text for difference in differences)
    text = "etcd's database has a stale member list. etcd 3.5 ignores it, but 3.6 would use it and may fail"
    remedy = _remedy(etcd, all_differences, commands)
    for host, details in details_by_host.items():
        yield ETCD_VERSION.finding(host, text, remedy, detail=details)


def _unchecked_findings(members: Sequence[Member], survey: MembershipSurvey) -> Iterator[Finding]:
    checked_ids = {membership.member_id for membership in survey.by_host.values()}
    if unchecked := [member.label for member in members if member.id not in checked_ids]:
        text = f"could not check {names(unchecked)} for a stale member list, which can break etcd 3.6"
        remedy = (
            "make sure that each member is running and its host is reachable:\n"
            f"{suggest.orchestrator('etcd status')}\n"
            "etcd 3.5.26 and later do not need this check"
        )
        reasons = [f"{host}: {reason}" for host, reason in survey.failures.items()]
        yield ETCD_VERSION.finding(CLUSTER, text, remedy, detail="\n".join(reasons))


def _ids_older_than(etcd: EtcdFacts, limit: Version) -> set[int]:
    return {status.id for status in etcd.statuses if (version := parse(status.version)) and version < limit}


def _differences(membership: Membership) -> Iterator[_Difference]:
    active = {member.id: member for member in membership.active}
    stored = {member.id: member for member in membership.stored}
    for member in membership.stored:
        if member.id not in active:
            yield _Difference(f"former member {member.id:x} would return: {', '.join(member.peer_urls)}")
    for member in membership.active:
        entry = stored.get(member.id)
        # `member update` would turn a learner into a voter, so it can only repair voters.
        # Source: https://github.com/etcd-io/etcd/issues/21694
        repairable = None if member.learner else member
        if member.id in membership.removed_ids:
            yield _Difference(f"{member.label} would be treated as removed")
        elif entry is None:
            yield _Difference(f"{member.label} would be missing", member_to_rewrite=repairable)
        elif entry.learner != member.learner:
            yield _Difference(
                f"{member.label} would become a {'learner' if entry.learner else 'voter'}", member_to_rewrite=repairable
            )
        elif set(entry.peer_urls) != set(member.peer_urls):
            yield _Difference(
                f"{member.label} would get its old peer URL: {', '.join(entry.peer_urls)}", member_to_rewrite=repairable
            )


def _remedy(etcd: EtcdFacts, differences: Sequence[_Difference], commands: RepairCommands) -> str:
    """Return the least disruptive fix that removes all differences."""
    if any(difference.member_to_rewrite is None for difference in differences):
        return _restore_hint()
    if _ids_older_than(etcd, _OVERWRITES_MEMBERS):
        return f"upgrade etcd to 3.5.20 or later, then check again:\n{commands.patch_upgrade}"
    # Source: etcd 3.5.21, `UpdateRaftAttributes`: every member writes the whole entry to its database.
    voters = dict.fromkeys(difference.member_to_rewrite for difference in differences if difference.member_to_rewrite)
    updates = [f"{commands.etcdctl} member update {m.id:x} --peer-urls={','.join(m.peer_urls)}" for m in voters]
    return "\n".join(["make etcd rewrite these entries (nothing restarts):", *updates])


def _restore_hint() -> str:
    # Source: etcd 3.5.21, `etcdutl/snapshot`: a restore empties both buckets. `member remove` does not help, because it
    # rejects a member that is not in the v2 store.
    return (
        "upgrade etcd to 3.5.26 or later first, or restore a fresh backup\n"
        "(brief API downtime; changes made after the backup are lost;\n"
        "if backups are encrypted, add -i KEY_FILE):\n"
        f"{suggest.orchestrator('etcd backup')} && {suggest.orchestrator('etcd restore last')}"
    )
