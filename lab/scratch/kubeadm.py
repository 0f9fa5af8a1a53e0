"""Run kubeadm on hosts that the lab started without kind."""

from __future__ import annotations

import secrets
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

import yaml

from lab import containers, kind, network
from lab.scratch import host

if TYPE_CHECKING:
    from collections.abc import Mapping

    from lab.docker import Docker
    from lab.scratch.identities import Identities
    from lab.state import Cluster, Node

_VERSION = {"apiVersion": "kubeadm.k8s.io/v1beta4"}
CRI_SOCKET = "unix:///run/containerd/containerd.sock"


@dataclass(frozen=True, slots=True)
class Setup:
    """The settings that an installer passes to kubeadm."""

    config: str = "/etc/kubernetes/kubeadm-config.yaml"  # where kubeadm's configuration is stored on each node
    pki: str = "/etc/kubernetes/pki"
    endpoint: str = ""  # host name of the control plane; the cluster's address if empty
    tainted: bool = True  # control plane nodes keep their taint, if there are workers
    settings: Mapping[str, Any] = field(default_factory=dict)  # more fields of the ClusterConfiguration
    join_settings: Mapping[str, Any] = field(default_factory=dict)  # more fields of each JoinConfiguration
    proxy_settings: Mapping[str, Any] = field(default_factory=dict)  # more fields of the KubeProxyConfiguration
    files: Mapping[str, str] = field(default_factory=dict)  # path -> contents, on the first node


def create(docker: Docker, cluster: Cluster, identities: Identities, setup: Setup) -> None:
    """Run `kubeadm init` on the first node, and then `kubeadm join` on the others."""
    first, *others = scripts(cluster, identities, setup).items()
    containers.run_scripts(docker, dict([first]))
    containers.run_scripts(docker, dict(others))


def scripts(cluster: Cluster, identities: Identities, setup: Setup) -> dict[Node, str]:
    """Return the script that runs kubeadm for each node. The first node's script must finish first."""
    first, *others = cluster.kubelets()
    token, certificate_key = f"{secrets.token_hex(3)}.{secrets.token_hex(8)}", secrets.token_hex(32)
    endpoint = f"{setup.endpoint or cluster.endpoint}:{cluster.api_port}"
    init = {"kind": "InitConfiguration", "bootstrapTokens": [{"token": token}], "certificateKey": certificate_key}
    init |= _registration(cluster, first) | _local(cluster, first)
    documents = [_VERSION | init, *_settings(cluster, setup, endpoint)]
    files = {
        **setup.files,
        f"{setup.pki}/ca.crt": identities.kubernetes.certificate.read_text(),
        f"{setup.pki}/ca.key": identities.kubernetes.pair.key.read_text(),
        setup.config: yaml.safe_dump_all(documents),
    }
    found = {first: _kubeadm(cluster, setup, files, "init --upload-certs")}
    if not others or not setup.tainted:
        found[first] += f"{kubectl(cluster)} taint nodes --all node-role.kubernetes.io/control-plane-\n"
    bootstrap = {"apiServerEndpoint": endpoint, "token": token, "unsafeSkipCAVerification": True}
    for node in others:
        join = _VERSION | {"kind": "JoinConfiguration", "discovery": {"bootstrapToken": bootstrap}}
        join |= {**_registration(cluster, node), **setup.join_settings}
        if node.role == "control-plane":
            join["controlPlane"] = {"certificateKey": certificate_key, **_local(cluster, node)}
        found[node] = _kubeadm(cluster, setup, {setup.config: yaml.safe_dump(join)}, "join")
    return found


def kubectl(cluster: Cluster) -> str:
    """Return the command that runs kubectl as the administrator on a control plane node."""
    return f"{cluster.binaries}/kubectl --kubeconfig={cluster.admin_kubeconfig}"


def kubelet_configuration() -> dict[str, Any]:
    """Return the KubeletConfiguration that a kubelet needs in a container on this machine."""
    kubelet, _ = kind.component_settings()
    return {"apiVersion": "kubelet.config.k8s.io/v1beta1", **kubelet, **kind.KUBELET_IN_A_CONTAINER}


def _kubeadm(cluster: Cluster, setup: Setup, files: Mapping[str, str], command: str) -> str:
    """Return the script that writes files and runs kubeadm, whose checks of the machine fail in a container."""
    run = f"PATH={cluster.binaries}:$PATH kubeadm {command} --config={setup.config} --ignore-preflight-errors=all"
    return f"{host.write(files)}chmod 600 {setup.config}\nsystemctl start containerd\n{run}\n"


def _settings(cluster: Cluster, setup: Setup, endpoint: str) -> list[dict[str, Any]]:
    proxy = kind.component_settings()[1] | dict(setup.proxy_settings)
    whole = {
        "kind": "ClusterConfiguration",
        "clusterName": cluster.name,
        "kubernetesVersion": f"v{cluster.version}",
        "controlPlaneEndpoint": endpoint,
        "certificatesDir": setup.pki,
        "networking": {"podSubnet": network.PODS, "serviceSubnet": network.SERVICES},
        **setup.settings,
    }
    return [_VERSION | whole, kubelet_configuration(), {"apiVersion": "kubeproxy.config.k8s.io/v1alpha1", **proxy}]


def _registration(cluster: Cluster, node: Node) -> dict[str, Any]:
    addresses = [node.address, network.ipv6_address(node.address)] if cluster.own_kernel else [node.address]
    flags = [{"name": "node-ip", "value": ",".join(addresses)}]
    return {"nodeRegistration": {"criSocket": CRI_SOCKET, "kubeletExtraArgs": flags}}


def _local(cluster: Cluster, node: Node) -> dict[str, Any]:
    return {"localAPIEndpoint": {"advertiseAddress": node.address, "bindPort": cluster.api_port}}
