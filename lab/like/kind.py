"""A node image with the contents of kindest/node. The real kind starts the nodes.

Source: kubernetes-sigs/kind 0.33, unless a note names another project.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import cache, images, nodeimage, versions
from lab.like import system

if TYPE_CHECKING:
    from pathlib import Path

    from lab.layers import Image

#: Source: `commonArgs` in pkg/cluster/internal/providers/docker/provision.go.
RESTART_POLICY = "on-failure:1"
#: Source: images/base/files/etc/containerd/config.toml. pkg/build/nodeimage/buildcontext.go puts this pause image into
#: the node image instead of the one that kubeadm lists.
PAUSE = "3.10"

# Source: images/base/Dockerfile. It installs none of the purged packages, and generates cri-base.json like this. It has
# no sshd either, but the lab's own commands need one. The lab's nodes may lack the right to lower an OOM score.
_SYSTEM = """
apt-get purge -y -q busybox-static dbus dbus-bin dbus-daemon gpg gpgconf haproxy ipset iputils-ping less \\
  python3-minimal python3.11-minimal rsync socat
sed 's/restrict_oom_score_adj = false/restrict_oom_score_adj = true/' /run/in/kind/etc/containerd/config.toml \\
  > /etc/containerd/config.toml
ctr oci spec | jq '.hooks.createContainer = [{"path": "/kind/bin/mount-product-files.sh"}] | del(.process.rlimits)' \\
  > /etc/containerd/cri-base.json
"""


def node_image(version: str) -> Image:
    """Build the imitation of `kindest/node:vVERSION`."""
    above = (nodeimage.plain_layer(version), system.layer("like-kind-system", _SYSTEM))
    name = f"like-kind-{version}"
    return nodeimage.with_archives(name, [_archives(version)], *above, entrypoint=system.CONTAINER_ENTRYPOINT)


def _archives(version: str) -> Path:
    """Return a directory with the container images of a version, with kind's pause image instead of kubeadm's."""
    listed = images.of_version(version)
    if versions.KUBERNETES[version].pause == PAUSE:
        return listed
    with_pause = images.of_version(versions.DEFAULT)

    def link(out: Path) -> None:
        others = [archive for archive in listed.glob("*.tar") if not archive.name.startswith("pause-")]
        for archive in (*others, with_pause / f"pause-{PAUSE}.tar"):
            (out / archive.name).hardlink_to(archive)

    return cache.artifact(f"like-kind-images-{version}", [listed.name, with_pause.name, PAUSE], link)
