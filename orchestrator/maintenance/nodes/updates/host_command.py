"""The user's command that `node run` executes on each drained node, and its preflight checks. Pure.

The command may upgrade Kubernetes, as the installers of k3s and RKE2 do. If the user states the version that it
installs, the checks here compare the cluster with that `wanted` version.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

import msgspec

from orchestrator.kube import rancher, versions
from orchestrator.kube.model import Node
from orchestrator.kube.versions import Version
from orchestrator.maintenance.etcd.checks import ETCD_VERSION
from orchestrator.maintenance.etcd.members import REPAIRS_MEMBER_LIST_SINCE, EtcdFacts
from orchestrator.maintenance.kubeadm.requested_apis import requested_api_finding
from orchestrator.maintenance.kubeadm.shared_checks import APIS_UNREAD, REMOVED_APIS
from orchestrator.maintenance.preflight import CLUSTER, Check, Finding, Severity

KIND = "node-run"
VERSION_SKEW = Check(
    "VersionSkew", Severity.ERROR, "the `--kubelet-version` of `node run` would violate the version skew policy"
)
#: k3s and RKE2 bring etcd 3.6 with this version of Kubernetes.
#: Source: https://github.com/k3s-io/k3s/pull/13493 and https://github.com/rancher/rke2/pull/9580
_ETCD_36_SINCE = (1, 34)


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
    prepare: tuple[str, ...] = ()  # runs on all hosts before the first drain
    variables: tuple[tuple[str, str], ...] = ()  # the playbook variables that `argv` and `prepare` use
    program: str = ""  # what the host must have; by default the first word of `argv`


def has_version(actual: str, wanted: Version) -> bool:
    """Return whether a kubelet's version is the wanted one. A suffix such as `+k3s1` is compared only if given."""
    current = versions.parse(actual)
    return current is not None and current == wanted and wanted.vendor in ("", current.vendor)


def skew_findings(wanted: Version, changed: Sequence[Node], others: Iterable[Node]) -> Iterator[Finding]:
    """Report what the version skew policy forbids. `others` are the control plane nodes that stay as they are."""
    # Only kubelets report their version per node. On k3s and RKE2 it is also that of the API server.
    for node in changed:
        current = versions.parse(node.kubelet_version)
        if current and node.control_plane and wanted.minor not in (current.minor, current.minor + 1):
            text = f"a control plane node cannot go from {versions.minor(current)} to {versions.minor(wanted)}"
            yield VERSION_SKEW.finding(node.name, text, "upgrade one minor version at a time")
    # The remaining rule only concerns workers.
    if all(node.control_plane for node in changed):
        return
    for node in others:
        current = versions.parse(node.kubelet_version)
        if current and current.major_minor < wanted.major_minor:
            text = f"it has {current}, so workers at {wanted} would be newer than the control plane"
            yield VERSION_SKEW.finding(node.name, text, "select the control plane nodes too")


def is_minor_upgrade(wanted: Version, control_planes: Iterable[Node]) -> bool:
    """Return whether one of these nodes moves to a later minor version."""
    current = (versions.parse(node.kubelet_version) for node in control_planes)
    return any(version.major_minor < wanted.major_minor for version in current if version)


def api_findings(wanted: Version, requested: Sequence[str] | None) -> Iterator[Finding]:
    """Report the requested APIs (`GROUP/VERSION/RESOURCE@RELEASE`; None if unknown) that `wanted` does not serve."""
    if requested is None:
        text = "cannot check for removed APIs: you are not allowed to read the API server's metrics"
        yield APIS_UNREAD.finding(CLUSTER, text, "grant `get` on the non-resource URL /metrics")
    current = Version(wanted.major, wanted.minor - 1, 0)  # any other step violates the version skew policy
    findings = (requested_api_finding(request, current, wanted) for request in requested or ())
    yield from (finding for finding in findings if finding.check == REMOVED_APIS.name)


def etcd_findings(wanted: Version, servers: Iterable[Node], etcd: EtcdFacts) -> Iterator[Finding]:
    """Report an embedded etcd of k3s or RKE2 that is too old for the upgrade to 3.6."""
    distribution = rancher.distribution(servers)
    if distribution is None or wanted.major_minor < _ETCD_36_SINCE:
        return
    member_versions = [versions.parse(status.version) for status in etcd.statuses]
    oldest = min((version for version in member_versions if version), default=REPAIRS_MEMBER_LIST_SINCE)
    if oldest < REPAIRS_MEMBER_LIST_SINCE:
        text = (
            f"etcd {oldest} may have a stale member list, which can break etcd 3.6; "
            f"{REPAIRS_MEMBER_LIST_SINCE} repairs it"
        )
        remedy = f"first upgrade all servers to the latest patch release of {distribution.name} 1.33"
        yield ETCD_VERSION.finding(CLUSTER, text, remedy)
