"""Detect clusters that kubeadm does not manage, from their hosts. `kube/managed.py` looks at their nodes. Pure."""

from __future__ import annotations

from collections.abc import Mapping
from typing import TYPE_CHECKING

from orchestrator.kube.managed import ManagedCluster

if TYPE_CHECKING:
    from orchestrator.cluster.facts.host import HostFacts

GUIDE = "https://kubernetes.io/docs/tasks/administer-cluster/cluster-upgrade/"


def other_installation(hosts: Mapping[str, HostFacts]) -> ManagedCluster | None:
    """Return what manages the cluster instead of kubeadm: Cluster API, or a manual installation. None for kubeadm."""
    machines = [pair for host in hosts.values() for pair in host.capi_machines.items()]
    if machines:
        node, machine = machines[0]
        return ManagedCluster(
            "Cluster API",
            f"{node} is the Cluster API machine {machine}, and Cluster API upgrades by replacing machines",
            "in the management cluster, set the version in spec.topology of its Cluster, or in its KubeadmControlPlane "
            "and then in its MachineDeployments (https://cluster-api.sigs.k8s.io/tasks/upgrading-clusters)",
        )

    # kubeadm runs the API server as a static pod. If any host has that manifest, other API server processes belong to
    # workloads, such as tenant clusters.
    with_server_process = [host for host in hosts.values() if "kube-apiserver" in host.services]
    if with_server_process and not any("kube-apiserver" in host.manifests for host in hosts.values()):
        evidence = f"{with_server_process[0].node} runs an API server that has no manifest in /etc/kubernetes/manifests"
    elif hosts and not any(host.manifests or host.kubeadm for host in hosts.values()):
        evidence = f"none of {len(hosts)} hosts has kubeadm, or a manifest in /etc/kubernetes/manifests"
    else:
        return None
    remedy = f'upgrade its components manually, starting with the control plane: {GUIDE}, "manual deployments"'
    return ManagedCluster("a manually installed cluster", evidence, remedy)
