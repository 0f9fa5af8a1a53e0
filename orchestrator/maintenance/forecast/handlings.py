"""Turn the simulations of a forecast into instructions for the drain. Pure.

A departure is what became of one pod in one simulation. It is `alone` if no Ready pod of its workload stays on another
node, `together` counts the Ready ones that leave in the same stage, and `unfit` is why no node can run its new pod.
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


def handlings(
    lookup: Lookup, rules: MoveRules, simulations: Iterable[Sequence[Departure]]
) -> dict[str, dict[str, EvictionStrategy]]:
    """Return the handling of each pod that leaves, by node and key. A pod moves if it does in any simulation."""
    departures_by_pod: dict[tuple[str, str], list[Departure]] = defaultdict(list)
    for simulation in simulations:
        for departure in simulation:
            departures_by_pod[departure.node, departure.pod.key].append(departure)
    by_node: dict[str, dict[str, EvictionStrategy]] = defaultdict(dict)
    autoscaled = has_autoscaler(lookup.facts)
    for (node, key), departures in departures_by_pod.items():
        handling = _handling(lookup, rules, departures, autoscaled=autoscaled)
        first = departures[0]
        by_node[node][key] = replace(
            handling,
            moves_alone=handling.moves_first and first.alone and workload_key_of(first.pod) in lookup.webhooks,
            goes_down=_goes_down(first, handling),
            opens_on_demand=bool(
                first.budget and not first.left and opening_condition(lookup, first.pod, first.budget)
            ),
        )
    return dict(by_node)


def _goes_down(departure: Departure, handling: EvictionStrategy) -> bool:
    """Return whether the eviction leaves the pod's workload without a Ready pod."""
    is_protected = handling.relabels or (departure.budget is not None and departure.budget.needed > 0)
    if is_protected or not departure.pod.ready or departure.pod.completes or departure.removal is Removal.ASKED:
        return False
    return departure.alone and (departure.together == 1 or not handling.has_room)


def obstacle_of(rules: MoveRules, departure: Departure) -> Obstacle | None:
    """Return why a pod does not move first although the flags ask for it and it would help."""
    mode = rules.mode(departure.pod)
    if departure.removal is Removal.INTERRUPTED:
        return None
    if mode is MoveFirst.NEVER or not (departure.needs_move or mode is MoveFirst.ALWAYS):
        return None
    if departure.no_surge:  # no node can run the new pod while the old one runs
        return _NO_NODE if departure.unfit else _NO_SURGE
    return rules.obstacle(departure.pod)


def _handling(
    lookup: Lookup, rules: MoveRules, departures: Sequence[Departure], *, autoscaled: bool
) -> EvictionStrategy:
    def awaits_node(departure: Departure) -> bool:
        return autoscaled and departure.unfit is not None and may_add_node(departure.unfit)

    pod = departures[0].pod
    removal = departures[0].removal
    has_room = any(each.unfit is None or awaits_node(each) for each in departures)
    refusal_accepted = rules.accepts_refusal(pod)
    moves_first = any(each.tries_move and (not each.no_surge or awaits_node(each)) for each in departures)
    mode = rules.mode(pod)
    required = mode is MoveFirst.ALWAYS
    obstacle = None if moves_first else obstacle_of(rules, departures[0])
    abrupt = rules.exits_in_service(pod)
    # These pods keep their labels, so the drain needs no details about their Services.
    if mode is MoveFirst.NEVER or removal in (Removal.ASKED, Removal.RETURNS, Removal.INTERRUPTED):
        return EvictionStrategy(has_room, refusal_accepted, required=required, obstacle=obstacle, abrupt=abrupt)
    services = lookup.services_of(pod)
    labels, _ = rules.service_labels(pod)
    # Leaving the Services helps only if other pods take the connections.
    others_serve = moves_first or not any(each.alone for each in departures)
    may_relabel = bool(labels) and rules.may_leave_services(pod, labels, replaced=moves_first)
    return EvictionStrategy(
        has_room,
        refusal_accepted,
        moves_first,
        required,
        obstacle,
        service_labels=labels if others_serve and may_relabel else {},
        in_service=bool(services),
        abrupt=abrupt,
        headless=any(service.headless for service in services),
        deployment=lookup.deployment(pod),
        start_s=lookup.start_s(workload_key_of(pod)),
        autoscaled=autoscaled,
        despite=rules.despite(pod),
    )
