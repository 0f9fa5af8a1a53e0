"""The manual etcd restore procedure, command by command, as a careful operator would run it.

Source: Kubernetes, "Operating etcd clusters", "Restoring an etcd cluster": stop all API servers, restore the state in
all members, start all API servers; kubeadm's static pods are stopped by moving their manifests away.
"""

from __future__ import annotations

import secrets
from functools import partial
from typing import TYPE_CHECKING

from lab import progress
from lab.processes import wait_for

if TYPE_CHECKING:
    from lab.state import Node
    from lab.upgrades.access import Access

SERVERS = ("kube-apiserver", "kube-controller-manager", "kube-scheduler")
_DIR = "/root/restore"
_PAUSE_S = 1.0
_WAIT_S = 300
_PKI = "/etc/kubernetes/pki/etcd"
_ETCDCTL = (
    f"{_DIR}/etcdctl --endpoints=https://127.0.0.1:2379 --cacert={_PKI}/ca.crt --cert={_PKI}/server.crt"
    f" --key={_PKI}/server.key --command-timeout=10s"
)
#: Images of etcd 3.5 have no etcdutl, and their etcdctl accepts the same arguments.
_RESTORE_TOOL = f"$(ls {_DIR}/etcdutl 2> /dev/null || echo {_DIR}/etcdctl)"
_SNAPSHOT = f"{_DIR}/snapshot.db"


class Textbook:
    """One restore of one cluster.

    Args:
        access: To the cluster.
    """

    def __init__(self, access: Access) -> None:
        self._access = access
        self._nodes = access.control_planes()

    def save(self) -> None:
        """Copy a snapshot and the etcd binaries to every control plane node. This causes no downtime."""
        first = self._nodes[0].name
        for node in self._nodes:
            self._on(
                node.name,
                f"mkdir -p {_DIR}/stopped; cp /proc/$(pidof etcd)/root/usr/local/bin/etcd* {_DIR}/",
            )
        self._on(first, f"{_ETCDCTL} snapshot save {_SNAPSHOT} > /dev/null 2>&1")
        text = self._on(first, f"base64 -w0 {_SNAPSHOT}")
        for node in self._nodes[1:]:
            self._on(node.name, f"base64 -d > {_SNAPSHOT} <<'END'\n{text}\nEND")

    def restore(self) -> None:
        """Restore the snapshot. Each command runs on one control plane node after another."""
        self._stop(*SERVERS)
        self._stop("etcd")
        cluster = ",".join(f"{node.name}={_peer(node)}" for node in self._nodes)
        token = secrets.token_hex(8)
        with progress.step("restoring each member's data"):
            for node in self._nodes:
                self._on(
                    node.name,
                    f"{_RESTORE_TOOL} snapshot restore {_SNAPSHOT} --data-dir /var/lib/etcd-restored"
                    f" --name {node.name} --initial-cluster {cluster} --initial-advertise-peer-urls {_peer(node)}"
                    f" --initial-cluster-token {token} --bump-revision 1000000000 --mark-compacted > /dev/null 2>&1;"
                    " mv /var/lib/etcd /var/lib/etcd-old; mv /var/lib/etcd-restored /var/lib/etcd",
                )
        with progress.step("starting etcd"):
            self._start("etcd")
            self._until("healthy members", f"{_ETCDCTL} endpoint health --cluster > /dev/null 2>&1 && echo yes")
        with progress.step(f"starting {SERVERS[0]}"):
            self._start(SERVERS[0])
            self._until("every API server to be ready", _READY)
        with progress.step(f"starting {', '.join(SERVERS[1:])}"):
            self._start(*SERVERS[1:])
            self._until("controllers and schedulers to run", f"pidof {SERVERS[1]} > /dev/null && pidof {SERVERS[2]}")

    def _stop(self, *names: str) -> None:
        with progress.step(f"stopping {', '.join(names)}"):
            for node in self._nodes:
                self._on(node.name, "; ".join(f"mv /etc/kubernetes/manifests/{n}.yaml {_DIR}/stopped/" for n in names))
            for name in names:
                self._until(f"no {name} to run", f"pidof {name} > /dev/null || echo gone")

    def _start(self, *names: str) -> None:
        for node in self._nodes:
            self._on(node.name, "; ".join(f"mv {_DIR}/stopped/{n}.yaml /etc/kubernetes/manifests/" for n in names))

    def _until(self, what: str, script: str) -> None:
        """Wait until the script prints something on every control plane node."""
        for node in self._nodes:
            remedy = f"python -m lab ssh {node.name}"
            is_done = partial(self._has_output, node.name, script)
            wait_for(f"{what} on {node.name}", is_done, timeout_s=_WAIT_S, pause_s=_PAUSE_S, remedy=remedy)

    def _has_output(self, node: str, script: str) -> bool:
        return bool(self._on(node, f"{{ {script}; }} || true").strip())

    def _on(self, node: str, script: str) -> str:
        return self._access.ssh(node, f"{script}\n")


_READY = (
    "kubectl --kubeconfig /etc/kubernetes/admin.conf --server https://$(hostname -i | cut -d' ' -f1):6443"
    " --request-timeout=3s get --raw /readyz 2> /dev/null | grep -x ok"
)


def _peer(node: Node) -> str:
    return f"https://{node.address}:2380"
