"""Check that a new snapshot comes from the etcd that the cluster's API server uses."""

from __future__ import annotations

import contextlib
from collections.abc import Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.errors import FactUnreadable, HostError
from orchestrator.maintenance.backups.format.snapshot import Snapshot
from orchestrator.maintenance.etcd.hosts import EtcdHost, parse_host
from orchestrator.maintenance.etcd.queries import ETCD_HOST


def find_api_server_host(reader: ClusterReader, etcd_host: EtcdHost, control_planes: Sequence[str]) -> EtcdHost:
    """Return the member's host if it has an API server, else the first control plane node that responds."""
    if _has_api_server(etcd_host):
        return etcd_host
    for name in control_planes:
        with contextlib.suppress(HostError):
            host = parse_host(name, reader.ask(name, ETCD_HOST))
            if _has_api_server(host):
                return host
    return etcd_host


def _has_api_server(host: EtcdHost) -> bool:
    return bool(host.api_server_etcd_urls)


def check_keys(snapshot: Snapshot, node: str, api_server_host: EtcdHost) -> None:
    """Check that a snapshot has the keys of the API server. Source: kube-apiserver, `--etcd-prefix`."""
    root = f"/{(api_server_host.etcd_prefix or 'registry').strip('/')}/"
    if not any(_overlaps(f"{prefix}/", root) for prefix in snapshot.prefixes):
        raise FactUnreadable(
            f"the snapshot from {node} is not a backup of this cluster: "
            f"none of its {snapshot.keys} keys is under {root}",
            remedy=f"check which etcd the API server uses: --etcd-servers in "
            f"{api_server_host.units.get('kube-apiserver', 'kube-apiserver.yaml')} on {api_server_host.node}",
        )


def _overlaps(prefix: str, root: str) -> bool:
    """Compare both ways: a snapshot's prefixes have two or three segments, and the root may have more or fewer."""
    return prefix.startswith(root) or root.startswith(prefix)
