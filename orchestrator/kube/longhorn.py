"""Find the replicas for which Longhorn never lets a node be drained, and those that it could not rebuild.

Source: longhorn-manager, `canDeleteInstanceManagerPDB` and `ListVolumePDBProtectedHealthyReplicasRO`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Collection, Iterable, Iterator

import msgspec

from orchestrator.kube.wire import ObjectMeta, Wire

API = "/apis/longhorn.io/v1beta2"
#: The default policy. The others move the replicas themselves, or allow the drain once the volume is detached.
_BLOCKING_POLICY = "block-if-contains-last-replica"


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


class LonghornVolumeSpec(Wire):
    """How many replicas a volume needs, and where they may be."""

    number_of_replicas: int = 0
    replica_soft_anti_affinity: str = ""  # `enabled` and `disabled` override the setting
    node_selector: set[str] | None = None
    disk_selector: set[str] | None = None


class LonghornVolume(Wire):
    """A volume."""

    metadata: ObjectMeta
    spec: LonghornVolumeSpec = msgspec.field(default_factory=LonghornVolumeSpec)


class _Schedulable(Wire):
    """What the specs of nodes and disks have in common."""

    allow_scheduling: bool = False
    tags: set[str] | None = None

    def accepts(self, selector: set[str] | None) -> bool:
        return self.allow_scheduling and set(selector or ()).issubset(self.tags or ())


class _NodeSpec(_Schedulable):
    disks: dict[str, _Schedulable] | None = None


class LonghornNode(Wire):
    """Longhorn's own object for a node."""

    metadata: ObjectMeta
    spec: _NodeSpec = msgspec.field(default_factory=_NodeSpec)

    def accepts(self, volume: LonghornVolumeSpec) -> bool:
        """Return whether the node may get a new replica of the volume."""
        disks = (self.spec.disks or {}).values()
        return self.spec.accepts(volume.node_selector) and any(disk.accepts(volume.disk_selector) for disk in disks)


def shortfalls(
    settings: Iterable[SettingObject],
    volumes: Iterable[LonghornVolume],
    replicas: Iterable[ReplicaObject],
    nodes: Iterable[LonghornNode],
    removed: Collection[str],
) -> Iterator[str]:
    """Describe each volume that would lose a replica with the `removed` nodes, and has no node to rebuild it on."""
    # Source: longhorn-manager, `scheduler/replica_scheduler.go`: replicas only share a node with soft anti-affinity.
    may_share_by_default = _setting(settings, "replica-soft-anti-affinity") == "true"
    remaining_nodes = [node for node in nodes if node.metadata.name not in removed]
    node_names_by_volume: dict[str, list[str]] = defaultdict(list)
    for replica in replicas:
        if replica.spec.node and not replica.spec.failed_at:
            node_names_by_volume[replica.spec.volume_name].append(replica.spec.node)
    for volume in volumes:
        name = volume.metadata.name
        loses_replica = any(node_name in removed for node_name in node_names_by_volume[name])
        if not loses_replica:
            continue
        surviving_node_names = [node_name for node_name in node_names_by_volume[name] if node_name not in removed]
        possible = _possible_replicas(
            volume.spec, surviving_node_names, remaining_nodes, may_share_by_default=may_share_by_default
        )
        if possible < volume.spec.number_of_replicas:
            yield f"{name} ({possible} of {volume.spec.number_of_replicas})"


def _possible_replicas(
    volume: LonghornVolumeSpec,
    surviving_node_names: Collection[str],
    remaining_nodes: Iterable[LonghornNode],
    *,
    may_share_by_default: bool,
) -> int:
    """Return how many replicas a volume can have after a rebuild. Each surviving replica has one node name."""
    eligible_node_names = {node.metadata.name for node in remaining_nodes if node.accepts(volume)}
    may_share = {"enabled": True, "disabled": False}.get(volume.replica_soft_anti_affinity, may_share_by_default)
    if may_share and eligible_node_names:
        return volume.number_of_replicas  # one node can hold them all
    return len(surviving_node_names) + len(eligible_node_names.difference(surviving_node_names))


def _setting(settings: Iterable[SettingObject], name: str) -> str:
    return next((each.value for each in settings if each.metadata.name == name), "")


def last_replicas(settings: Iterable[SettingObject], replicas: Iterable[ReplicaObject]) -> dict[str, tuple[str, ...]]:
    """Return node -> the volumes that have no healthy replica elsewhere. Empty unless the policy blocks such drains."""
    policy = _setting(settings, "node-drain-policy") or _BLOCKING_POLICY
    if policy != _BLOCKING_POLICY:
        return {}
    node_names_by_volume: dict[str, set[str]] = defaultdict(set)
    for spec in (replica.spec for replica in replicas):
        if spec.healthy_at and not spec.failed_at:
            node_names_by_volume[spec.volume_name].add(spec.node)
    volumes_by_node: dict[str, tuple[str, ...]] = defaultdict(tuple)
    for volume, nodes in sorted(node_names_by_volume.items()):
        if len(nodes) == 1:
            volumes_by_node[nodes.pop()] += (volume,)
    return dict(volumes_by_node)
