"""Build the configuration file for `kubeadm join`."""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any

lazy from cryptography.hazmat.primitives import serialization

from orchestrator.kube.pem import load_certificates
from orchestrator.kube.versions import Version


@dataclass(frozen=True, slots=True, kw_only=True)
class JoiningNode:
    """What kubeadm needs to know about the new node."""

    name: str
    version: Version
    taints: Sequence[str]  # as `KEY=VALUE:EFFECT` or `KEY:EFFECT`
    ignored_checks: Sequence[str]  # kubeadm's preflight checks that may fail
    kubelet_flags: Mapping[str, str]  # without dashes
    control_plane: bool
    address: str  # of its API server; unused for a worker
    api_port: int  # unused for a worker


def join_configuration(node: JoiningNode, token: str, endpoint: str, ca_cert_hashes: Sequence[str]) -> dict[str, Any]:
    """Return kubeadm's JoinConfiguration for a node that joins the cluster at `endpoint`."""
    # Source: kubeadm, `v1beta4`, which is there since 1.31 and takes flags as a list, and `v1beta3`.
    is_v1beta4 = node.version.major_minor >= (1, 31)
    flags = node.kubelet_flags
    taints = list(node.taints)
    if node.control_plane:
        taints.insert(0, "node-role.kubernetes.io/control-plane:NoSchedule")
    configuration: dict[str, Any] = {
        "apiVersion": f"kubeadm.k8s.io/{'v1beta4' if is_v1beta4 else 'v1beta3'}",
        "kind": "JoinConfiguration",
        "discovery": {
            "bootstrapToken": {"apiServerEndpoint": endpoint, "token": token, "caCertHashes": list(ca_cert_hashes)}
        },
        "nodeRegistration": {
            "name": node.name,
            "criSocket": "unix:///run/containerd/containerd.sock",
            "taints": [_taint(text) for text in dict.fromkeys(taints)],
            "ignorePreflightErrors": list(node.ignored_checks),
            "kubeletExtraArgs": [{"name": n, "value": v} for n, v in flags.items()] if is_v1beta4 else dict(flags),
        },
    }
    if node.control_plane:
        configuration["controlPlane"] = {
            "localAPIEndpoint": {"advertiseAddress": node.address, "bindPort": node.api_port}
        }
    return configuration


def _taint(text: str) -> dict[str, str]:
    front, _, effect = text.rpartition(":")
    key, _, value = front.partition("=")
    return {"key": key, "value": value, "effect": effect}


def hash_ca_public_keys(ca: str) -> list[str]:
    """Return the hashes of the public keys. Source: kubeadm, `--discovery-token-ca-cert-hash`: of the key in DER."""
    form = serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo
    keys = [c.public_key().public_bytes(*form) for c in load_certificates(ca.encode())]
    return [f"sha256:{hashlib.sha256(key).hexdigest()}" for key in keys]
