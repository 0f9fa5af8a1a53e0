"""Start the hosts of a cluster from scratch, and its services. The pod network and SSH follow as after kind."""

from __future__ import annotations

import shlex
from pathlib import Path
from string import Template
from typing import TYPE_CHECKING

from lab import containers
from lab.processes import wait_for
from lab.scratch import components, etcd, host, image, kubeadm, mixed
from lab.scratch.identities import Identities

if TYPE_CHECKING:
    from lab.docker import Docker
    from lab.state import Cluster, Node

_READY_S = 180
_ROLE = "node-role.kubernetes.io/control-plane"


def create(docker: Docker, cluster: Cluster, *, balancer_image: str) -> None:
    """Start the hosts and make a cluster of them."""
    identities = Identities(cluster)
    identities.write_admin_kubeconfig()
    if balancer_image:
        _start_balancer(docker, cluster, balancer_image)
    hosts = containers.boot_all(docker, cluster)
    if cluster.scratch == "mixed":
        mixed.start_etcd(docker, cluster, identities)
        kubeadm.create(docker, cluster, identities, mixed.setup(cluster, identities))
        return
    containers.run_scripts(docker, {node: _install(cluster, node, identities) for node in hosts})
    _with_services(docker, cluster)


def addons(cluster: Cluster) -> str:
    """Return the manifests of CoreDNS, and of the API server's access to kubelets."""
    template = Template(Path(__file__).with_name("addons.yaml").read_text())
    coredns = image.coredns(cluster.version)
    return template.substitute(kubelet_client=components.KUBELET_CLIENT, dns=components.DNS, image=coredns)


def _install(cluster: Cluster, node: Node, identities: Identities) -> str:
    """Return the script that installs a host's services, and starts etcd and the API server."""
    script, first, kept = "", [], set[str]()
    if node in cluster.etcd_hosts():
        script += etcd.script(cluster, node, identities.etcd)
        first.append("etcd")
        kept.update(host.ETCD_PROGRAMS)
    if node.role == "control-plane":
        script += components.control_plane(cluster, node, identities)
        first.append("kube-apiserver")
        kept.update(host.PLANE_PROGRAMS)
    script += _start(*first)
    if node in cluster.kubelets():
        script += components.node_services(cluster, node, identities)
        kept.update(host.NODE_PROGRAMS)
    else:
        script += "systemctl disable --now containerd\n"
    unused = {*host.ETCD_PROGRAMS, *host.PLANE_PROGRAMS, *host.NODE_PROGRAMS} - kept
    return f"{script}cd {host.BIN}\nrm -f {' '.join(sorted(unused))}\n"


def _with_services(docker: Docker, cluster: Cluster) -> None:
    """Start the clients of the API when it answers: they would wait longer after each failure."""
    first = cluster.nodes()[0].name
    kubectl = ("exec", "-i", first, "kubectl", "--request-timeout=30s")
    wait_for(
        "the API server to be ready",
        lambda: docker.succeeds(*kubectl, "get", "--raw=/readyz"),
        timeout_s=_READY_S,
        remedy=f"docker exec {first} journalctl -u etcd -u kube-apiserver",
    )
    planes = [node for node in cluster.nodes() if node.role == "control-plane"]
    scripts = {node: _start("kube-controller-manager", "kube-scheduler") for node in planes}
    scripts |= {node: scripts.get(node, "") + _start(*host.NODE_PROGRAMS) for node in cluster.kubelets()}
    containers.run_scripts(docker, scripts)
    docker.run(*kubectl, "create", "-f", "-", stdin=addons(cluster))
    # Source: NodeRestriction: a kubelet cannot give its own node a role.
    for node in (node for node in planes if node in cluster.kubelets()):
        docker.run(*kubectl, "wait", "--for=create", f"node/{node.name}", f"--timeout={_READY_S}s")
        docker.run(*kubectl, "label", "node", node.name, f"{_ROLE}=")
        if len(cluster.kubelets()) > len(planes):
            docker.run(*kubectl, "taint", "node", node.name, f"{_ROLE}:NoSchedule")


def _start(*units: str) -> str:
    return f"systemctl enable --now --no-block {' '.join(units)}\n" if units else ""


def _start_balancer(docker: Docker, cluster: Cluster, balancer_image: str) -> None:
    """Start the load balancer that kind's clusters have, with the file that kind would write."""
    servers = "".join(
        f"address: {node.address} port_value: 6443\n" for node in cluster.nodes() if node.role == "control-plane"
    )
    script = f"mkdir -p /home/envoy; printf %s {shlex.quote(servers)} > /home/envoy/cds.yaml; exec envoy"
    docker.run("run", *containers.identity(cluster, cluster.nodes()[-1]), balancer_image, "sh", "-c", script)
