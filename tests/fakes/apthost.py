"""A `ShellHost` with the real apt and dpkg, and packages and repositories for it."""

import hashlib
import subprocess
import tempfile
from pathlib import Path

from tests.fakes.shellhost import ShellHost

PARTS = (
    *(f"etc/apt/{part}" for part in ("sources.list.d", "preferences.d", "apt.conf.d", "auth.conf.d", "trusted.gpg.d")),
    *("var/lib/apt/lists/partial", "var/cache/apt/archives/partial"),
    *(f"var/lib/dpkg/{part}" for part in ("info", "updates", "triggers")),
    "var/log/apt",
)
#: apt and dpkg, what they call, and what tests need to prepare a host.
TOOLS = (
    "apt-cache", "apt-config", "apt-get", "apt-key", "apt-mark", "dpkg", "dpkg-deb", "dpkg-query", "dpkg-split",
    "dpkg-trigger", "expr", "findfs", "findmnt", "gpg", "gpgconf", "gpgv", "ldconfig", "mount", "python3",
    "start-stop-daemon",
)  # fmt: skip
#: Each minor with its version, and its dependencies.
VERSIONS = {"1.36": "1.36.3", "1.37": "1.37.2"}


def package(directory, name, version, depends="", *, files=(), scripts=(), programs=()):
    """Build a package, and return its entry for an index. `files` are configuration files."""
    with tempfile.TemporaryDirectory() as tree:
        Path(tree).chmod(0o755)
        control = Path(tree, "DEBIAN/control")
        control.parent.mkdir()
        fields = {"Package": name, "Version": version, "Architecture": "all", "Maintainer": "Lab <lab@example.invalid>"}
        fields |= {"Depends": depends} if depends else {}
        text = "".join(f"{key}: {value}\n" for key, value in {**fields, "Description": name}.items())
        control.write_text(text)
        for path, content in (dict(files) | dict(programs)).items():
            Path(tree, path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
            Path(tree, path.lstrip("/")).write_text(content)
        for path in dict(programs):
            Path(tree, path.lstrip("/")).chmod(0o755)
        control.with_name("conffiles").write_text("".join(f"{path}\n" for path in dict(files)))
        for script, content in dict(scripts).items():
            control.with_name(script).write_text(f"#!/bin/sh\n{content}\n")
            control.with_name(script).chmod(0o755)
        file = directory / f"{name}_{version}_all.deb"
        subprocess.run(["dpkg-deb", "-Znone", "--build", tree, file], check=True, capture_output=True)
    digest = hashlib.sha256(file.read_bytes()).hexdigest()
    return f"{text}Filename: ./{file.name}\nSize: {file.stat().st_size}\nSHA256: {digest}\n\n"


def repository(directory, *minors):
    """Packages as pkgs.k8s.io has them: kubeadm and kubelet depend on others of their own minor."""
    directory.mkdir(parents=True)
    index = ""
    for minor in minors:
        version = f"{VERSIONS[minor]}-1.1"
        index += package(directory, "cri-tools", f"{minor}.0-1.1")
        index += package(directory, "kubernetes-cni", f"{minor}.0-1.1")
        index += package(directory, "kubeadm", version, f"cri-tools (>= {minor}.0)")
        index += package(directory, "kubelet", version, f"kubernetes-cni (>= {minor}.0)")
        index += package(directory, "kubectl", version)
    (directory / "Packages").write_text(index)


def publish(directory, suite, index):
    """Write the index of a repository, and a Release file that names its suite."""
    (directory / "Packages").write_text(index)
    digest = hashlib.sha256(index.encode()).hexdigest()
    fields = {"Origin": "Lab", "Label": "Lab", "Suite": suite, "Date": "Thu, 01 Jan 2026 00:00:00 UTC"}
    text = "".join(f"{key}: {value}\n" for key, value in fields.items())
    (directory / "Release").write_text(f"{text}SHA256:\n {digest} {len(index.encode())} Packages\n")


class AptHost(ShellHost):
    """A host with this machine's apt and dpkg, and no packages. Repositories are on loopback or in temporary files."""

    shares_network = shares_processes = True
    shared_directories = (tempfile.gettempdir(),)

    def _install(self):
        super()._install()
        self.add_tools(*TOOLS)
        self.add_directories("lib", "apt", "dpkg", "python3*")
        self.add_directories("share", "dpkg")
        for part in PARTS:
            self.path(part).mkdir(parents=True)
        self.write("/var/lib/dpkg/status")
        self.write("/etc/os-release", 'ID=debian\nPRETTY_NAME="Debian GNU/Linux 12 (bookworm)"\n')
        self.write("/etc/passwd", "root:x:0:0::/root:/bin/sh\n_apt:x:42:65534::/nonexistent:/bin/false\n")
