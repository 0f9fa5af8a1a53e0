"""The preflight checks of a patch upgrade within 1.31, the last version whose kubeadm has no phases for them."""

import json

import pytest
import yaml

from lab import programs
from orchestrator.cluster.facts.kubeadm import parse_preflight, parse_required_images
from orchestrator.kube.versions import minor, parse
from orchestrator.maintenance.kubeadm.packages.sources import FILES
from tests.conftest import control_plane
from tests.fakes.kubeadmhost import ADDRESS, NODE, KubeadmHost

pytestmark = [pytest.mark.api, pytest.mark.lab_full]
VERSION = "1.31.4"
KUBECTL = 'kubectl --kubeconfig=/etc/kubernetes/admin.conf "$@"'


@pytest.fixture
def host(tmp_path):
    """A control plane node with kubeadm's files, whose API server has what kubeadm reads about the cluster."""
    with control_plane(tmp_path, VERSION) as plane:
        made = KubeadmHost(tmp_path / "host")
        made.install(VERSION)
        made.shares_network = made.shares_processes = True
        made.shared_directories += (plane.kubectl.resolve().parent, plane.kubeconfig.parent)
        made.path("/usr/bin/kubectl").symlink_to(plane.kubectl.resolve())
        made.write_manifests()
        made.do("kubeadm init phase certs all --config $1; kubeadm init phase kubeconfig all --config $1",
                "/root/kubeadm.yaml")  # fmt: skip
        made.write("/etc/kubernetes/admin.conf", plane.kubeconfig.read_text())
        made.do(KUBECTL, "create", "-f", "-", stdin="".join(map(json.dumps, kubeadms_objects(made))))
        yield made


def kubeadms_objects(host):
    def in_system(kind, name, **more):
        return {"apiVersion": "v1", "kind": kind, "metadata": {"name": name, "namespace": "kube-system"}, **more}

    configuration = yaml.safe_dump({**host.configuration, "kubernetesVersion": f"v{VERSION}"})
    kubelet = "apiVersion: kubelet.config.k8s.io/v1beta1\nkind: KubeletConfiguration\n"
    yield in_system("ConfigMap", "kubeadm-config", data={"ClusterConfiguration": configuration})
    yield in_system("ConfigMap", "kubelet-config", data={"kubelet": kubelet})
    node = in_system("Node", NODE, status={"nodeInfo": {"kubeletVersion": f"v{VERSION}"}})
    node["metadata"] = {"name": NODE, "annotations": {"kubeadm.alpha.kubernetes.io/cri-socket": "unix:///run/none"}}
    yield node
    for component in ("kube-apiserver", "kube-controller-manager", "kube-scheduler"):
        pod = host.pod(component)
        pod["metadata"]["name"] += f"-{NODE}"
        pod["metadata"].setdefault("annotations", {})["kubernetes.io/config.mirror"] = ADDRESS
        pod["spec"]["nodeName"] = NODE
        yield pod


def test_dry_run_passes_and_changes_no_file(host):
    before = host.tree()
    binary = programs.node(VERSION) / "kubeadm"
    ignored = "CoreDNSMigration,CoreDNSUnsupportedPlugins"  # the cluster has no addons

    answer = host.ask(NODE, FILES.preflight, minor(parse(VERSION)), VERSION, f"v{VERSION}", "", ignored, stdin=binary)

    failed_checks, problem = parse_preflight(answer)
    assert (problem, [check for check in failed_checks if check.fatal]) == ("", [])
    assert f"registry.k8s.io/kube-apiserver:v{VERSION}" in parse_required_images(answer)
    assert host.tree() == before
