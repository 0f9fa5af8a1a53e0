"""Nodes like those of `minikube start --driver=docker --container-runtime=containerd`.

Source: kubernetes/minikube of August 2026. Paths in the notes are below pkg/minikube, unless they start with `pkg/`.
"""

from __future__ import annotations

import ipaddress
import json
import shlex
from typing import TYPE_CHECKING, Any

from lab import containers, images, network, nodeimage
from lab.like import system
from lab.scratch import host, kubeadm
from lab.scratch.identities import Identities

if TYPE_CHECKING:
    from lab.docker import Docker
    from lab.layers import Image
    from lab.state import Cluster, Node

#: Source: `CreateContainerNode` in pkg/drivers/kic/oci/oci.go sets no policy.
RESTART_POLICY = "no"
#: Source: vmpath/constants.go, and `EtcdDataDir` in bootstrapper/bsutil/kubeadm.go.
CERTIFICATES, ETCD_DATA = "/var/lib/minikube/certs", "/var/lib/minikube/etcd"
#: Source: `ControlPlaneAlias` in constants/constants.go.
ALIAS = "control-plane.minikube.internal"


def node_image(version: str) -> Image:
    """Build the image of the nodes. Source: deploy/kicbase has kind's entrypoint, so the boot ID never changes."""
    above = (nodeimage.plain_layer(version), system.with_lab_config(version))
    name = f"like-minikube-{version}"
    return nodeimage.with_archives(name, [images.of_version(version)], *above, entrypoint=system.CONTAINER_ENTRYPOINT)


def create(docker: Docker, cluster: Cluster) -> None:
    """Start the nodes, and create a cluster on them."""
    identities = Identities(cluster)
    identities.write_admin_kubeconfig()
    nodes = containers.boot_all(docker, cluster)
    # Source: `SetupCerts` in bootstrapper/certs.go copies the CA to every node, with its key.
    ca = identities.kubernetes.pair
    ca_files = {f"{CERTIFICATES}/{file.name}": file.read_text() for file in (ca.certificate, ca.key)}
    scripts = {node: host.write(ca_files) + _install(cluster, node) + start_script(cluster) for node in nodes}
    containers.run_scripts(docker, scripts)
    kubeadm.create(docker, cluster, identities, _setup(cluster, identities))
    containers.run_scripts(docker, {nodes[0]: _finish(cluster)})


def start_script(cluster: Cluster) -> str:
    """Return what `minikube start` does on a node after each boot. Docker rewrites /etc/hosts at each start.

    Source: `UpdateNode` in bootstrapper/kubeadm/kubeadm.go.
    """
    alias = f"grep -q {ALIAS} /etc/hosts || printf '{cluster.endpoint}\\t{ALIAS}\\n' >> /etc/hosts\n"
    return f"{alias}systemctl start kubelet\n"


def _install(cluster: Cluster, node: Node) -> str:
    """Return the script that takes the binaries off the PATH, and installs the kubelet's unit.

    Source: bootstrapper/bsutil: binaries.go, ktmpl/kubelet.go and versions.go. The unit reads no environment file, so
    kubeadm-flags.env has no effect. Only `JoinCluster` enables the unit: the first node's is merely started.
    """
    kubelet = f"{cluster.binaries}/kubelet"
    flags = (
        "--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --config=/var/lib/kubelet/config.yaml"
        f" --hostname-override={node.name} --kubeconfig=/etc/kubernetes/kubelet.conf --node-ip={node.address}"
    )
    unit = (
        "[Unit]\nDescription=kubelet: The Kubernetes Node Agent\nStartLimitIntervalSec=0\n\n"
        f"[Service]\nExecStart={kubelet}\nRestart=always\nRestartSec=600ms\n\n[Install]\nWantedBy=multi-user.target\n"
    )
    drop_in = f"[Unit]\nWants=containerd.service\n\n[Service]\nExecStart=\nExecStart={kubelet} {flags}\n"
    files = {"/lib/systemd/system/kubelet.service": unit, f"{host.UNITS}/kubelet.service.d/10-kubeadm.conf": drop_in}
    enable = "systemctl enable kubelet\n" if node.role == "worker" else ""
    return (
        f"systemctl disable --now kubelet\nrm {host.UNITS}/kubelet.service /etc/default/kubelet\n"
        f"mkdir -p {cluster.binaries}\nmv /usr/bin/kubeadm /usr/bin/kubectl /usr/bin/kubelet {cluster.binaries}\n"
        f"{host.write(files)}systemctl daemon-reload\n{enable}"
    )


