"""Kubernetes binaries: prebuilt if conda-forge has the version, otherwise compiled."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import gobuild, readymade, versions

if TYPE_CHECKING:
    from pathlib import Path


def control_plane(version: str) -> Path:
    """Return a directory with kube-apiserver, kube-controller-manager, kube-scheduler and kubectl."""
    if not versions.KUBERNETES[version].ready_made:
        return gobuild.control_plane(version)
    packages = [f"kubernetes-{part} =={version}" for part in ("server", "client")]
    return readymade.programs(f"control-plane-{version}", *packages)


def node(version: str) -> Path:
    """Return a directory with kubeadm, kubelet and kube-proxy."""
    if not versions.KUBERNETES[version].ready_made:
        return gobuild.node(version)
    return readymade.programs(f"node-programs-{version}", f"kubernetes-node =={version}")


def kubectl(version: str) -> Path:
    """Return a kubectl of that version."""
    return control_plane(version) / "kubectl"


def kind(*, newest: bool) -> Path:
    """Return kind: a prebuilt version, or the newest one, which takes a minute to compile.

    Only the newest one starts the lab's load balancer, and configures kubeadm 1.37 and later.
    """
    if newest:
        return gobuild.kind() / "kind"
    return readymade.programs("kind-ready-made", f"kubernetes-kind =={versions.READY_MADE_KIND}") / "kind"


def etcd(version: str, *, ready_made: bool = False) -> Path:
    """Return a directory with etcd and etcdctl: of the version that kubeadm starts, or an older one of conda-forge."""
    return gobuild.etcd(versions.READY_MADE_ETCD if ready_made else versions.KUBERNETES[version].etcd)
