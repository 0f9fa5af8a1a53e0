"""Virtual machines: a node's file system with Debian's kernel and GRUB, which QEMU runs under software emulation."""

from __future__ import annotations

import ipaddress
import shlex
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from lab import aptsite, cache, debs, host, images, layers, network, nodeimage, rootfs, ssh
from lab.debs import _build_repository  # private: any change of lab/debs.py rebuilds Kubernetes' packages
from lab.errors import LabError
from lab.like import system
from lab.processes import Daemon, attempt, run, wait_for

if TYPE_CHECKING:
    from lab.state import Cluster, Node

_QEMU = "qemu-system-x86_64"
_TOOLS = {_QEMU: "qemu-system-x86", "mke2fs": "e2fsprogs"}
_SITE = "kernel"
_BOOTED_S = 300
#: Label -> size, in the order in which they are cut out of the file system. /boot has room for three kernels.
_FILE_SYSTEMS = {"boot": "100M", "root": "8G"}
#: In the order of the BIOS: GRUB looks for its menu on the second.
_DISKS = ("grub", "boot", "root")


@dataclass(frozen=True, slots=True)
class VirtualMachine:
    """The disks and the QEMU process of a machine."""

    cluster: Cluster
    node: Node

    @property
    def directory(self) -> Path:
        """Where the disks and the console's log are."""
        return self.cluster.directory / "vms" / self.node.name

    @property
    def exists(self) -> bool:
        """Whether the host is a virtual machine, and not a container."""
        return self.directory.exists()

    @property
    def running(self) -> bool:
        """Whether the machine has power."""
        return self._qemu.pid() is not None

    @property
    def port(self) -> str:
        """The name of the tap device, which is there as long as QEMU runs."""
        return f"orch-vm{self.node.address.split('.', 2)[2].replace('.', '-')}"

    def create(self) -> str:
        """Make the disks from the layers of the cluster's nodes, and return the public host keys."""
        tree = self.directory / "tree"
        tree.mkdir(parents=True)
        host.ensure_tools(_TOOLS)
        aptsite.offer(_SITE, _packages() / "repository")
        for layer in nodeimage.pulling(self.cluster.version).layers:
            run(["tar", "--extract", "--numeric-owner", f"--file={layer.tar}", f"--directory={tree}"])
        self._install(tree)
        host_keys = "".join(key.read_text() for key in sorted(tree.glob("etc/ssh/ssh_host_*_key.pub")))
        (tree / "grub.img").rename(self.directory / "grub.img")
        (tree / "boot").rename(self.directory / "boot")
        (tree / "boot").mkdir()
        tree.rename(self.directory / "root")
        for label, size in _FILE_SYSTEMS.items():
            files = self.directory / label
            run(["mke2fs", "-q", "-t", "ext4", "-L", label, "-d", str(files), f"{files}.img", size])
            shutil.rmtree(files)
        return host_keys

    def start(self) -> None:
        """Switch the machine on, and return when it answers over SSH."""
        self._qemu.start(self._command())
        self._wait_for("to have a tap device", ["ip", "link", "set", "dev", self.port, "master", network.BRIDGE, "up"])
        self._wait_for("to answer", ssh.command(self.cluster, self.node.name, ("true",)))

    def stop(self) -> None:
        """Cut the power."""
        self._qemu.stop()

    def remove(self) -> None:
        """Cut the power, and delete the disks."""
        self.stop()
        shutil.rmtree(self.directory, ignore_errors=True)

    def run(self, script: str) -> str:
        """Run a shell script on the machine, and return its output."""
        return run(ssh.command(self.cluster, self.node.name, ("sh -eu",)), stdin=script)

    def _install(self, tree: Path) -> None:
        """Give the file system a kernel, a bootloader, and what Docker gives to a container."""
        names = "".join(f"{other.address} {other.name}\n" for other in self.cluster.hosts())
        source = f"deb [signed-by=/etc/apt/keyrings/{debs.KEYRING}] {aptsite.address(_SITE)} /\n"
        (tree / "etc/hosts").write_text(f"127.0.0.1 localhost\n{names}")
        (tree / "etc/resolv.conf").write_text(f"nameserver {network.NOWHERE}\n")
        (tree / "etc/apt/sources.list.d/kernel.list").write_text(source)
        (tree / "root/.ssh/authorized_keys").write_text(ssh.public_key())
        shutil.copytree(_packages() / "installed", tree / "debs")
        shutil.copytree(system.containerd_package(), tree / "debs", dirs_exist_ok=True)
        address = f"{self.node.address}/{ipaddress.ip_network(network.NODES).prefixlen}"
        inside = ["unshare", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", f"--root={tree}"]
        script = (images.FILES / "vm-system.sh").read_text()
        run([*inside, "sh", "-euc", script, "sh", self.node.name, address, network.GATEWAY], env={"PATH": layers.PATH})

    def _command(self) -> list[str]:
        mac = f"52:54:{ipaddress.ip_address(self.node.address).packed.hex(':')}"
        argv = [_QEMU, "-accel", "tcg", "-m", "4G", "-smp", "2", "-nodefaults", "-display", "none", "-serial", "stdio"]
        argv += ["-netdev", f"tap,id=lab,ifname={self.port},script=no,downscript=no"]
        argv += ["-device", f"virtio-net-pci,netdev=lab,mac={mac},romfile=", "-device", "virtio-rng-pci"]
        for disk in _DISKS:
            argv += ["-drive", f"file={self.directory / disk}.img,format=raw,if=virtio,cache=unsafe"]
        return argv

    def _wait_for(self, what: str, argv: list[str]) -> None:
        """Repeat a command until it succeeds."""
        remedy = f"less {self._qemu.log}"
        wait_for(
            f"{self.node.name} {what}",
            lambda: not self.running or attempt(argv).returncode == 0,
            timeout_s=_BOOTED_S,
            remedy=remedy,
        )
        if not self.running:
            raise LabError(f"QEMU for {self.node.name} exited:\n{self._qemu.last_words()}", remedy=remedy)

    @property
    def _qemu(self) -> Daemon:
        return Daemon("QEMU", self.directory / "qemu.pid", self.directory / "console.log")


def _packages() -> Path:
    """Return the directory with the packages that a machine has `installed`, and a `repository` with a newer kernel."""
    script = images.FILES / "vm-packages.sh"

    def build(out: Path) -> None:
        proxy = "".join(f"export {name}={shlex.quote(value)}\n" for name, value in host.apt_proxy().items())
        text = f"{proxy}set -- {shlex.join((host.debian_mirror(), host.SUITE))}\n{script.read_text()}"
        layers.in_root(rootfs.root() / "root", text, scratch=out / "scratch", binds={"/run/out": out})
        shutil.rmtree(out / "scratch")
        (out / "repository").mkdir()
        _build_repository([out / "offered"], out / "repository")

    return cache.artifact("vm-packages", [rootfs.root().name, debs.signing_key().name, script], build)
