"""Whose cluster it is."""

import pytest

from orchestrator.cluster.facts.host import HostFacts
from orchestrator.cluster.facts.manifest import Manifest
from orchestrator.commands.upgrade.preflight import distribution
from orchestrator.errors import Refused
from orchestrator.kube.managed import check_kubeadm_upgrades, managed_cluster
from orchestrator.kube.model import Node
from orchestrator.kube.versions import parse
from tests.fakes.static_pods import static_pod


def node(version="v1.36.3", *, labels=None, image="Debian GNU/Linux 12 (bookworm)", provider_id="", name="n1"):
    return Node(
        name, "u", "1", unschedulable=False, ready=True, kubelet_version=version, labels=labels or {}, os_image=image,
        provider_id=provider_id,
    )  # fmt: skip


def host(name, *, manifests=(), components=(), kubeadm=True, os="Debian GNU/Linux 12 (bookworm)", **more):
    return HostFacts(
        name,
        os=os,
        kubeadm=parse("v1.36.3") if kubeadm else None,
        manifests={m: Manifest(m, static_pod(m, image=f"registry.k8s.io/{m}:v1.36.3")) for m in manifests},
        components=dict.fromkeys(components, parse("v1.36.3")),
        **more,
    )


@pytest.mark.parametrize(
    ("version", "name", "remedy"),
    [
        ("v1.33.5-gke.1162000", "GKE", "gcloud container clusters upgrade NAME --master --cluster-version VERSION"),
        ("v1.33.4-eks-99d6cc0", "EKS", "aws eks update-cluster-version"),
        ("v1.32.9+IKS", "IKS", "ibmcloud ks cluster master update"),
        ("v1.34.3-aliyun.1", "ACK", "Container Service"),
        ("v1.30.0-tke.7", "TKE", "tccli tke UpdateClusterVersion"),
        ("v1.31.6-r0-CCE25.7.1.B003", "CCE", "console"),
        ("v1.28.7+vmware.1", "Tanzu", "tanzu cluster upgrade"),
        ("v1.34.1+k3s1", "k3s", "INSTALL_K3S_VERSION=VERSION"),
        ("v1.34.1+rke2r1", "RKE2", "INSTALL_RKE2_VERSION=VERSION"),
        ("v1.34.1+k0s", "k0s", "k0sctl apply"),
    ],
)
def test_kubelet_version_identifies_the_provider(version, name, remedy):
    found = managed_cluster([node(version)])

    assert name in found.name
    assert found.evidence == f"n1 runs kubelet {version}"
    assert remedy in found.remedy


@pytest.mark.parametrize(
    ("version", "provider_id", "name"),
    [
        ("v1.33.4-eks-99d6cc0", "vsphere://42", "Amazon EKS Anywhere"),
        ("v1.33.4-eks-99d6cc0", "aws:///eu-west-1a/i-0", "Amazon Elastic Kubernetes Service (EKS)"),
        ("v1.33.5-gke.100", "baremetal://10.0.0.1", "GKE outside of Google Cloud"),
        ("v1.33.5-gke.100", "gce://p/z/n", "Google Kubernetes Engine (GKE)"),
    ],
)
def test_provider_build_outside_its_cloud_has_its_own_hint(version, provider_id, name):
    assert managed_cluster([node(version, provider_id=provider_id)]).name == name


@pytest.mark.parametrize(
    ("label", "name", "remedy"),
    [
        ("cloud.google.com/gke-nodepool", "GKE", "gcloud container clusters upgrade"),
        ("eks.amazonaws.com/nodegroup", "EKS", "aws eks update-cluster-version"),
        ("kubernetes.azure.com/cluster", "AKS", "az aks upgrade"),
        ("doks.digitalocean.com/node-pool", "DOKS", "doctl kubernetes cluster upgrade"),
        ("lke.linode.com/pool-id", "LKE", "linode-cli lke"),
        ("oke.oraclecloud.com/pool.name", "OKE", "oci ce cluster update"),
        ("ibm-cloud.kubernetes.io/worker-pool-id", "IKS", "ibmcloud ks"),
        ("alibabacloud.com/nodepool-id", "ACK", "Container Service"),
        ("tke.cloud.tencent.com/nodepool-id", "TKE", "tccli tke"),
        ("cce.cloud.com/cce-nodepool", "CCE", "console"),
        ("node.k8s.ovh/type", "OVHcloud", "control panel"),
        ("k8s.scaleway.com/pool-name", "Scaleway", "scw k8s cluster upgrade"),
        ("node.exoscale.net/nodepool-id", "Exoscale", "exo compute sks upgrade"),
        ("kubernetes.civo.com/civo-node-pool", "Civo", "civo kubernetes upgrade"),
        ("vke.vultr.com/node-pool", "Vultr", "vultr-cli kubernetes upgrades"),
        ("worker.gardener.cloud/pool", "Gardener", "of its Shoot"),
        ("node.openshift.io/os_id", "OpenShift", "oc adm upgrade"),
        ("run.tanzu.vmware.com/tkr", "Tanzu", "tanzu cluster upgrade"),
        ("kops.k8s.io/instancegroup", "kOps", "kops upgrade cluster"),
        ("microk8s.io/cluster", "MicroK8s", "snap refresh microk8s"),
        ("minikube.k8s.io/name", "minikube", "minikube start"),
    ],
)
def test_label_identifies_the_provider(label, name, remedy):
    found = managed_cluster([node(), node(name="n2", labels={label: "x"})])

    assert name in found.name
    assert found.evidence == f"n2 has the label {label}=x"
    assert remedy in found.remedy


