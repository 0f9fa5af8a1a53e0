"""Collect the facts for a new snapshot's record, the JSON file that describes it.

An overloaded host needs its backup most, so the record does without the optional facts that it is too slow to report.
"""

from __future__ import annotations

from typing import Any

from orchestrator import __version__
from orchestrator.cluster.facts.host_manifests import HOST_MANIFESTS, parse_host_manifests
from orchestrator.cluster.facts.kubeadm import DEFAULT_CLUSTER_NAME, cluster_name
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.plan import Step
from orchestrator.errors import ApiError, CommandTimedOut
from orchestrator.kube.versions import Version
from orchestrator.maintenance.backups.format.snapshot import Peer, Snapshot
from orchestrator.maintenance.backups.store import records
from orchestrator.maintenance.backups.store.records import KeyHash, Part, Record
from orchestrator.maintenance.etcd.hosts import EtcdHost, parse_hash
from orchestrator.maintenance.etcd.queries import ETCD_HASH
from orchestrator.maintenance.etcd.quorum import read_external_members, read_members
from orchestrator.maintenance.kubeadm.packages.steps import host_facts


def build_record(
    reader: ClusterReader,
    step: Step[Any],
    etcd_host: EtcdHost,
    api_server_host: EtcdHost,
    snapshot: Snapshot,
    at: float,
    run: str,
) -> Record:
    """Describe a snapshot from `etcd_host`. `api_server_host` is the same host, unless that has no API server."""
    cluster = _read_cluster_name(reader, step.node, without_api=step.params.without_api)
    membership = (
        read_external_members(reader, step.node) if etcd_host.uses_external_etcd else read_members(reader, (step.node,))
    )
    cluster_id = next((s.cluster for s in membership.statuses), 0)
    api_server_version = _api_server_version(reader, step.node) or api_server_host.api_server_version
    return Record(
        name=records.snapshot_name(cluster, at, snapshot.revision),
        at=at,
        reason=step.params.reason,
        run=run,
        cluster=cluster,
        cluster_id=f"{cluster_id:x}",
        ca_sha256=api_server_host.ca_sha256,
        node=step.node,
        etcd=etcd_host.version or next((s.version for s in membership.statuses), ""),
        storage=snapshot.storage,
        kubernetes=str(api_server_version or ""),
        revision=snapshot.revision,
        compact_revision=snapshot.compact_revision,
        raft_index=snapshot.consistent_index,
        raft_term=snapshot.term,
        keys=snapshot.keys,
        prefixes=dict(snapshot.prefixes),
        alarms=snapshot.alarms,
        size_bytes=snapshot.size_bytes,
        sha256=snapshot.sha256,
        data=Part(file=step.params.file.rpartition("/")[2], size_bytes=snapshot.size_bytes, sha256=snapshot.sha256),
        members=tuple(
            Peer(id=f"{m.id:x}", name=m.name, peer_urls=m.peer_urls, client_urls=m.client_urls)
            for m in membership.members
        ),
        hosts=step.params.hosts,
        tool=__version__,
        key_hash=_key_hash(reader, step.node, snapshot.revision),
    )


def _api_server_version(reader: ClusterReader, node: str) -> Version | None:
    """Return the version of the node's API server. During an upgrade, it can be older than its manifest's."""
    try:
        return host_facts(reader, node).api_server_version
    except CommandTimedOut:
        return None


def _read_cluster_name(reader: ClusterReader, node: str, *, without_api: bool) -> str:
    try:
        if without_api:
            reader.ping_api()  # fails fast, whereas the next request would wait for the API
        return cluster_name(reader.kubeadm_configuration())
    except ApiError:  # during a restore the API is down
        # Source: kubeadm writes `clusterName` of its ClusterConfiguration into this manifest, as `--cluster-name`.
        manager = parse_host_manifests(reader.ask(node, HOST_MANIFESTS)).of("kube-controller-manager")
        name = manager.flag("cluster-name") if manager else ""
        return name or DEFAULT_CLUSTER_NAME


def _key_hash(reader: ClusterReader, node: str, revision: int) -> KeyHash | None:
    """Ask the member for the hash of its keys at a revision; None if it is unavailable, as after a compaction."""
    # Source: seen on etcd 3.6.6: after a compaction the member may answer with the stored hash of a later revision, and
    # reports that revision. etcd 3.5 does not report the revision.
    try:
        response = parse_hash(reader.ask(node, ETCD_HASH, str(revision)))
    except CommandTimedOut:
        return None
    if response is None or response.revision != revision:
        return None
    return KeyHash(value=response.hash, compact_revision=response.compact_revision)
