"""Signed rpm packages and their repositories: Kubernetes as pkgs.k8s.io has it, Docker's containerd, and a system.

Debian's own dnf, rpmbuild and createrepo_c do the work, in a layer above the file system of nodes.
"""

from __future__ import annotations

import shutil
import tempfile
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cache, debs, host, layers, programs, rootfs, systempackages
from lab.processes import run

if TYPE_CHECKING:
    from collections.abc import Mapping, Sequence

#: The key, in each repository. Source: Kubernetes' documentation, "Installing kubeadm".
KEY = "repodata/repomd.xml.key"
_TOOLS = ("dnf", "dnf-plugins-core", "rpm", "createrepo-c", "gpg-agent")
_UNITS = "/usr/lib/systemd/system"
_BUILD = "150500.1.1"  # the release of a first build at pkgs.k8s.io

# Debian's rpm has its database in the user's home directory.
_INSTALL_TOOLS = """
dpkg --install /run/in/*.deb
mkdir -p /etc/rpm; echo '%_dbpath /var/lib/rpm' > /etc/rpm/macros
"""
_PACK = """
export HOME=/tmp
gpg --batch --quiet --import /run/key/secret.asc
for spec in /run/in/*.spec; do
  rpmbuild --quiet -bb --define '_rpmdir /run/out' --define '_binary_payload w0.ufdio' --define '_build_id_links none' \
    --define '__os_install_post %{nil}' --define 'debug_package %{nil}' --define '_topdir /run/in/top' "$spec"
done
rpmsign --addsign --define '_gpg_name lab@example.invalid' --define '__gpg /usr/bin/gpg' /run/out/*/*.rpm
"""
_INDEX = f"""
createrepo_c --quiet --no-database /run/out
[ ! -e /run/out/updateinfo.xml ] || modifyrepo_c /run/out/updateinfo.xml /run/out/repodata
cp /run/key/Release.key /run/out/{KEY}
export HOME=/tmp
gpg --batch --quiet --import /run/key/secret.asc
gpg --batch --armor --detach-sign /run/out/repodata/repomd.xml
"""
_ADVISORY = f"""\
<updates><update from="lab" status="final" type="security" version="1"><id>LAB-1</id><title>LAB-1</title>
<severity>Important</severity><issued date="2026-01-01 00:00:00"/><pkglist><collection><name>lab</name>
<package name="lab-security" version="{systempackages.NEWER}" release="1.el9" epoch="0" arch="x86_64">
<filename>lab-security.rpm</filename></package></collection></pkglist></update></updates>
"""


@dataclass(frozen=True, slots=True)
class Rpm:
    """The input for one rpmbuild package."""

    name: str
    version: str
    release: str
    files: Mapping[str, Path | str] = field(default_factory=dict)  # path -> a file here, or its text
    tags: tuple[str, ...] = ()  # such as `Requires: iptables`
    scripts: str = ""


def tools() -> Path:
    """Return a directory with dnf and the tools of rpm: below `upper`, and as a layer."""
    return cache.artifact("dnf-tools", [rootfs.root().name, *_TOOLS, _INSTALL_TOOLS], _install_tools)


def with_tools(script: str, scratch: Path, binds: Mapping[str, Path]) -> Path:
    """Run a script in the file system of nodes with `tools`, and return the directory of what it changed."""
    both = Path(f"{tools() / 'upper'}:{rootfs.root() / 'root'}")  # as overlayfs takes several directories
    return layers.in_root(both, script, scratch=scratch, binds=binds)


def kubernetes(version: str) -> Path:
    """Return a directory with the packages of one version."""
    node, kubectl = programs.node(version), programs.kubectl(version)
    number = version.replace("-", "~")
    units = debs._node_files() / "etc/systemd/system"  # noqa: SLF001 - any change of lab/debs.py rebuilds all nodes
    drop_in = (units / "kubelet.service.d/10-kubeadm.conf").read_text().replace("/etc/default/", "/etc/sysconfig/")
    kubelet: dict[str, Path | str] = {
        "/usr/bin/kubelet": node / "kubelet",
        f"{_UNITS}/kubelet.service": units / "kubelet.service",
        "/etc/sysconfig/kubelet": "KUBELET_EXTRA_ARGS=\n",
    }
    kubeadm: dict[str, Path | str] = {
        "/usr/bin/kubeadm": node / "kubeadm",
        f"{_UNITS}/kubelet.service.d/10-kubeadm.conf": drop_in,
    }
    # Each minor version has newer network plugins. They are where the lab's containerd looks for them.
    plugins = _of_nodes(*(f"/usr/lib/cni/{name}" for name in ("loopback", "ptp", "host-local", "portmap")))
    needs = ("Requires: iptables >= 1.4.21", "Requires: kubernetes-cni >= 1.2.0", "Requires: util-linux")
    return packed(
        f"rpms-{version}",
        Rpm("kubeadm", number, _BUILD, kubeadm),
        Rpm("kubectl", number, _BUILD, {"/usr/bin/kubectl": kubectl}),
        Rpm("kubelet", number, _BUILD, kubelet, needs),
        Rpm("kubernetes-cni", f"1.{int(version.split('.')[1]) - 27}.0", _BUILD, plugins),
    )


