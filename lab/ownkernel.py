"""An ordinary cluster whose control plane node is a virtual machine, with cgroup v2. Its workers are containers."""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import containers, network, podnetwork, progress, ssh
from lab.scratch import kubeadm
from lab.scratch.identities import Identities
from lab.vm import VirtualMachine

if TYPE_CHECKING:
    from lab.docker import Docker
    from lab.state import Cluster

_NETWORKS = {
    "podSubnet": f"{network.PODS},{network.PODS_6}",
    "serviceSubnet": f"{network.SERVICES},{network.SERVICES_6}",
}
#: As on other small machines: with the defaults, the controller manager and the scheduler exit whenever it is busy.
_ELECTION = {"lease-duration": "40s", "renew-deadline": "30s", "retry-period": "4s"}


def create(docker: Docker, cluster: Cluster) -> None:
    """Start the hosts, and run kubeadm on them."""
    identities = Identities(cluster)
    identities.write_admin_kubeconfig()
    patient = {"extraArgs": [{"name": f"leader-elect-{name}", "value": value} for name, value in _ELECTION.items()]}
    settings = {"networking": _NETWORKS, "controllerManager": patient, "scheduler": patient}
    setup = kubeadm.Setup(settings=settings, proxy_settings={"mode": "nftables"})
    scripts = {  # the kubelet needs its IPv6 address when it starts
        node: podnetwork.script(cluster, node, {}) + script
        for node, script in kubeadm.scripts(cluster, identities, setup).items()
    }
    plane, *workers = cluster.nodes()
    virtual = VirtualMachine(cluster, plane)
    with progress.step(f"booting {plane.name}"):
        ssh.write(cluster, {plane.name: virtual.create()})
        virtual.start()
    with progress.step(f"kubeadm init on {plane.name}"):
        virtual.run(scripts.pop(plane))
    for worker in workers:
        containers.boot(docker, cluster, worker)
    containers.run_scripts(docker, scripts)
