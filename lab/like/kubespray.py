"""Hosts like those that Kubespray installs with its default variables.

Source: kubernetes-sigs/kubespray of August 2026. Paths in the notes are below roles/kubernetes.
"""

from __future__ import annotations

import shlex
from dataclasses import replace
from typing import TYPE_CHECKING, Any

import yaml

from lab import cache, containers, layers, nodeimage, rootfs
from lab.images import LOADER
from lab.like import system
from lab.scratch import components, host, kubeadm, mixed
from lab.scratch.create import addons
from lab.scratch.identities import Identities

if TYPE_CHECKING:
    from pathlib import Path

    from lab.docker import Docker
    from lab.layers import Image
    from lab.state import Cluster, Node

#: Source: `kube_cert_dir` in preinstall/defaults/main.yml.
CERTIFICATES = "/etc/kubernetes/ssl"
KUBELET_CONFIG, KUBELET_ENV = "/etc/kubernetes/kubelet-config.yaml", "/etc/kubernetes/kubelet.env"
_SCHEDULER_CONFIG = "/etc/kubernetes/kubescheduler-config.yaml"
_PROXY_IMAGE = "docker.io/library/nginx:lab"
_PROXY_ARCHIVE = "/var/tmp/nginx.tar"  # noqa: S108 - on the node


def node_image(version: str) -> Image:
    """Build the image of the hosts. They imitate machines, so each start has a new boot ID."""
    above = (nodeimage.plain_layer(version), system.with_lab_config(version))
    return nodeimage.of_layers(f"like-kubespray-{version}", [version], *above)


def create(docker: Docker, cluster: Cluster) -> None:
    """Start the hosts, and create a cluster on them."""
    identities = Identities(cluster)
    identities.write_admin_kubeconfig()
    plane, *workers = containers.boot_all(docker, cluster)
    mixed.start_etcd(docker, cluster, identities)
    containers.run_scripts(docker, {node: _install(node) for node in (plane, *workers)})
    for worker in workers:
        docker.run("cp", str(_proxy_archive()), f"{worker.name}:{_PROXY_ARCHIVE}")
    kubeadm.create(docker, cluster, identities, _setup(cluster, identities))
    finish = {worker: _use_local_proxy(cluster) for worker in workers}
    containers.run_scripts(docker, {plane: _finish(cluster), **finish})


def _install(node: Node) -> str:
    """Return the script that installs the binaries and the kubelet's unit, and links `pki` to `ssl`.

    Source: node/templates/kubelet.service.j2 and kubelet.env.v1beta1.j2: the kubelet reads neither of the files that
    kubeadm writes to /var/lib/kubelet. preinstall/tasks/0050-create_directories.yml creates the link. Only
    control-plane/tasks/main.yml installs kubectl.
    """
    arguments = (
        f"--bootstrap-kubeconfig=/etc/kubernetes/bootstrap-kubelet.conf --config={KUBELET_CONFIG}"
        " --kubeconfig=/etc/kubernetes/kubelet.conf --runtime-cgroups=/system.slice/containerd.service"
    )
    variables = {
        "KUBE_LOG_LEVEL": "--v=2",
        "KUBELET_ADDRESS": f"--node-ip={node.address}",
        "KUBELET_HOSTNAME": f"--hostname-override={node.name}",
        "KUBELET_ARGS": arguments,
    }
    start = host.exec_start("kubelet", [f"${name}" for name in variables])
    unit = (
        "[Unit]\nDescription=Kubernetes Kubelet Server\nAfter=containerd.service\nWants=containerd.service\n\n"
        f"[Service]\nEnvironmentFile=-{KUBELET_ENV}\n{start}\nRestart=always\nRestartSec=10s\n\n"
        "[Install]\nWantedBy=multi-user.target\n"
    )
    files = {
        f"{host.UNITS}/kubelet.service": unit,
        KUBELET_ENV: "".join(f'{name}="{value}"\n' for name, value in variables.items()),
        KUBELET_CONFIG: yaml.safe_dump(_kubelet_configuration()),
    }
    no_kubectl = f"rm {host.BIN}/kubectl\n" if node.role == "worker" else ""
    return (
        f"rm {host.UNITS}/kubelet.service.d/10-kubeadm.conf /etc/default/kubelet\n"
        f"mv /usr/bin/kubeadm /usr/bin/kubectl /usr/bin/kubelet {host.BIN}\n{no_kubectl}"
        f"mkdir {CERTIFICATES}\nln -s {CERTIFICATES} /etc/kubernetes/pki\n"
        f"{host.write(files)}systemctl daemon-reload\n"
    )


def _kubelet_configuration() -> dict[str, Any]:
    """Source: node/templates/kubelet-config.v1beta1.yaml.j2."""
    return {
        **kubeadm.kubelet_configuration(),
        "authentication": {"anonymous": {"enabled": False}, "x509": {"clientCAFile": f"{CERTIFICATES}/ca.crt"}},
        "staticPodPath": "/etc/kubernetes/manifests",
        "containerRuntimeEndpoint": kubeadm.CRI_SOCKET,
        "clusterDomain": "cluster.local",
        "clusterDNS": [components.DNS],
        "rotateCertificates": True,
    }


