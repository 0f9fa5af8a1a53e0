"""Check that a snapshot belongs to this cluster, and to its current CA."""

from __future__ import annotations

import hashlib
from collections.abc import Collection, Mapping

from orchestrator import suggest
from orchestrator.accepting import accept_flag
from orchestrator.errors import Refused
from orchestrator.maintenance.backups.repository import VerifiedSnapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost
from orchestrator.maintenance.snapshot_format.contents import config_map
from orchestrator.maintenance.snapshot_format.snapshot import Snapshot

#: The value of --accept that skips these checks.
OTHER_CLUSTER = "other-cluster"
#: Source: kubeadm's `cluster-info`; `cluster_authentication_trust_controller.go` adds CAs and removes none.
_OLD_CA = (
    "the restored cluster would publish the old CA: nodes could not join, extension API servers would trust it again, "
    "and tokens in Secrets may be invalid"
)


def refuse_other_cluster(hosts: Mapping[str, EtcdHost], verified: VerifiedSnapshot, dead: Collection[str]) -> None:
    """Refuse a snapshot of another cluster or another CA, by its members and its record."""
    # Control plane nodes may have been replaced since the snapshot: one common name or peer URL is enough.
    # etcd's cluster ID does not help, because each restore creates a new one.
    snapshot, record = verified.snapshot, verified.record
    remedy = f"to see the cluster of each snapshot: {suggest.orchestrator('etcd list')}\nto restore it anyway, run:"
    override = [accept_flag(OTHER_CLUSTER)]
    for name, host in hosts.items():
        if record and host.ca_sha256 and record.ca_sha256 and host.ca_sha256 != record.ca_sha256:
            cas = f"its CA is {record.ca_sha256[:16]}…, but the CA on {name} is {host.ca_sha256[:16]}…"
            if not _shares_an_address(snapshot, hosts):
                raise Refused(f"the snapshot belongs to a different cluster: {cas}", remedy=remedy, with_flags=override)
            raise Refused(
                f"the snapshot is from before a CA replacement, or from another cluster at the same addresses:\n"
                f"  {cas}\n  {_OLD_CA}",
                remedy=f"use a snapshot from after the replacement: {suggest.orchestrator('etcd list')}\n"
                f"or restore it as follows, and then run `{suggest.orchestrator('certificates replace-ca')}`:",
                with_flags=override,
            )
    members = [host for host in hosts.values() if host.how]
    names = {host.name for host in members} | set(dead)
    shares_a_name = any(member.name in names for member in snapshot.members)
    if snapshot.members and not shares_a_name and not _shares_an_address(snapshot, hosts):
        theirs = ", ".join(f"{m.name or m.id} ({', '.join(m.peer_urls)})" for m in snapshot.members)
        ours = ", ".join(f"{host.name} ({', '.join(host.peer_urls)})" for host in members)
        raise Refused(
            f"the snapshot belongs to a different cluster\n  its members: {theirs}\n  this cluster: {ours}",
            remedy=remedy,
            with_flags=override,
        )


def _shares_an_address(snapshot: Snapshot, hosts: Mapping[str, EtcdHost]) -> bool:
    urls = {url for host in hosts.values() for url in host.peer_urls}
    return any(urls & set(member.peer_urls) for member in snapshot.members)


def origin_warnings(hosts: Mapping[str, EtcdHost], verified: VerifiedSnapshot, accept: Collection[str]) -> list[str]:
    """Return warnings about the origin of a snapshot that was not refused."""
    warnings = []
    if verified.record is None:
        warnings.append(f"the file has no record (.json) next to it: {_evidence(verified.snapshot, hosts, accept)}")
    current = {host.ca_sha256 for host in hosts.values() if host.ca_sha256}
    recorded = verified.record.ca_sha256 if verified.record else _published_ca(verified)
    if current and recorded and recorded not in current:
        warnings.append(
            f"the snapshot has a different CA than the hosts. If it predates a CA replacement, {_OLD_CA}. "
            f"To fix that, run afterwards: {suggest.orchestrator('certificates replace-ca')}"
        )
    return warnings


def _evidence(snapshot: Snapshot, hosts: Mapping[str, EtcdHost], accept: Collection[str]) -> str:
    """Describe the evidence that a snapshot without a record belongs to this cluster. Names alone prove little."""
    if not snapshot.members or OTHER_CLUSTER in accept:
        return "it may belong to any cluster"
    if _shares_an_address(snapshot, hosts):
        return "only its members show that it belongs to this cluster"
    return "its members have the same names as this cluster's, but different addresses: check where it comes from"


def _published_ca(verified: VerifiedSnapshot) -> str:
    """Return the SHA-256 of the CA that the snapshot publishes to pods; "" if it is unreadable."""
    # Source: kubeadm passes ca.crt to the controller manager as --root-ca-file. Other installers may pass a bundle, so
    # a difference is not a reason to refuse.
    pem = config_map(verified.path, "kube-system/kube-root-ca.crt", trailer=verified.trailer).get("ca.crt", "")
    return hashlib.sha256(pem.encode()).hexdigest() if pem else ""