def _setup(cluster: Cluster, identities: Identities) -> kubeadm.Setup:
    """Source: bootstrapper/bsutil: ktmpl/v1beta4.go, and versions.go, which turns leader election off."""
    no_election = {"extraArgs": [{"name": "leader-elect", "value": "false"}]}
    settings = {
        "clusterName": "mk",
        "etcd": {"local": {"dataDir": ETCD_DATA}},
        "controllerManager": no_election,
        "scheduler": no_election,
    }
    return kubeadm.Setup(
        config="/var/tmp/minikube/kubeadm.yaml",  # noqa: S108 - on the node
        pki=CERTIFICATES,
        endpoint=ALIAS,
        tainted=False,
        settings=settings,
        files=_own_credentials(cluster, identities),
    )


def _own_credentials(cluster: Cluster, identities: Identities) -> dict[str, str]:
    """Return the API server's certificate, and the kubeconfig on the node that uses it as a client certificate.

    Source: bootstrapper/certs.go and pkg/util/crypto.go: minikube issues this certificate itself, in system:masters.
    """
    plane = cluster.nodes()[0]
    service = ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"]
    addresses = [plane.address, "127.0.0.1", str(ipaddress.ip_network(network.SERVICES)[1])]
    names = [ALIAS, plane.name, "localhost", *service]
    pair = identities.kubernetes.peer("minikube", names, addresses, ["system:masters"])
    certificate, key = f"{CERTIFICATES}/apiserver.crt", f"{CERTIFICATES}/apiserver.key"
    server = {"server": f"https://localhost:{cluster.api_port}", "certificate-authority": f"{CERTIFICATES}/ca.crt"}
    kubeconfig = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": cluster.name, "cluster": server}],
        "users": [{"name": cluster.name, "user": {"client-certificate": certificate, "client-key": key}}],
        "contexts": [{"name": cluster.name, "context": {"cluster": cluster.name, "user": cluster.name}}],
        "current-context": cluster.name,
    }
    return {
        certificate: pair.certificate.read_text(),
        key: pair.key.read_text(),
        "/var/lib/minikube/kubeconfig": json.dumps(kubeconfig, indent=1),
    }


def _finish(cluster: Cluster) -> str:
    """Return the script that labels the nodes, and adds what minikube adds to kubeadm's cluster.

    Source: `labelAndUntaintNode` in bootstrapper/kubeadm/kubeadm.go; node/start.go scales CoreDNS to one replica.
    """
    kubectl = kubeadm.kubectl(cluster)
    lines = []
    for node in cluster.kubelets():
        primary = str(node == cluster.kubelets()[0]).lower()
        labels = f"minikube.k8s.io/name={cluster.name} minikube.k8s.io/primary={primary}"
        lines.append(f"{kubectl} label node {node.name} {labels}")
    lines.append(f"{kubectl} -n kube-system scale deployment coredns --replicas=1")
    lines.append(f"{kubectl} -n kube-system create serviceaccount storage-provisioner")
    lines.append(f"printf %s {shlex.quote(json.dumps(_storage_provisioner(cluster)))} | {kubectl} create -f -")
    return "\n".join(lines) + "\n"


def _storage_provisioner(cluster: Cluster) -> dict[str, Any]:
    """Return an idle pod like minikube's storage provisioner, which has no controller and a hostPath volume.

    Source: deploy/addons/storage-provisioner/storage-provisioner.yaml.tmpl. It starts before any worker joins.
    """
    tmp = "/tmp"  # noqa: S108 - on the node
    idle = "trap 'exit 0' TERM; while :; do /bin/busybox sleep 3600 & wait; done"
    container = {
        "name": "storage-provisioner",
        "image": images.TEST_IMAGE,
        "command": ["/bin/sh", "-c", idle],
        "volumeMounts": [{"name": "tmp", "mountPath": tmp}],
    }
    spec = {
        "nodeName": cluster.nodes()[0].name,
        "serviceAccountName": "storage-provisioner",
        "hostNetwork": True,
        "containers": [container],
        "volumes": [{"name": "tmp", "hostPath": {"path": tmp, "type": "Directory"}}],
    }
    metadata = {"name": "storage-provisioner", "namespace": "kube-system"}
    return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": spec}