def _setup(cluster: Cluster, identities: Identities) -> kubeadm.Setup:
    """Return the kubeadm settings. Kubespray installs CoreDNS itself, and gives the scheduler a configuration file.

    Source: control-plane/templates/kubeadm-config.v1beta4.yaml.j2 and kubeadm/templates/kubeadm-client.conf.j2.
    """
    external_etcd = mixed.setup(cluster, identities)
    volume = {"name": "kubescheduler-config", "hostPath": _SCHEDULER_CONFIG, "mountPath": _SCHEDULER_CONFIG}
    settings = {
        "dns": {"disabled": True},
        "apiServer": {"certSANs": ["localhost", "127.0.0.1"]},
        "scheduler": {
            "extraArgs": [{"name": "config", "value": _SCHEDULER_CONFIG}],
            "extraVolumes": [{**volume, "readOnly": True}],
        },
    }
    scheduler = {
        "apiVersion": "kubescheduler.config.k8s.io/v1",
        "kind": "KubeSchedulerConfiguration",
        "clientConnection": {"kubeconfig": "/etc/kubernetes/scheduler.conf"},
    }
    return replace(
        external_etcd,
        pki=CERTIFICATES,
        settings={**external_etcd.settings, **settings},
        join_settings={"caCertPath": f"{CERTIFICATES}/ca.crt"},
        files={**external_etcd.files, _SCHEDULER_CONFIG: yaml.safe_dump(scheduler)},
    )


def _finish(cluster: Cluster) -> str:
    """Return the script that installs CoreDNS and root's kubeconfig, and points kube-proxy at loopback.

    Source: client/tasks/main.yml, and "Update server field in kube-proxy kubeconfig" in kubeadm/tasks/main.yml.
    """
    kubectl = f"{kubeadm.kubectl(cluster)} -n kube-system"
    on_loopback = f"sed 's#server: .*#server: https://127.0.0.1:{cluster.api_port}#'"
    return (
        f"install -D -m 600 {cluster.admin_kubeconfig} /root/.kube/config\n"
        f"printf %s {shlex.quote(addons(cluster))} | {kubectl} create -f -\n"
        f"{kubectl} get configmap kube-proxy -o yaml | {on_loopback} | {kubectl} replace -f -\n"
        f"{kubectl} delete pod -l k8s-app=kube-proxy --wait=false\n"
    )


def _use_local_proxy(cluster: Cluster) -> str:
    """Return the script that makes a worker's kubelet reach the API server through the static pod `nginx-proxy`.

    Source: node/templates/manifests/nginx-proxy.manifest.j2, and "Update server field in kubelet kubeconfig" in
    kubeadm/tasks/main.yml. The lab's image has haproxy instead of nginx.
    """
    port = cluster.api_port
    proxy = (
        "global\n  maxconn 200\n  nbthread 1\nlisten kube_apiserver\n  mode tcp\n"
        "  timeout connect 1s\n  timeout client 10m\n  timeout server 10m\n"
        f"  bind 127.0.0.1:{port}\n  server first {cluster.endpoint}:{port}\n"
    )
    mount = {"name": "etc-nginx", "mountPath": "/etc/nginx", "readOnly": True}
    pod = {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "nginx-proxy", "namespace": "kube-system", "labels": {"k8s-app": "kube-nginx"}},
        "spec": {
            "hostNetwork": True,
            "priorityClassName": "system-node-critical",
            "containers": [{"name": "nginx-proxy", "image": _PROXY_IMAGE, "volumeMounts": [mount]}],
            "volumes": [{"name": "etc-nginx", "hostPath": {"path": "/etc/nginx"}}],
        },
    }
    files = {"/etc/nginx/nginx.conf": proxy, "/etc/kubernetes/manifests/nginx-proxy.yml": yaml.safe_dump(pod)}
    return (
        f"ctr --namespace k8s.io images import --local {_PROXY_ARCHIVE}\nrm {_PROXY_ARCHIVE}\n{host.write(files)}"
        f"sed -i 's#server: .*#server: https://localhost:{port}#' /etc/kubernetes/kubelet.conf\n"
        "systemctl restart kubelet\n"
    )


def _proxy_archive() -> Path:
    """Return the archive of the image that the workers' `nginx-proxy` pods run."""
    command = ["/usr/sbin/haproxy", "-W", "-db", "-f", "/etc/nginx/nginx.conf"]

    def build(out: Path) -> None:
        layer = layers.pack_files(layers.closure(rootfs.root() / "root", [LOADER, command[0]]), out)
        with (out / "image.tar").open("wb") as archive:
            layers.Image(_PROXY_IMAGE, (layer,), {"Entrypoint": command}).write(archive)
        layer.tar.unlink()

    return cache.artifact("nginx-proxy", [rootfs.root().name, _PROXY_IMAGE, *command], build) / "image.tar"
