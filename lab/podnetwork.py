"""The pod network: the lab's own, with static routes, or Flannel's. Either way, no packet of a pod leaves the lab."""

from __future__ import annotations

import json
from typing import TYPE_CHECKING, Any

from lab import network

if TYPE_CHECKING:
    from collections.abc import Mapping

    from lab.state import Cluster, Node


def script(cluster: Cluster, node: Node, ranges: Mapping[str, str]) -> str:
    """Return the script that joins a node to the pod network, also after a reboot."""
    files = {"/etc/lab/routes": routes(cluster, node, ranges)}
    if node.name in ranges and not cluster.ordinary:
        files["/etc/cni/net.d/10-lab.conflist"] = json.dumps(_cni(ranges[node.name]), indent=1) + "\n"
    writes = (f"mkdir -p $(dirname {path})\ncat > {path} <<'FILE'\n{text}FILE\n" for path, text in files.items())
    return "".join(writes) + "systemctl restart pod-routes >&2\n"


def routes(cluster: Cluster, node: Node, ranges: Mapping[str, str]) -> str:
    """Return the script that routes a node to the pods of all others.

    A pod address whose route is missing must not leave by the default gateway: hence `unreachable`, behind real routes.
    A pod that asks for a service before kube-proxy knows it is refused, so that it asks again at once: unanswered, its
    connection would be tried for 30 s, and connection tracking would keep it from kube-proxy's rules all that time.

    Nor does a pod reach anything outside the lab. The machine would block that too, but its refusal would not reach
    the pod, whose address it has no route to.
    """
    address = {other.name: other.address for other in cluster.hosts()}
    refused = (f"FORWARD -d {network.SERVICES} -j REJECT", f"FORWARD -s {network.PODS} ! -d {network.RANGE} -j REJECT")
    lines = [f"ip route replace unreachable {network.PODS} metric 9999"]
    lines += [f"iptables -w -C {rule} 2>/dev/null || iptables -w -A {rule}" for rule in refused]
    others = [] if cluster.ordinary else [name for name in sorted(ranges) if name != node.name]  # Flannel adds its own
    lines += [f"ip route replace {ranges[name]} via {address[name]}" for name in others]
    if cluster.own_kernel:
        lines += _ipv6(node)
    return "\n".join(lines) + "\n"


def _ipv6(node: Node) -> list[str]:
    """A node gets no default route for IPv6. kube-proxy's rules only see packets that have a route."""
    return [
        "sysctl -q net.ipv6.conf.all.disable_ipv6=0 net.ipv6.conf.all.forwarding=1",
        f"ip address replace {network.ipv6_address(node.address)}/64 dev eth0 nodad",
        f"ip route replace {network.SERVICES_6} dev eth0",
    ]


def _cni(pods: str) -> dict[str, Any]:
    """One cable to each pod. Source: the CNI plugins ptp, host-local and portmap, as Debian 12 packages them."""
    addresses = {
        "type": "host-local",
        "dataDir": "/run/cni-addresses",  # pods do not outlive a boot, nor may their addresses
        "routes": [{"dst": "0.0.0.0/0"}],
        "ranges": [[{"subnet": pods}]],
    }
    cable = {"type": "ptp", "ipMasq": False, "mtu": 1500, "ipam": addresses}
    ports = {"type": "portmap", "capabilities": {"portMappings": True}}
    return {"cniVersion": "0.3.1", "name": "lab", "plugins": [cable, ports]}
