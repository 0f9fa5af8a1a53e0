"""Prepare `etcd defrag` and `etcd disarm`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable

from orchestrator import suggest
from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd import plan as planner
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError, Refused
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import NOSPACE
from orchestrator.maintenance.etcd.status import survey


def maintenance_order(etcd: Etcd) -> tuple[str, ...]:
    """Return the members' nodes, the leader's last. Refuse if a member does not respond, or its node is unknown."""
    order = []
    for member in etcd.facts.members:
        status, node = etcd.facts.answered.get(member.id), etcd.node_of(member)
        if not status or not node or not etcd.hosts[node].tools.get("etcdctl"):
            why = f"is on {node or 'an unknown node'}, which has no etcdctl" if status else "does not respond"
            raise Refused(f"etcd member {member.label} {why}", remedy=suggest.orchestrator("etcd status"))
        order.append((status.leader == status.id, node))
    if not order:
        raise Refused("no etcd member responds", remedy=suggest.orchestrator("etcd status"))
    return tuple(node for _, node in sorted(order))


def defragment(app: Connection, *, share: float, min_bytes: int) -> Plan:
    """Return the plan that defragments all members. Raises like `maintenance_order`."""
    return planner.defragment(maintenance_order(survey(app)), share=share, min_bytes=min_bytes)


def disarm(app: Connection, say: Callable[[str], None]) -> Plan:
    etcd = survey(app)
    others = [alarm for alarm in etcd.facts.alarms if not alarm.startswith(NOSPACE)]
    if others:
        # Source: etcd, `corrupt.go`: the alarm is for member 0 if no majority has the same data.
        no_majority = any(alarm.endswith(" 0") for alarm in others)
        replace = suggest.orchestrator("etcd replace-member NODE")
        if no_majority:
            raise Refused(
                f"etcd raised the alarm {', '.join(others)}: the members' data differs, and no majority agrees",
                remedy=f"restore a snapshot: {suggest.orchestrator('etcd restore last')}\n"
                f"or, if only one member is wrong, replace it: {replace}",
            )
        raise Refused(
            f"etcd raised the alarm {', '.join(others)}: that member's data differs from the others'",
            remedy=f"replace that member: {replace}",
        )
    if not etcd.facts.alarms:
        return Plan("disarm", "clear etcd's NOSPACE alarm", ())
    with contextlib.suppress(ApiError):  # if the API is down, no other run can make progress either
        app.check_not_locked()
    for alarm in etcd.facts.alarms:
        say(f"etcd raised the alarm {alarm}: it accepts only reads and deletes")
    revision = min(s.revision for s in etcd.facts.statuses)
    return planner.disarm(maintenance_order(etcd), revision=revision)
