"""Find a node for a new pod by the filters of kube-scheduler, in a cluster that changes only in memory. Pure.

The filters say where a pod may run. Which of these nodes the real scheduler takes depends on scores and on chance, so
the caller chooses. A new pod has the key of the pod that it replaces.

A "domain" is one value of a topology key, such as a zone. A `Tally` counts pods or nodes in each domain. Its
`counts` have no entry for an empty domain, so their keys are exactly the occupied domains. A node is "eligible" for a
topology spread constraint if it counts toward the skew, by `nodeAffinityPolicy` and `nodeTaintsPolicy`.

Source: kube-scheduler 1.36, `pkg/scheduler/framework/plugins`: nodeunschedulable, nodeaffinity, volumebinding,
volumezone, tainttoleration, nodeports, noderesources, podtopologyspread and interpodaffinity.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Container, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import NamedTuple

from orchestrator.kube.model import Node, Pod, Taint
from orchestrator.kube.scheduling import PodTerm, Spread
from orchestrator.kube.selectors import Selector
from orchestrator.maintenance.drain.forecast.lookup import Lookup, PodGroup
from orchestrator.maintenance.drain.forecast.topology import DomainOf, Tally, count_by_domain
from orchestrator.maintenance.drain.rules.placement import CORDON, REPELLING

#: Why a node cannot run a pod.
CORDONED = "cordoned"
NOT_READY = "not Ready"
TAINT = "untolerated taint"
SELECTOR = "node selector mismatch"
VOLUME = "volume not available"
PORT = "host port in use"
SPREAD = "topology spread"
AFFINITY = "pod affinity"
ANTI_AFFINITY = "pod anti-affinity"
INSUFFICIENT = "insufficient "
FULL = "too many pods"
#: Reasons that apply to almost every pod.
NODE_UNAVAILABLE_REASONS = (NOT_READY, TAINT, CORDONED)
#: The number of pods on a node counts as a resource. Source: `status.allocatable.pods`.
PODS = "pods"

#: This many suitable nodes are enough to choose from. The real scheduler stops early in large clusters, too.
_MAX_FEASIBLE_NODES = 8
#: The part of a request by which sums of floats may be off.
_ROUNDING = 1e-9

#: Node name -> why the node cannot run the pod; "" if it can.
_Filter = Callable[[str], str]
#: A cache key: equal for pods with the same scheduling requirements.
_NeedsKey = tuple[object, ...]
#: A cache key: equal for spread constraints with the same eligible nodes.
_EligibilityKey = tuple[object, ...]


@dataclass(frozen=True, slots=True)
class Unfit:
    """Why a pod cannot be scheduled."""

    reasons: Mapping[str, int]  # the number of nodes for each reason
    preempts: bool = False  # it would fit in place of pods with a lower priority

    @property
    def capacity_reasons(self) -> tuple[str, ...]:
        """The reasons that are a matter of room."""
        return tuple(sorted(why for why in self.reasons if _is_lack_of_room(why)))

    @property
    def excluded_from_all_nodes(self) -> bool:
        """Whether the state, the taints and the labels of the nodes alone keep the pod off all of them."""
        return {*self.reasons} <= {*NODE_UNAVAILABLE_REASONS, SELECTOR}


class _Candidates(NamedTuple):
    """A small superset of the nodes that can run a pod."""

    nodes: Sequence[str]
    why_not_others: str


class _SearchResult(NamedTuple):
    feasible: list[str]
    why_unfit_by_node: dict[str, str]


@dataclass(frozen=True, slots=True)
class OldPod:
    """A pod that still counts on its node, although its replacement has been scheduled."""

    node: str
    tallies: tuple[Tally, ...]

    def terminate(self) -> None:
        """Stop counting the pod."""
        for tally in self.tallies:
            tally.add(self.node, -1)


class Scheduler:
    """Tracks which pod is on which node, as cordons, evictions and new pods change that."""

    def __init__(self, lookup: Lookup, absent: Iterable[str] = ()) -> None:
        self._lookup = lookup
        self._absent = set(absent)  # nodes that have yet to join, or were removed
        self._cordoned = set(lookup.cordoned)  # changed in place: the tests of `_spread_eligibility` refer to it
        self._moved: dict[str, str] = {}  # key of a pod -> its node now; "" for none
        # `_pods_on` and `_free_on` add each node on first use.
        self._pods_by_node: dict[str, dict[str, Pod]] = {}  # node -> key of a pod -> the pod
        self._free_by_node: dict[str, dict[str, float]] = {}  # node -> resource -> the amount that no pod requests
        # Cleared when a node changes. `move` need not clear it: it only frees room on nodes that are out of service.
        self._unfit_cache: dict[_NeedsKey, Unfit] = {}
        self._node_tallies: dict[_EligibilityKey, Tally] = {}
        self._pod_tallies: dict[tuple[PodGroup, _EligibilityKey | None], Tally] = {}
        self._tallies_by_pod: dict[str, list[Tally]] = defaultdict(list)  # the tallies that count each pod
        self._search_position = 0  # each search continues at the node after the last one that was checked

    # ---- changes -----------------------------------------------------------------------------------------------------

    def set_cordoned(self, node: str, *, cordoned: bool) -> None:
        """Cordon a node, or put it back as it was found."""
        with self._changing(node):
            if cordoned or self._lookup.nodes[node].unschedulable:
                self._cordoned.add(node)
            else:
                self._cordoned.discard(node)

    def set_present(self, node: str, *, present: bool) -> None:
        """Let a node join, or remove it."""
        with self._changing(node):
            if present:
                self._absent.discard(node)
            else:
                self._absent.add(node)

    @contextmanager
    def _changing(self, node: str) -> Iterator[None]:
        """Take a node and its pods out of all tallies, and count them again in the node's new state."""
        self._adjust_tallies(node, delta=-1)
        yield
        self._adjust_tallies(node, delta=1)
        self._unfit_cache.clear()

    def _adjust_tallies(self, node: str, delta: int) -> None:
        if node not in self._absent:
            pod_tallies = (tally for key in self._pods_on(node) for tally in self._tallies_by_pod.get(key, ()))
            for tally in (*self._node_tallies.values(), *pod_tallies):
                tally.add(node, delta)

    def move(self, pod: Pod, to: str) -> None:
        """Take the pod off its node, and put it on another one; "" for none. `pod` may be its replacement."""
        tallies = self._tallies_by_pod.get(pod.key, ())
        if old := self.node_of(pod):
            _release(self._free_on(old), self._pods_on(old).pop(pod.key))
            for tally in tallies:
                tally.add(old, -1)
        if to:
            _reserve(self._free_on(to), pod)
            self._pods_on(to)[pod.key] = pod
            for tally in tallies:
                tally.add(to, 1)
        self._moved[pod.key] = to

    def count_on_old_node(self, pod: Pod, old_node: str) -> OldPod:
        """After `move`, count the pod on its old node as well, until the caller terminates the result."""
        tallies = tuple(self._tallies_by_pod.get(pod.key, ()))
        for tally in tallies:
            tally.add(old_node, 1)
        return OldPod(old_node, tallies)

    # ---- questions ---------------------------------------------------------------------------------------------------

    def node_of(self, pod: Pod) -> str:
        """Return where the pod is now; "" for nowhere."""
        node = self._moved.get(pod.key, pod.node)
        return node if node in self._lookup.nodes and node not in self._absent else ""

    def is_cordoned(self, node: str) -> bool:
        """Return whether the node is cordoned now."""
        return node in self._cordoned

    def pods_on(self, node: str) -> list[Pod]:
        """Return the pods that are on the node now."""
        return [*self._pods_on(node).values()]

    def free_fraction(self, node: str) -> float:
        """Return the mean share of the node's CPU and memory that no pod has requested."""
        total = self._lookup.nodes[node].allocatable
        free = self._free_on(node)
        return sum(free[name] / total[name] for name in ("cpu", "memory") if total.get(name)) / 2

    def feasible_nodes(self, pod: Pod) -> list[str] | Unfit:
        """Return some of the nodes that can run a new pod like this one, or why none can."""
        if "nodes" in self._lookup.facts.unread:  # nothing is known that would keep the pod off a node
            return [self.node_of(pod) or pod.node]
        inter_pod_filters = self._inter_pod_filters(pod)
        is_cacheable = not inter_pod_filters  # otherwise, the result changes whenever another pod moves
        cache_key = _needs_key(pod)
        if is_cacheable and cache_key in self._unfit_cache:
            return self._unfit_cache[cache_key]

        candidates = self._candidates(pod)
        search = self._search_round_robin(pod, candidates.nodes, inter_pod_filters)
        if search.feasible:
            return search.feasible

        unfit = self._explain_failure(pod, search.why_unfit_by_node, candidates.why_not_others)
        if is_cacheable:
            self._unfit_cache[cache_key] = unfit
        return unfit

    def _candidates(self, pod: Pod) -> _Candidates:
        """Narrow down the nodes by the pod's most selective rule."""
        nodes_for = self._lookup.candidate_nodes
        volumes = self._lookup.volumes_of(pod)
        choices = [_Candidates(nodes_for(each.node_terms), VOLUME) for each in volumes if each.node_terms is not None]
        choices.append(_Candidates(nodes_for((Selector(pod.node_selector),)), SELECTOR))
        if pod.scheduling.node_terms is not None:
            choices.append(_Candidates(nodes_for(pod.scheduling.node_terms), SELECTOR))
        return min(choices, key=lambda choice: len(choice.nodes))

    def _search_round_robin(
        self, pod: Pod, nodes: Sequence[str], inter_pod_filters: Sequence[_Filter]
    ) -> _SearchResult:
        """Check each node at most once, from where the last search stopped, until enough are feasible."""
        feasible = []
        why_unfit_by_node = {}
        for _ in range(len(nodes)):
            self._search_position += 1
            node = nodes[self._search_position % len(nodes)]
            if node in self._absent:
                continue
            if why := self._why_unfit(pod, node, inter_pod_filters):
                why_unfit_by_node[node] = why
                continue
            feasible.append(node)
            if len(feasible) == _MAX_FEASIBLE_NODES:
                break
        return _SearchResult(feasible, why_unfit_by_node)

    def _explain_failure(self, pod: Pod, why_unfit_by_node: Mapping[str, str], why_not_others: str) -> Unfit:
        reasons = Counter(why_unfit_by_node.values())
        other_node_count = len(self._lookup.nodes) - len(self._absent) - len(why_unfit_by_node)
        if other_node_count > 0:
            reasons[why_not_others] += other_node_count
        return Unfit(reasons, preempts=self._fits_by_preemption(pod, why_unfit_by_node))

    # ---- filters that look at one node -------------------------------------------------------------------------------

    def _why_unfit(self, pod: Pod, node: str, inter_pod_filters: Iterable[_Filter]) -> str:
        """Describe why the node cannot run the pod. Room comes last: more of it helps only if no rule objects."""
        if why := _why_excluded(pod, self._lookup.nodes[node], self._cordoned):
            return why
        if not self._lookup.allows_node(pod, node):
            return SELECTOR
        if pod.claims and not self._can_mount_volumes(pod, node):
            return VOLUME
        if wanted := pod.scheduling.ports:
            taken = (port for other in self._pods_on(node).values() for port in other.scheduling.ports)
            if any(port.conflicts(needed) for port in taken for needed in wanted):
                return PORT
        for inter_pod_filter in inter_pod_filters:
            if why := inter_pod_filter(node):
                return why
        return _insufficient_resource(pod, self._free_on(node))

    def _can_mount_volumes(self, pod: Pod, node: str) -> bool:
        """Return whether the node matches each volume's node affinity, and its zone and region labels."""
        labels = self._lookup.node_labels[node]
        for volume in self._lookup.volumes_of(pod):
            in_same_zone = all(rule.holds(labels) for rule in volume.topology if rule.key in labels)
            if not in_same_zone or not self._lookup.node_matches(volume.node_terms, node):
                return False
        return True

    def _fits_by_preemption(self, pod: Pod, why_unfit_by_node: Mapping[str, str]) -> bool:
        """Return whether the pod would have room on a node without the pods of a lower priority."""
        priority = pod.scheduling.priority
        if not pod.scheduling.preempts or priority <= self._lookup.lowest_priority:
            return False
        for node in (name for name, why in why_unfit_by_node.items() if _is_lack_of_room(why)):
            free = dict(self._free_on(node))
            for other in self._pods_on(node).values():
                if other.scheduling.priority < priority:
                    _release(free, other)
            if not _insufficient_resource(pod, free):
                return True
        return False

    def _pods_on(self, node: str) -> dict[str, Pod]:
        if node not in self._pods_by_node:
            self._pods_by_node[node] = {pod.key: pod for pod in self._lookup.pods_on[node]}
        return self._pods_by_node[node]

    def _free_on(self, node: str) -> dict[str, float]:
        if node not in self._free_by_node:
            self._free_by_node[node] = dict(self._lookup.nodes[node].allocatable)
            for pod in self._lookup.pods_on[node]:
                _reserve(self._free_by_node[node], pod)
        return self._free_by_node[node]

    # ---- filters that look at other pods -----------------------------------------------------------------------------

    def _inter_pod_filters(self, pod: Pod) -> list[_Filter]:
        repelling = self._lookup.repelling(pod)
        filters = [self._anti_affinity_filter(repelling)] if repelling else []
        if pod.scheduling.affinity:
            filters.append(self._affinity_filter(pod))
        return [*filters, *(self._spread_filter(pod, constraint) for constraint in pod.scheduling.spread)]

    def _track_pods(
        self,
        group: PodGroup,
        eligibility_key: _EligibilityKey | None = None,
        is_eligible: Callable[[str], bool] = lambda _: True,
    ) -> Tally:
        """Return a tally of the group's pods on eligible nodes. From now on, every change updates it.

        Tallies are shared, so `eligibility_key` must identify `is_eligible`. That test may depend on the current
        cordons, because `_changing` recounts a node whenever its cordon changes.
        """
        if (group, eligibility_key) not in self._pod_tallies:
            nodes_of_pods = filter(None, map(self.node_of, group.pods))
            domain_of = self._domain_getter(group.topology_key, is_eligible)
            tally = Tally(domain_of, count_by_domain(domain_of, nodes_of_pods))
            self._pod_tallies[group, eligibility_key] = tally
            for pod in group.pods:
                self._tallies_by_pod[pod.key].append(tally)
        return self._pod_tallies[group, eligibility_key]

    def _domain_getter(self, key: str, is_eligible: Callable[[str], bool]) -> DomainOf:
        """Return a function from a node to its domain, or to None if the node does not count."""
        nodes = self._lookup.nodes
        return lambda node: nodes[node].labels.get(key) if is_eligible(node) else None

    def _track_nodes(self, pod: Pod, constraint: Spread, eligibility_key: _EligibilityKey) -> Tally:
        """Return a tally of the constraint's eligible nodes. From now on, every change updates it."""
        if eligibility_key not in self._node_tallies:
            self._node_tallies[eligibility_key] = self._count_nodes(pod, constraint)
        return self._node_tallies[eligibility_key]

    def _count_nodes(self, pod: Pod, constraint: Spread) -> Tally:
        """Return the number of eligible nodes in each domain. For speed, only changed nodes are counted again."""
        lookup = self._lookup
        key = constraint.topology_key
        original_domain_of = self._domain_getter(key, _spread_eligibility(lookup, lookup.cordoned, pod, constraint))
        current_domain_of = self._domain_getter(key, _spread_eligibility(lookup, self._cordoned, pod, constraint))
        counts = self._initial_node_counts(_eligibility_key(pod, constraint), original_domain_of).copy()

        # Subtract the changed nodes as they counted at first, then add them as they count now.
        cordon_changed = self._cordoned.symmetric_difference(lookup.cordoned)
        counts -= count_by_domain(original_domain_of, cordon_changed | self._absent)
        counts.update(count_by_domain(current_domain_of, cordon_changed - self._absent))  # a faster `+=`
        return Tally(current_domain_of, counts)

    def _initial_node_counts(self, eligibility_key: _EligibilityKey, domain_of: DomainOf) -> Counter[str]:
        """Return the counts before any change. They are cached in the Lookup, which all simulations share."""
        cache = self._lookup.initial_node_counts
        if eligibility_key not in cache:
            cache[eligibility_key] = count_by_domain(domain_of, self._lookup.nodes)
        return cache[eligibility_key]

    def _anti_affinity_filter(self, repelling: Sequence[PodGroup]) -> _Filter:
        occupied_domains = [(group.topology_key, self._track_pods(group).counts) for group in repelling]
        labels = self._lookup.node_labels

        def why_unfit(node: str) -> str:
            is_occupied = any(labels[node].get(key) in domains for key, domains in occupied_domains)
            return ANTI_AFFINITY if is_occupied else ""

        return why_unfit

    def _affinity_filter(self, pod: Pod) -> _Filter:
        terms = pod.scheduling.affinity
        lookup = self._lookup
        # Only pods that match all terms count. If there are none, a pod that matches its own terms may go anywhere.
        domains_by_key = {
            term.topology_key: self._track_pods(lookup.pods_matching_terms(term.topology_key, terms, pod)).counts
            for term in terms
        }
        is_first_pod = not any(domains_by_key.values()) and all(lookup.term_selects(term, pod, pod) for term in terms)

        def why_unfit(node: str) -> str:
            labels = lookup.node_labels[node]
            is_satisfied = all(
                key in labels and (is_first_pod or labels[key] in domains) for key, domains in domains_by_key.items()
            )
            return "" if is_satisfied else AFFINITY

        return why_unfit

    def _spread_filter(self, pod: Pod, constraint: Spread) -> _Filter:
        """Allow the domains in which: matching pods + the new pod - the global minimum <= maxSkew."""
        key = constraint.topology_key
        selector = _spread_selector(pod, constraint)
        eligibility_key = _eligibility_key(pod, constraint)
        node_tally = self._track_nodes(pod, constraint, eligibility_key)
        is_eligible = _spread_eligibility(self._lookup, self._cordoned, pod, constraint)
        pod_tally = self._track_pods(self._spread_group(pod, key, selector), eligibility_key, is_eligible)

        minimum = _global_minimum(pod_tally, node_tally, constraint.min_domains)
        self_match = 1 if selector is not None and selector.holds(pod.labels) else 0

        def why_unfit(node: str) -> str:
            domain = self._lookup.node_labels[node].get(key)
            fits = domain is not None and pod_tally.counts[domain] + self_match - minimum <= constraint.max_skew
            return "" if fits else SPREAD

        return why_unfit

    def _spread_group(self, pod: Pod, topology_key: str, selector: Selector | None) -> PodGroup:
        """Return the pods that a spread constraint counts. An empty selector counts none, like a missing one."""
        term = PodTerm(topology_key, None if selector == Selector() else selector)
        return self._lookup.pods_matching_terms(topology_key, (term,), pod)


