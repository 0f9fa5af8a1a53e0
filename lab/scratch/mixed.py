"""The mixed form: etcd is a service, and kubeadm creates the rest with an external etcd, at its default paths."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import containers, gobuild, versions
from lab.scratch import etcd, host, kubeadm

if TYPE_CHECKING:
    from lab.docker import Docker
    from lab.scratch.identities import Identities
    from lab.state import Cluster

_NO_KUBEADM = (
    "systemctl disable --now kubelet\nrm -rf /etc/kubernetes /etc/systemd/system/kubelet.service*\n"
    "dpkg --purge --force-hold kubeadm kubelet kubectl\nrm -f /usr/bin/kubeadm /usr/bin/kubelet /usr/bin/kubectl\n"
)
_START = "systemctl enable --now --no-block etcd\n"


def start_etcd(docker: Docker, cluster: Cluster, identities: Identities) -> None:
    """Install etcd as a service on hosts that have a node image, and start it."""
    binaries = gobuild.etcd(versions.KUBERNETES[cluster.version].etcd)
    members = {}
    for node in cluster.etcd_hosts():
        docker.run("cp", f"{binaries}/.", f"{node.name}:{host.BIN}")
        bare = _NO_KUBEADM if node.role == "etcd" else ""
        members[node] = bare + etcd.script(cluster, node, identities.etcd) + _START
    containers.run_scripts(docker, members)


def setup(cluster: Cluster, identities: Identities) -> kubeadm.Setup:
    """Return what kubeadm needs to use the external etcd.

    Source: Kubespray, roles/kubernetes/control-plane/templates/kubeadm-config.v1beta4.yaml.j2.
    """
    first = cluster.kubelets()[0]
    stem = f"{etcd.KUBESPRAY_CERTIFICATES}/node-{first.name}"
    ca, certificate, key = f"{etcd.KUBESPRAY_CERTIFICATES}/ca.pem", f"{stem}.pem", f"{stem}-key.pem"
    client = identities.etcd.peer(f"etcd-node-{first.name}", [first.name], [first.address])
    files = {
        ca: identities.etcd.certificate.read_text(),
        certificate: client.certificate.read_text(),
        key: client.key.read_text(),
    }
    external = {"endpoints": etcd.endpoints(cluster), "caFile": ca, "certFile": certificate, "keyFile": key}
    return kubeadm.Setup(settings={"etcd": {"external": external}}, files=files)
