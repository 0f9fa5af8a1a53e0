"""Tell apart the clusters whose snapshots share a destination. Pure."""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable
from typing import NamedTuple

from orchestrator.maintenance.backups.store.records import Record
from orchestrator.output.prometheus import CA_CHARACTERS

#: Source: kubeadm, `DefaultClusterName`.
DEFAULT_NAME = "kubernetes"
_NAME_WITH_CA = re.compile(r"(.*)/([0-9a-fA-F]{4,64})")


class ClusterKey(NamedTuple):
    """A cluster's name and CA. Its name alone is often the default, and a restore changes etcd's cluster ID.

    Source: etcd `server/etcdserver/api/membership`: the cluster ID is a hash of the member IDs, and each of those is
    a hash of peer URLs and the cluster token. `etcdutl snapshot restore` needs a new token.
    """

    name: str
    ca_sha256: str

    def __str__(self) -> str:
        return f"{self.name}/{self.ca_sha256[:CA_CHARACTERS]}" if self.ca_sha256 else self.name


def key_of(record: Record) -> ClusterKey:
    return ClusterKey(record.cluster, record.ca_sha256)


def matches(record: Record, selector: str) -> bool:
    """Check a record against the value of `--cluster`: NAME, NAME/CA, or "" for any cluster."""
    if selector in ("", record.cluster):
        return True
    found = _NAME_WITH_CA.fullmatch(selector)
    return found is not None and found[1] == record.cluster and record.ca_sha256.startswith(found[2].lower())


def has_ca(selector: str) -> bool:
    return bool(_NAME_WITH_CA.fullmatch(selector))


def current_clusters(records: Iterable[Record]) -> list[ClusterKey]:
    """Return the clusters of these records, without those that have continued under a new CA."""
    return sorted(key for key, later in _successors_by_cluster(records).items() if not later)


def successors(records: Iterable[Record], keys: Collection[ClusterKey]) -> list[ClusterKey]:
    """Return the other clusters that seem to be these ones under a new CA."""
    by_cluster = _successors_by_cluster(records)
    return sorted({later for key in keys for later in by_cluster[key] if later not in keys})


def _successors_by_cluster(records: Iterable[Record]) -> dict[ClusterKey, list[ClusterKey]]:
    oldest: dict[ClusterKey, Record] = {}
    newest: dict[ClusterKey, Record] = {}
    for record in sorted(records, key=lambda record: record.at):
        oldest.setdefault(key_of(record), record)
        newest[key_of(record)] = record
    return {key: [later for later, first in oldest.items() if _continues(first, last)] for key, last in newest.items()}


def _continues(later: Record, earlier: Record) -> bool:
    is_same_etcd = (later.cluster, later.cluster_id) == (earlier.cluster, earlier.cluster_id)
    return is_same_etcd and later.at > earlier.at and later.revision > earlier.revision
