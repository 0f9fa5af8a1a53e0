"""kind's configuration, and workarounds for things that it has no setting for."""

from __future__ import annotations

import json
import os
import shlex
import shutil
from typing import TYPE_CHECKING, Any

from lab import host, network, programs, versions
from lab.docker import LABEL, Docker
from lab.errors import LabError
from lab.processes import TIED_TO_US, attempt

if TYPE_CHECKING:
    from collections.abc import Iterable
    from pathlib import Path

    from lab.state import Cluster

# Source: kind 0.33 `loadbalancer.Image`.
_BALANCER_IMAGE = "docker.io/envoyproxy/envoy:v1.36.2"
_CAP_SYS_RESOURCE = 24
#: Old clusters name these hosts, and an old kubeadm contacts some of them unasked. Each is the node's own loopback.
_PUBLIC_HOSTS = ("k8s.gcr.io", "registry.k8s.io", "dl.k8s.io", "apt.kubernetes.io", "pkgs.k8s.io")
_TAIL_LINES = 25
_LIMIT_S = 600
#: kind's own settings of the kubelet. Source: kind 0.33, `ConfigTemplateBetaV4`.
KUBELET_IN_A_CONTAINER: dict[str, Any] = {
    "cgroupDriver": "systemd",
    "cgroupRoot": "/kubelet",
    "failSwapOn": False,
    "imageGCHighThresholdPercent": 100,
    "evictionHard": {"nodefs.available": "0%", "nodefs.inodesFree": "0%", "imagefs.available": "0%"},
}


def create(docker: Docker, cluster: Cluster, *, balancer_image: str) -> None:
    """Start the nodes and let kubeadm make a cluster of them.

    Raises:
        LabError: kind failed; it has removed the nodes again.
    """
    settings = cluster.directory / "kind.json"
    settings.write_text(json.dumps(configuration(cluster), indent=1))
    tools = _docker_for_kind(cluster, balancer_image)
    proxied = {name for name in os.environ if name.lower() in ("http_proxy", "https_proxy", "no_proxy")}
    kept = {name: value for name, value in docker.env().items() if cluster.published or name not in proxied}
    env = {**kept, "KIND_EXPERIMENTAL_DOCKER_NETWORK": network.NAME, "PATH": f"{tools}:{os.environ['PATH']}"}
    compiled = not cluster.published and not versions.KUBERNETES[cluster.version].ready_made
    program = programs.kind(newest=compiled or bool(balancer_image))
    argv = [str(program), "create", "cluster", f"--name={cluster.name}", f"--config={settings}"]
    argv += [f"--image={cluster.image}", f"--kubeconfig={cluster.kubeconfig}", "--verbosity=3"]
    done = attempt(argv, env=env, timeout_s=_LIMIT_S)
    log = cluster.directory / "kind.log"
    log.write_text(done.stdout + done.stderr)
    if done.returncode:
        tail = "\n".join(log.read_text().splitlines()[-_TAIL_LINES:])
        raise LabError(f"kind could not create {cluster.name}:\n{tail}", remedy=f"see the full log in {log}")


def configuration(cluster: Cluster) -> dict[str, Any]:
    """Return what kind is asked for, as its configuration file (JSON is YAML). Source: kind.x-k8s.io/v1alpha4."""
    kubelet, proxy = component_settings()
    if _is_before(cluster, 24):
        kubelet["cgroupDriver"] = "systemd"  # as in the lab's containerd. Source: kind 0.33 would choose cgroupfs
    if _is_before(cluster, 22):
        kubelet.pop("featureGates", None)  # these kubelets do not know KubeletInUserNamespace
    return {
        "kind": "Cluster",
        "apiVersion": "kind.x-k8s.io/v1alpha4",
        "networking": {
            "disableDefaultCNI": not cluster.published,
            "podSubnet": network.PODS,
            "serviceSubnet": network.SERVICES,
        },
        "kubeadmConfigPatches": [json.dumps(settings) for settings in (kubelet, proxy)],
        "nodes": [{"role": node.role} for node in cluster.kubelets()],
    }


def _is_before(cluster: Cluster, minor: int) -> bool:
    return not cluster.published and versions.before(cluster.version, minor)


def component_settings() -> tuple[dict[str, Any], dict[str, Any]]:
    """Return what the kubelet and kube-proxy need on this machine, beyond kind's own settings.

    Source: kubelet 1.36 refuses cgroup v1 unless `failCgroupV1` is false.
    """
    kubelet: dict[str, Any] = {"kind": "KubeletConfiguration", "failCgroupV1": False}
    if _CAP_SYS_RESOURCE not in host.capabilities():
        kubelet["featureGates"] = {"KubeletInUserNamespace": True}  # it then does without limits that it may not set
    # kube-proxy leaves connection tracking as it is: its table is the machine's, not the node's.
    conntrack = {"maxPerCore": 0, "tcpEstablishedTimeout": "0s", "tcpCloseWaitTimeout": "0s"}
    return kubelet, {"kind": "KubeProxyConfiguration", "conntrack": conntrack}


def _docker_for_kind(cluster: Cluster, balancer_image: str) -> Path:
    """Make a directory with a `docker` for kind's PATH."""
    real = shutil.which("docker")
    if real is None:
        raise LabError("there is no docker command", remedy="apt-get install docker.io")
    directory = cluster.directory / "bin"
    directory.mkdir(exist_ok=True)
    wrapper = directory / "docker"
    wrapper.write_text(wrapper_script(real, cluster, balancer_image))
    wrapper.chmod(0o755)
    return directory


def wrapper_script(real: str, cluster: Cluster, balancer_image: str) -> str:
    """Return a `docker` that gives new nodes a fixed address and the lab's label, and the load balancer its image.

    Docker hands a stopped container's address to the next that asks: nodes that are switched off and on would swap
    theirs. kind has settings for neither, nor for the image. Source: kind 0.33 runs `docker run --name NODE ...`.

    Its children exit with kind, and kind exits with us. Otherwise nodes would still start after the lab is killed.

    Nor do names outside the lab have to be waited for: kind's entrypoint looks one up, 5 s of every boot.
    """
    options = [f"--label {LABEL}={cluster.name}"]
    if not cluster.published:
        options += [f"--dns {network.NOWHERE}", f"--add-host host.docker.internal:{network.GATEWAY}"]
    if _is_before(cluster, 31):
        options += [f"--add-host {name}:127.0.0.1" for name in _PUBLIC_HOSTS]
    tied = shlex.join((*TIED_TO_US, real))
    places = (f"    {node.name}) address={node.address} ;;" for node in cluster.nodes())
    return "\n".join(
        (
            "#!/bin/sh",
            *_replacing(_BALANCER_IMAGE, balancer_image),
            'if [ "$1 $2" = "run --name" ]; then',
            "  node=$3; shift 3",
            "  case $node in",
            *places,
            "  esac",
            f'  exec {tied} run --name "$node" --ip "$address" {" ".join(options)} "$@"',
            "fi",
            f'exec {tied} "$@"',
            "",
        )
    )


def _replacing(old: str, new: str) -> Iterable[str]:
    """Lines of shell that replace a word among the arguments."""
    if not new:
        return ()
    return ("for word; do", "  shift", f'  [ "$word" = {old} ] && word={new}', '  set -- "$@" "$word"', "done")
