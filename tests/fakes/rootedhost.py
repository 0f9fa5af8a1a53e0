"""A host that is a directory. Scripts look there for files and binaries, then fall back to this machine's binaries."""

import os
import subprocess
from pathlib import Path

#: Paths that are the host's own. All others are this machine's.
PLACES = (
    "/etc/kubernetes", "/etc/cni", "/etc/apt", "/etc/containerd", "/etc/systemd/system", "/etc/modules-load.d",
    "/etc/sysctl.d", "/etc/os-release", "/var/lib/kubelet", "/var/lib/containerd", "/var/lib/etcd",
    "/var/lib/orchestrator", "/run/orchestrator", "/proc/sys", "/proc/swaps", "/proc/filesystems", "/sys/class/net",
    "/usr/local/share/ca-certificates", "/etc/sysconfig", "/lib/systemd", "/etc/hostname", "/etc/selinux",
    "/etc/pki/ca-trust",
)  # fmt: skip


class RootedHost:
    """The directory `root`.

    Attributes:
        root: The host's `/`.
    """

    def __init__(self, root):
        self.root = root
        self._seen = root.parent / "root"  # the root as scripts see it: the same for all hosts
        for place in ("run", "var/lib/orchestrator", "etc/systemd/system"):
            (root / place).mkdir(parents=True, exist_ok=True)

    def program(self, name, text=""):
        """`text` is shell code, in which `ROOT` means the directory."""
        self.write(f"/bin/{name}", f"#!/bin/sh\n{text.replace('ROOT', str(self.root))}\n").chmod(0o755)

    def write(self, path, text=""):
        file = self.root / path.lstrip("/")
        file.parent.mkdir(parents=True, exist_ok=True)
        file.write_text(text)
        return file

    def path(self, path):
        return self.root / path.lstrip("/")

    def read(self, path):
        return self.path(path).read_text()

    def run(self, script, *words, check=True):
        """Run a shell script. With `check`, it must succeed."""
        for place in PLACES:
            script = script.replace(place, f"{self._seen}{place}")
        self._seen.unlink(missing_ok=True)
        self._seen.symlink_to(self.root)
        environ = {**os.environ, "PATH": f"{self.root}/bin:{_programs(self.root.parent / 'programs')}"}
        argv = ["sh", "-c", script, "sh", *words]
        done = subprocess.run(argv, env=environ, capture_output=True, timeout=300, check=False)
        assert done.returncode == 0 or not check, (done.stdout + done.stderr).decode()
        return done


#: A bare host has no node binaries, and no command in a test may change this machine.
NOT_THERE = {
    "containerd", "ctr", "kubeadm", "kubelet", "kubectl", "apt-get", "apt-mark", "dpkg", "systemctl", "swapon",
    "swapoff", "modprobe", "update-ca-certificates", "ip", "nft", "iptables-restore", "ip6tables-restore",
}  # fmt: skip


def _programs(directory):
    """Create a directory with all of this machine's binaries except these."""
    if not directory.exists():
        directory.mkdir()
        found = {file.name: file for place in ("/sbin", "/bin") for file in Path(place).iterdir()}
        for name in found.keys() - NOT_THERE:
            (directory / name).symlink_to(found[name])
    return directory
