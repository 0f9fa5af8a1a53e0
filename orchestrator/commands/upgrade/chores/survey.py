"""Read what the chores and the reminders of a long upgrade need from the API."""

from __future__ import annotations

from dataclasses import replace

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.commands.upgrade.chores.facts import NO_SOCKET_ANNOTATION_SINCE, annotated_socket, corrected_socket
from orchestrator.commands.upgrade.chores.steps import NODES
from orchestrator.commands.upgrade.facts import UpgradeFacts
from orchestrator.commands.upgrade.preflight.long_path import find_network_plugins, plugin_checkpoints


def read_chores(reader: ClusterReader, facts: UpgradeFacts) -> UpgradeFacts:
    """Add the nodes whose CRI socket annotation is stale, and the network plugin if the path is long."""
    if facts.current.major_minor < NO_SOCKET_ANNOTATION_SINCE:
        annotated = {node["metadata"]["name"]: annotated_socket(node) for node in reader.manifests(NODES)}
        sockets = {host.node: corrected_socket(host, annotated.get(host.node, "")) for host in facts.hosts_to_upgrade}
        facts = replace(facts, cri_sockets={name: socket for name, socket in sockets.items() if socket})
    if plugin_checkpoints(facts):
        facts = replace(facts, network_plugins=find_network_plugins(reader.manifests("/apis/apps/v1/daemonsets")))
    return facts
