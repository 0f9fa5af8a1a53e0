"""Recognize clusters that a provider or a distribution manages, from their nodes. Pure.

A provider ID (`aws:///…`, `gce://…`) proves nothing, because kubeadm clusters on cloud VMs have one too. Providers are
recognized by the version of their kubelet builds, by labels that only their node pools set, and by the OS image.
Source: the documentation of each provider.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING

from orchestrator.errors import ManagedElsewhere
from orchestrator.kube.rancher import K3S, RKE2, Rancher
from orchestrator.messages import suggest

if TYPE_CHECKING:
    from orchestrator.kube.model import Node


@dataclass(frozen=True, slots=True)
class ManagedCluster:
    """A cluster that another tool upgrades."""

    name: str  # the name of the provider or distribution
    evidence: str  # what shows it, and on which node
    remedy: str  # how to upgrade the cluster; words in capitals are placeholders


@dataclass(frozen=True, slots=True)
class _Signs:
    """How a provider or distribution is recognized. One sign is enough."""

    name: str
    remedy: str | Callable[[], str]  # a function if it suggests commands, which cannot be rendered at import time
    labels: tuple[str, ...] = ()  # prefixes of label keys
    version: str = ""  # a pattern in the kubelet's version
    image: str = ""  # a prefix of the OS image
    #: If set, `version` only counts on a node whose provider ID starts with none of these. For example, EKS Anywhere
    #: has the same kubelet build as EKS, but its provider IDs do not start with `aws:`.
    excluded_provider_prefixes: tuple[str, ...] = ()


def _manual_upgrade(distribution: Rancher, install: str) -> str:
    """Return the steps to upgrade k3s or RKE2. Source: "Manual Upgrades" in the documentation of each."""
    drain = suggest.orchestrator("drain NODE --ignore-daemonsets --delete-emptydir-data")
    return (
        f"first run `{suggest.orchestrator('forecast NODE')}`, `{suggest.orchestrator('resources export DIR')}` "
        f"and, with etcd, `{distribution.program} etcd-snapshot save`\n"
        f"one minor version at a time, servers first, for each node: `{drain}`; then on the node: {install}\n"
        f"after each node: `{suggest.orchestrator('uncordon NODE')}`, `{suggest.orchestrator('status --wait 5m')}` "
        f"({distribution.docs}/upgrades)"
    )


#: The first match wins, so providers come before the distributions that they build on.
_KNOWN = (
    _Signs(
        "GKE outside of Google Cloud",
        "on VMware: gkectl upgrade cluster; on bare metal: bmctl upgrade cluster --cluster NAME; in other clouds: "
        "gcloud container aws (or azure) clusters update NAME --cluster-version VERSION",
        version=r"-gke\.",
        excluded_provider_prefixes=("gce:",),
    ),
    _Signs(
        "Amazon EKS Anywhere",
        "eksctl anywhere upgrade cluster --filename CLUSTER.yaml, with spec.kubernetesVersion set in it",
        version=r"-eks-",
        excluded_provider_prefixes=("aws:", "eks-hybrid:"),
    ),
    _Signs(
        "Google Kubernetes Engine (GKE)",
        "gcloud container clusters upgrade NAME --master --cluster-version VERSION, then each pool: "
        "gcloud container clusters upgrade NAME --node-pool POOL",
        labels=("cloud.google.com/gke-",),
        version=r"-gke\.",
    ),
    _Signs(
        "Amazon Elastic Kubernetes Service (EKS)",
        "aws eks update-cluster-version --name NAME --kubernetes-version VERSION, then each group: "
        "aws eks update-nodegroup-version --cluster-name NAME --nodegroup-name GROUP",
        labels=("eks.amazonaws.com/", "alpha.eksctl.io/"),
        version=r"-eks-",
    ),
    _Signs(
        "Azure Kubernetes Service (AKS)",
        "az aks upgrade --resource-group GROUP --name NAME --kubernetes-version VERSION",
        labels=("kubernetes.azure.com/cluster", "kubernetes.azure.com/agentpool"),
    ),
    _Signs(
        "DigitalOcean Kubernetes (DOKS)",
        "doctl kubernetes cluster upgrade NAME --version VERSION",
        labels=("doks.digitalocean.com/",),
    ),
    _Signs(
        "Linode Kubernetes Engine (LKE)",
        "linode-cli lke cluster-update ID --k8s_version VERSION, then linode-cli lke cluster-nodes-recycle ID",
        labels=("lke.linode.com/",),
    ),
    _Signs(
        "Oracle Kubernetes Engine (OKE)",
        "oci ce cluster update --cluster-id OCID --kubernetes-version VERSION, then oci ce node-pool update",
        labels=("oke.oraclecloud.com/", "node.info.ds_proxymux_client"),
    ),
    _Signs(
        "IBM Cloud Kubernetes Service (IKS)",
        "ibmcloud ks cluster master update --cluster NAME --version VERSION, then ibmcloud ks worker update",
        labels=("ibm-cloud.kubernetes.io/",),
        version=r"\+IKS",
    ),
    _Signs(
        "Alibaba Cloud Container Service (ACK)",
        "upgrade it in the Container Service console: select the cluster, then Operations > Upgrade Cluster",
        labels=("alibabacloud.com/nodepool-id",),
        version=r"-aliyun\.",
    ),
    _Signs(
        "Tencent Kubernetes Engine (TKE)",
        "tccli tke UpdateClusterVersion --ClusterId ID --DstVersion VERSION",
        labels=("tke.cloud.tencent.com/",),
        version=r"-tke\.",
    ),
    _Signs(
        "Huawei or Open Telekom Cloud Container Engine (CCE)",
        "upgrade it in the provider's console: CCE, select the cluster, then Upgrade",
        labels=("cce.cloud.com/",),
        version=r"-CCE\d",
    ),
    _Signs(
        "OVHcloud Managed Kubernetes",
        "upgrade it in the control panel: select the cluster, then Service > Upgrade to the next minor version",
        labels=("node.k8s.ovh/", "k8s.ovh.net/"),
    ),
    _Signs(
        "Scaleway Kapsule",
        "scw k8s cluster upgrade ID version=VERSION upgrade-pools=true",
        labels=("k8s.scaleway.com/kapsule", "k8s.scaleway.com/pool"),
    ),
    _Signs(
        "Exoscale Scalable Kubernetes Service (SKS)",
        "exo compute sks upgrade NAME VERSION, then replace the nodes of each pool: exo compute sks nodepool evict",
        labels=("node.exoscale.net/nodepool-id",),
    ),
    _Signs(
        "Civo Kubernetes",
        "civo kubernetes upgrade NAME --version VERSION",
        labels=("kubernetes.civo.com/",),
    ),
    _Signs(
        "Vultr Kubernetes Engine (VKE)",
        "vultr-cli kubernetes upgrades start ID --version VERSION",
        labels=("vke.vultr.com/",),
    ),
    _Signs(
        "Gardener",
        "set spec.kubernetes.version of its Shoot, in the cluster where Gardener runs",
        labels=("worker.gardener.cloud/",),
    ),
    _Signs(
        "OpenShift",
        "oc adm upgrade --to VERSION",
        labels=("node.openshift.io/",),
        image="Red Hat Enterprise Linux CoreOS",
    ),
    _Signs(
        "VMware Tanzu Kubernetes Grid",
        "tanzu cluster upgrade NAME, or set the version in its Cluster object",
        labels=("run.tanzu.vmware.com/",),
        version=r"\+vmware\.",
    ),
    _Signs(
        "kOps",
        "kops upgrade cluster --yes, kops update cluster --yes, kops rolling-update cluster --yes",
        labels=("kops.k8s.io/",),
    ),
    _Signs(
        "RKE2",
        partial(
            _manual_upgrade,
            RKE2,
            "curl -sfL https://get.rke2.io | INSTALL_RKE2_VERSION=VERSION sh -; systemctl restart rke2-server "
            "(agents: INSTALL_RKE2_TYPE=agent, rke2-agent)",
        ),
        version=r"\+rke2r",
    ),
    _Signs(
        "k3s",
        partial(
            _manual_upgrade,
            K3S,
            "curl -sfL https://get.k3s.io | INSTALL_K3S_VERSION=VERSION sh -s - ARGUMENTS (repeat the K3S_ variables "
            "and arguments of the original install, or they are lost)",
        ),
        version=r"\+k3s",
    ),
    _Signs(
        "k0s",
        "k0sctl apply, with spec.k0s.version set (https://docs.k0sproject.io/stable/upgrade/)",
        version=r"\+k0s",
    ),
    _Signs(
        "MicroK8s",
        "on one node at a time: microk8s kubectl drain NODE, snap refresh microk8s --channel=VERSION/stable, "
        "microk8s kubectl uncordon NODE (https://microk8s.io/docs/upgrading)",
        labels=("microk8s.io/",),
    ),
    _Signs(
        "minikube",
        "minikube start --profile NAME --kubernetes-version VERSION",
        labels=("minikube.k8s.io/",),
    ),
    _Signs(
        "Talos Linux",
        "talosctl upgrade-k8s --to VERSION",
        image="Talos",
    ),
)


def managed_cluster(nodes: Sequence[Node]) -> ManagedCluster | None:
    """Return what manages the cluster, if a node shows that it is a tool other than kubeadm."""
    for signs in _KNOWN:
        for node in nodes:
            if evidence := _evidence(signs, node):
                remedy = signs.remedy if isinstance(signs.remedy, str) else signs.remedy()
                return ManagedCluster(signs.name, evidence, remedy)
    return None


def check_kubeadm_upgrades(nodes: Sequence[Node]) -> None:
    """Raise ManagedElsewhere if the cluster has to be upgraded with a tool other than kubeadm."""
    if managed := managed_cluster(nodes):
        text = f"this cluster is managed by {managed.name}, not by kubeadm ({managed.evidence})"
        raise ManagedElsewhere(text, remedy=managed.remedy)


def _evidence(signs: _Signs, node: Node) -> str:
    """Return the sign that a node has; "" without one."""
    for key, value in sorted(node.labels.items()):
        if key.startswith(signs.labels):
            return f"{node.name} has the label {key}={value}"
    version_matches = signs.version and re.search(signs.version, node.kubelet_version)
    if version_matches and _provider_matches(signs, node):
        return f"{node.name} runs kubelet {node.kubelet_version}"
    if signs.image and node.os_image.startswith(signs.image):
        return f"{node.name} runs {node.os_image}"
    return ""


def _provider_matches(signs: _Signs, node: Node) -> bool:
    if not signs.excluded_provider_prefixes:
        return True
    provider_is_known = bool(node.provider_id)
    return provider_is_known and not node.provider_id.startswith(signs.excluded_provider_prefixes)
