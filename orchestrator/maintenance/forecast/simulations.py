"""Simulate a command in memory: evict pods as their PDBs allow, and place the new ones. Pure.

The order of the pods and the choice among nodes that fit are not known beforehand. So there are several simulations,
each with a different order and choice. Whatever differs between them cannot be predicted.

A pod "moves first" if its replacement starts before its eviction. `pod.move` is set once a run has begun such a move.
A PDB is "closed" if it allows no eviction.
"""

from __future__ import annotations

import math
import zlib
from collections import Counter, defaultdict
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import Enum, auto

from orchestrator.kube.model import Budget, Pod
from orchestrator.kube.scheduling import HOSTNAME
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.forecast.facts import ClusterFacts, NodeStage
from orchestrator.maintenance.forecast.lookup import Lookup
from orchestrator.maintenance.forecast.scheduler import PODS, Scheduler, Unfit

#: About this many evictions are simulated in total, so large drains get fewer simulations.
_EVICTIONS = 2000
_MIN_SIMULATIONS = 2
_MAX_SIMULATIONS = 24
_NO_NODE = ""
#: The suffix in the name of a node that replaces another.
_NEW = " (new)"


class Removal(Enum):
    """How a pod leaves its node."""

    MOVES_OR_STAYS = auto()  # only after its new pod serves
    MOVES_FIRST = auto()  # the same if that helps and a node can run the new pod, else it is evicted
    EVICTED = auto()
    DELETED = auto()  # without a new pod
    RETURNS = auto()  # its new pod starts on the same node, without the scheduler
    FINISHES = auto()  # by itself
    ASKED = auto()  # when its responders decide, regardless of its PDB
    INTERRUPTED = auto()  # it is deleted despite its PDB, by `--interrupt`


@dataclass(slots=True)
class Departure:
    """What became of a pod when its node was drained."""

    pod: Pod
    node: str
    removal: Removal
    budget: Budget | None
    alone: bool  # no ready pod of its workload stays on another node
    together: int  # the number of ready pods of its workload that leave in this stage
    needs_move: bool = False  # its workload has no ready pod on a node that stays in service, or its PDB is closed
    left: bool = False  # it has left its node
    no_surge: bool = False  # no node can run its new pod while the old one runs
    moved_first: bool = False
    unfit: Unfit | None = None  # why no node could run its new pod, or that of a pod for which its PDB waits
    replaced: bool = False  # its new pod has a node, at the latest at the end of the command
    rounds: int = 0  # how many rounds of evictions its PDB requires

    @property
    def tries_move(self) -> bool:
        """Whether its new pod should start first."""
        return self.removal is Removal.MOVES_OR_STAYS or (self.removal is Removal.MOVES_FIRST and self.needs_move)


def with_new_nodes(facts: ClusterFacts, stages: Sequence[NodeStage]) -> ClusterFacts:
    """Add the nodes that will join. Each is like the node that it replaces, with the pods of its DaemonSets."""
    old = {name for stage in stages for name in stage.replaced}
    if not old:
        return facts
    nodes = [
        replace(
            node,
            name=node.name + _NEW,
            labels={
                key: value + _NEW if key == HOSTNAME or value == node.name else value
                for key, value in node.labels.items()
            },
            taints=tuple(taint for taint in node.taints if not taint.key.startswith("node.kubernetes.io/")),
            unschedulable=False,
            ready=True,
        )
        for node in facts.nodes
        if node.name in old
    ]
    daemons = (p for p in facts.pods if p.node in old and p.controller and p.controller.kind == "DaemonSet")
    pods = [replace(pod, name=pod.name + _NEW, node=pod.node + _NEW) for pod in daemons]
    return replace(facts, nodes=(*facts.nodes, *nodes), pods=(*facts.pods, *pods))


