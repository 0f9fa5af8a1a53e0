"""Decode the volumes of a pod, and find those that it can write to."""

from __future__ import annotations

from typing import Any

from orchestrator.kube.model import PodStorage, StorageKind
from orchestrator.kube.wire import Wire

#: Paths of a host that a pod does not need again on another node. Many pods mount them without `readOnly`.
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
    """The fields of all sources that matter."""

    claim_name: str = ""
    path: str = ""
    type: str = ""
    read_only: bool = False


class Volume(Wire):
    """A volume, if it can hold data. Source: core/v1 VolumeSource."""

    name: str = ""
    empty_dir: dict[str, Any] | None = None
    persistent_volume_claim: VolumeSource | None = None
    host_path: VolumeSource | None = None
    ephemeral: VolumeSource | None = None
    nfs: VolumeSource | None = None
    azure_file: VolumeSource | None = None
    iscsi: VolumeSource | None = None
    fc: VolumeSource | None = None
    aws_elastic_block_store: VolumeSource | None = None
    gce_persistent_disk: VolumeSource | None = None
    azure_disk: VolumeSource | None = None

    def storage(self) -> PodStorage | None:
        """Return where its data is; None if it has none, or is read-only for all containers."""
        if claim := self.persistent_volume_claim:
            return None if claim.read_only else PodStorage(StorageKind.CLAIM, claim.claim_name)
        if host := self.host_path:
            special = host.type in _SPECIAL_FILES or f"{host.path}/".startswith(_SYSTEM_DIRECTORIES)
            return None if special else PodStorage(StorageKind.HOST_PATH, host.path)
        if share := self.nfs or self.azure_file:
            return None if share.read_only else PodStorage(StorageKind.SHARE, self.name)
        if disk := self.iscsi or self.fc or self.aws_elastic_block_store or self.gce_persistent_disk or self.azure_disk:
            return None if disk.read_only else PodStorage(StorageKind.DISK, self.name)
        return PodStorage(StorageKind.EPHEMERAL, self.name) if self.ephemeral else None
