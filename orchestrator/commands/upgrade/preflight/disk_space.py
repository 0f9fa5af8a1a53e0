"""The preflight check of free disk space. Pure.

A hop is one version on the upgrade path; workers may skip it.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from dataclasses import dataclass

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.kubeadm import BACKUPS
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.maintenance.kubeadm.shared_checks import DISK_SPACE
from orchestrator.maintenance.preflight import Finding
from orchestrator.messages.text import size

#: kubeadm's copies of manifests and of the kubelet's configuration, without the data of etcd.
COPIES_BYTES = 200_000_000
#: Packages, before and after they are unpacked.
PACKAGES_BYTES = 500_000_000
#: Control plane images, packed and unpacked, for each version.
IMAGES_BYTES = 1_000_000_000
CONTAINERD_DATA = "/var/lib/containerd"

_PACKAGE_CACHES = {"apt": "/var/cache/apt/archives", "dnf": "/var/cache/dnf"}
_CLEAN_COMMANDS = {"apt": "apt-get clean", "dnf": "dnf clean packages"}


@dataclass(frozen=True, slots=True)
class _SpaceNeed:
    directory: str
    size_bytes: int
    purpose: str


def disks(facts: UpgradeFacts) -> Iterator[Finding]:
    """Check the free space for packages, images and kubeadm's copies."""
    for host in facts.hosts_to_upgrade:
        free_bytes: dict[str, int] = {}
        by_mount: defaultdict[str, list[_SpaceNeed]] = defaultdict(list)
        for need in _space_needs(facts, host):  # directories of one file system share its free space
            disk = host.disks.get(need.directory) or host.disks.get("/")
            mount = disk.mount if disk else "/"
            free_bytes[mount] = disk.free_bytes if disk else 0
            by_mount[mount].append(need)
        for mount, needs in by_mount.items():
            total_bytes = sum(need.size_bytes for need in needs)
            if free_bytes[mount] < total_bytes:
                listed = ", ".join(f"{size(need.size_bytes)} for {need.purpose}" for need in needs)
                text = f"{mount} has {size(free_bytes[mount])} free, but needs {size(total_bytes)}: {listed}"
                yield DISK_SPACE.finding(host.node, text, _remedy(host))


def _remedy(host: HostFacts) -> str:
    clean_command = _CLEAN_COMMANDS.get(host.install_method)
    clean = f"`{clean_command}` and " if clean_command else ""
    return f"free up space with {clean}`journalctl --vacuum-size=200M`, or delete old backups in {BACKUPS}"


def _space_needs(facts: UpgradeFacts, host: HostFacts) -> Iterator[_SpaceNeed]:
    yield _SpaceNeed("/", PACKAGES_BYTES, "binaries" if host.install_method == "files" else "packages")
    if host.install_method in _PACKAGE_CACHES:
        yield _SpaceNeed(_PACKAGE_CACHES[host.install_method], PACKAGES_BYTES, "downloaded packages")
    if not host.control_plane:
        return
    # Source: kubeadm copies the data directory before each upgrade of etcd, and never removes a copy.
    # The only directories whose size was measured are etcd's data and `BACKUPS`.
    etcd_bytes = sum(size_bytes for path, size_bytes in host.sizes_bytes.items() if path != BACKUPS)
    backup_bytes = COPIES_BYTES + etcd_bytes * max(1, len(facts.hops))
    directory = BACKUPS if BACKUPS in host.disks else "/etc/kubernetes"  # the first upgrade creates BACKUPS
    yield _SpaceNeed(directory, backup_bytes, f"kubeadm's backups in {BACKUPS}")
    if any(image not in host.images for image in facts.needed_images.get(host.node, ())):
        yield _SpaceNeed(CONTAINERD_DATA, IMAGES_BYTES * len(facts.hops), "images")
