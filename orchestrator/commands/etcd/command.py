"""Prepare `etcd defrag` and `etcd disarm`."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from orchestrator.cluster.connection import Connection
from orchestrator.commands.etcd import plan as planner
from orchestrator.commands.etcd.checks import UNKNOWN_HOST
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiError
from orchestrator.maintenance.etcd.checks import ETCD_ALARM, ETCD_HEALTH
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import NOSPACE
from orchestrator.maintenance.etcd.status import survey
from orchestrator.maintenance.kubeadm.shared_checks import MISSING_BINARY
from orchestrator.maintenance.preflight import CLUSTER, Finding, Severity, refuse_unaccepted
from orchestrator.messages import suggest


def member_findings(etcd: Etcd) -> Iterator[Finding]:
    """Check that each member responds, and is on a known node that has etcdctl."""
    remedy = suggest.orchestrator("etcd status")
    if not etcd.facts.members:
        yield ETCD_HEALTH.finding(CLUSTER, "no etcd member responds", remedy, severity=Severity.FORBIDDEN)
    for member in etcd.facts.members:
        node = etcd.node_of(member)
        if member.id not in etcd.facts.status_by_id:
            text = f"etcd member {member.label} does not respond"
            yield ETCD_HEALTH.finding(node or CLUSTER, text, remedy, severity=Severity.FORBIDDEN)
        elif not node:
            text = f"etcd member {member.label} is on an unknown node, which has no etcdctl"
            yield UNKNOWN_HOST.finding(CLUSTER, text, remedy)
        elif not etcd.hosts[node].tools.get("etcdctl"):
            yield MISSING_BINARY.finding(node, f"the host of etcd member {member.label} has no etcdctl", remedy)


def maintenance_order(etcd: Etcd) -> tuple[str, ...]:
    """Return the members' nodes, the leader's last. There must be no `member_findings`."""
    leaders = []
    followers = []
    for member in etcd.facts.members:
        if etcd.facts.status_by_id[member.id].is_leader:
            leaders.append(etcd.node_of(member))
        else:
            followers.append(etcd.node_of(member))
    return (*sorted(followers), *sorted(leaders))


def defragment(app: Connection, *, min_unused_fraction: float, min_bytes: int) -> Plan:
    """Check the members, and return the plan that defragments them."""
    etcd = survey(app)
    refuse_unaccepted(member_findings(etcd), (), "the defragmentation")
    return planner.defragment(maintenance_order(etcd), share=min_unused_fraction, min_bytes=min_bytes)


def disarm(app: Connection, say: Callable[[str], None]) -> Plan:
    """Return the plan that clears a NOSPACE alarm. Refuse other alarms, which mean that data is corrupt."""
    etcd = survey(app)
    if not etcd.facts.alarms:
        return Plan("disarm", "clear etcd's NOSPACE alarm", waves=())
    refuse_unaccepted(_disarm_findings(app, etcd), (), "clearing the alarm")
    for alarm in etcd.facts.alarms:
        say(f"etcd raised the alarm {alarm}: it accepts only reads and deletes")
    reached_by_all_members = min(status.revision for status in etcd.facts.statuses)
    return planner.disarm(maintenance_order(etcd), revision=reached_by_all_members)


def _disarm_findings(app: Connection, etcd: Etcd) -> Iterator[Finding]:
    if other_alarms := [alarm for alarm in etcd.facts.alarms if not alarm.startswith(NOSPACE)]:
        yield _corruption_finding(other_alarms)
    else:
        # The alarm keeps this run from writing the usual Lease, so check here that no other run holds it.
        with contextlib.suppress(ApiError):  # if the API is down, no other run can make progress either
            app.check_not_locked()
    yield from member_findings(etcd)


def _corruption_finding(alarms: list[str]) -> Finding:
    raised = f"etcd raised the alarm {', '.join(alarms)}"
    replace_member = suggest.orchestrator("etcd replace-member NODE")
    # Source: etcd, `corrupt.go`: the alarm is for member 0 if no majority has the same data.
    if any(alarm.endswith(" 0") for alarm in alarms):
        return ETCD_ALARM.finding(
            CLUSTER,
            f"{raised}: the members' data differs, and no majority agrees",
            f"restore a snapshot: {suggest.orchestrator('etcd restore last')}\n"
            f"or, if only one member is wrong, replace it: {replace_member}",
        )
    text = f"{raised}: that member's data differs from the others'"
    return ETCD_ALARM.finding(CLUSTER, text, f"replace that member: {replace_member}")
