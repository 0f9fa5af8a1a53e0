"""Find the Ceph pools that need more failure domains than a removal leaves.

For example, a pool with three replicas and the failure domain `host` needs OSDs on three nodes. If `node remove` leaves
two, the pool stays undersized. The `Wire` classes decode the relevant fields of Rook's custom resources.

Source: Rook's CRDs, `PoolSpec`; `pkg/operator/ceph/cluster/osd/labels.go` for the labels of OSD pods.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

import msgspec

from orchestrator.kube.model import Pod
from orchestrator.kube.wire import ObjectMeta, Wire

API = "/apis/ceph.rook.io/v1"
#: The resources that define pools.
POOL_OWNERS = ("cephblockpools", "cephfilesystems", "cephobjectstores")


class _Replicated(Wire):
    size: int = 0
    replicas_per_failure_domain: int = 1


class _ErasureCoded(Wire):
    data_chunks: int = 0
    coding_chunks: int = 0


class _Pool(Wire):
    failure_domain: str = ""
    replicated: _Replicated = msgspec.field(default_factory=_Replicated)
    erasure_coded: _ErasureCoded = msgspec.field(default_factory=_ErasureCoded)

    @property
    def domains_needed(self) -> int:
        chunks = self.erasure_coded.data_chunks + self.erasure_coded.coding_chunks
        return chunks or self.replicated.size // max(1, self.replicated.replicas_per_failure_domain)


class _OwnerSpec(_Pool):
    """The spec of a CephBlockPool is a pool itself. The others contain pools."""

    metadata_pool: _Pool | None = None
    data_pool: _Pool | None = None
    data_pools: list[_Pool] | None = None

    @property
    def pools(self) -> list[_Pool]:
        single_pools = [pool for pool in (self.metadata_pool, self.data_pool) if pool is not None]
        return [self, *single_pools, *(self.data_pools or ())]


class PoolOwner(Wire):
    """A CephBlockPool, CephFilesystem or CephObjectStore."""

    metadata: ObjectMeta
    spec: _OwnerSpec = msgspec.field(default_factory=_OwnerSpec)


def shortfalls(owners: Iterable[PoolOwner], pods: Iterable[Pod], removed: Collection[str]) -> Iterator[str]:
    """Describe each pool that would stay undersized without the OSDs of the `removed` nodes."""
    all_osds = [pod for pod in pods if pod.labels.get("app") == "rook-ceph-osd" and pod.node]
    for owner in owners:
        osds = [pod for pod in all_osds if pod.namespace == owner.metadata.namespace]
        # A portable OSD moves to another node with its PVC.
        staying = [pod for pod in osds if pod.node not in removed or pod.labels.get("portable") == "true"]
        for pool in owner.spec.pools:
            domain = pool.failure_domain or "host"
            domains_before = _count_domains(osds, domain)
            domains_after = _count_domains(staying, domain)
            if domains_after < domains_before and domains_after < pool.domains_needed:
                yield f"{owner.metadata.name} ({domains_after} of {pool.domains_needed} {domain}s)"


def _count_domains(osds: Collection[Pod], domain: str) -> int:
    if domain == "osd":
        return len(osds)
    return len({pod.labels.get(f"topology-location-{domain}", pod.node) for pod in osds})
