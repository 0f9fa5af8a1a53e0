"""Simulate a command in memory: evict pods as their PDBs allow, and place the new ones. Pure.

The order of the pods and the choice among nodes that fit are not known beforehand. So there are several simulations,
each with a different order and choice. Whatever differs between them cannot be predicted.

A pod "moves first" if its replacement starts before its eviction. A "stage" (`NodeStage`) is one wave of the command.
An old pod and its replacement have the same key, so `Scheduler.move` is how a pod gets replaced.
"""

from __future__ import annotations

import math
from collections import Counter, defaultdict
from collections.abc import Container, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from orchestrator.kube.model import Budget, Node, Pod
from orchestrator.kube.scheduling import HOSTNAME
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts, NodeStage
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.scheduler import PODS, OldPod, Scheduler, Unfit
from orchestrator.maintenance.drain.forecast.simulated_pdbs import SimulatedPdbs
from orchestrator.maintenance.drain.forecast.variants import SimulationVariant
from orchestrator.maintenance.drain.rules.moved_pods import is_serving, workload_key_of
from orchestrator.maintenance.drain.rules.stateful_sets import ordinal_of

#: About this many evictions are simulated, or twice as many if room is short. So large drains get fewer simulations.
_TOTAL_EVICTIONS = 2000
_MIN_SIMULATIONS = 2
_MAX_SIMULATIONS = 24
_NO_NODE = ""
#: The suffix in the name of a node that replaces another.
_NEW_SUFFIX = " (new)"


class Removal(Enum):
    """How a pod leaves its node."""

    EVICTED = auto()  # it is evicted, and the scheduler places its replacement
    MUST_MOVE_FIRST = auto()  # it stays until its replacement is Ready
    MAY_MOVE_FIRST = auto()  # it moves first if that helps and a node has room; otherwise, it is evicted
    NOT_RECREATED = auto()  # it is evicted, and has no controller that would replace it
    RECREATED_ON_SAME_NODE = auto()  # its replacement bypasses the scheduler
    FINISHES = auto()  # the drain waits until it completes
    EVICTION_REQUESTED = auto()  # the controllers that answer its EvictionRequest remove it, regardless of its PDB
    INTERRUPTED = auto()  # `--interrupt` deletes it despite its PDB


@dataclass(slots=True)
class Departure:
    """What became of a pod when its node was drained."""

    # Known when the drain starts:
    pod: Pod
    node: str
    removal: Removal
    budget: Budget | None
    all_ready_pods_leave: bool  # no ready pod of its workload stays on another node
    ready_leaving_count: int  # the number of ready pods of its workload that leave in this stage
    needs_move: bool = False  # an eviction would interrupt its workload, or its PDB would block it
    rounds: int = 0  # how many rounds of evictions its PDB requires

    # Filled in by the simulation:
    has_left_node: bool = False
    moved_first: bool = False
    extra_pod_fits: bool = True  # false if a move was tried, and no node could run the new pod
    #: Why the replacement that it waits for is Pending: its own or, while its PDB blocks, that of an evicted sibling.
    scheduling_failure: Unfit | None = None
    eventually_scheduled: bool = False  # its new pod has a node, at the latest at the end of the command
    waits_for: Departure | None = None  # a Pending pod of its StatefulSet, without which its new pod is not created

    @property
    def tries_move(self) -> bool:
        """Whether its new pod should start first."""
        return self.removal is Removal.MUST_MOVE_FIRST or (self.removal is Removal.MAY_MOVE_FIRST and self.needs_move)


def with_new_nodes(facts: ClusterFacts, stages: Sequence[NodeStage]) -> ClusterFacts:
    """Add the nodes that will join. Each is like the node that it replaces, with the pods of its DaemonSets."""
    old = {name for stage in stages for name in stage.replaced}
    if not old:
        return facts
    nodes = [_replacement_node(node) for node in facts.nodes if node.name in old]
    daemons = (p for p in facts.pods if p.node in old and p.controller and p.controller.kind == "DaemonSet")
    pods = [replace(pod, name=pod.name + _NEW_SUFFIX, node=pod.node + _NEW_SUFFIX) for pod in daemons]
    return replace(facts, nodes=(*facts.nodes, *nodes), pods=(*facts.pods, *pods))


