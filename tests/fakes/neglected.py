"""A simulated cluster that nobody has upgraded for years."""

from orchestrator.commands.upgrade.chores.facts import KUBELET_ENV, SOCKET_ANNOTATION

SOCKET = "unix:///run/containerd/containerd.sock"
KEPT_FLAGS = f"--container-runtime-endpoint={SOCKET} --node-ip=198.18.0.9"
VERSIONS = ("1.24.3", "1.25.3", "1.26.15", "1.27.16", "1.28.15", "1.29.4", "1.30.3", "1.31.4", "1.32.3", "1.33.4")
LATEST = "1.34.3"


def neglect(site):
    """Offer each version, and leave what a move away from Docker leaves behind."""
    for machine in site.machines.values():
        machine.offers = {version.rpartition(".")[0]: (version,) for version in (*VERSIONS, LATEST)}
        flags = f"--container-runtime=remote {KEPT_FLAGS} --logtostderr"
        machine.files[KUBELET_ENV] = f'KUBELET_KUBEADM_ARGS="{flags}"\n'.encode()
        site.node_annotations[machine.name] = {SOCKET_ANNOTATION: "/var/run/dockershim.sock"}


def chores_are_done(site):
    flags = {machine.files[KUBELET_ENV].decode() for machine in site.machines.values()}
    sockets = {annotations[SOCKET_ANNOTATION] for annotations in site.node_annotations.values()}
    return flags == {f'KUBELET_KUBEADM_ARGS="{KEPT_FLAGS}"\n'} and sockets == {SOCKET}
