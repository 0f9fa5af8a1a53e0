"""Replace a cluster's load balancer with a virtual IP that Debian's keepalived moves between control plane nodes.

The virtual IP is the address that the load balancer had. So its name, its published port, every kubeconfig and every
certificate stay valid, and all clients reach the API through the node that holds the address.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from lab import cache, cluster, rootfs, ssh, systempackages
from lab.processes import run

if TYPE_CHECKING:
    from collections.abc import Sequence
    from pathlib import Path

    from lab.state import Cluster

#: keepalived, and those of its dependencies that nodes lack.
PACKAGES = (
    *("keepalived", "libglib2.0-0", "libnl-3-200", "libnl-genl-3-200", "libsnmp40", "libsnmp-base", "libpci3"),
    *("pci.ids", "libsensors5", "libsensors-config", "libperl5.36", "perl-modules-5.36", "perl-base", "libgdbm6"),
    "libgdbm-compat4",
)
_HIGHEST_PRIORITY = 100
# Source: keepalived.conf(5). A failing script only lowers the priority, so that the address stays somewhere while all
# API servers are down. The limits are generous, because three control plane nodes may share two cores.
_CONFIGURATION = """\
global_defs {{
  script_user root
  enable_script_security
}}
vrrp_script api_server {{
  script "/usr/bin/curl -sfk -m 4 -o /dev/null https://127.0.0.1:6443/livez"
  interval 1
  timeout 5
  fall 2
  rise 2
  weight -50
}}
vrrp_instance api {{
  state BACKUP
  interface eth0
  virtual_router_id {router_id}
  priority {priority}
  advert_int 1
  virtual_ipaddress {{
    {address}
  }}
  track_script {{
    api_server
  }}
}}
"""


def packages() -> Path:
    """Return a directory with the Debian packages."""
    inputs = [rootfs.root().name, *PACKAGES]
    return cache.artifact("keepalived-debs", inputs, lambda out: systempackages.download(out, *PACKAGES))


def configuration(known: Cluster, rank: int) -> str:
    """Return keepalived.conf for a node. Among healthy nodes, the one with the lowest rank holds the address."""
    return _CONFIGURATION.format(router_id=known.slot, priority=_HIGHEST_PRIORITY - rank, address=known.endpoint)


def install(known: Cluster, nodes: Sequence[str]) -> None:
    """Run keepalived on these control plane nodes. The first one gets the address."""
    docker = cluster.daemon()
    for rank, node in enumerate(nodes):
        docker.run("cp", f"{packages()}/.", f"{node}:/root/keepalived")
        script = (
            "dpkg --install /root/keepalived/*.deb; rm -r /root/keepalived; systemctl enable keepalived\n"
            f"cat > /etc/keepalived/keepalived.conf <<'FILE'\n{configuration(known, rank)}FILE\n"
        )
        run(ssh.command(known, node, ("sh", "-eu", "-s")), stdin=script)
    unplug_load_balancer(known)
    for node in nodes:
        run(ssh.command(known, node, ("systemctl", "restart", "keepalived")))


def unplug_load_balancer(known: Cluster) -> None:
    """Take the address from the load balancer, until its container restarts. Docker still resolves its name."""
    process = cluster.daemon().run("inspect", "--format={{.State.Pid}}", known.nodes()[-1].name).strip()
    run(["nsenter", f"--target={process}", "--net", "ip", "-4", "address", "flush", "dev", "eth0"])