def _replacement_node(old: Node) -> Node:
    labels_with_node_name = {
        key: value + _NEW_SUFFIX for key, value in old.labels.items() if key == HOSTNAME or value == old.name
    }
    # Taints under node.kubernetes.io/ describe a temporary state, such as a cordon or disk pressure.
    lasting_taints = tuple(taint for taint in old.taints if not taint.key.startswith("node.kubernetes.io/"))
    return replace(
        old,
        name=old.name + _NEW_SUFFIX,
        labels={**old.labels, **labels_with_node_name},
        taints=lasting_taints,
        unschedulable=False,
        ready=True,
    )


def simulate(
    lookup: Lookup, stages: Sequence[NodeStage], removals: Mapping[str, Removal], *, respects_pdbs: bool
) -> Iterator[list[Departure]]:
    """Yield the departures of each simulation. `removals` is by pod key."""

    def run(variant: SimulationVariant) -> list[Departure]:
        return _Simulation(lookup, stages, removals, variant, respects_pdbs=respects_pdbs).run()

    count = _simulation_count(lookup, stages, removals)
    short_of_room = []
    for number in range(count):
        departures = run(SimulationVariant(number))
        short_of_room.append(_short_of_room(departures))
        yield departures
    # Random orders rarely put all pods of one workload first, which may be the only order in which they fit.
    for workload in sorted(set.intersection(*short_of_room))[:count]:
        yield run(SimulationVariant(0, leaves_first=workload))


def _short_of_room(departures: Iterable[Departure]) -> set[ApplicationKey]:
    """Return the workloads with a Pending pod whose place other pods may have taken."""
    failures = ((each.pod, each.scheduling_failure) for each in departures)
    return {workload_key_of(pod) for pod, unfit in failures if unfit and not unfit.excluded_from_all_nodes}


def _simulation_count(lookup: Lookup, stages: Sequence[NodeStage], removals: Mapping[str, Removal]) -> int:
    affordable = _TOTAL_EVICTIONS // max(1, len(removals))
    if affordable <= _MIN_SIMULATIONS or _fit_in_any_order(lookup, stages, removals):
        return _MIN_SIMULATIONS
    return min(affordable, _MAX_SIMULATIONS)


def _fit_in_any_order(lookup: Lookup, stages: Sequence[NodeStage], removals: Mapping[str, Removal]) -> bool:
    """Return whether the order cannot matter: the pods leave together, ignore each other, and have plenty of room."""
    drains = [stage.drained for stage in stages if stage.drained]
    if len(drains) != 1 or any(stage.replaced for stage in stages):
        return False
    pods = [lookup.replacement(pod) for node in drains[0] for pod in lookup.pods_on[node] if pod.key in removals]
    if any(_has_inter_pod_rules(pod) for pod in pods):
        return False
    # Pods that are not recreated use up their PDB permanently, so only the first ones can be evicted.
    if any(removals[pod.key] is Removal.NOT_RECREATED for pod in pods):
        return False

    scheduler = Scheduler(lookup)
    for node in {*drains[0], *(node for stage in stages for node in stage.cordoned)}:
        scheduler.set_cordoned(node, cordoned=True)
    total = _total_requests(pods)

    def has_node_with_room_for_all(pod: Pod) -> bool:
        as_large_as_all = replace(pod, requests=total)
        return not isinstance(scheduler.feasible_nodes(as_large_as_all), Unfit)

    return all(has_node_with_room_for_all(pod) for pod in pods)


def _has_inter_pod_rules(pod: Pod) -> bool:
    rules = pod.scheduling
    return bool(rules.affinity or rules.anti_affinity or rules.spread or rules.ports)


def _total_requests(pods: Sequence[Pod]) -> dict[str, float]:
    total = {PODS: float(len(pods))}
    for pod in pods:
        for resource, amount in pod.requests.items():
            total[resource] = total.get(resource, 0.0) + amount
    return total


