"""Decode the volumes of a pod, and find those that it can write to."""

from __future__ import annotations

from operator import attrgetter
from typing import Any

import msgspec

from orchestrator.kube.model import PodStorage, StorageKind
from orchestrator.kube.wire import Wire

#: Host paths without data that a pod would miss on another node. Many pods mount them without `readOnly`.
#: Even files end in a slash, so that only whole path components match.
_SYSTEM_DIRECTORIES = (
    *("/dev/", "/proc/", "/run/", "/sys/", "/var/run/"),  # sockets, devices and kernel state
    "/var/log/",
    "/var/lib/kubelet/plugins/",  # the sockets of CSI drivers
    *("/etc/localtime/", "/etc/timezone/", "/usr/share/zoneinfo/", "/etc/machine-id/", "/lib/modules/"),
)
#: Source: core/v1 HostPathType.
_SPECIAL_FILES = frozenset({"Socket", "CharDevice", "BlockDevice"})


class VolumeMount(Wire):
    name: str = ""
    mount_path: str = ""
    read_only: bool = False


class VolumeSource(Wire):
    """One type for every kind of volume source. Each kind sets only its own fields."""

    claim_name: str = ""  # of a persistentVolumeClaim
    path: str = ""  # of a hostPath
    type: str = ""  # of a hostPath
    read_only: bool = False


class InTreeSources(Wire):
    """The volume sources, of pods and of PVs, whose plugins Kubernetes has removed or handed over to CSI drivers."""

    aws_elastic_block_store: VolumeSource | None = None
    azure_disk: VolumeSource | None = None
    azure_file: VolumeSource | None = None
    cephfs: VolumeSource | None = None
    cinder: VolumeSource | None = None
    flocker: VolumeSource | None = None
    gce_persistent_disk: VolumeSource | None = None
    git_repo: VolumeSource | None = None
    glusterfs: VolumeSource | None = None
    portworx_volume: VolumeSource | None = None
    quobyte: VolumeSource | None = None
    rbd: VolumeSource | None = None
    scale_io: VolumeSource | None = msgspec.field(default=None, name="scaleIO")
    storageos: VolumeSource | None = None
    vsphere_volume: VolumeSource | None = None

    def in_tree_plugin(self) -> str:
        """Return the API's name of the source that is set; "" if it is none of these."""
        values = _in_tree_values(self)
        if not any(values):
            return ""
        return next(field.encode_name for field, value in zip(_IN_TREE_FIELDS, values, strict=True) if value)


_IN_TREE_FIELDS = msgspec.structs.fields(InTreeSources)
_in_tree_values = attrgetter(*(field.name for field in _IN_TREE_FIELDS))


class Volume(InTreeSources):
    """A pod's volume. Only the sources that can hold data are decoded. Source: core/v1 VolumeSource."""

    name: str = ""
    empty_dir: dict[str, Any] | None = None
    persistent_volume_claim: VolumeSource | None = None
    host_path: VolumeSource | None = None
    ephemeral: VolumeSource | None = None
    nfs: VolumeSource | None = None
    iscsi: VolumeSource | None = None
    fc: VolumeSource | None = None

    def storage(self) -> PodStorage | None:
        """Return where its data is; None for an emptyDir, and if it has no data or the source is read-only."""
        if claim := self.persistent_volume_claim:
            return None if claim.read_only else PodStorage(StorageKind.CLAIM, claim.claim_name)
        if host := self.host_path:
            holds_no_data = host.type in _SPECIAL_FILES or f"{host.path}/".startswith(_SYSTEM_DIRECTORIES)
            return None if holds_no_data else PodStorage(StorageKind.HOST_PATH, host.path)
        if share := self.nfs or self.azure_file:
            return None if share.read_only else PodStorage(StorageKind.SHARE, self.name)
        if disk := self.iscsi or self.fc or self.aws_elastic_block_store or self.gce_persistent_disk or self.azure_disk:
            return None if disk.read_only else PodStorage(StorageKind.DISK, self.name)
        return PodStorage(StorageKind.EPHEMERAL, self.name) if self.ephemeral else None