def simulate(
    lookup: Lookup, stages: Sequence[NodeStage], removals: Mapping[str, Removal], *, budgets: bool
) -> Iterator[list[Departure]]:
    """Yield the departures of each simulation. `removals` is by pod key. With `budgets`, PDBs are respected."""
    simulations = min(_MAX_SIMULATIONS, max(_MIN_SIMULATIONS, _EVICTIONS // max(1, len(removals))))
    if simulations > _MIN_SIMULATIONS and _fit_in_any_order(lookup, stages, removals):
        simulations = _MIN_SIMULATIONS
    for number in range(simulations):
        yield _Simulation(lookup, stages, removals, number, budgets=budgets).run()


def _fit_in_any_order(lookup: Lookup, stages: Sequence[NodeStage], removals: Mapping[str, Removal]) -> bool:
    """Return whether all pods leave at once, none has a rule about others, and each finds a node with room for all."""
    drains = [stage.drained for stage in stages if stage.drained]
    if len(drains) != 1 or any(stage.replaced for stage in stages):
        return False
    pods = [pod for node in drains[0] for pod in lookup.pods_on[node] if pod.key in removals]
    scheduler = Scheduler(lookup)
    total = {PODS: float(len(pods))}
    for node in {*drains[0], *(node for stage in stages for node in stage.cordoned)}:
        scheduler.set_cordoned(node, cordoned=True)
    for pod in pods:
        rules = pod.scheduling
        if rules.affinity or rules.anti_affinity or rules.spread or rules.ports:
            return False
        if removals[pod.key] is Removal.DELETED:  # which of them a PDB lets go depends on the order
            return False
        for resource, amount in pod.requests.items():
            total[resource] = total.get(resource, 0.0) + amount
    return not any(isinstance(scheduler.find(replace(pod, requests=total)), Unfit) for pod in pods)


class _Simulation:
    """One possible course of a command."""

    def __init__(
        self,
        lookup: Lookup,
        stages: Sequence[NodeStage],
        removals: Mapping[str, Removal],
        number: int,
        *,
        budgets: bool,
    ) -> None:
        self._lookup = lookup
        self._stages = stages
        self._removals = removals
        self._number = number
        self._respects_pdbs = budgets
        self._scheduler = Scheduler(lookup, (name + _NEW for stage in stages for name in stage.replaced))
        self._missing: Counter[str] = Counter()  # PDB -> ready pods that have left, and have no new ones
        self._pending: list[Departure] = []
        # For each moved pod that still counts on its old node, the function that removes it from there.
        self._lingering: dict[ApplicationKey, list[Callable[[], None]]] = defaultdict(list)

    def run(self) -> list[Departure]:
        departures = []
        for stage in self._stages:
            for node in stage.replaced:
                self._scheduler.set_present(node + _NEW, present=True)
            for node in stage.cordoned:
                self._scheduler.set_cordoned(node, cordoned=True)
            departures += self._drain(stage.drained)
            for node in stage.back:
                self._scheduler.set_cordoned(node, cordoned=False)
            for node in stage.removed:
                self._scheduler.set_present(node, present=False)
            while self._schedule_pending():
                pass
        return departures

    def _drain(self, nodes: Sequence[str]) -> list[Departure]:
        """Evict and place pods until nothing changes any more."""
        waiting = departures = self._departures(nodes)
        changed = True
        while changed:
            before = len(waiting)
            waiting = [departure for departure in waiting if not self._leave(departure)]
            for identity in self._lingering:
                self._end_lingering(identity)
            self._lingering.clear()
            changed = self._schedule_pending() or len(waiting) < before
        for departure in departures:
            if departure.replaced:
                departure.unfit = None
        # A pod that its PDB keeps is waiting for another pod's replacement, so report why that one has no node.
        unfit = {each.budget.key: each.unfit for each in self._pending if each.budget and each.pod.ready}
        for departure in waiting:
            departure.unfit = unfit.get(departure.budget.key, departure.unfit) if departure.budget else departure.unfit
        return departures

    def _departures(self, nodes: Sequence[str]) -> list[Departure]:
        """Return the pods that have to leave these nodes, in the order of this simulation."""
        scheduler = self._scheduler
        lookup = self._lookup
        leaving = {pod.key: (pod, n) for n in nodes for pod in scheduler.pods_on(n) if pod.key in self._removals}
        ready = Counter(workload_key_of(pod) for pod, _ in leaving.values() if pod.ready)

        def serves_elsewhere(pod: Pod) -> bool:
            return pod.ready and pod.key not in leaving and bool(scheduler.node_of(pod))

        alone = {identity for identity in ready if not any(map(serves_elsewhere, lookup.members(identity)))}
        only_on_cordoned = {identity for identity in ready if not any(map(self._stays_ready, lookup.members(identity)))}
        departures = []
        for pod, node in leaving.values():
            # Source: `pkg/registry/core/pod/storage/eviction.go`: PDBs do not keep pods that are pending.
            is_protected = (
                self._respects_pdbs and pod.phase != "Pending" and self._removals[pod.key] is not Removal.INTERRUPTED
            )
            budgets = lookup.budgets_of(pod) if is_protected else []
            identity = workload_key_of(pod)
            budget = next(iter(budgets), None)
            removal = self._removals[pod.key]
            closed = budget is not None and self._spare(budget) <= 0
            needs_move = identity in only_on_cordoned or closed or pod.move is not None
            departures.append(
                Departure(
                    pod, node, removal, budget, alone=identity in alone, together=ready[identity], needs_move=needs_move
                )
            )
        covered = Counter(each.budget.key for each in departures if each.budget and each.pod.ready)
        for each in departures:
            if each.budget:
                each.rounds = math.ceil(covered[each.budget.key] / max(1, self._spare(each.budget)))
                # Hard spread counts the cordoned node, so a replacement may stay pending and keep the PDB closed.
                each.needs_move |= each.rounds > 1 and bool(each.pod.scheduling.spread)
        return sorted(departures, key=lambda each: self._eviction_order(each.pod))

    def _stays_ready(self, pod: Pod) -> bool:
        """Return whether the pod is ready on a node that is not cordoned. Cordoned nodes may be drained any moment."""
        node = self._scheduler.node_of(pod)
        return pod.ready and bool(node) and not self._scheduler.is_cordoned(node)

    def _leave(self, departure: Departure) -> bool:
        """Take the pod off its node, if its PDB allows that. Return whether it has left."""
        pod = departure.pod
        budget = departure.budget
        removal = departure.removal
        # A move adds a Ready pod first, so the PDB only has to be satisfied, and needs no pod to spare.
        if departure.tries_move and (budget is None or self._spare(budget) >= 0):
            departure.left = departure.moved_first = self._move_first(departure)
            departure.no_surge = not departure.left
            if departure.left or removal is Removal.MOVES_OR_STAYS:
                return departure.left
        if budget and removal not in (Removal.FINISHES, Removal.ASKED) and not self._allows(budget, pod):
            return False
        departure.left = True
        if removal is Removal.RETURNS:
            return True
        self._scheduler.move(pod, to=_NO_NODE)
        self._count_missing(departure, 1)
        # In half of the simulations, each new pod is placed before the next pod is evicted.
        places_immediately = self._number % 2 == 0
        gets_new_pod = removal not in (Removal.DELETED, Removal.FINISHES)
        is_placed = gets_new_pod and places_immediately and self._replace(departure)
        if gets_new_pod and not is_placed:
            self._pending.append(departure)
        return True

    def _move_first(self, departure: Departure) -> bool:
        """Place a new pod while the old one runs. Return whether a node can run it.

        Topology spread counts the old pods of all moves that are in progress: as many as `maxSurge` allows.
        """
        if departure.pod.move:  # its new pod exists already
            self._scheduler.move(departure.pod, to=_NO_NODE)
            departure.replaced = True
            return True
        pod = departure.pod
        scheduled = self._schedule(departure)
        if scheduled and pod.scheduling.spread:
            identity = workload_key_of(pod)
            deployment = self._lookup.deployment(pod)
            self._lingering[identity].append(self._scheduler.linger(pod, departure.node))
            if len(self._lingering[identity]) >= (deployment.max_surge if deployment else 1):
                # In half of the simulations, the next move begins before the last old pod has ended.
                self._end_lingering(identity, keep=self._number % 2)
        return scheduled

    def _end_lingering(self, identity: ApplicationKey, keep: int = 0) -> None:
        while len(self._lingering[identity]) > keep:
            remove_old_pod = self._lingering[identity].pop(0)
            remove_old_pod()

    def _spare(self, budget: Budget) -> int:
        """Return how many ready pods the PDB has beyond those that it needs; -1 if its status is unusable."""
        has_valid_status = budget.observed and budget.expected and not budget.failed
        return budget.healthy - budget.needed - self._missing[budget.key] if has_valid_status else -1

    def _allows(self, budget: Budget, pod: Pod) -> bool:
        # Source: `pkg/registry/core/pod/storage/eviction.go`: a pod that is not ready may go while enough others are.
        if not pod.ready and (budget.always_allow_unhealthy or (budget.needed > 0 and self._spare(budget) >= 0)):
            return True
        return self._spare(budget) > 0

    def _count_missing(self, departure: Departure, missing: int) -> None:
        if departure.budget and departure.pod.ready:
            self._missing[departure.budget.key] += missing

    def _schedule_pending(self) -> bool:
        """Find nodes for the new pods that have none. Return whether one has found a node."""
        before = len(self._pending)
        self._pending = [departure for departure in self._pending if not self._replace(departure)]
        return len(self._pending) < before

    def _replace(self, departure: Departure) -> bool:
        if scheduled := self._schedule(departure):
            self._count_missing(departure, -1)
        return scheduled

    def _schedule(self, departure: Departure) -> bool:
        pod = departure.pod
        nodes = self._scheduler.find(pod)
        if isinstance(nodes, Unfit):
            departure.unfit = nodes
            return False
        self._scheduler.move(pod, min(nodes, key=lambda node: self._node_order(pod, node)))
        departure.replaced = True
        return True

    def _eviction_order(self, pod: Pod) -> tuple[float, str]:
        """Return a sort key: large pods first in simulation 0, small ones first in 1, and random in the others."""
        size = pod.requests.get("cpu", 0.0) + pod.requests.get("memory", 0.0) / 2**32  # 4 GiB count as one CPU
        if self._number == 0:
            return -size, pod.key
        if self._number == 1:
            return size, pod.key
        return self._pseudo_random(pod.key), pod.key

    def _node_order(self, pod: Pod, node: str) -> tuple[float, int]:
        """Return a sort key that prefers the emptiest node, as kube-scheduler does by default."""
        # Every third simulation picks any node, because the preferences of pods can outweigh free capacity.
        room = 0.0 if self._number % 3 == 2 else self._scheduler.room(node)
        return -room, self._pseudo_random(pod.key + node)

    def _pseudo_random(self, text: str) -> int:
        """Return a number that looks random, and is the same in each forecast."""
        # CRCs of similar texts are correlated. Cubing modulo a prime scrambles them.
        return pow(zlib.crc32(f"{self._number}{text}".encode()), 3, 2**31 - 1)
