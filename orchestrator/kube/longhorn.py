"""Find the replicas for which Longhorn never lets a node be drained.

Source: longhorn-manager, `canDeleteInstanceManagerPDB` and `ListVolumePDBProtectedHealthyReplicasRO`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable

import msgspec

from orchestrator.kube.wire import ObjectMeta, Wire

API = "/apis/longhorn.io/v1beta2"
#: The default policy. The others move the replicas themselves, or allow the drain once the volume is detached.
_BLOCKS = "block-if-contains-last-replica"


class SettingObject(Wire):
    """One of Longhorn's settings."""

    metadata: ObjectMeta
    value: str = ""


class ReplicaSpec(Wire):
    """Where a replica is, and whether it has the volume's data."""

    volume_name: str = ""
    node: str = msgspec.field(name="nodeID", default="")
    healthy_at: str = ""
    failed_at: str = ""


class ReplicaObject(Wire):
    """One copy of a volume."""

    spec: ReplicaSpec = msgspec.field(default_factory=ReplicaSpec)


def last_replicas(settings: Iterable[SettingObject], replicas: Iterable[ReplicaObject]) -> dict[str, tuple[str, ...]]:
    """Return node -> the volumes that have no healthy replica elsewhere, if Longhorn's policy blocks its drain then."""
    if any(each.metadata.name == "node-drain-policy" and each.value not in ("", _BLOCKS) for each in settings):
        return {}
    nodes_of: dict[str, set[str]] = defaultdict(set)
    for spec in (replica.spec for replica in replicas):
        if spec.healthy_at and not spec.failed_at:
            nodes_of[spec.volume_name].add(spec.node)
    found: dict[str, tuple[str, ...]] = defaultdict(tuple)
    for volume, nodes in sorted(nodes_of.items()):
        if len(nodes) == 1:
            found[nodes.pop()] += (volume,)
    return dict(found)
