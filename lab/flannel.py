"""Flannel with VXLAN: its own manifest, and images with the names that the manifest has."""

from __future__ import annotations

import re
from pathlib import Path

from lab import cache, gobuild, network, rootfs, versions
from lab.images import _network_tools, _write  # private: any change of lab/images.py rebuilds all images

_DEFAULT_PODS = "10.244.0.0/16"


def manifest(*, dual_stack: bool = False) -> str:
    """Return the manifest that Flannel's README installs, with the lab's range for pods."""
    module = gobuild.module_files("github.com/flannel-io/flannel", versions.FLANNEL)
    text = (module / "Documentation/kube-flannel.yml").read_text().replace(_DEFAULT_PODS, network.PODS)
    if not dual_stack:
        return text
    # Source: Flannel's `Documentation/configuration.md`. Without a default route, it has to be told the interface.
    # By default it checks its rules every 5 s, which overloads an emulated node.
    text = text.replace('"Network":', f'"EnableIPv6": true, "IPv6Network": "{network.PODS_6}", "Network":')
    return re.sub(r"(?m)^( *- )--ip-masq$", r"\g<0>\n\1--iface=eth0\n\1--iptables-resync=300", text)


def archives() -> Path:
    """Return a directory with the archives of Flannel's images."""
    daemon, plugin = gobuild.flannel()

    def build(out: Path) -> None:
        copy: dict[str, Path | str] = {"/usr/bin/cp": rootfs.root() / "root/usr/bin/busybox"}  # for the init containers
        for image in sorted(set(re.findall(r"image: (\S+)", manifest()))):
            files = {"/flannel": plugin} if "cni-plugin" in image else {**_network_tools(), "/opt/bin/flanneld": daemon}
            _write(image, {**files, **copy}, {}, out)

    inputs: list[str | Path] = [daemon.parent.name, plugin.parent.name, rootfs.root().name, Path(__file__)]
    return cache.artifact("images-flannel", inputs, build)