class _Simulation:
    """One possible course of a command."""

    def __init__(
        self,
        lookup: Lookup,
        stages: Sequence[NodeStage],
        removals: Mapping[str, Removal],
        variant: SimulationVariant,
        *,
        respects_pdbs: bool,
    ) -> None:
        self._lookup = lookup
        self._stages = stages
        self._removals = removals
        self._variant = variant
        self._respects_pdbs = respects_pdbs
        yet_to_join = [name + _NEW_SUFFIX for stage in stages for name in stage.replaced]
        self._scheduler = Scheduler(lookup, absent=yet_to_join)
        self._pdbs = SimulatedPdbs()
        self._pending: list[Departure] = []
        # The pods that have moved first and are still running, oldest first.
        self._old_pods: dict[ApplicationKey, list[OldPod]] = defaultdict(list)

    def run(self) -> list[Departure]:
        departures = []
        for stage in self._stages:
            for node in stage.replaced:
                self._scheduler.set_present(node + _NEW_SUFFIX, present=True)
            for node in stage.cordoned:
                self._scheduler.set_cordoned(node, cordoned=True)
            departures += self._drain(stage.drained)
            for node in stage.uncordoned:
                self._scheduler.set_cordoned(node, cordoned=False)
            for node in stage.removed:
                self._scheduler.set_present(node, present=False)
            # With affinity or topology spread, placing one pod can make another one schedulable.
            any_scheduled = True
            while any_scheduled:
                any_scheduled = self._schedule_pending()
        return departures

    def _drain(self, nodes: Sequence[str]) -> list[Departure]:
        """Evict and place pods until nothing changes any more."""
        departures = self._departures(nodes)
        waiting = departures
        changed = True
        while changed:
            for departure in waiting:
                self._try_to_leave(departure)
            still_waiting = [departure for departure in waiting if not departure.has_left_node]
            self._terminate_all_old_pods()
            any_scheduled = self._schedule_pending()
            changed = any_scheduled or len(still_waiting) < len(waiting)
            waiting = still_waiting
        self._settle_scheduling_failures(departures, blocked=waiting)
        self._find_pending_predecessors(departures)
        return departures

    def _settle_scheduling_failures(self, departures: Sequence[Departure], blocked: Sequence[Departure]) -> None:
        """Keep only the failures that still matter at the end of a drain."""
        for departure in departures:
            if departure.eventually_scheduled:
                departure.scheduling_failure = None
        # A pod whose PDB blocks its eviction waits for another pod's replacement, so report why that one is Pending.
        failure_by_pdb = {
            each.budget.key: each.scheduling_failure for each in self._pending if each.budget and each.pod.ready
        }
        for departure in blocked:
            if departure.budget:
                departure.scheduling_failure = failure_by_pdb.get(departure.budget.key, departure.scheduling_failure)

    def _find_pending_predecessors(self, departures: Sequence[Departure]) -> None:
        """With OrderedReady, a pod is not recreated while one with a lower ordinal is Pending."""
        first_pending: dict[ApplicationKey, Departure] = {}
        for each in sorted(self._pending, key=lambda each: ordinal_of(each.pod)):
            workload = self._lookup.workload(each.pod)
            if workload and workload.ordered and not self._may_get_new_node(each):
                first_pending.setdefault(workload_key_of(each.pod), each)
        for departure in departures if first_pending else ():
            first = first_pending.get(workload_key_of(departure.pod))
            if first and ordinal_of(first.pod) < ordinal_of(departure.pod):
                departure.waits_for = first

    def _may_get_new_node(self, departure: Departure) -> bool:
        unfit = departure.scheduling_failure
        return unfit is not None and may_add_node(unfit) and has_autoscaler(self._lookup.facts)

    def _departures(self, nodes: Sequence[str]) -> list[Departure]:
        """Return the pods that have to leave these nodes, in the order of this simulation."""
        node_by_pod = {pod.key: node for node in nodes for pod in self._scheduler.pods_on(node)}
        pods = (pod for node in nodes for pod in self._scheduler.pods_on(node))
        leaving = {pod.key: pod for pod in pods if pod.key in self._removals}
        ready_leaving = Counter(workload_key_of(pod) for pod in leaving.values() if pod.ready)
        # Evictions in this stage would cause an outage of these workloads.
        all_ready_leave = {workload for workload in ready_leaving if not self._keeps_ready_pod(workload, leaving)}

        departures = []
        for pod in leaving.values():
            workload = workload_key_of(pod)
            departures.append(
                Departure(
                    pod,
                    node_by_pod[pod.key],
                    self._removals[pod.key],
                    self._protecting_pdb(pod),
                    all_ready_pods_leave=workload in all_ready_leave,
                    ready_leaving_count=ready_leaving[workload],
                )
            )
        self._set_eviction_rounds(departures)
        self._set_needs_move(departures)  # depends on the rounds
        return sorted(departures, key=lambda each: self._variant.eviction_order(each.pod))

    def _set_needs_move(self, departures: Sequence[Departure]) -> None:
        losing_ready_pods = {workload_key_of(each.pod) for each in departures if each.pod.ready}
        # These need a move even if a ready pod stays for now, because any cordoned node may be drained next.
        only_on_cordoned = {workload for workload in losing_ready_pods if not self._serves_on_uncordoned_node(workload)}
        moving_by_pdb = self._count_moving_pods(losing_ready_pods)
        for departure in departures:
            departure.needs_move = self._needs_move(departure, only_on_cordoned, moving_by_pdb)

    def _count_moving_pods(self, workloads: Iterable[ApplicationKey]) -> Counter[str]:
        """Count the pods whose move has begun, by PDB. They look like spare pods, but only until their eviction."""
        pods = (pod for workload in workloads for pod in self._lookup.pods_of(workload))
        moving = (pod for pod in pods if pod.move_record and is_serving(pod))
        return Counter(budget.key for pod in moving for budget in self._lookup.budgets_of(pod) if budget.covers(pod))

    def _keeps_ready_pod(self, workload: ApplicationKey, leaving_keys: Container[str]) -> bool:
        pods = self._lookup.pods_of(workload)
        return any(pod.ready and pod.key not in leaving_keys and self._scheduler.node_of(pod) for pod in pods)

    def _serves_on_uncordoned_node(self, workload: ApplicationKey) -> bool:
        nodes = (self._scheduler.node_of(pod) for pod in self._lookup.pods_of(workload) if pod.ready)
        return any(node != _NO_NODE and not self._scheduler.is_cordoned(node) for node in nodes)

    def _needs_move(
        self, departure: Departure, only_on_cordoned: Container[ApplicationKey], moving_by_pdb: Counter[str]
    ) -> bool:
        risks_outage = workload_key_of(departure.pod) in only_on_cordoned
        budget = departure.budget
        pdb_blocks = budget is not None and not self._pdbs.has_spare_pod(budget, moving_count=moving_by_pdb[budget.key])
        has_begun_move = departure.pod.move_record is not None
        return risks_outage or pdb_blocks or has_begun_move or _second_round_may_hang(departure)

    def _protecting_pdb(self, pod: Pod) -> Budget | None:
        # Source: `pkg/registry/core/pod/storage/eviction.go`: PDBs do not protect Pending pods.
        if not self._respects_pdbs or pod.phase == "Pending" or self._removals[pod.key] is Removal.INTERRUPTED:
            return None
        return next(iter(self._lookup.budgets_of(pod)), None)

    def _set_eviction_rounds(self, departures: Sequence[Departure]) -> None:
        ready_by_pdb = Counter(each.budget.key for each in departures if each.budget and each.pod.ready)
        for each in departures:
            if each.budget:
                each.rounds = math.ceil(ready_by_pdb[each.budget.key] / self._pdbs.evictions_per_round(each.budget))

    def _try_to_leave(self, departure: Departure) -> None:
        """Take the pod off its node, if its PDB allows that. Record the result in `departure`."""
        if departure.tries_move and self._pdb_allows_move(departure):
            moved = self._try_to_move_first(departure)
            departure.has_left_node = moved
            departure.moved_first = moved
            departure.extra_pod_fits = moved
            if moved or departure.removal is Removal.MUST_MOVE_FIRST:
                return
        if not self._pdb_blocks(departure):
            self._evict(departure)

    def _pdb_allows_move(self, departure: Departure) -> bool:
        # A move adds a Ready pod first, so the PDB only has to be satisfied, and needs no pod to spare.
        return departure.budget is None or self._pdbs.is_satisfied(departure.budget)

    def _pdb_blocks(self, departure: Departure) -> bool:
        if departure.budget is None or departure.removal in (Removal.FINISHES, Removal.EVICTION_REQUESTED):
            return False
        return not self._pdbs.allows_eviction(departure.budget, departure.pod)

    def _evict(self, departure: Departure) -> None:
        departure.has_left_node = True
        if departure.removal is Removal.RECREATED_ON_SAME_NODE:
            return
        self._scheduler.move(departure.pod, to=_NO_NODE)
        if departure.budget and departure.pod.ready:
            self._pdbs.count_eviction(departure.budget)
        if departure.removal in (Removal.NOT_RECREATED, Removal.FINISHES):
            return
        is_replaced = self._variant.schedules_between_evictions and self._try_to_replace_evicted(departure)
        if not is_replaced:
            self._pending.append(departure)

    def _try_to_move_first(self, departure: Departure) -> bool:
        """Place a new pod while the old one runs. Return whether a node can run it."""
        if departure.pod.move_record:  # a run has begun the move, so the new pod exists already
            self._scheduler.move(departure.pod, to=_NO_NODE)
            departure.eventually_scheduled = True
            return True
        pod = departure.pod
        scheduled = self._try_to_schedule(departure)
        if scheduled and pod.scheduling.spread:
            self._track_old_pod(pod, departure.node)
        return scheduled

    def _track_old_pod(self, pod: Pod, node: str) -> None:
        """Keep counting a moved pod on its old node for topology spread, because the old pod still runs there.

        Pods move in batches of `maxSurge`. After each batch, its old pods terminate and no longer count.
        """
        workload = workload_key_of(pod)
        deployment = self._lookup.deployment(pod)
        max_surge = deployment.max_surge if deployment else 1
        self._old_pods[workload].append(self._scheduler.count_on_old_node(pod, node))
        is_batch_complete = len(self._old_pods[workload]) >= max_surge
        if is_batch_complete:
            running_into_next_batch = 1 if self._variant.overlaps_moves else 0
            self._terminate_old_pods(workload, keep=running_into_next_batch)

    def _terminate_old_pods(self, workload: ApplicationKey, keep: int = 0) -> None:
        while len(self._old_pods[workload]) > keep:
            self._old_pods[workload].pop(0).terminate()

    def _terminate_all_old_pods(self) -> None:
        for workload in self._old_pods:
            self._terminate_old_pods(workload)
        self._old_pods.clear()

    def _schedule_pending(self) -> bool:
        """Find nodes for the new pods that have none. Return whether one has found a node."""
        still_pending = []
        for departure in self._pending:
            is_replaced = self._try_to_replace_evicted(departure)
            if not is_replaced:
                still_pending.append(departure)
        any_scheduled = len(still_pending) < len(self._pending)
        self._pending = still_pending
        return any_scheduled

    def _try_to_replace_evicted(self, departure: Departure) -> bool:
        """Schedule the new pod of an evicted one, and count it for its PDB. Return whether it has found a node."""
        scheduled = self._try_to_schedule(departure)
        if scheduled and departure.budget and departure.pod.ready:
            self._pdbs.count_replacement(departure.budget)
        return scheduled

    def _try_to_schedule(self, departure: Departure) -> bool:
        pod = self._lookup.replacement(departure.pod)
        nodes = self._scheduler.feasible_nodes(pod)
        if isinstance(nodes, Unfit):
            departure.scheduling_failure = nodes
            return False
        self._scheduler.move(pod, min(nodes, key=lambda node: self._node_order(pod, node)))
        departure.eventually_scheduled = True
        return True

    def _node_order(self, pod: Pod, node: str) -> tuple[float, int]:
        """Return a sort key that prefers the emptiest node, as kube-scheduler does by default."""
        room = 0.0 if self._variant.ignores_free_capacity else self._scheduler.free_fraction(node)
        return -room, self._variant.pseudo_random(pod.key + node)


def _second_round_may_hang(departure: Departure) -> bool:
    # A DoNotSchedule spread constraint counts the cordoned node, so a replacement from the first round may stay
    # Pending, and the PDB then allows no further eviction.
    return departure.rounds > 1 and bool(departure.pod.scheduling.spread)