def runtime() -> Path:
    """Return a directory with `containerd.io` in two releases.

    Source: docker/containerd-packaging, `rpm/containerd.spec`: its settings switch CRI off, and an update restarts it.
    """
    files = _of_nodes("/usr/bin/containerd", "/usr/bin/containerd-shim-runc-v2", "/usr/bin/ctr", "/usr/sbin/runc")
    files |= _of_nodes(f"{_UNITS}/containerd.service") | {"/etc/containerd/config.toml": 'disabled_plugins = ["cri"]\n'}
    restart = "%postun\n[ $1 = 0 ] || systemctl try-restart containerd.service || :\n"
    provides = ("Provides: containerd", "Provides: runc")
    releases = (Rpm("containerd.io", "1.6.20", f"3.{number}.el9", files, provides, restart) for number in (1, 2))
    return packed("rpms-runtime", *releases)


def system() -> Path:
    """Return a directory with a package that represents the base system, and small packages in two versions."""
    given = ("/bin/sh", "iptables = 1.8.10", "util-linux", "system-release", "system-release(releasever) = 9")
    small = (
        # Several kernels are installed at once, so each has a file of its own.
        Rpm(name, version, "1.el9", {f"/etc/{name}{version * (name == 'kernel')}.conf": f"version = {version}\n"})
        for name in ("kernel", "lab-plain", "lab-security")
        for version in (systempackages.OLDER, systempackages.NEWER)
    )
    release = Rpm("rocky-release", "9.6", "1.el9", tags=tuple(f"Provides: {name}" for name in given))
    return packed("rpms-system", release, *small)


def repository(name: str, sources: Sequence[Path]) -> Path:
    """Return a repository with the packages of some directories."""

    def build(out: Path) -> None:
        (out / "x86_64").mkdir()
        for rpm in {rpm.name: rpm for source in sources for rpm in source.glob("x86_64/*.rpm")}.values():
            (out / "x86_64" / rpm.name).hardlink_to(rpm)
        if any(out.glob("x86_64/lab-security-*")):
            (out / "updateinfo.xml").write_text(_ADVISORY)
        with tempfile.TemporaryDirectory(dir=out) as scratch:
            with_tools(_INDEX, Path(scratch), {"/run/out": out, "/run/key": debs.signing_key()})

    return cache.artifact(f"dnf-{name}", [*(source.name for source in sources), _INDEX, _ADVISORY], build)


def _of_nodes(*paths: str) -> dict[str, Path | str]:
    return {path: rootfs.root() / f"root{path}" for path in paths}


def _install_tools(out: Path) -> None:
    root = rootfs.root() / "root"
    with tempfile.TemporaryDirectory(dir=out) as scratch:
        fetched = Path(scratch) / "debs"
        (fetched / "partial").mkdir(parents=True)
        _download_missing(_TOOLS, root / "var/lib/dpkg/status", fetched)
        changed = layers.in_root(root, _INSTALL_TOOLS, scratch=Path(scratch), binds={"/run/in": fetched})
        for unwanted in ("usr/share/doc", "usr/share/man", "usr/share/locale"):
            shutil.rmtree(changed / unwanted, ignore_errors=True)
        layers.pack(changed.rename(out / "upper"), out)


def _download_missing(packages: Sequence[str], status: Path, into: Path) -> None:
    """Download Debian packages, and any dependencies that are missing from dpkg's `status` file."""
    with tempfile.TemporaryDirectory(prefix="lab-") as scratch:
        (Path(scratch) / "lists/partial").mkdir(parents=True)
        source = Path(scratch) / "sources.list"
        keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
        source.write_text(f"deb [signed-by={keyring}] {host.debian_mirror()} {host.SUITE} main\n")
        settings = {"Dir::Etc::sourcelist": source, "Dir::Etc::sourceparts": "-", "Dir::State::status": status}
        settings |= {"Dir::State::lists": f"{scratch}/lists", "Dir::Cache": scratch, "Dir::Cache::archives": into}
        apt = ["apt-get", "-q", "--option=APT::Sandbox::User=root", *(f"-o{key}={to}" for key, to in settings.items())]
        run([*apt, "update"])
        run([*apt, "install", "--yes", "--download-only", "--no-install-recommends", *packages])


def packed(name: str, *packages: Rpm) -> Path:
    """Return a directory with signed packages below `x86_64`."""

    def build(out: Path) -> None:
        with tempfile.TemporaryDirectory(dir=out) as scratch:
            given = Path(scratch) / "in"
            for number, package in enumerate(packages):
                _lay_out(package, given / str(number))
            with_tools(_PACK, Path(scratch), {"/run/in": given, "/run/out": out, "/run/key": debs.signing_key()})

    # The path of a file has the digest of what it was built from.
    described = repr(packages).replace(str(cache.root()), "")
    return cache.artifact(name, [described, tools().name, debs.signing_key().name, _PACK], build)


def _lay_out(package: Rpm, tree: Path) -> None:
    """Write a package's files into a directory, and its spec file next to it."""
    tree.mkdir(parents=True)
    listed = []
    for path, source in package.files.items():
        target = tree / path.lstrip("/")
        target.parent.mkdir(parents=True, exist_ok=True)
        if isinstance(source, str):
            target.write_text(source)
        else:
            shutil.copyfile(source, target)
        target.chmod(0o644 if path.startswith(("/etc/", _UNITS)) else 0o755)
        listed.append(f"%config(noreplace) {path}" if path.startswith("/etc/") else path)
    head = (f"Name: {package.name}", f"Version: {package.version}", f"Release: {package.release}", *package.tags)
    fixed = ("Summary: a package of the rehearsal lab", "License: Apache-2.0", "AutoReqProv: no", "%description")
    install = ("%install", f"cp -al /run/in/{tree.name}/. %{{buildroot}}")
    tree.with_suffix(".spec").write_text("\n".join((*head, *fixed, *install, package.scripts, "%files", *listed, "")))
