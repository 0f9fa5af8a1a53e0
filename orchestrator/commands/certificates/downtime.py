"""Describe the API downtime that the restarts for new certificates cause."""

from __future__ import annotations

from orchestrator.commands.certificates import plan as planner
from orchestrator.maintenance.kubeadm.api_address import output as api_address
from orchestrator.output.text import count


def describe_downtime(rollout: planner.NodeRollout, *, stacked_etcd: bool) -> list[str]:
    """Return the lines for the plan's summary. With `stacked_etcd`, etcd runs on the control plane nodes."""
    servers = len(rollout.control_planes)
    if rollout.api_is_down:
        return ["API downtime: already down, so all control plane nodes restart at once"]
    if servers == 1 or (servers == 2 and stacked_etcd):  # with two members, etcd loses its quorum when one restarts
        return [f"API downtime: during each restart, with only {count(servers, 'control plane node')}"]
    address = rollout.api_address
    if address and address.holders and set(address.holders) <= set(address.balancing_nodes):
        address = None  # it stays where it is, and works like an external load balancer
    if not rollout.detour:
        lines = api_address.describe(address, rollout.control_planes)
        return lines or ["API downtime: none, but requests to a restarting node fail (--no-detour)"]
    # Clients are redirected, so the API's address, such as a virtual IP, only matters if it moves to another node.
    address_moves = address is not None and any(address.can_hand_over(holder) for holder in address.holders)
    if address_moves and (lines := api_address.describe(address, rollout.control_planes)):
        return lines
    return ["API downtime: none; clients of a restarting node are redirected (iptables)"]
