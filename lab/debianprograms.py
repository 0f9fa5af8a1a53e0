"""Debian's builds of programs that tests run next to a cluster. They are unpacked, not installed."""

from __future__ import annotations

from pathlib import Path

from lab import cache, systempackages
from lab.processes import run

MONITORING = ("prometheus", "prometheus-alertmanager")
#: With the libraries that a node does not have.
POSTGRES = (
    "postgresql-15", "postgresql-client-15", "libpq5", "libicu72", "libxml2", "libldap-2.5-0", "libsasl2-2",
)  # fmt: skip
LIBRARIES = "usr/lib/x86_64-linux-gnu"


def unpacked(packages: tuple[str, ...]) -> Path:
    """Return a directory with the files of these packages."""

    def build(out: Path) -> None:
        systempackages.download(out, *packages)
        for package in sorted(out.glob("*.deb")):
            run(["dpkg-deb", "--extract", str(package), str(out / "root")])
            package.unlink()

    return cache.artifact(f"debian-{packages[0]}", packages, build) / "root"
