"""The warnings of `node add` that only apply to new control plane nodes."""

from __future__ import annotations

from collections.abc import Sequence
from urllib.parse import urlsplit

from orchestrator.cluster.facts.kubeadm import data_dir
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.formats.addresses import join_host_port
from orchestrator.kube.model import Node
from orchestrator.maintenance.kubeadm.api_address.facts import KUBE_VIP, ApiAddress
from orchestrator.maintenance.kubeadm.components.static_pods import data_dir_mismatches
from orchestrator.maintenance.kubeadm.packages.steps import host_facts
from orchestrator.maintenance.nodes.membership.add import plan as planner
from orchestrator.maintenance.nodes.membership.add.facts import (
    ClusterToJoin,
)
from orchestrator.maintenance.nodes.membership.add.inheritance import (
    Inheritance,
)


def misplaced_data_warnings(reader: ClusterReader, control_planes: Sequence[str]) -> tuple[str, ...]:
    """Warn about existing etcd members whose data directory differs from the configured one."""
    hosts = {name: host_facts(reader, name) for name in control_planes}
    misplaced = data_dir_mismatches(reader, hosts, reader.kubeadm_configuration())
    return tuple(
        f"{name}: {problem}. Fix that before adding a member:\n{remedy}"
        for name, (problem, remedy) in misplaced.items()
    )


def skipped_pod_warnings(inheritances: Sequence[Inheritance]) -> tuple[str, ...]:
    """Warn once about each static pod that the new nodes do not inherit."""
    warnings = []
    for inheritance in inheritances:
        for file, why in inheritance.skipped_pods.items():
            warnings.append(f"the static pod {file} is not copied, because {why}")
    return tuple(dict.fromkeys(warnings))


def api_address_warnings(
    nodes: Sequence[Node],
    new_control_planes: Sequence[planner.NewMachine],
    cluster: ClusterToJoin,
    address: ApiAddress | None,
    api_port: int,
) -> tuple[str, ...]:
    """Return what the operator has to do so that the API's shared address can reach the new nodes."""
    warnings = []
    endpoint_host = urlsplit(f"//{cluster.endpoint}").hostname
    endpoint_is_load_balancer = not any(_is_address_of(node, endpoint_host) for node in nodes)
    if address and address.manager_by_node:  # a virtual IP, which kube-vip or keepalived moves between the nodes
        # kube-vip needs no warning, because new nodes inherit it.
        if KUBE_VIP not in address.manager_by_node.values():
            new = ", ".join(machine.name for machine in new_control_planes)
            warnings.append(f"set up keepalived on {new} afterwards, or it cannot hold the API's {address.address}")
    elif endpoint_is_load_balancer:
        new = ", ".join(join_host_port(machine.address, api_port) for machine in new_control_planes)
        warnings.append(f"add {new} to the load balancer at {cluster.endpoint} afterwards")
    return tuple(warnings)


def _is_address_of(node: Node, host: str | None) -> bool:
    return host == node.name or any(host == entry.address for entry in node.addresses)


def even_member_count_warnings(
    reader: ClusterReader, nodes: Sequence[Node], new_control_planes: Sequence[planner.NewMachine]
) -> tuple[str, ...]:
    """Warn if etcd ends up with an even number of members."""
    has_stacked_etcd = bool(data_dir(reader.kubeadm_configuration()))
    total = len(new_control_planes) + sum(node.control_plane for node in nodes)
    if has_stacked_etcd and total % 2 == 0:
        return (f"{total} etcd members tolerate no more failures than {total - 1}: add another one soon",)
    return ()