def _global_minimum(pod_tally: Tally, node_tally: Tally, min_domains: int) -> int:
    """Return the fewest pods in any eligible domain; 0 if there are fewer domains than `minDomains`."""
    domain_count = len(node_tally.counts)
    all_domains_have_pods = len(pod_tally.counts) == domain_count
    return pod_tally.min_count if all_domains_have_pods and domain_count >= min_domains else 0


def _needs_key(pod: Pod) -> _NeedsKey:
    rules_id = id(pod.scheduling)  # `kube.wirescheduling` gives pods with equal rules the same object
    return rules_id, pod.tolerations, *pod.node_selector.items(), pod.namespace, pod.claims, *pod.requests.items()


def _is_lack_of_room(reason: str) -> bool:
    return reason == FULL or reason.startswith(INSUFFICIENT)


def _why_excluded(pod: Pod, node: Node, cordoned: Container[str]) -> str:
    """Return what keeps the pod off the node: a cordon, NotReady or a taint; "" if none does."""
    if node.name in cordoned and not _tolerates(pod, CORDON):
        return CORDONED
    if not node.ready:
        return NOT_READY
    repelling = (taint for taint in node.taints if taint.effect in REPELLING)
    return "" if all(_tolerates(pod, taint) for taint in repelling) else TAINT


