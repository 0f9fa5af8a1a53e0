"""Warn about side effects and limitations of hosts that can join the cluster."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import run_all
from orchestrator.maintenance.nodes.membership.add.facts import (
    ClusterToJoin,
    HostState,
    dual_stack_addresses,
)
from orchestrator.maintenance.nodes.membership.add.steps import read_kubelet_flags


def selinux_warnings(states: Mapping[str, HostState], source_node: str, cluster: ClusterToJoin) -> list[str]:
    """Warn about hosts that will stop enforcing SELinux."""
    enforcing = [host for host, state in states.items() if state.enforcing]
    if cluster.enforcing or not enforcing:
        return []
    return [f"SELinux becomes permissive on {', '.join(enforcing)}, because {source_node} does not enforce it"]


def single_stack_warnings(
    reader: ClusterReader, hosts: Sequence[str], source_node: str, cluster: ClusterToJoin
) -> tuple[str, ...]:
    """Warn about hosts that would get only one IP family in a dual-stack cluster."""
    addresses = dual_stack_addresses(reader.node(source_node))
    if not addresses:
        return ()
    flags = run_all(hosts, lambda host: read_kubelet_flags(reader, host, source_node, cluster))
    return tuple(
        f"{host} gets one IP address in a dual-stack cluster: it has no route to one of {', '.join(addresses)}"
        for host, host_flags in flags.items()
        # A cloud provider assigns the addresses itself. Otherwise, --node-ip must list both.
        if "cloud-provider" not in host_flags and "," not in host_flags.get("node-ip", "")
    )
