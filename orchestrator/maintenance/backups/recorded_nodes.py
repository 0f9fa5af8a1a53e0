"""Find the control plane nodes in a snapshot's record, the JSON file that is stored next to it.

`known` has the hosts from other sources, by name. They may have more details, such as a boot ID.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import replace
from urllib.parse import urlsplit

from orchestrator.cluster.inventory import CONTROL_PLANE, node_at
from orchestrator.kube.model import Node
from orchestrator.maintenance.backups.format.snapshot import Peer
from orchestrator.maintenance.backups.store.records import Record
from orchestrator.transport.locate import destination_of

#: Addresses that refer to the local machine.
_LOOPBACK = re.compile(r"127\.|localhost$|::1$|0\.0\.0\.0$|::$")


def recorded_nodes(record: Record, known: Mapping[str, Node]) -> tuple[Node, ...]:
    """Return the hosts that a record lists. If it lists none, derive them from the peer URLs of its members."""
    if record.hosts:
        recorded = (node_at(host.name, host.address, host.provider, control_plane=True) for host in record.hosts)
        return tuple(_prefer_known(node, known.get(node.name)) for node in recorded)
    nodes = []
    for member in record.members:
        if not member.name:  # it has never started
            continue
        address = urlsplit(member.peer_urls[0]).hostname or ""
        if _LOOPBACK.match(address):  # the address would refer to this machine
            continue
        node = _node_of_member(member, address, record, known)
        nodes.append(replace(node, roles=(CONTROL_PLANE,)))
    return tuple(nodes)


def _node_of_member(member: Peer, address: str, record: Record, known: Mapping[str, Node]) -> Node:
    """Return the known node on which a member ran, or else a new one with the member's name and address."""
    node = known.get(member.name)
    if node and node.internal_ip == address:
        return node
    new_node = Node.at(member.name, address)
    members_have_node_names = any(peer.name == record.node for peer in record.members)  # as with kubeadm
    if members_have_node_names:
        return new_node  # a differently named node at this address is another machine that reuses the IP
    by_address = {host.internal_ip or destination_of(host): host for host in known.values()}
    return by_address.get(address, new_node)


def _prefer_known(recorded: Node, known: Node | None) -> Node:
    """Return the known host if it is still at the recorded address, or else the recorded host."""
    if known and known.internal_ip == recorded.internal_ip and known.provider_id == recorded.provider_id:
        return replace(known, roles=recorded.roles)
    return recorded
