"""A cluster that the real `kubeadm upgrade` takes through many versions. Only etcd and an API server run."""

import json
import shutil
from contextlib import contextmanager
from dataclasses import replace

import yaml

from lab import programs, versions
from lab.api import tier
from tests.fakes.kubeadm_cluster import KubeadmCluster
from tests.fakes.kubeadmhost import NODE, KubeadmHost

_CONFIG = "--config /root/kubeadm.yaml"
_SOCKET_ANNOTATION = "kubeadm.alpha.kubernetes.io/cri-socket=unix:///var/run/containerd/containerd.sock"
#: No pod runs, and nothing can be pulled.
IGNORED = "CreateJob,ImagePull,SystemVerification"


class OldHost(KubeadmCluster):
    """A node of an `OldCluster`. All of them have the same name, because only their files matter."""

    def __init__(self, root, plane):
        KubeadmHost.__init__(self, root)
        self.shares_network = self.shares_processes = True
        self.program("systemctl", '[ "$1" != is-active ]')
        self.program("crictl")
        self.administrator = self  # a host with admin.conf
        self.install(plane.version)

    def install(self, version):
        super().install(version)
        kubectl = programs.kubectl(version).resolve()
        self.shared_directories += (kubectl.parent,)
        self.path("/usr/bin/kubectl").unlink(missing_ok=True)
        self.path("/usr/bin/kubectl").symlink_to(kubectl)

    def copy_files(self, other, *paths):
        for path in paths:
            shutil.copytree(other.path(path), self.path(path), dirs_exist_ok=True)

    def component_configuration(self, _component):
        name = (
            f"kubelet-config-1.{self.version.split('.')[1]}" if versions.before(self.version, 24) else "kubelet-config"
        )
        return self.administrator.get(f"configmap/{name}")["data"]["kubelet"]

    def write_next_manifests(self, patches):
        """Write the manifests that an upgrade will. It then finds them equal, and waits for no pod to restart."""
        self.configuration = yaml.safe_load(self.kubeadm_configuration())
        if not versions.before(self.version, 25):
            self.configuration["imageRepository"] = "registry.k8s.io"
        self.write_manifests(patches)

    def upgrade_node(self, patches):
        # kubeadm 1.34 removes this annotation from the Node, which the other hosts share.
        self.administrator.kubectl("annotate", "--overwrite", f"node/{NODE}", _SOCKET_ANNOTATION)
        self.do(f"kubeadm upgrade node --etcd-upgrade=false --skip-phases=preflight --patches={patches}")

    def upgrade_apply(self, patches):
        apply = f"kubeadm upgrade apply v{self.version} --yes --etcd-upgrade=false --patches={patches}"
        if versions.before(self.version, 31):
            self.do(f"{apply} --ignore-preflight-errors={IGNORED}")
        elif versions.before(self.version, 32):  # it needs a container runtime, and cannot skip that phase yet
            self.do(f"kubeadm init phase upload-config kubeadm {_CONFIG}")
            self.upgrade_node(patches)
        else:
            self.do(f"{apply} --skip-phases=preflight")


class OldCluster:
    """Two control plane nodes, `first` and `second`, and a `worker`."""

    def __init__(self, root, plane):
        self.plane = plane
        self.first, self.second, self.worker = (OldHost(root / name, plane) for name in ("first", "second", "worker"))
        first = self.first
        first.configuration = {
            "apiVersion": f"kubeadm.k8s.io/{'v1beta2' if versions.before(plane.version, 22) else 'v1beta3'}",
            "kind": "ClusterConfiguration",
            "controlPlaneEndpoint": plane.server.removeprefix("https://"),
            "networking": {"serviceSubnet": tier.SERVICES},
            "apiServer": {"extraArgs": {"event-ttl": "2h"}},
        }
        for name in ("ca.crt", "ca.key"):
            first.write(f"/etc/kubernetes/pki/{name}", (plane.directory / name).read_text())
        first.write_manifests()
        first.do(f"kubeadm init phase certs all {_CONFIG}; kubeadm init phase kubeconfig all {_CONFIG}")
        objects = {"apiVersion": "v1", "kind": "List", "items": [*self._objects()]}
        first.kubectl("create", "--validate=false", "-f", "-", document=objects)
        for phase in ("upload-config all", "bootstrap-token", "kubelet-start", "addon all"):
            first.do(f"kubeadm init phase {phase} {_CONFIG}")
        first.kubectl("create", "clusterrolebinding", "nodes", "--clusterrole=system:node", "--group=system:nodes")
        self.second.copy_files(first, "/etc/kubernetes", "/var/lib/kubelet")
        self.worker.copy_files(first, "/var/lib/kubelet")
        self.worker.write("/etc/kubernetes/kubelet.conf", first.read("/etc/kubernetes/kubelet.conf"))
        self.worker.administrator = first

    def _objects(self):
        """The Node, and the mirror pods from which kubeadm reads the addresses."""
        metadata = {"name": NODE, "labels": {"kubernetes.io/hostname": NODE}}
        status = {"nodeInfo": {"kubeletVersion": f"v{self.plane.version}"}}
        yield {"apiVersion": "v1", "kind": "Node", "metadata": metadata, "status": status}
        for component in ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler"):
            pod = self.first.pod(component)
            pod["metadata"]["name"] += f"-{NODE}"
            annotations = pod["metadata"].setdefault("annotations", {})
            annotations["kubernetes.io/config.mirror"] = "1"
            if component == "etcd":
                url = f"http://{tier.ADDRESS}:{self.plane.ports.etcd}"
                annotations["kubeadm.kubernetes.io/etcd.advertise-client-urls"] = url
            pod["spec"]["nodeName"] = NODE
            yield pod

    def restart_api_server(self, version):
        """Do what a kubelet would do with the new manifest, and upgrade that kubelet."""
        self.plane.stop("kube-apiserver")
        self.plane = replace(self.plane, version=version)
        self.plane.start("kube-apiserver")
        node = self.first.get(f"node/{NODE}")
        node["status"]["nodeInfo"]["kubeletVersion"] = f"v{version}"
        replace_status = (
            f"kubectl --kubeconfig=/etc/kubernetes/admin.conf replace --raw /api/v1/nodes/{NODE}/status -f -"
        )
        self.first.do(replace_status, stdin=json.dumps(node))


@contextmanager
def old_cluster(root, version):
    plane = tier.create(root / "api", version=version, tied=True, ready_made=True)
    for name in (
        "ca.crt",
        "ca.key",
    ):  # as in kubeadm's clusters, one CA signs the server's and the clients' certificates
        shutil.copy(plane.directory / name, plane.directory / "clients" / name)
    try:
        plane.start("etcd", "kube-apiserver")
        yield OldCluster(root, plane)
    finally:
        plane.stop()
