"""The host image for clusters from scratch: Debian, containerd and standalone binaries. No kubeadm or packages."""

from __future__ import annotations

import json
import tempfile
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cache, debs, gobuild, images, layers, nodeimage, programs, rootfs, versions
from lab.scratch.host import BIN, ETCD_PROGRAMS, NODE_PROGRAMS, PLANE_PROGRAMS

if TYPE_CHECKING:
    from lab.layers import Image

#: Archives of container images, and kind's drop-in for a kubelet inside a container.
SHARE = "/usr/share/lab"
_NODE_FILES = images.FILES / "node"
_SYSTEM = """
kind=/run/in/kind own=/run/in/own etc=/etc/systemd/system
mkdir -p /kind/bin /etc/containerd /etc/lab /opt/cni {share}
install -D -m 644 -t /etc/apt/keyrings /run/in/key/{keyring}
install -m 755 $kind/usr/local/bin/entrypoint $own/node-entrypoint /usr/local/bin/
install -m 755 $kind/kind/bin/* /kind/bin/
install -m 644 $kind/etc/sysctl.d/* /etc/sysctl.d/
install -m 644 $kind/etc/systemd/system/kubelet.slice $kind/etc/systemd/system/undo-mount-hacks.service $etc/
install -m 644 $kind/etc/systemd/system/kubelet.service.d/11-kind.conf {share}/in-a-container.conf
install -m 644 $own/containerd.service $own/pod-routes.service $etc/
install -D -m 644 -t $etc/ssh.service.d $own/ssh-host-keys.conf
install -D -m 644 -t /etc/systemd/system.conf.d $own/stop-soon.conf
sed 's/PAUSE/{pause}/' $own/containerd.toml > /etc/containerd/config.toml
echo ReadKMsg=no >> /etc/systemd/journald.conf
ln -sT /usr/lib/cni /opt/cni/bin
systemctl enable containerd pod-routes ssh undo-mount-hacks
systemctl mask systemd-binfmt.service haproxy.service
"""


def build(version: str) -> Image:
    """Build the image with all binaries of one version. Each host deletes the binaries that it does not run."""
    script = _SYSTEM.format(share=SHARE, keyring=debs.KEYRING, pause=versions.KUBERNETES[version].pause)
    inputs: list[str | Path] = [rootfs.root().name, debs.signing_key().name, versions.KIND, script]
    inputs += sorted(_NODE_FILES.iterdir())
    system = cache.artifact("scratch-system", inputs, lambda out: _install(script, out))
    files = _files(version)
    names = [f"{path} {source.parent.name}" for path, source in files.items()]
    plain = cache.artifact(f"scratch-programs-{version}", names, lambda out: _pack(files, out))
    return nodeimage.of_layers(f"scratch-{version}", (), system, plain)


def coredns(version: str) -> str:
    """Return the name of the CoreDNS image that the hosts have."""
    return _archive(version, "coredns")[0]


def _files(version: str) -> dict[str, Path]:
    """Return path in the image -> file here."""
    sources = (
        (gobuild.etcd(versions.KUBERNETES[version].etcd), ETCD_PROGRAMS),
        (programs.control_plane(version), PLANE_PROGRAMS),
        (programs.node(version), NODE_PROGRAMS),
    )
    archives = [_archive(version, name)[1] for name in ("pause", "coredns")]
    files = {f"{BIN}/{name}": directory / name for directory, names in sources for name in names}
    return files | {f"{SHARE}/{archive.name}": archive for archive in archives}


def _archive(version: str, name: str) -> tuple[str, Path]:
    """Return the tag and the archive of a container image."""
    directory = images.of_version(version)
    listed = json.loads((directory / images.CONTENTS).read_text())
    return next((each["tag"], directory / each["archive"]) for each in listed if f"/{name}:" in each["tag"])


def _pack(files: dict[str, Path], out: Path) -> None:
    layers.pack_files(files, out)


def _install(script: str, out: Path) -> None:
    binds = {
        "/run/in/kind": gobuild.module_files("sigs.k8s.io/kind", versions.KIND) / "images/base/files",
        "/run/in/own": _NODE_FILES,
        "/run/in/key": debs.signing_key(),
    }
    with tempfile.TemporaryDirectory(dir=out) as scratch:
        layers.pack(layers.in_root(rootfs.root() / "root", script, scratch=Path(scratch), binds=binds), out)
