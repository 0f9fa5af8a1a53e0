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
    may_share_by_default = any(
        each.metadata.name == "replica-soft-anti-affinity" and each.value == "true" for each in settings
    )
    staying = [node for node in nodes if node.metadata.name not in removed]
    nodes_of: dict[str, list[str]] = defaultdict(list)
    for replica in replicas:
        if replica.spec.node and not replica.spec.failed_at:
            nodes_of[replica.spec.volume_name].append(replica.spec.node)
    for volume in volumes:
        name, spec = volume.metadata.name, volume.spec
        surviving = [node for node in nodes_of[name] if node not in removed]
        if surviving == nodes_of[name]:
            continue
        candidates = {node.metadata.name for node in staying if node.accepts(spec)}
        may_share = {"enabled": True, "disabled": False}.get(spec.replica_soft_anti_affinity, may_share_by_default)
        possible_replicas = len(surviving) + len(candidates.difference(surviving))
        fits_by_sharing = may_share and bool(candidates)
        if possible_replicas < spec.number_of_replicas and not fits_by_sharing:
            yield f"{name} ({possible_replicas} of {spec.number_of_replicas})"


def last_replicas(settings: Iterable[SettingObject], replicas: Iterable[ReplicaObject]) -> dict[str, tuple[str, ...]]:
    """Return node -> the volumes that have no healthy replica elsewhere, if Longhorn's policy blocks its drain then."""
    configured_policies = (each.value for each in settings if each.metadata.name == "node-drain-policy" and each.value)
    if any(policy != _BLOCKING_POLICY for policy in configured_policies):
        return {}
    nodes_of: dict[str, set[str]] = defaultdict(set)
    for spec in (replica.spec for replica in replicas):
        if spec.healthy_at and not spec.failed_at:
            nodes_of[spec.volume_name].add(spec.node)
    volumes_by_node: dict[str, tuple[str, ...]] = defaultdict(tuple)
    for volume, nodes in sorted(nodes_of.items()):
        if len(nodes) == 1:
            volumes_by_node[nodes.pop()] += (volume,)
    return dict(volumes_by_node)
