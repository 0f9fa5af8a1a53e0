"""apt and dpkg directories in a mount namespace: the real tools change packages, but not on this machine."""

import hashlib
import shutil
import subprocess
import tempfile
from pathlib import Path

from orchestrator.transport.commands import with_timeout

PARTS = (
    *(f"etc/apt/{part}" for part in ("sources.list.d", "preferences.d", "apt.conf.d", "auth.conf.d", "trusted.gpg.d")),
    *("var/lib/apt/lists/partial", "var/cache/apt/archives/partial"),
    *(f"var/lib/dpkg/{part}" for part in ("info", "updates", "triggers")),
    "run",
)
WITHIN = """
root=$1 before=$2; shift 2
for part in etc/apt var/lib/apt var/cache/apt var/lib/dpkg run; do mount --bind "$root/$part" "/$part" || exit 99; done
eval "$before" || exit 98
exec "$@"
"""
#: Each minor with its version, and its dependencies.
VERSIONS = {"1.36": "1.36.3", "1.37": "1.37.2"}


def package(directory, name, version, depends="", *, files=(), scripts=()):
    """Build a package, and return its entry for an index. `files` are configuration files."""
    with tempfile.TemporaryDirectory() as tree:
        Path(tree).chmod(0o755)
        control = Path(tree, "DEBIAN/control")
        control.parent.mkdir()
        fields = {"Package": name, "Version": version, "Architecture": "all", "Maintainer": "Lab <lab@example.invalid>"}
        fields |= {"Depends": depends} if depends else {}
        text = "".join(f"{key}: {value}\n" for key, value in {**fields, "Description": name}.items())
        control.write_text(text)
        for path, content in dict(files).items():
            Path(tree, path.lstrip("/")).parent.mkdir(parents=True, exist_ok=True)
            Path(tree, path.lstrip("/")).write_text(content)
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


class AptHost:
    """A host that differs from this machine only in its packages. It can start as a copy of another."""

    def __init__(self, root, *, like=None):
        self.root = root
        if like:
            shutil.copytree(like.root, root)
            return
        for part in PARTS:
            (root / part).mkdir(parents=True)
        (root / "var/lib/dpkg/status").touch()

    def write(self, path, text):
        (self.root / path.lstrip("/")).write_text(text)

    def read(self, path):
        return (self.root / path.lstrip("/")).read_text()

    def run(self, script, *words, before="", stdin=""):
        """Run a script after a line that prepares the host, and return the result."""
        argv = with_timeout(["sh", "-c", script, "sh", *words], timeout_s=60.0)
        line = ["unshare", "--mount", "--propagation", "private", "sh", "-c", WITHIN, "sh", str(self.root), before]
        return subprocess.run(
            [*line, *argv], input=stdin, capture_output=True, check=False, text=True, errors="surrogateescape"
        )

    def do(self, line):
        """Run a command on the host, as an administrator would."""
        done = self.run(line)
        assert done.returncode == 0, done.stderr
        return done.stdout
