"""Turn the simulations of a forecast into instructions for the drain. Pure.

A `Departure` is what became of one pod in one simulation of the drains.
A pod "moves first" if its replacement starts before its eviction.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import replace

from orchestrator.maintenance.drain_rules.eviction_strategy import EvictionStrategy, Obstacle
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain_rules.params import MoveFirst
from orchestrator.maintenance.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.forecast.lookup import Lookup
from orchestrator.maintenance.forecast.moves import MoveRules
from orchestrator.maintenance.forecast.on_demand import opening_condition
from orchestrator.maintenance.forecast.simulations import Departure, Removal

_NO_NODE = Obstacle("no other node can run it")
_NO_SURGE = Obstacle("no other node has room for an extra pod")


def eviction_strategies(
    lookup: Lookup, rules: MoveRules, simulations: Iterable[Sequence[Departure]]
) -> dict[str, dict[str, EvictionStrategy]]:
    """Return the strategy of each pod that leaves, by node and key. A pod moves if it does in any simulation."""
    departures_by_pod: dict[tuple[str, str], list[Departure]] = defaultdict(list)
    for simulation in simulations:
        for departure in simulation:
            departures_by_pod[departure.node, departure.pod.key].append(departure)
    by_node: dict[str, dict[str, EvictionStrategy]] = defaultdict(dict)
    autoscaled = has_autoscaler(lookup.facts)
    for (node, key), departures in departures_by_pod.items():
        strategy = _strategy(lookup, rules, departures, autoscaled=autoscaled)
        first = departures[0]
        by_node[node][key] = replace(
            strategy,
            moves_alone=strategy.moves_first
            and first.no_ready_pod_stays
            and workload_key_of(first.pod) in lookup.webhooks,
            goes_down=_goes_down(first, strategy),
            opens_on_demand=_waits_for_pdb_to_open(lookup, first),
        )
    return dict(by_node)


def _waits_for_pdb_to_open(lookup: Lookup, departure: Departure) -> bool:
    """Return whether the pod's PDB blocks the eviction only until an operator reacts, or a Job finishes."""
    blocking_pdb = None if departure.has_left_node else departure.budget
    return blocking_pdb is not None and bool(opening_condition(lookup, departure.pod, blocking_pdb))


def _goes_down(departure: Departure, strategy: EvictionStrategy) -> bool:
    """Return whether the eviction leaves the pod's workload without a Ready pod."""
    is_protected = strategy.relabels or (departure.budget is not None and departure.budget.needed > 0)
    if is_protected or not departure.pod.ready or departure.pod.completes or departure.removal is Removal.ASKED:
        return False
    can_take_turns = (
        departure.ready_leaving_count != 1 and strategy.fits_elsewhere
    )  # one pod serves while another is replaced
    return departure.no_ready_pod_stays and not can_take_turns


def obstacle_to_moving_first(rules: MoveRules, departure: Departure) -> Obstacle | None:
    """Return why a pod does not move first although the flags ask for it and it would help."""
    mode = rules.mode(departure.pod)
    if departure.removal is Removal.INTERRUPTED:
        return None
    wants_move = departure.needs_move or mode is MoveFirst.ALWAYS
    if mode is MoveFirst.NEVER or not wants_move:
        return None
    if departure.no_room_for_extra_pod:
        return _NO_NODE if departure.scheduling_failure else _NO_SURGE
    return rules.obstacle(departure.pod)


def _strategy(
    lookup: Lookup, rules: MoveRules, departures: Sequence[Departure], *, autoscaled: bool
) -> EvictionStrategy:
    def may_get_new_node(departure: Departure) -> bool:
        return autoscaled and departure.scheduling_failure is not None and may_add_node(departure.scheduling_failure)

    def extra_pod_fits(departure: Departure) -> bool:
        return not departure.no_room_for_extra_pod or may_get_new_node(departure)

    pod = departures[0].pod
    removal = departures[0].removal
    fits_elsewhere = any(each.scheduling_failure is None or may_get_new_node(each) for each in departures)
    refusal_accepted = rules.accepts_refusal(pod)
    moves_first = any(each.tries_move and extra_pod_fits(each) for each in departures)
    mode = rules.mode(pod)
    required = mode is MoveFirst.ALWAYS
    obstacle = None if moves_first else obstacle_to_moving_first(rules, departures[0])
    abrupt = rules.exits_in_service(pod)
    # These pods keep their labels, so the drain needs no details about their Services.
    if mode is MoveFirst.NEVER or removal in (Removal.ASKED, Removal.RETURNS, Removal.INTERRUPTED):
        return EvictionStrategy(
            fits_elsewhere, refusal_accepted, move_required=required, obstacle=obstacle, abrupt=abrupt
        )
    services = lookup.services_of(pod)
    labels, _ = rules.service_labels(pod)
    # Leaving the Services helps only if other pods take the connections.
    others_serve = moves_first or not any(each.no_ready_pod_stays for each in departures)
    may_relabel = bool(labels) and rules.may_leave_services(pod, labels, moves_first=moves_first)
    return EvictionStrategy(
        fits_elsewhere,
        refusal_accepted,
        moves_first,
        required,
        obstacle,
        service_labels=labels if others_serve and may_relabel else {},
        in_service=bool(services),
        abrupt=abrupt,
        headless=any(service.headless for service in services),
        deployment=lookup.deployment(pod),
        start_s=lookup.startup_time_s(workload_key_of(pod)),
        autoscaled=autoscaled,
        accepts_outage=rules.accepts_outage(pod),
    )
