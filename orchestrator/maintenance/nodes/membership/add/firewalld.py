"""Compare a host's firewalld zones with the ports that a node needs. Pure."""

from __future__ import annotations

import re

#: Source: Kubernetes, "Ports and Protocols".
_KUBELET_PORT = 10250
_ETCD_PORT_BY_SERVICE = {"etcd-client": 2379, "etcd-server": 2380}
#: A firewalld zone that accepts everything, allows a Kubernetes service, or has a rich rule that accepts something.
_MAY_ALLOW_KUBERNETES = re.compile(r"target: ACCEPT|^\s*services:.*(kube|k8s)|^\s*rule .*accept", re.MULTILINE)


def blocked_ports(zones: str | None, *, control_plane: bool, api_port: int) -> list[str]:
    """Return the ports that firewalld blocks. Rules that are not understood are left to the later health check."""
    # Source: Kubernetes, "Ports and Protocols". firewalld 1.1 has services such as kube-worker and etcd-server.
    if not zones or _MAY_ALLOW_KUBERNETES.search(zones):
        return []
    open_ranges = _open_tcp_ranges(zones)
    needed = [_KUBELET_PORT]
    if control_plane:
        needed = [api_port, _KUBELET_PORT, *_etcd_ports_without_service(zones)]
    return [f"{port}/tcp" for port in needed if not any(port in ports for ports in open_ranges)]


def _etcd_ports_without_service(zones: str) -> list[int]:
    allowed_services = re.findall(r"etcd-[\w-]+", zones)
    if any(service not in _ETCD_PORT_BY_SERVICE for service in allowed_services):
        return []  # a custom service may open both ports
    return [port for service, port in _ETCD_PORT_BY_SERVICE.items() if service not in allowed_services]


def _open_tcp_ranges(zones: str) -> list[range]:
    """Parse lines such as `ports: 10250/tcp 2379-2380/tcp`."""
    bounds = re.findall(r"(\d+)(?:-(\d+))?/tcp", zones)
    return [range(int(first), int(last or first) + 1) for first, last in bounds]
