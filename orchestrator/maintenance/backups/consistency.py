"""Detect etcd members whose data may not be the cluster's, so that no snapshot is taken from them."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.maintenance.etcd import status as etcd_status
from orchestrator.maintenance.etcd.checks import DIFFERENT_KEYS
from orchestrator.maintenance.etcd.hosts import Etcd
from orchestrator.maintenance.etcd.members import CORRUPT, keys_differ
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

LONE_MEMBER = Check(
    "LoneMember",
    Severity.FORBIDDEN,
    "the only etcd member that responds may have lost its data; `--via` overrides this",
)


def lone_member_findings(etcd: Etcd) -> Iterator[Finding]:
    """Report a member that lists only itself, while other members exist that cannot be asked.

    It may have lost its data, and started a new etcd cluster.
    """
    if len(etcd.facts.members) != 1:
        return
    node = etcd.node_of(etcd.facts.members[0])
    unresponsive = [name for name, host in etcd.hosts.items() if host.stacked and not host.status]
    others = [*unresponsive, *etcd.unreached]
    is_stacked_member = bool(node) and etcd.hosts[node].stacked
    if is_stacked_member and others:
        yield LONE_MEMBER.finding(
            node,
            f"etcd does not list {', '.join(others)} as members: it may have lost its data, and started a new cluster",
            f"check the members: {suggest.orchestrator('etcd status')}\n"
            f"if {node} has the cluster's data, add --via {node}",
            override_flags=(f"--via {node}",),
        )


def hash_findings(reader: ClusterReader, etcd: Etcd, corrupt: Sequence[str]) -> Iterator[Finding]:
    """Check that the members have the same keys at one revision. Otherwise no snapshot would represent the cluster."""
    # A corrupt member may be stuck at a revision that the others have compacted, and can no longer hash.
    corrupt_ids = {member.id for member in etcd.facts.members if etcd.node_of(member) in corrupt}
    revisions = [s.revision for s in etcd.facts.statuses if not s.learner and s.id not in corrupt_ids]
    in_other_cluster = {name for name, host in etcd.hosts.items() if host.is_stray}
    known_to_differ = {*in_other_cluster, *corrupt}
    comparable_nodes = [name for name, host in etcd.hosts.items() if host.is_running and name not in known_to_differ]
    if len(comparable_nodes) < 2 or not revisions:
        return
    revision = min(revisions)
    responses = etcd_status.hashes(reader, comparable_nodes, revision)
    hashes = {name: response for name, response in responses.items() if response}
    if keys_differ(hashes.values()):
        listed = ", ".join(f"{name} {response.hash:x}" for name, response in sorted(hashes.items()))
        yield DIFFERENT_KEYS.finding(
            CLUSTER,
            f"the etcd members have different data at revision {revision}: {listed}",
            remedy="one of them is corrupt: compare them with `etcdctl endpoint hashkv --cluster`, "
            "then choose a good one with --via HOST",
        )


def corrupt_nodes(etcd: Etcd) -> tuple[str, ...]:
    """Return the nodes of members with a CORRUPT alarm; "" for a member on an unknown node."""
    ids = {alarm_member_id(alarm) for alarm in etcd.facts.alarms if alarm.startswith(CORRUPT)}
    return tuple(etcd.node_of(member) for member in etcd.facts.members if f"{member.id:x}" in ids)


def alarm_member_id(alarm: str) -> str:
    """Return the hex ID at the end of an alarm such as `CORRUPT on member 8e9e05c52164694d`."""
    return alarm.rpartition(" ")[2]
