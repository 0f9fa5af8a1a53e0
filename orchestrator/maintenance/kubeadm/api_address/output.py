"""Tell users, before they confirm a plan, whether stopping API servers makes the API's address unreachable.

The address is usually a virtual IP that keepalived or kube-vip assigns to one control plane node, its holder. To avoid
downtime, a run hands it over to another node first. `stopping` are the nodes whose API server the plan stops.
"""

from __future__ import annotations

from collections.abc import Collection

from orchestrator.maintenance.kubeadm.api_address.facts import ApiAddress
from orchestrator.messages.text import names


def holders_causing_downtime(address: ApiAddress, stopping: Collection[str]) -> list[str]:
    """Return those of these nodes that still have the address when their API server stops."""
    # An address that is on several nodes at once, as with BGP, is not handed over.
    is_shared = len(address.holders) > 1
    return [node for node in address.holders if node in stopping and (is_shared or not address.can_hand_over(node))]


def reboots_cause_downtime(address: ApiAddress | None, rebooting: Collection[str]) -> bool:
    """Return whether `describe` announces API downtime for the reboots of these nodes."""
    if address is None:
        return False
    takes_it_too_early = any(node in rebooting for node in address.nodes_ignoring_api_health)
    return takes_it_too_early or bool(holders_causing_downtime(address, rebooting))


def describe(address: ApiAddress | None, stopping: Collection[str], *, reboots: bool = False) -> list[str]:
    """Return what happens to the address while the API servers of these nodes stop; nothing if it is not affected."""
    if address is None:
        return []
    lines = []
    if stopping_holders := [node for node in address.holders if node in stopping]:
        lines.append(_describe_handover(address, stopping_holders[0]))
    taking_too_early = [node for node in address.nodes_ignoring_api_health if node in stopping]
    if reboots and taking_too_early:
        lines.append(
            f"API downtime: possible after the boot of {names(taking_too_early)}, where keepalived may take "
            f"{address.address} before the API server is up. It has no track_script, or one with too little weight."
        )
    return lines


def _describe_handover(address: ApiAddress, holder: str) -> str:
    """Return what happens when the API server stops on a node that has the address."""
    if len(address.holders) > 1:
        return f"API downtime: requests to {address.address} may fail until routers stop using a node."
    if address.can_hand_over(holder):
        return (
            f"The API's address {address.address} moves away from {holder} first "
            f"({address.manager_by_node[holder]}); its clients reconnect within seconds."
        )
    if address.successors(holder):
        return f"API downtime: until {address.address} moves away from {holder}, which cannot hand it over."
    return f"API downtime: while {holder} is down, because no other node can hold {address.address}."
