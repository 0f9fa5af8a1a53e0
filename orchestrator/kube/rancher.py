"""Recognize k3s and RKE2 from their nodes, and point to their own commands. Pure.

These distributions manage their own certificates, nodes and datastore, so hints refer the user to their tools.

Source: k3s 1.35, on which RKE2 is built, and the documentation of both.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from orchestrator.kube.model import Node
from orchestrator.messages import suggest

#: The role of a server with an embedded etcd member. Such a server may lack the control-plane role.
ETCD_ROLE = "etcd"
#: The node condition that says whether its etcd member is a voting member.
#: Source: `pkg/etcd/etcd.go`, `manageLearners`: the leader asks each member every 15 s.
VOTER = "EtcdIsVoter"


@dataclass(frozen=True, slots=True)
class Rancher:
    """k3s or RKE2."""

    name: str
    program: str
    mark: str  # what identifies it in a version, such as `+k3s` in `v1.35.0+k3s1`
    server_unit: str
    docs: str

    @property
    def renewal(self) -> str:
        """How certificates are renewed."""
        # Source: "Certificate Management": a start renews those that expire within 90 days (120 since May 2025).
        config = f"/etc/rancher/{self.program}/{self.program}.yaml"
        return f"run `systemctl restart {self.server_unit}` on each server to renew them, then copy its {config}"

    @property
    def joining_and_leaving(self) -> str:
        """How nodes are added and removed."""
        return (
            f"to add a node, run the install script with the server's URL and token ({self.docs})\n"
            f"to remove one, run `{suggest.orchestrator('drain NODE')}`, `{suggest.kubectl('delete node NODE')}` "
            f"and {self.program}'s uninstall script"
        )


K3S = Rancher(name="k3s", program="k3s", mark="+k3s", server_unit="k3s", docs="https://docs.k3s.io")
RKE2 = Rancher(name="RKE2", program="rke2", mark="+rke2r", server_unit="rke2-server", docs="https://docs.rke2.io")


def of_version(version: str) -> Rancher | None:
    """Return the distribution of a kubelet or an API server; None unless it is k3s or RKE2."""
    return next((each for each in (K3S, RKE2) if each.mark in version), None)


def distribution(nodes: Iterable[Node]) -> Rancher | None:
    """Return the distribution of the nodes; None unless it is k3s or RKE2."""
    return next(filter(None, (of_version(node.kubelet_version) for node in nodes)), None)


def datastore_advice(nodes: Iterable[Node]) -> str:
    """Return how to inspect, back up and restore the datastore of k3s or RKE2."""
    nodes = tuple(nodes)
    program = (distribution(nodes) or K3S).program
    objects = f"to export objects as files: {suggest.orchestrator('resources export DIR')}"
    if not any(ETCD_ROLE in node.roles for node in nodes):
        server = f"/var/lib/rancher/{program}/server"
        return (
            f"no node runs etcd. With SQLite, copy {server}/db and {server}/token; back up an external database with "
            f"its own tools\n{objects}"
        )
    return (
        f"to back up, run `{program} etcd-snapshot save` on a server; "
        f"also keep /var/lib/rancher/{program}/server/token\n"
        f"to restore: {program} server --cluster-reset --cluster-reset-restore-path=FILE\n"
        f"to list the members: {suggest.orchestrator('status')}\n{objects}"
    )
