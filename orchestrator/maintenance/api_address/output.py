"""What a confirmation says about the API's address."""

from __future__ import annotations

from collections.abc import Collection

from orchestrator.maintenance.api_address.facts import ApiAddress
from orchestrator.text import names


def interrupting_holders(address: ApiAddress, stopping: Collection[str]) -> list[str]:
    """Return those of these nodes that still have the address when their API server stops."""
    # An address that is on several nodes at once, as with BGP, is not handed over.
    is_shared = len(address.holders) > 1
    return [node for node in address.holders if node in stopping and (is_shared or not address.can_hand_over(node))]


def describe(address: ApiAddress | None, stopping: Collection[str], *, reboots: bool = False) -> list[str]:
    """Return what happens to the address while the API servers of these nodes stop; nothing if it is not affected."""
    if address is None:
        return []
    holders = [node for node in address.holders if node in stopping]
    lines = []
    if holders and not interrupting_holders(address, stopping):
        lines.append(
            f"The API's address {address.address} moves away from {holders[0]} first "
            f"({address.managers[holders[0]]}); its clients reconnect within seconds."
        )
    elif holders and len(address.holders) > 1:
        lines.append(f"API downtime: requests to {address.address} may fail until routers stop using a node.")
    elif holders and address.successors(holders[0]):
        lines.append(f"API downtime: until {address.address} moves away from {holders[0]}, which cannot hand it over.")
    elif holders:
        lines.append(f"API downtime: while {holders[0]} is down, because no other node can hold {address.address}.")
    taking_too_early = [node for node in address.nodes_ignoring_api_health if node in stopping]
    if reboots and taking_too_early:
        lines.append(
            f"API downtime: possible after the boot of {names(taking_too_early)}, where keepalived may take "
            f"{address.address} before the API server is up. It has no track_script, or one with too little weight."
        )
    return lines
