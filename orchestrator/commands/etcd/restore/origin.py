"""Check that a snapshot belongs to this cluster, and to its current CA.

A snapshot's record is the .json file next to it, which describes its cluster.
"""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Iterator, Mapping

from orchestrator.maintenance.backups.format.contents import config_map
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity
from orchestrator.messages import suggest

OTHER_CLUSTER = Check(
    "OtherCluster", Severity.ERROR, "the snapshot or a host belongs to a different cluster, or has a different CA"
)
#: Source: kubeadm's `cluster-info`; `cluster_authentication_trust_controller.go` adds CAs and removes none.
#: Kubelets start the snapshot's pods before the controller manager updates `kube-root-ca.crt`, and client-go reads that
#: CA only once. Seen with kube-proxy 1.33.4.
_OLD_CA_CONSEQUENCES = (
    "the restored cluster would publish the old CA. Pods such as kube-proxy could lose API access, nodes could not "
    "join, extension API servers would trust that CA again, and tokens in Secrets may be invalid"
)


def origin_findings(
    hosts: Mapping[str, EtcdHost], verified: VerifiedSnapshot, skipped_nodes: Collection[str]
) -> Iterator[Finding]:
    """Check the snapshot's members and its record for signs of another cluster or another CA."""
    yield from _ca_findings(hosts, verified)
    yield from _member_findings(hosts, verified.snapshot, skipped_nodes)


def _ca_findings(hosts: Mapping[str, EtcdHost], verified: VerifiedSnapshot) -> Iterator[Finding]:
    record = verified.record
    for name, host in hosts.items():
        if record and host.ca_sha256 and record.ca_sha256 and host.ca_sha256 != record.ca_sha256:
            both_cas = f"its CA is {record.ca_sha256[:16]}…, but the host's CA is {host.ca_sha256[:16]}…"
            if _shares_an_address(verified.snapshot, hosts):
                yield _replaced_ca(name, both_cas)
            else:
                yield _foreign_snapshot(name, both_cas)


def _member_findings(
    hosts: Mapping[str, EtcdHost], snapshot: Snapshot, skipped_nodes: Collection[str]
) -> Iterator[Finding]:
    # Control plane nodes may have been replaced since the snapshot: one common name or peer URL is enough.
    # etcd's cluster ID does not help, because each restore creates a new one.
    etcd_hosts = [host for host in hosts.values() if host.has_etcd]
    names = {host.member_name for host in etcd_hosts} | set(skipped_nodes)
    shares_a_name = any(member.name in names for member in snapshot.members)
    if snapshot.members and not shares_a_name and not _shares_an_address(snapshot, hosts):
        theirs = ", ".join(f"{m.name or m.id} ({', '.join(m.peer_urls)})" for m in snapshot.members)
        ours = ", ".join(f"{host.member_name} ({', '.join(host.peer_urls)})" for host in etcd_hosts)
        yield _foreign_snapshot(CLUSTER, f"its members: {theirs}\nthis cluster: {ours}")


def _foreign_snapshot(where: str, detail: str) -> Finding:
    remedy = f"to see the cluster of each snapshot: {suggest.orchestrator('etcd list')}"
    return OTHER_CLUSTER.finding(where, "the snapshot belongs to a different cluster", remedy, detail=detail)


def _replaced_ca(node: str, detail: str) -> Finding:
    text = (
        "the snapshot is from before a CA replacement, or from another cluster at the same addresses: "
        f"{_OLD_CA_CONSEQUENCES}"
    )
    remedy = (
        f"use a snapshot from after the replacement: {suggest.orchestrator('etcd list')}\n"
        f"or restore it anyway, and then run `{suggest.orchestrator('certificates replace-ca')}`"
    )
    return OTHER_CLUSTER.finding(node, text, remedy, detail=detail)


def _shares_an_address(snapshot: Snapshot, hosts: Mapping[str, EtcdHost]) -> bool:
    urls = {url for host in hosts.values() for url in host.peer_urls}
    return any(urls & set(member.peer_urls) for member in snapshot.members)


def origin_warnings(
    hosts: Mapping[str, EtcdHost], verified: VerifiedSnapshot, accept: Collection[str], *, is_copy: bool
) -> list[str]:
    """Return warnings about the origin of a snapshot that was not refused. An earlier run's copy has no record."""
    warnings = []
    if verified.record is None and not is_copy:
        warnings.append(f"the file has no record (.json) next to it: {_evidence(verified.snapshot, hosts, accept)}")
    if has_other_ca(hosts, verified):
        warnings.append(
            f"the snapshot has a different CA than the hosts. If it predates a CA replacement, {_OLD_CA_CONSEQUENCES}. "
            f"To fix that, run afterwards: {suggest.orchestrator('certificates replace-ca')}"
        )
    return warnings


def has_other_ca(hosts: Mapping[str, EtcdHost], verified: VerifiedSnapshot) -> bool:
    """Return whether the snapshot is known to have a different CA than the hosts."""
    current = {host.ca_sha256 for host in hosts.values() if host.ca_sha256}
    recorded = verified.record.ca_sha256 if verified.record else _published_ca(verified)
    return bool(current and recorded and recorded not in current)


def _evidence(snapshot: Snapshot, hosts: Mapping[str, EtcdHost], accept: Collection[str]) -> str:
    """Describe the evidence that a snapshot without a record belongs to this cluster. Names alone prove little."""
    if not snapshot.members or OTHER_CLUSTER.is_accepted(accept):
        return "it may belong to any cluster"
    if _shares_an_address(snapshot, hosts):
        return "only its members show that it belongs to this cluster"
    return "its members have the same names as this cluster's, but different addresses: check where it comes from"


def _published_ca(verified: VerifiedSnapshot) -> str:
    """Return the SHA-256 of the CA that the snapshot publishes to pods; "" if it is unreadable."""
    # Source: kubeadm passes ca.crt to the controller manager as --root-ca-file. Other installers may pass a bundle, so
    # a difference is not a reason to refuse.
    data = config_map(verified.path, "kube-system/kube-root-ca.crt", has_checksum=verified.has_checksum)
    pem = data.get("ca.crt", "")
    return hashlib.sha256(pem.encode()).hexdigest() if pem else ""