def _tolerates(pod: Pod, taint: Taint) -> bool:
    return any(toleration.covers(taint) for toleration in pod.tolerations)


def _spread_selector(pod: Pod, constraint: Spread) -> Selector | None:
    """Return the constraint's `labelSelector`, plus the pod's values of its `matchLabelKeys`."""
    selector = constraint.selector
    if selector is not None:
        pod_labels = {name: pod.labels[name] for name in constraint.label_keys if name in pod.labels}
        selector = Selector({**selector.labels, **pod_labels}, selector.expressions)
    return selector


def _spread_eligibility(
    lookup: Lookup, cordoned: Container[str], pod: Pod, constraint: Spread
) -> Callable[[str], bool]:
    """Return a test for whether a node counts for the constraint. By default a cordoned or tainted one does.

    The test reads `cordoned` at each call, so it follows later changes to that set.
    """
    keys = {each.topology_key for each in pod.scheduling.spread}
    restricts_nodes = constraint.honors_affinity and (pod.node_selector or pod.scheduling.node_terms is not None)

    def is_eligible(name: str) -> bool:
        node = lookup.nodes[name]
        has_all_keys = keys <= node.labels.keys()
        fails_affinity = restricts_nodes and not lookup.allows_node(pod, name)
        if not has_all_keys or fails_affinity:
            return False
        if constraint.honors_taints:
            return not _why_excluded(pod, node, cordoned)
        return True

    return is_eligible


def _eligibility_key(pod: Pod, constraint: Spread) -> _EligibilityKey:
    keys = tuple(each.topology_key for each in pod.scheduling.spread)
    selection = (repr(pod.scheduling.node_terms), *pod.node_selector.items()) if constraint.honors_affinity else None
    tolerations = pod.tolerations if constraint.honors_taints else None
    return constraint.topology_key, keys, selection, tolerations


def _reserve(free: dict[str, float], pod: Pod) -> None:
    for name, amount in (*pod.requests.items(), (PODS, 1.0)):
        if name in free:
            free[name] -= amount


def _release(free: dict[str, float], pod: Pod) -> None:
    for name, amount in (*pod.requests.items(), (PODS, 1.0)):
        if name in free:
            free[name] += amount


def _insufficient_resource(pod: Pod, free: Mapping[str, float]) -> str:
    """Return the resource that is insufficient for the pod. One that the node does not report counts as 0."""
    if free.get(PODS, 1.0) < 1:
        return FULL
    for resource, requested in pod.requests.items():
        if requested > 0 and requested * (1 - _ROUNDING) > free.get(resource, 0.0):
            return INSUFFICIENT + resource
    return ""
