"""The impact of stopping a k3s or RKE2 server. Node roles show which servers run etcd or an API server."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from orchestrator.kube import rancher
from orchestrator.kube.model import Node
from orchestrator.maintenance.etcd import checks as etcd_checks
from orchestrator.maintenance.etcd.checks import TWO_ETCD_MEMBERS
from orchestrator.maintenance.etcd.embedded import why_embedded_must_not_stop
from orchestrator.maintenance.etcd.members import EtcdFacts
from orchestrator.maintenance.preflight import Finding, Severity
from orchestrator.messages import suggest


def quorum_findings(stopping: Iterable[Node], etcd: EtcdFacts) -> Iterator[Finding]:
    """Find servers whose restart would cost the embedded etcd its quorum.

    An etcd with one member has no finding: `indispensable_servers` reports its reboot as API downtime.
    """
    voters = sum(not member.learner for member in etcd.members)
    for node in stopping:
        distribution = rancher.distribution([node])
        runs_etcd = rancher.ETCD_ROLE in node.roles or any(member.name == node.name for member in etcd.members)
        if not distribution or not runs_etcd:
            continue
        if why := why_embedded_must_not_stop(etcd, node.name):
            text = f"cannot stop its etcd member: {why}"
            remedy = (
                f"on that member's server: systemctl status {distribution.server_unit}\n"
                f"if that server is permanently gone: {suggest.kubectl('delete node NAME')}"
            )
            yield etcd_checks.ETCD_QUORUM.finding(node.name, text, remedy, severity=Severity.FORBIDDEN)
        elif voters == 2:
            text = "etcd has only two members, so stopping this one loses quorum and causes API downtime"
            yield TWO_ETCD_MEMBERS.finding(node.name, text, "add a third server")


def indispensable_servers(nodes: Collection[Node], etcd: EtcdFacts) -> tuple[str, ...]:
    """Return the servers whose reboot causes API downtime even if all others are running."""
    members = [member.name for member in etcd.members if not member.learner]
    api_servers = [node.name for node in nodes if node.control_plane]
    servers = []
    if len(members) < 3:  # etcd needs all of them for a quorum
        servers += members
    if len(api_servers) == 1:
        servers += api_servers
    return tuple(servers)
