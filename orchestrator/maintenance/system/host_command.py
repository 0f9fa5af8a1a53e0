"""The user's command of `node run`, and what follows from it for each node. Pure."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.kube import versions
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.findings import Finding, Severity

KIND = "node-run"
#: The name by which `--accept` allows any kubelet version.
VERSION_SKEW = "VersionSkew"


class LocalFile(msgspec.Struct, frozen=True):
    """A file of this machine that is copied to the command's working directory."""

    path: str  # absolute
    name: str  # on the host
    sha256: str


@dataclass(frozen=True, slots=True)
class HostCommand:
    """What runs on each host."""

    argv: tuple[str, ...]
    timeout_s: float
    files: tuple[LocalFile, ...] = ()
    kubelet_version: Version | None = None  # the version that the command installs


def has_version(actual: str, wanted: Version) -> bool:
    """Return whether a kubelet's version is the wanted one. A suffix such as `+k3s1` only counts if it is wanted."""
    found = versions.parse(actual)
    return found is not None and found == wanted and wanted.vendor in ("", found.vendor)


def skew_findings(wanted: Version, changed: Sequence[Node], others: Iterable[Node]) -> Iterator[Finding]:
    """Report what the version skew policy forbids. `others` are the control plane nodes that stay as they are."""
    # Only kubelets report their version per node. On k3s and RKE2 it is also that of the API server.
    for node in changed:
        current = versions.parse(node.kubelet_version)
        if current and node.control_plane and wanted.minor not in (current.minor, current.minor + 1):
            text = f"a control plane node cannot go from {versions.minor(current)} to {versions.minor(wanted)}"
            yield Finding(VERSION_SKEW, Severity.ERROR, node.name, text, "upgrade one minor version at a time")
    if all(node.control_plane for node in changed):
        return
    for node in others:
        current = versions.parse(node.kubelet_version)
        if current and current.line < wanted.line:
            text = f"it has {current}, so workers at {wanted} would be newer than the control plane"
            yield Finding(VERSION_SKEW, Severity.ERROR, node.name, text, "select the control plane nodes too")