@pytest.mark.parametrize(
    ("image", "name"),
    [
        ("Talos (v1.11.2)", "Talos Linux"),
        ("Red Hat Enterprise Linux CoreOS 418.94.202501221327-0", "OpenShift"),
    ],
)
def test_os_image_identifies_the_distribution(image, name):
    found = managed_cluster([node(image=image)])

    assert found.name == name
    assert found.evidence == f"n1 runs {image}"


@pytest.mark.parametrize(
    "provider_id",
    [
        "aws:///eu-west-1a/i-0123456789abcdef0",
        "gce://project/europe-west1-b/node-1",
        "azure:///subscriptions/1/resourceGroups/rg/providers/Microsoft.Compute/virtualMachines/node-1",
        "openstack:///8f3e",
        "digitalocean://123456",
        "hcloud://123456",
        "kind://docker/dev/dev-worker",
        "",
    ],
)
def test_a_provider_id_alone_does_not_make_a_cluster_managed(provider_id):
    labels = {
        "topology.kubernetes.io/zone": "eu-west-1a",
        "node.kubernetes.io/instance-type": "m5.large",
        "kubernetes.azure.com/role": "agent",
        "k8s.scaleway.com/project-env": "infra",
    }

    assert managed_cluster([node(provider_id=provider_id, labels=labels)]) is None


@pytest.mark.parametrize("version", ["v1.36.3", "v1.37.0-rc.1", "v1.36.3-1.1", ""])
def test_plain_versions_are_not_managed(version):
    assert managed_cluster([node(version)]) is None


def test_without_nodes_nothing_is_recognized():
    assert managed_cluster([]) is None


def test_a_provider_that_builds_on_a_distribution_is_named_before_it():
    found = managed_cluster([node("v1.34.1+k3s1", labels={"kubernetes.civo.com/civo-node-pool": "x"})])

    assert found.name == "Civo Kubernetes"


# ---- hosts ------------------------------------------------------------------------------------------------------


def test_a_cluster_of_kubeadm_is_not_plain():
    hosts = [
        host("cp", manifests=("kube-apiserver", "etcd"), components=("kube-apiserver", "etcd")),
        host("worker"),
    ]

    assert distribution.other_installation({h.node: h for h in hosts}) is None


def test_a_control_plane_that_is_down_is_still_kubeadms():
    assert distribution.other_installation({"cp": host("cp", manifests=("kube-apiserver",), kubeadm=False)}) is None


def test_an_api_server_without_a_manifest_was_set_up_manually_though_kubeadm_is_installed_somewhere():
    hosts = {"cp": host("cp", services={"kube-apiserver", "etcd"}, kubeadm=False), "worker": host("worker")}

    found = distribution.other_installation(hosts)

    assert found.evidence == "cp runs an API server that has no manifest in /etc/kubernetes/manifests"
    assert distribution.GUIDE in found.remedy
    assert '"manual deployments"' in found.remedy


def test_api_server_of_another_cluster_is_ignored():
    hosts = {"cp": host("cp", manifests=("kube-apiserver",)), "worker": host("worker", services={"kube-apiserver"})}

    assert distribution.other_installation(hosts) is None
    assert not hosts["worker"].control_plane


def test_machines_of_cluster_api_are_not_upgraded_in_place():
    found = distribution.other_installation(
        {"cp": host("cp", manifests=("kube-apiserver",), capi_machines={"w1": "dev-md-0-x7"})}
    )

    assert "dev-md-0-x7" in found.evidence
    assert "KubeadmControlPlane" in found.remedy


def test_hosts_without_a_trace_of_kubeadm_were_set_up_manually():
    found = distribution.other_installation({n: host(n, kubeadm=False) for n in ("a", "b")})

    assert found.evidence.startswith("none of 2 hosts has kubeadm")


def test_nothing_is_reported_without_hosts():
    assert distribution.other_installation({}) is None


def test_only_the_upgrade_of_a_managed_cluster_is_refused():
    check_kubeadm_upgrades([node()])

    with pytest.raises(Refused, match="minikube"):
        check_kubeadm_upgrades([node(labels={"minikube.k8s.io/name": "minikube"})])
