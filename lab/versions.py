"""The versions that the lab uses. Their modules are pinned, with checksums, under `lab/locks`."""

from __future__ import annotations

from dataclasses import dataclass
from types import MappingProxyType
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from collections.abc import Mapping


@dataclass(frozen=True, slots=True)
class Release:
    """A Kubernetes version, and the component versions that its kubeadm deploys.

    Source: kubeadm 1.33 to 1.38, `cmd/kubeadm/app/constants`: etcd by minor version, CoreDNS, pause.

    Attributes:
        ready_made: conda-forge has prebuilt binaries. Other versions are compiled, which takes minutes.
    """

    version: str
    etcd: str
    coredns: str
    pause: str
    ready_made: bool = False


def before(version: str, minor: int) -> bool:
    """Return whether a version is older than 1.MINOR."""
    return int(version.split(".")[1]) < minor


KUBERNETES: Mapping[str, Release] = MappingProxyType(
    {
        # kubeadm before 1.34 starts older versions of etcd and of CoreDNS. Before 1.22, they differ in ways that
        # matter: etcd is 3.4, and CoreDNS reads Endpoints instead of EndpointSlices.
        "1.20.3": Release("1.20.3", etcd="3.4.16", coredns="1.7.0", pause="3.2", ready_made=True),
        "1.21.2": Release("1.21.2", etcd="3.4.16", coredns="1.7.0", pause="3.4.1", ready_made=True),
        "1.23.6": Release("1.23.6", etcd="3.5.21", coredns="1.12.1", pause="3.6", ready_made=True),
        "1.24.3": Release("1.24.3", etcd="3.5.21", coredns="1.12.1", pause="3.7", ready_made=True),
        "1.25.3": Release("1.25.3", etcd="3.5.21", coredns="1.12.1", pause="3.8", ready_made=True),
        "1.26.15": Release("1.26.15", etcd="3.5.21", coredns="1.12.1", pause="3.9"),
        "1.27.16": Release("1.27.16", etcd="3.5.21", coredns="1.12.1", pause="3.9"),
        "1.28.15": Release("1.28.15", etcd="3.5.21", coredns="1.12.1", pause="3.9"),
        "1.29.4": Release("1.29.4", etcd="3.5.21", coredns="1.12.1", pause="3.9", ready_made=True),
        "1.30.3": Release("1.30.3", etcd="3.5.21", coredns="1.12.1", pause="3.9", ready_made=True),
        "1.31.4": Release("1.31.4", etcd="3.5.21", coredns="1.12.1", pause="3.10", ready_made=True),
        "1.32.3": Release("1.32.3", etcd="3.5.21", coredns="1.12.1", pause="3.10", ready_made=True),
        "1.33.4": Release("1.33.4", etcd="3.5.21", coredns="1.12.1", pause="3.10", ready_made=True),
        "1.34.3": Release("1.34.3", etcd="3.6.5", coredns="1.12.1", pause="3.10.1", ready_made=True),
        "1.35.4": Release("1.35.4", etcd="3.6.6", coredns="1.13.1", pause="3.10.1"),
        "1.36.3": Release("1.36.3", etcd="3.6.8", coredns="1.14.2", pause="3.10.2"),
        "1.37.2": Release("1.37.2", etcd="3.7.0", coredns="1.14.6", pause="3.10.2"),
        "1.38.0-rc.0": Release("1.38.0-rc.0", etcd="3.7.3", coredns="1.15.0", pause="3.10.2"),
    }
)
KIND = "0.33.0"
#: For kubeadm before 1.31, which reaches the container runtime through crictl.
CRICTL = "1.34.0"
VERSITYGW = "1.8.0"
SEAWEEDFS = "4.18"
KUBE_ROUTER = "2.1.0"
FLANNEL = "0.28.4"
#: The last release of the CNI plugins that includes Flannel's.
FLANNEL_PLUGIN = "0.9.1"
AZURITE = "3.37.0"
OPENSSH = "10.5p1"
SHELLCHECK = "0.11.0"
OLD_ETCD = "3.5.1"
#: For containerd 2, sudo-rs and Rust coreutils, which Debian 12 lacks or has only in early versions.
NEWER_SUITE = "forky"
#: For machines that compile nothing. The oldest releases use this etcd too.
READY_MADE_ETCD = "3.4.16"
READY_MADE_KIND = "0.31.0"
#: For machines without Go: conda-forge's version, and its build that needs no C compiler.
GO = "1.26.3 h1a1113d_0"

#: The versions that nodes are offered by default.
USUAL = ("1.33.4", "1.34.3")
DEFAULT = "1.33.4"
#: The API tier's version: the newest one with prebuilt binaries.
API_TIER = "1.34.3"
DEMO = API_TIER
#: The essential API tests also run on these. Each lacks an API that the next one has.
OLD_API_TIERS = ("1.20.3", "1.21.2", "1.25.3", "1.29.4")
#: For tests that need the newest release.
NEWEST = "1.37.2"
OLDEST = "1.31.4"
#: The Kubernetes whose pinned modules build the lab's CSI driver. The driver runs on nodes of any version.
CSI_DRIVER = NEWEST
