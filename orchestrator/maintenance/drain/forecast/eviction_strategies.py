"""Turn the simulations of a forecast into instructions for the drain. Pure.

The order of the evictions and the scheduler's choice of nodes are not known beforehand, so a forecast simulates the
same drains several times, with different orders and choices. A `Departure` is what became of one pod in one simulation.

A pod "moves first" if its replacement starts before its eviction. It `needs_move` if a plain eviction would interrupt
its workload or be blocked by its PDB. It `tries_move` if a move is allowed, and is needed or forced by the flags.

The drain relabels a pod to start its replacement, or to take it out of its Services while other pods serve.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Sequence

from orchestrator.maintenance.drain.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.moves import MoveRules
from orchestrator.maintenance.drain.forecast.on_demand import opening_condition
from orchestrator.maintenance.drain.forecast.simulations import Departure, Removal
from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy, Obstacle
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain.rules.params import MoveFirst

_NO_NODE = Obstacle("no other node can run it")
_NO_SURGE = Obstacle("no other node has room for an extra pod")
_NEVER_RELABELED = (Removal.EVICTION_REQUESTED, Removal.RECREATED_ON_SAME_NODE, Removal.INTERRUPTED)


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
        by_node[node][key] = _strategy(lookup, rules, departures, autoscaled=autoscaled)
    return dict(by_node)


def _strategy(
    lookup: Lookup, rules: MoveRules, departures: Sequence[Departure], *, autoscaled: bool
) -> EvictionStrategy:
    """Return the strategy of one pod, given its departure in each simulation.

    The simulations may disagree: another pod can take the last free node in only one of them. The pod moves first, or
    fits elsewhere, if it does in any simulation. It leaves its Services only if that is safe in all of them. For the
    other fields, the first simulation stands for all.
    """
    departure = departures[0]
    pod = departure.pod
    mode = rules.mode(pod)
    may_relabel = mode is not MoveFirst.NEVER and departure.removal not in _NEVER_RELABELED

    moves_in_a_simulation = any(each.tries_move and _can_surge(each, autoscaled=autoscaled) for each in departures)
    moves_first = may_relabel and moves_in_a_simulation
    fits_elsewhere = any(_replacement_fits(each, autoscaled=autoscaled) for each in departures)
    services = lookup.services_of(pod) if may_relabel else ()
    service_labels = _service_labels_to_change(rules, departures, moves_first=moves_first) if may_relabel else {}
    hands_over_traffic = moves_first or bool(service_labels)  # to its replacement, or to the other backends
    eviction_causes_outage = _plain_eviction_causes_outage(departure, fits_elsewhere=fits_elsewhere)
    cannot_start = rules.accepts_unmet_prerequisite(pod) or all(each.waits_for for each in departures)
    return EvictionStrategy(
        fits_elsewhere=fits_elsewhere,
        replacement_rejected=cannot_start or rules.accepts_rejected_replacement(pod),
        takes_turns=rules.takes_turns(pod),
        autoscaled=autoscaled and not lookup.needs_existing_node(pod),
        move_required=mode is MoveFirst.ALWAYS,
        obstacle=None if moves_in_a_simulation else obstacle_to_moving_first(rules, departure),
        exits_immediately=rules.may_drop_requests_on_exit(pod),
        causes_downtime=eviction_causes_outage and not hands_over_traffic,
        operator_releases_pdb=_waits_for_pdb_to_open(lookup, departure),
        # The remaining fields only apply to a pod that may be relabeled.
        moves_first=moves_first,
        service_labels=service_labels,
        is_sole_webhook_backend=moves_first and _is_last_webhook_backend(lookup, departure),
        in_service=bool(services),
        headless=any(service.headless for service in services),
        deployment=lookup.deployment(pod) if may_relabel else None,
        startup_s=lookup.startup_time_s(workload_key_of(pod)) if may_relabel else None,
        accepts_outage=may_relabel and rules.accepts_outage(pod),
    )


def _is_last_webhook_backend(lookup: Lookup, departure: Departure) -> bool:
    """Return whether the admission of new pods depends on this one, so that no others should start during its move."""
    return departure.all_ready_pods_leave and workload_key_of(departure.pod) in lookup.webhooks


def _waits_for_pdb_to_open(lookup: Lookup, departure: Departure) -> bool:
    """Return whether the pod's PDB blocks the eviction only until an operator reacts, or a Job finishes."""
    if departure.has_left_node or departure.budget is None:
        return False
    return bool(opening_condition(lookup, departure.pod, departure.budget))


def _plain_eviction_causes_outage(departure: Departure, *, fits_elsewhere: bool) -> bool:
    """Return whether the eviction leaves the pod's workload without a Ready pod."""
    is_serving = departure.pod.ready and not departure.pod.completes
    if not is_serving or departure.removal is Removal.EVICTION_REQUESTED:
        return False
    pdb_keeps_a_pod = departure.budget is not None and departure.budget.needed > 0
    if not departure.all_ready_pods_leave or pdb_keeps_a_pod:
        return False
    # Of several pods, one can serve while another is replaced.
    can_take_turns = departure.ready_leaving_count > 1 and fits_elsewhere
    return not can_take_turns


def obstacle_to_moving_first(rules: MoveRules, departure: Departure) -> Obstacle | None:
    """Return why a pod does not move first although the flags ask for it and it would help."""
    mode = rules.mode(departure.pod)
    if departure.removal is Removal.INTERRUPTED:
        return None
    is_needed_or_forced = departure.needs_move or mode is MoveFirst.ALWAYS
    if mode is MoveFirst.NEVER or not is_needed_or_forced:
        return None
    if not departure.extra_pod_fits:
        fits_after_eviction = departure.scheduling_failure is None
        return _NO_SURGE if fits_after_eviction else _NO_NODE
    return rules.obstacle(departure.pod)


def _replacement_fits(departure: Departure, *, autoscaled: bool) -> bool:
    """Return whether a node can run the new pod, at least after the old one is gone."""
    return departure.scheduling_failure is None or (autoscaled and _new_node_helps(departure))


def _can_surge(departure: Departure, *, autoscaled: bool) -> bool:
    """Return whether an existing or autoscaled node can run the new pod while the old one still runs."""
    return departure.extra_pod_fits or (autoscaled and _new_node_helps(departure))


def _new_node_helps(departure: Departure) -> bool:
    return departure.scheduling_failure is not None and may_add_node(departure.scheduling_failure)


def _service_labels_to_change(
    rules: MoveRules, departures: Sequence[Departure], *, moves_first: bool
) -> dict[str, str]:
    """Return the labels that take the pod out of its Services; none unless that is both safe and useful."""
    pod = departures[0].pod
    labels = rules.service_labels(pod).to_change
    is_safe = bool(labels) and rules.may_leave_services(pod, labels, moves_first=moves_first)
    may_be_last_backend = any(each.all_ready_pods_leave for each in departures)
    others_take_connections = moves_first or not may_be_last_backend
    return labels if is_safe and others_take_connections else {}
