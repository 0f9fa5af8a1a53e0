"""Ask the control plane nodes who has the API's address.

That address is usually a virtual IP, which has to move to another node before its holder's API server stops.
"""

from __future__ import annotations

from collections.abc import Iterable

from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.parallel import attempt_all
from orchestrator.maintenance.kubeadm.api_address.facts import (
    ADDRESS,
    ApiAddress,
    HostAddresses,
    find_api_address,
    parse_addresses,
)


def read_addresses(reader: ClusterReader, node: str, *urls: str) -> HostAddresses:
    """Read a host's IP addresses, its keepalived and kube-vip settings, and what the API's `urls` resolve to there."""
    return parse_addresses(node, reader.ask(node, ADDRESS, *urls))


def read_reachable(reader: ClusterReader, nodes: Iterable[str], *urls: str) -> dict[str, HostAddresses]:
    """Read the addresses of the hosts that respond. The others cannot be relied on to take an address over."""

    def read_if_up(node: str) -> HostAddresses | None:
        return read_addresses(reader, node, *urls) if reader.ask_whether_up(node).alive else None

    return {outcome.item: outcome.value for outcome in attempt_all(nodes, read_if_up) if outcome.value}


def find_address(reader: ClusterReader, control_planes: Iterable[str], server: str) -> ApiAddress | None:
    """Return the API's address if it is on these nodes: the one in their admin.conf, or the user's `server` URL."""
    return find_api_address(read_reachable(reader, control_planes, server))
