"""Ways in which maintenance breaks a node that stays Ready at first. Scripts run on the node, as root."""

from __future__ import annotations

import json
from dataclasses import dataclass
from typing import TYPE_CHECKING

from lab import images
from lab.upgrades import application

if TYPE_CHECKING:
    from lab.upgrades.access import Access


@dataclass(frozen=True, slots=True)
class NodeFault:
    """How to cause a fault, and how to repair it."""

    cause: str
    repair: str


_SHIM = "/usr/bin/containerd-shim-runc-v2"
#: Source: CNI plugins, host-local: it keeps a file for each address that is in use.
_ADDRESSES = "/run/cni-addresses/lab"
_DROP_UDP = "FORWARD -p udp -j DROP"
_NODE_PORT = 30080
_DROP_NODE_PORT = f"PREROUTING -i eth0 -p tcp -m addrtype --dst-type LOCAL --dport {_NODE_PORT} -j DROP"
_KUBELET_CONFIG, _KUBELET_FLAGS = "/var/lib/kubelet/config.yaml", "/etc/default/kubelet"
_RESTART_KUBELET = "systemctl restart kubelet"
#: It comes before the real one in the kubelet's PATH.
_MOUNT = "/usr/local/sbin/mount"
_CORDONED = "kubectl --kubeconfig=/etc/kubernetes/kubelet.conf get node $(hostname) | grep -q SchedulingDisabled"

FAULTS = {
    "no_new_sandboxes": NodeFault(f"mount --bind /bin/false {_SHIM}", f"umount --lazy {_SHIM}"),
    "no_pod_addresses": NodeFault(
        "prefix=$(grep -ohE '198[.]19[.][0-9]+' /etc/cni/net.d/*)\n"
        f"mkdir -p {_ADDRESSES}; for n in $(seq 2 254); do echo leaked > {_ADDRESSES}/$prefix.$n; done",
        f"grep -lx leaked {_ADDRESSES}/* | xargs rm",
    ),
    "no_route_to_other_nodes": NodeFault(
        "ip route | grep '^198[.]19[.].* via ' | while read -r route; do ip route del $route; done",
        "systemctl restart pod-routes",
    ),
    "udp_dropped": NodeFault(f"iptables -t mangle -I {_DROP_UDP}", f"iptables -t mangle -D {_DROP_UDP}"),
    "stale_service_rules": NodeFault("kill -STOP $(pidof kube-proxy)", "kill -CONT $(pidof kube-proxy)"),
    "crashing_daemon": NodeFault("touch /run/agent/crash", "rm /run/agent/crash"),
    # Nodes share the machine's disk, so only the file system of the pods' logs is full.
    "full_disk": NodeFault("mount -t tmpfs -o size=4k,nr_inodes=1 full /var/log/pods", "umount --lazy /var/log/pods"),
    "no_serving_certificate": NodeFault(
        f"echo 'serverTLSBootstrap: true' >> {_KUBELET_CONFIG}; {_RESTART_KUBELET}",
        f"sed -i /^serverTLSBootstrap:/d {_KUBELET_CONFIG}; {_RESTART_KUBELET}",
    ),
    "low_mtu": NodeFault(
        "cat /sys/class/net/eth0/mtu > /run/lab-mtu; ip link set eth0 mtu 1280",
        "ip link set eth0 mtu $(cat /run/lab-mtu)",
    ),
    "node_port_dropped": NodeFault(f"iptables -t raw -I {_DROP_NODE_PORT}", f"iptables -t raw -D {_DROP_NODE_PORT}"),
    "too_much_reserved": NodeFault(
        """most=$(awk '/^MemTotal:/ { printf "%d", $2 * 0.9 }' /proc/meminfo)\n"""
        f'sed -i "s/^KUBELET_EXTRA_ARGS=/&--system-reserved=memory=${{most}}Ki /" {_KUBELET_FLAGS}; {_RESTART_KUBELET}',
        f"sed -i 's/--system-reserved=memory=[0-9]*Ki //' {_KUBELET_FLAGS}; {_RESTART_KUBELET}",
    ),
    "kubelet_dies_later": NodeFault(
        f"systemd-run --quiet --collect --unit=lab-fault sh -c "
        f"'while {_CORDONED}; do sleep 2; done; sleep 20; systemctl stop kubelet'",
        "systemctl stop lab-fault || true; systemctl start kubelet",
    ),
}
#: Source: kubernetes#130999: `mount` of util-linux 2.41 rejected the kubelet's bind mount for a subPath.
NO_SUBPATH_MOUNTS = NodeFault(
    f"""cat > {_MOUNT} <<'END'
#!/bin/sh
case "$*" in *--no-canonicalize*/volume-subpaths/*) echo 'mount: wrong fs type, bad option' >&2; exit 32 ;; esac
exec /usr/bin/mount "$@"
END
chmod 755 {_MOUNT}""",
    f"rm {_MOUNT}",
)


def expose_application(access: Access) -> None:
    """Give the lab's application the NodePort that `node_port_dropped` blocks."""
    ports = [{"port": application.PORT, "nodePort": _NODE_PORT}]
    spec = {"type": "NodePort", "selector": {"app": application.NAME}, "ports": ports}
    metadata = {"name": "outside", "namespace": application.NAMESPACE}
    manifest = {"apiVersion": "v1", "kind": "Service", "metadata": metadata, "spec": spec}
    access.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))


def deploy_agent(access: Access) -> None:
    """Deploy the DaemonSet that `crashing_daemon` crashes. It has no readiness probe, like kube-proxy."""
    labels = {"app": "agent"}
    container = {
        "name": "agent",
        "image": images.TEST_IMAGE,
        "command": ["/bin/sh", "-c", "until [ -e /agent/crash ]; do /bin/busybox sleep 0.5; done; exit 1"],
        "volumeMounts": [{"name": "agent", "mountPath": "/agent"}],
    }
    pod = {
        "hostNetwork": True,
        "terminationGracePeriodSeconds": 1,
        "containers": [container],
        "volumes": [{"name": "agent", "hostPath": {"path": "/run/agent", "type": "DirectoryOrCreate"}}],
    }
    spec = {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}}
    manifest = {"apiVersion": "apps/v1", "kind": "DaemonSet", "metadata": {"name": "agent"}, "spec": spec}
    access.kubectl("apply", "-f", "-", stdin=json.dumps(manifest))
    access.kubectl("rollout", "status", "daemonset/agent")
