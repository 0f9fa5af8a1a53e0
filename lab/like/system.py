"""The layer that turns the lab's plain node image into the system of an imitation."""

from __future__ import annotations

import tempfile
from pathlib import Path

from lab import cache, gobuild, images, layers, rootfs, systempackages, versions

#: Unlike the lab's entrypoint, this one leaves the boot ID unchanged and hides /proc/config.gz.
CONTAINER_ENTRYPOINT = "/usr/local/bin/container-entrypoint"
_ENTRYPOINT_FILE = images.FILES / "like/container-entrypoint"
_UNIT_FILE = images.FILES / "node/containerd.service"
_CONFIG_FILE = images.FILES / "node/containerd.toml"

# Source: kind's images/base/Dockerfile and Kubespray's `containerd_bin_dir`: containerd 2 is in /usr/local/bin, and
# belongs to no package.
_CONTAINERD_2 = """
dpkg --purge containerd
dpkg-deb --extract /run/in/containerd/containerd_*.deb /tmp/containerd
install -m 755 -t /usr/local/bin /tmp/containerd/usr/bin/containerd /tmp/containerd/usr/bin/ctr \\
  /tmp/containerd/usr/bin/containerd-shim-runc-v2 /run/in/own/like/container-entrypoint
containerd --version | grep -E ' v?2\\.'
sed 's,/usr/bin/containerd,/usr/local/bin/containerd,' /run/in/own/node/containerd.service \\
  > /etc/systemd/system/containerd.service
mkdir -p /etc/containerd
"""
# A purge removes this directory because it is empty here. That would disable the units that the layer below enables.
_KEEP_UNITS_ENABLED = "mkdir -p /etc/systemd/system/multi-user.target.wants\n"


def layer(name: str, script: str) -> Path:
    """Return a directory with a layer that has containerd 2, and the changes that a script makes.

    The script must write /etc/containerd/config.toml. It finds kind's node files in /run/in/kind, and the lab's files
    in /run/in/own.
    """
    containerd = containerd_package()
    whole = _CONTAINERD_2 + script + _KEEP_UNITS_ENABLED

    def build(out: Path) -> None:
        binds = {
            "/run/in/containerd": containerd,
            "/run/in/kind": gobuild.module_files("sigs.k8s.io/kind", versions.KIND) / "images/base/files",
            "/run/in/own": images.FILES,
        }
        with tempfile.TemporaryDirectory(dir=out) as scratch:
            changed = layers.in_root(rootfs.root() / "root", whole, scratch=Path(scratch), binds=binds, may_remove=True)
            layers.pack(changed, out)

    inputs: list[str | Path] = [rootfs.root().name, containerd.name, versions.KIND, whole]
    return cache.artifact(name, [*inputs, _ENTRYPOINT_FILE, _UNIT_FILE, _CONFIG_FILE], build)


def with_lab_config(version: str) -> Path:
    """Return a directory with the layer of containerd 2 and the lab's configuration for it, in format version 3.

    Source: Kubespray, roles/container-engine/containerd/templates/config.toml.j2, has `version = 3`.
    """
    pause = versions.KUBERNETES[version].pause
    script = (
        f"sed 's/PAUSE/{pause}/' /run/in/own/node/containerd.toml > /tmp/config.toml\n"
        "containerd --config /tmp/config.toml config migrate > /etc/containerd/config.toml\n"
    )
    return layer("containerd-2-system", script)


def containerd_package() -> Path:
    """Return a directory with Debian's package of containerd 2."""
    suite = versions.NEWER_SUITE
    return cache.artifact("containerd-2", [suite], lambda out: systempackages.download(out, "containerd", suite=suite))
