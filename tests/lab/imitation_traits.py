"""The flaws and paths that each imitation must have. lab/like has their sources."""

from pathlib import Path

from lab import cluster
from lab.like import kind
from tests.lab.upgrading import NEW, OLD

BOOT_ID = Path("/proc/sys/kernel/random/boot_id")


def on_path(site, node, *binaries):
    """The paths of those binaries that a node has on its PATH."""
    return site.access.ssh(node, f"command -v {' '.join(binaries)} || true").split()


def command_line(site, node, process):
    return site.access.ssh(node, f"tr '\\0' ' ' < /proc/$(pidof -s {process})/cmdline").split()


def restart_policy(node):
    template = "--format={{.HostConfig.RestartPolicy.Name}}:{{.HostConfig.RestartPolicy.MaximumRetryCount}}"
    return cluster.daemon().run("inspect", template, node).strip()


def runs_containerd_2(site, node):
    return site.real.node(node)["status"]["nodeInfo"]["containerRuntimeVersion"].startswith("containerd://2.")


def shares_this_kernel(site, node):
    """Whether a node has this machine's boot ID, and no kernel configuration."""
    configuration = site.access.ssh(node, "cat /proc/config.gz 2> /dev/null | wc -c")
    return site.real.boot_id(node) == BOOT_ID.read_text().strip() and int(configuration) == 0


def of_kind(site):
    for node in site.nodes:
        assert runs_containerd_2(site, node)
        assert shares_this_kernel(site, node)
        assert restart_policy(node) == "on-failure:1"
        assert site.access.ssh(node, "ss -H -l -t sport = :22") == ""
        assert on_path(site, node, "python3", "rsync", "gpg", "dbus-daemon", "etcdctl", "etcdutl") == []
        assert site.access.ssh(node, "dpkg-query -W 'kube*' containerd 2> /dev/null | cut -sf2 || true").split() == []
    list_images = "grep -aoh 'registry.k8s.io/pause:[0-9.]*' /var/lib/containerd/*.bolt/meta.db | sort -u"
    newer = cluster.daemon().load(kind.node_image(NEW))
    pause = cluster.daemon().run("run", "--rm", "--network=none", "--entrypoint=sh", newer, "-c", list_images)
    assert pause.split() == ["registry.k8s.io/pause:3.10"]  # kubeadm 1.34 asks for 3.10.1


def of_minikube(site):
    for node in site.nodes:
        assert shares_this_kernel(site, node)
        assert restart_policy(node) == "no:0"
        assert on_path(site, node, "kubectl", "kubeadm", "kubelet") == []
        assert command_line(site, node, "kubelet")[0] == f"/var/lib/minikube/binaries/v{OLD}/kubelet"
        assert site.real.node(node)["metadata"]["labels"]["minikube.k8s.io/name"] == site.real.cluster.name
    api_server = command_line(site, site.plane, "kube-apiserver")
    assert {"--client-ca-file=/var/lib/minikube/certs/ca.crt", "--secure-port=8443"} <= set(api_server)
    assert "--data-dir=/var/lib/minikube/etcd" in command_line(site, site.plane, "etcd")
    assert "--leader-elect=false" in command_line(site, site.plane, "kube-scheduler")
    assert "pki" not in site.access.ssh(site.plane, "ls /etc/kubernetes").split()


def of_kubespray(site):
    [worker] = site.workers
    for node in site.nodes:
        assert runs_containerd_2(site, node)
        assert not shares_this_kernel(site, node)
        assert site.access.ssh(node, "readlink /etc/kubernetes/pki") == "/etc/kubernetes/ssl\n"
        assert "--config=/etc/kubernetes/kubelet-config.yaml" in command_line(site, node, "kubelet")
    assert "--client-ca-file=/etc/kubernetes/ssl/ca.crt" in command_line(site, site.plane, "kube-apiserver")
    assert site.access.ssh(site.plane, "systemctl is-active etcd") == "active\n"
    assert on_path(site, worker, "kubeadm", "kubectl") == ["/usr/local/bin/kubeadm"]
    assert "server: https://localhost:6443" in site.access.ssh(worker, "grep server: /etc/kubernetes/kubelet.conf")
    assert site.real.read("pod", "-n", "kube-system", f"nginx-proxy-{worker}")["status"]["phase"] == "Running"


TRAITS = {"kind": of_kind, "minikube": of_minikube, "kubespray": of_kubespray}
