"""The steps around the stop of an API server whose node may hold the API's address. Pure.

The address is a virtual IP that keepalived or kube-vip manages. Stopping that program first moves it to another node,
so that clients still reach an API server. `address` is None if it is not on the nodes, as with a load balancer.
"""

from __future__ import annotations

from collections.abc import Collection
from typing import Any

from orchestrator.engine.plan import History, Plan, PlanBuilder, Step
from orchestrator.maintenance.kubeadm.api_address.facts import KEEPALIVED, ApiAddress
from orchestrator.maintenance.kubeadm.api_address.steps import HandOverAddress, StartKeepalived

TIMEOUT_S = 120.0


def hand_over(
    build: PlanBuilder,
    node: str,
    address: ApiAddress | None,
    *,
    stops_host: bool = False,
    leaving: Collection[str] = (),
) -> list[Step[Any]]:
    """Return the step that goes before the node's API server stops.

    `stops_host`: its other services may stop too, as in a reboot. `leaving` are the nodes that the plan removes.
    """
    if address is None or not address.can_hand_over(node):
        return []
    if node in address.balancing_nodes and not (stops_host or leaving):
        return []  # its load balancer uses the other API servers meanwhile
    params = HandOverAddress.Params(
        virtual_ip=address.address,
        port=address.port,
        manager=address.manager_by_node[node],
        successors=tuple(other for other in address.successors(node) if other not in leaving),
        required=bool(leaving),  # a removed node never comes back, so the run stops if no other can take over
    )
    return [build.step(node, params, TIMEOUT_S)]


def take_back(build: PlanBuilder, node: str, address: ApiAddress | None) -> list[Step[Any]]:
    """Return the step that starts keepalived once the API server is ready again. The kubelet restarts kube-vip."""
    if address is None or not address.can_hand_over(node) or address.manager_by_node[node] != KEEPALIVED:
        return []
    if node in address.balancing_nodes and not build.latest(node, HandOverAddress.Params):
        return []
    params = StartKeepalived.Params(virtual_ip=address.address, successors=address.successors(node))
    return [build.step(node, params, TIMEOUT_S)]


def paused_nodes(plan: Plan, history: History) -> list[str]:
    """Return the nodes on which a run may have stopped keepalived."""
    begun = (step for step in plan.steps_of(HandOverAddress.Params) if step.id in history)
    return list(dict.fromkeys(step.node for step in begun if step.params.manager == KEEPALIVED))


def undo(build: PlanBuilder, plan: Plan, history: History) -> None:
    """Add a wave that starts keepalived where the run stopped it."""
    if nodes := paused_nodes(plan, history):
        build.wave(*([build.step(node, StartKeepalived.Params(), TIMEOUT_S)] for node in nodes))
