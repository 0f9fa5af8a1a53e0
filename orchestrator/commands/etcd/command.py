"""Prepare `etcd defrag` and `etcd disarm`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd import plan as planner
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, Refused
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import NOSPACE
from orchestrator.maintenance.etcd.status import survey
from orchestrator.messages import suggest


def maintenance_order(etcd: Etcd) -> tuple[str, ...]:
    """Return the members' nodes, the leader's last. Refuse if a member does not respond, or its node is unknown."""
    remedy = suggest.orchestrator("etcd status")
    if not etcd.facts.members:
        raise Refused("no etcd member responds", remedy=remedy)
    leaders = []
    followers = []
    for member in etcd.facts.members:
        status = etcd.facts.status_by_id.get(member.id)
        if not status:
            raise Refused(f"etcd member {member.label} does not respond", remedy=remedy)
        node = etcd.node_of(member)
        if not node:
            raise Refused(f"etcd member {member.label} is on an unknown node, which has no etcdctl", remedy=remedy)
        if not etcd.hosts[node].tools.get("etcdctl"):
            raise Refused(f"etcd member {member.label} is on {node}, which has no etcdctl", remedy=remedy)
        if status.is_leader:
            leaders.append(node)
        else:
            followers.append(node)
    return (*sorted(followers), *sorted(leaders))


def defragment(app: Connection, *, min_unused_fraction: float, min_bytes: int) -> Plan:
    """Return the plan that defragments all members. Raises like `maintenance_order`."""
    return planner.defragment(maintenance_order(survey(app)), share=min_unused_fraction, min_bytes=min_bytes)


def disarm(app: Connection, say: Callable[[str], None]) -> Plan:
    """Return the plan that clears a NOSPACE alarm. Refuse other alarms, which mean that data is corrupt."""
    etcd = survey(app)
    other_alarms = [alarm for alarm in etcd.facts.alarms if not alarm.startswith(NOSPACE)]
    if other_alarms:
        # Source: etcd, `corrupt.go`: the alarm is for member 0 if no majority has the same data.
        no_majority = any(alarm.endswith(" 0") for alarm in other_alarms)
        replace_member = suggest.orchestrator("etcd replace-member NODE")
        if no_majority:
            raise Refused(
                f"etcd raised the alarm {', '.join(other_alarms)}: the members' data differs, and no majority agrees",
                remedy=f"restore a snapshot: {suggest.orchestrator('etcd restore last')}\n"
                f"or, if only one member is wrong, replace it: {replace_member}",
            )
        raise Refused(
            f"etcd raised the alarm {', '.join(other_alarms)}: that member's data differs from the others'",
            remedy=f"replace that member: {replace_member}",
        )
    if not etcd.facts.alarms:
        return Plan("disarm", "clear etcd's NOSPACE alarm", waves=())
    # The alarm keeps this run from writing the usual Lease, so check here that no other run holds it.
    with contextlib.suppress(ApiError):  # if the API is down, no other run can make progress either
        app.check_not_locked()
    for alarm in etcd.facts.alarms:
        say(f"etcd raised the alarm {alarm}: it accepts only reads and deletes")
    reached_by_all_members = min(status.revision for status in etcd.facts.statuses)
    return planner.disarm(maintenance_order(etcd), revision=reached_by_all_members)
