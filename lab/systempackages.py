"""Debian packages that nodes can install and upgrade: container runtime, and small packages in two versions.

The newer versions are always the same, so an upgrade of a node's system works the same every day.
"""

from __future__ import annotations

import tempfile
from contextlib import contextmanager
from pathlib import Path
from typing import TYPE_CHECKING, Literal

from lab import aptsite, cache, debs, host, images, rootfs
from lab.debs import _build_repository, _sign  # private: any change of lab/debs.py rebuilds Kubernetes' packages
from lab.processes import run

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping

RUNTIME = ("containerd", "runc", "containernetworking-plugins")
OLDER, NEWER = "1.0", "1.1"
_REBUILT = "+lab1"  # behind the version of the newer containerd, which is the same program
_SITE = "system"
# What apt shows of a security update on Debian. Source: Release of https://deb.debian.org/debian-security.
_SECURITY = "Label: Debian-Security\nSuite: stable-security\nCodename: bookworm-security"
# Source: unattended-upgrades, debian/postinst.d/unattended-upgrades, which Debian runs after a kernel's installation.
_ASK_FOR_REBOOT = """#!/bin/sh
set -e
[ "$1" = configure ] || exit 0
echo "*** System restart required ***" > /run/reboot-required
echo "$DPKG_MAINTSCRIPT_PACKAGE" >> /run/reboot-required.pkgs
"""
#: Package -> the maintainer scripts of its newer version.
PACKAGES: Mapping[str, Mapping[str, str]] = {
    "lab-kernel": {"postinst": _ASK_FOR_REBOOT},
    "lab-plain": {},
    "lab-security": {},
}


def repositories() -> Path:
    """Return the directory with the signed repositories `main` and `security`."""
    inputs: list[str | Path] = [_runtime().name, debs.signing_key().name, Path(__file__)]
    return cache.artifact("system-packages", inputs, _build)


def serve() -> None:
    """Offer the repositories to the nodes."""
    aptsite.offer(_SITE, repositories())


def sources() -> str:
    """Return the script that adds the repositories to a node's apt sources."""
    signed = f"[signed-by=/etc/apt/keyrings/{debs.KEYRING}]"
    lines = (f"deb {signed} {aptsite.address(f'{_SITE}/{part}')} /\n" for part in ("main", "security"))
    return f"cat > /etc/apt/sources.list.d/lab.list <<'FILE'\n{''.join(lines)}FILE\n"


def script(state: Literal["older", "newer"]) -> str:
    """Return the script that installs the packages on a node in their older or newer versions."""
    return f"set -- {state}\n{sources()}{(images.FILES / 'system-packages.sh').read_text()}"


def _runtime() -> Path:
    """Return a directory with the container runtime as Debian packages it, from the archive that nodes are made of."""
    return cache.artifact("runtime-debs", [rootfs.root().name, *RUNTIME], lambda out: download(out, *RUNTIME))


def download(out: Path, *packages: str, suite: str = host.SUITE) -> None:
    """Download packages from Debian's archive, by default from the suite that nodes are made of."""
    with _apt_get(suite) as apt:
        run([*apt, "download", *packages], cwd=out)


def download_for_nodes(out: Path, *packages: str) -> None:
    """Download packages, and those of their dependencies that a node lacks."""
    installed = rootfs.root() / "root/var/lib/dpkg/status"
    options = (f"--option=Dir::State::status={installed}", f"--option=Dir::Cache::archives={out}")
    with _apt_get(host.SUITE) as apt:
        run([*apt, *options, "install", "--yes", "--download-only", "--no-install-recommends", *packages])


@contextmanager
def _apt_get(suite: str) -> Iterator[list[str]]:
    """Yield the command line of an apt-get that knows only this suite, and leaves this machine's lists alone."""
    with tempfile.TemporaryDirectory(prefix="lab-") as scratch:
        lists = Path(scratch) / "lists"
        (lists / "partial").mkdir(parents=True)
        source = Path(scratch) / "sources.list"
        keyring = "/usr/share/keyrings/debian-archive-keyring.gpg"
        source.write_text(f"deb [signed-by={keyring}] {host.debian_mirror()} {suite} main\n")
        Path(scratch).chmod(0o755)  # apt reads as a user of its own
        settings = {"Dir::Etc::sourcelist": source, "Dir::Etc::sourceparts": "-", "Dir::State::lists": lists}
        settings |= {"Dir::Cache": scratch, "APT::Sandbox::User": "root"}
        apt = ["apt-get", "-q", *(f"--option={key}={value}" for key, value in settings.items())]
        run([*apt, "update"])
        yield apt


def _build(out: Path) -> None:
    with tempfile.TemporaryDirectory(dir=out) as scratch:
        main, security = Path(scratch) / "main", Path(scratch) / "security"
        main.mkdir()
        security.mkdir()
        for deb in _runtime().glob("*.deb"):
            (main / deb.name).hardlink_to(deb)
        _rebuild_containerd(main)
        for name, scripts in PACKAGES.items():
            pack(name, OLDER, {}, main)
            pack(name, NEWER, scripts, security if name == "lab-security" else main)
        for source in (main, security):
            place = out / source.name
            place.mkdir()
            _build_repository([source], place)
    release = out / "security" / "Release"
    release.write_text(release.read_text().replace("Label: rehearsal-lab", _SECURITY))
    _sign(release.parent)


def pack(name: str, version: str, scripts: Mapping[str, str], into: Path, files: Path | None = None) -> None:
    """Build a package with one setting, which its user may change, and with the `files` of a directory."""
    with tempfile.TemporaryDirectory(dir=into) as directory:
        tree = Path(directory)
        tree.chmod(0o755)
        (tree / "etc").mkdir()
        (tree / f"etc/{name}.conf").write_text(f"version = {version}\n")
        control = {
            "Package": name,
            "Version": version,
            "Architecture": "amd64",
            "Maintainer": "Rehearsal lab <lab@example.invalid>",
            "Description": "a package of the rehearsal lab, to try upgrades with",
        }
        if files:
            files.rename(tree / "opt")
        (tree / "DEBIAN").mkdir()
        (tree / "DEBIAN/control").write_text("".join(f"{key}: {value}\n" for key, value in control.items()))
        (tree / "DEBIAN/conffiles").write_text(f"/etc/{name}.conf\n")
        for kind, text in scripts.items():
            (tree / "DEBIAN" / kind).write_text(text)
            (tree / "DEBIAN" / kind).chmod(0o755)
        _pack_tree(tree, into / f"{name}_{version}_amd64.deb")


def _rebuild_containerd(place: Path) -> None:
    """Add a newer revision of containerd, whose installation restarts it as Debian's does."""
    (deb,) = place.glob("containerd_*.deb")
    with tempfile.TemporaryDirectory(dir=place) as directory:
        tree = Path(directory) / "tree"
        run(["dpkg-deb", "--raw-extract", str(deb), str(tree)])
        control = tree / "DEBIAN/control"
        version = run(["dpkg-deb", "--field", str(deb), "Version"]).strip()
        control.write_text(control.read_text().replace(f"Version: {version}", f"Version: {version}{_REBUILT}"))
        _pack_tree(tree, place / f"containerd_{version.replace(':', '%3a')}{_REBUILT}_amd64.deb")


def _pack_tree(tree: Path, target: Path) -> None:
    run(["dpkg-deb", "-Zgzip", "-z1", "--root-owner-group", "--build", str(tree), str(target)])
