"""Answer questions about the facts of a cluster without reading all its objects each time. Pure.

A "domain" is one value of a topology key, such as a zone. A "term" is one rule of an affinity or anti-affinity.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence, Sized
from dataclasses import dataclass
from functools import cache, cached_property
from operator import attrgetter
from typing import Any, Generic, TypeVar

from orchestrator.kube.indexes import by_namespace, by_node, grouped, having
from orchestrator.kube.model import (
    Budget,
    Deployment,
    Node,
    PersistentVolume,
    Pod,
    PolicySelector,
    Service,
    StorageKind,
    Webhook,
    Workload,
)
from orchestrator.kube.scheduling import NODE_NAME, PodTerm
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import LISTED, ApplicationKey
from orchestrator.maintenance.drain_rules.moved_pods import deployment_of, original_labels, workload_key_of
from orchestrator.maintenance.forecast.facts import ClusterFacts

T = TypeVar("T")
K = TypeVar("K")

#: The label that the API server gives each namespace.
NAMESPACE_NAME = "kubernetes.io/metadata.name"
#: Stands for all namespaces.
_ANY_NAMESPACE = ""
#: A pod that became ready later than this after its creation was restarted, or failed its probe in the meantime.
_LONGEST_START_S = 1800.0
#: The kind and API group of Kubernetes' own controllers of pods.
_BUILT_IN_CONTROLLERS = frozenset({*LISTED, ("CronJob", "batch")})
#: Checking this many pods is cheaper than indexing the whole cluster by a label.
_FEW_PODS = 100

_CLAIM = attrgetter("claim")
_IS_CORDONED = attrgetter("unschedulable")
_NAMESPACE_AND_NAME = attrgetter("namespace", "name")
_IDENTITY = attrgetter("namespace", "kind", "name")


def _is_active(pod: Pod) -> bool:
    return not pod.finished and pod.deleting_since is None


def _is_built_in(kind: str, api_version: str) -> bool:
    group = api_version.rpartition("/")[0]
    return (kind, group) in _BUILT_IN_CONTROLLERS


def _application_if_active(pod: Pod) -> ApplicationKey | None:
    return workload_key_of(pod) if _is_active(pod) else None


def _priority_if_active(pod: Pod) -> int | None:
    return pod.scheduling.priority if _is_active(pod) else None


def _anti_affinity_namespace(pod: Pod) -> str | None:
    """Return the namespace that the pod's anti-affinity is about; None if it has none, or is not active."""
    terms = pod.scheduling.anti_affinity
    if not terms or not _is_active(pod):
        return None
    lists_namespaces = any(term.namespaces or term.namespace_selector is not None for term in terms)
    return _ANY_NAMESPACE if lists_namespaces else pod.namespace


# `grouped` keeps an index for each key function, so these two must return the same function for the same label.
@cache
def _node_label_getter(key: str) -> Callable[[Node], str | None]:
    return lambda node: node.name if key == NODE_NAME else node.labels.get(key)


@cache
def _pod_label_getter(key: str, *, namespaced: bool) -> Callable[[Pod], tuple[str, str] | None]:
    return lambda pod: (pod.namespace if namespaced else _ANY_NAMESPACE, pod.labels[key]) if key in pod.labels else None


def _required_labels(selector: Selector) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each label that the selector requires, with the values that it accepts."""
    yield from ((key, (value,)) for key, value in selector.labels.items())
    yield from ((each.key, each.values) for each in selector.expressions if each.operator == "In")


def _last(items: Collection[T]) -> T | None:
    return [*items][-1] if items else None


def _total_length(lists: Iterable[Sized]) -> int:
    return sum(map(len, lists))


def _term_namespaces(term: PodTerm, owner: Pod) -> Iterable[str]:
    """Return the namespaces in which a term of the pod `owner` may select pods; "" means all."""
    return (
        (_ANY_NAMESPACE,)
        if term.namespace_selector is not None
        else dict.fromkeys(term.namespaces or (owner.namespace,))
    )


class BySelector(Generic[T]):
    """An index of objects that have a pod selector, such as PDBs, to quickly find those that select a pod."""

    def __init__(self, items: Iterable[tuple[str, Selector | None, T]]) -> None:
        """Index items, each given with the namespace in which it selects ("" for all) and its selector."""
        # Keyed by namespace, label key and label value. Selectors that require no label use "" for the last two.
        self._buckets: dict[tuple[str, str, str], list[tuple[Selector, T]]] = defaultdict(list)
        for namespace, selector, item in items:
            if selector is not None:
                for bucket in self._emptiest_buckets(namespace, selector):
                    bucket.append((selector, item))

    def _emptiest_buckets(self, namespace: str, selector: Selector) -> list[list[tuple[Selector, T]]]:
        """Return a bucket for each value of the least used label that the selector requires. One label is enough."""
        without_label = [self._buckets[namespace, "", ""]]
        buckets_per_label = (
            [self._buckets[namespace, key, value] for value in set(values)]
            for key, values in _required_labels(selector)
        )
        return min(buckets_per_label, key=_total_length, default=without_label)

    def selecting(self, pod: Pod) -> list[T]:
        """Return those that select the pod."""
        return self.matching(pod.namespace, pod.labels)

    def matching(self, namespace: str, labels: Mapping[str, str]) -> list[T]:
        """Return those that select a pod with these labels."""
        bucket_labels = (("", ""), *labels.items())  # the first finds the selectors that require no label
        items: list[T] = []
        for scope in (namespace, _ANY_NAMESPACE):
            for key, value in bucket_labels:
                if bucket := self._buckets.get((scope, key, value)):
                    items += [item for selector, item in bucket if selector.holds(labels)]
        return items


def _candidates(
    selector: Selector, with_label: Callable[[str, str], Collection[T]], all_items: Collection[T]
) -> list[T]:
    """Return a small superset of what the selector matches: the items that have its rarest required label."""
    buckets_per_label = (
        [with_label(key, value) for value in dict.fromkeys(values)] for key, values in _required_labels(selector)
    )
    rarest = min(buckets_per_label, key=_total_length, default=[all_items])
    return [item for bucket in rarest for item in bucket]


class Lazy(Generic[K, T]):
    """Values that are computed when they are first looked up."""

    def __init__(self, compute: Callable[[K], T]) -> None:
        self._compute = compute
        self._values: dict[K, T] = {}

    def __getitem__(self, key: K) -> T:
        if key not in self._values:
            self._values[key] = self._compute(key)
        return self._values[key]


def _selectors_by_namespace(items: Iterable[T], selector: Callable[[T], Selector | None]) -> Lazy[str, BySelector[T]]:
    groups = by_namespace(items)

    def index_namespace(namespace: str) -> BySelector[T]:
        return BySelector((namespace, selector(item), item) for item in groups.get(namespace, ()))

    return Lazy(index_namespace)


@dataclass(frozen=True, slots=True, eq=False)
class PodGroup:
    """Pods that a rule counts in each domain of a topology. Equal rules share one group."""

    topology_key: str
    pods: list[Pod]


class Tally:
    """A number for each domain of a topology. It is kept up to date, so that no rule counts its pods again."""

    def __init__(self, domain_of: Callable[[str], str | None], nodes: Iterable[str]) -> None:
        """Count one for each of the `nodes`. `domain_of` returns None for a node that does not count."""
        self._domain_of = domain_of
        self.counts = Counter(domain for domain in map(domain_of, nodes) if domain is not None)  # has no zeros
        self._histogram = Counter(self.counts.values())  # how many domains have each number

    def copy(self, domain_of: Callable[[str], str | None]) -> Tally:
        """Return a tally with the same numbers, which changes independently."""
        other = Tally(domain_of, ())
        other.counts = self.counts.copy()
        other._histogram = self._histogram.copy()
        return other

    def add(self, node: str, times: int) -> None:
        """Add to the number of the node's domain."""
        if (domain := self._domain_of(node)) is not None:
            self._histogram[self.counts[domain]] -= 1
            self.counts[domain] += times
            self._histogram[self.counts[domain]] += 1
            if not self.counts[domain]:
                del self.counts[domain]

    @property
    def min_count(self) -> int:
        """The smallest of `counts`."""
        return min(count for count, domains in self._histogram.items() if count and domains)


class Lookup:
    """The facts of a cluster, with indexes. Pods that have finished or are terminating do not count.

    A run makes one for each drain. So it looks only at the nodes and namespaces that it is asked about, and finds them
    with `grouped`, whose indexes outlive it.
    """

    def __init__(self, facts: ClusterFacts) -> None:
        self.facts = facts
        nodes = self.nodes = {node.name: node for node in facts.nodes}
        pods_by_node = by_node(facts.pods)
        self.labels: Lazy[str, dict[str, str]] = Lazy(lambda name: {**nodes[name].labels, NODE_NAME: name})
        self.pods_on: Lazy[str, list[Pod]] = Lazy(lambda node: [*filter(_is_active, pods_by_node.get(node, ()))])
        self.cordoned = frozenset(node.name for node in having(facts.nodes, _IS_CORDONED))
        self.domains: dict[object, Tally] = {}  # for `Scheduler`: the nodes in each domain before anything changes
        # Key function -> the objects, grouped by its result.
        self._nodes_by: Lazy[Any, Mapping[Any, Collection[Node]]] = Lazy(lambda key: grouped(facts.nodes, key))
        self._pods_by: Lazy[Any, Mapping[Any, Collection[Pod]]] = Lazy(lambda key: grouped(facts.pods, key))
        self._volumes = grouped(facts.volumes, _CLAIM)
        self._budgets = _selectors_by_namespace(facts.budgets, lambda budget: budget.selector)
        self._services = _selectors_by_namespace(facts.services, lambda service: Selector(service.selector))
        self._adopters = _selectors_by_namespace(
            facts.workloads, lambda w: None if w.kind == "Deployment" else w.selector
        )
        self._node_candidates: dict[str, Sequence[str]] = {}
        self._groups: dict[tuple[str, str, str], PodGroup] = {}
        self._anti_affinity_indexes: dict[str, BySelector[tuple[PodTerm, PodGroup]]] = {}
        self._workloads = grouped(facts.workloads, _IDENTITY)
        self._deployments = grouped(facts.deployments, _NAMESPACE_AND_NAME)

    # ---- nodes and volumes -------------------------------------------------------------------------------------------

    def candidates(self, terms: Sequence[Selector]) -> Sequence[str]:
        """Return a small superset of the nodes that match one of the terms."""
        cache_key = repr(terms)
        if cache_key not in self._node_candidates:
            nodes = (node for term in terms for node in _candidates(term, self._nodes_with, self.facts.nodes))
            self._node_candidates[cache_key] = [*dict.fromkeys(node.name for node in nodes)]
        return self._node_candidates[cache_key]

    def _nodes_with(self, key: str, value: str) -> Collection[Node]:
        return self._nodes_by[_node_label_getter(key)].get(value, ())

    def matches(self, terms: Sequence[Selector] | None, node: str) -> bool:
        """Return whether the node matches one of the terms. None means any node."""
        return terms is None or any(term.holds(self.labels[node]) for term in terms)

    def allows_node(self, pod: Pod, node: str) -> bool:
        """Return whether the pod's node selector and node affinity allow the node."""
        return pod.node_selector.items() <= self.labels[node].items() and self.matches(pod.scheduling.node_terms, node)

    def volume(self, namespace: str, claim: str) -> PersistentVolume | None:
        """Return the volume of a PVC, if it is known."""
        return _last(self._volumes.get(f"{namespace}/{claim}", ()))

    def volumes_of(self, pod: Pod) -> list[PersistentVolume]:
        """Return the volumes of the pod's PVCs, as far as they are known."""
        return [volume for claim in pod.claims if (volume := self.volume(pod.namespace, claim))]

    def host_paths(self, pod: Pod) -> list[str]:
        """Return the directories of its node that the pod writes to, and that do not keep it on the node."""
        paths = []
        for storage in pod.storage:
            volume = self.volume(pod.namespace, storage.name) if storage.kind is StorageKind.CLAIM else None
            if storage.kind is StorageKind.HOST_PATH:
                paths.append(f"hostPath {storage.name}")
            # Source: "Persistent Volumes", "Access Modes": ReadWriteMany does not make a hostPath volume shared.
            elif volume and volume.directory and volume.node_terms is None:
                paths.append(f"the hostPath volume {volume.name}")
        return paths

    def node_storing(self, volume: PersistentVolume) -> str:
        """Return the node that has the volume's data on a disk of its own; "" if no node does."""
        if volume.node_terms is None:
            return ""
        # Drivers of local disks bind a volume to its node, too. Those of clouds name a zone, which may have one node.
        keys = (each.key.lower() for term in volume.node_terms for each in term.expressions)
        if not volume.directory and any("zone" in key or "region" in key for key in keys):
            return ""
        nodes = [name for name in self.candidates(volume.node_terms) if self.matches(volume.node_terms, name)]
        return nodes[0] if len(nodes) == 1 else ""

    # ---- pods --------------------------------------------------------------------------------------------------------

    @cached_property
    def pods(self) -> list[Pod]:
        """All pods."""
        return [*filter(_is_active, self.facts.pods)]

    @cached_property
    def lowest_priority(self) -> int:
        """The lowest priority of any pod."""
        return min(grouped(self.facts.pods, _priority_if_active), default=0)

    @cached_property
    def _in_namespace(self) -> Mapping[str, Collection[Pod]]:
        return by_namespace(self.facts.pods)

    def selected(self, selector: Selector | None, namespace: str = "") -> list[Pod]:
        """Return the pods that a selector selects in a namespace; "" for all."""
        if selector is None:
            return []

        def with_label(key: str, value: str) -> Collection[Pod]:
            return self._pods_by[_pod_label_getter(key, namespaced=bool(namespace))].get((namespace, value), ())

        pods = self._in_namespace.get(namespace, ()) if namespace else self.facts.pods
        if len(pods) > _FEW_PODS:
            pods = _candidates(selector, with_label, pods)
        return [pod for pod in pods if selector.holds(pod.labels) and _is_active(pod)]

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return {NAMESPACE_NAME: name, **self.facts.namespaces.get(name, {})}

    def term_selects(self, term: PodTerm, owner: Pod, pod: Pod) -> bool:
        """Return whether a term of the pod `owner` is about `pod`."""
        if term.namespace_selector is None:
            in_namespace = pod.namespace in (term.namespaces or (owner.namespace,))
        else:
            in_namespace = pod.namespace in term.namespaces or term.namespace_selector.holds(
                self.namespace_labels(pod.namespace)
            )
        return in_namespace and term.selector is not None and term.selector.holds(pod.labels)

    def group(self, topology_key: str, terms: Sequence[PodTerm], owner: Pod) -> PodGroup:
        """Return the pods that all these terms of the pod `owner` are about."""
        cache_key = topology_key, repr(terms), owner.namespace
        if cache_key not in self._groups:
            candidates = (
                pod for where in _term_namespaces(terms[0], owner) for pod in self.selected(terms[0].selector, where)
            )
            pods = [pod for pod in candidates if all(self.term_selects(term, owner, pod) for term in terms)]
            self._groups[cache_key] = PodGroup(topology_key, pods)
        return self._groups[cache_key]

    def _anti_affinity_terms(self, namespace: str) -> BySelector[tuple[PodTerm, PodGroup]]:
        """Return the terms of the pods with this `_anti_affinity_namespace`, each with the pods that have it."""
        if namespace in self._anti_affinity_indexes:
            return self._anti_affinity_indexes[namespace]
        index: dict[tuple[str, str], tuple[PodTerm, PodGroup]] = {}
        for pod in self._pods_by[_anti_affinity_namespace].get(namespace, ()):
            for term in pod.scheduling.anti_affinity:
                _, group = index.setdefault((repr(term), pod.namespace), (term, PodGroup(term.topology_key, [])))
                group.pods.append(pod)
        self._anti_affinity_indexes[namespace] = BySelector(
            (where, term.selector, (term, group))
            for term, group in index.values()
            for where in _term_namespaces(term, group.pods[0])
        )
        return self._anti_affinity_indexes[namespace]

    def repelling(self, pod: Pod) -> list[PodGroup]:
        """Return the pods that must not share a domain with `pod`, by their rules or its own."""
        theirs: list[PodGroup] = []
        for namespace in (pod.namespace, _ANY_NAMESPACE):
            terms = self._anti_affinity_terms(namespace).selecting(pod)
            theirs += [owners for term, owners in terms if self.term_selects(term, owner=owners.pods[0], pod=pod)]
        own = (self.group(term.topology_key, (term,), pod) for term in pod.scheduling.anti_affinity)
        return [group for group in (*theirs, *own) if group.pods]

    def budgets_of(self, pod: Pod) -> list[Budget]:
        """Return the PDBs that cover the pod."""
        return self._budgets[pod.namespace].selecting(pod)

    def services_of(self, pod: Pod) -> list[Service]:
        """Return the Services that select the pod, or did before its move."""
        return self._services[pod.namespace].matching(pod.namespace, original_labels(pod))

    def adopters(self, namespace: str, labels: Mapping[str, str]) -> list[Workload]:
        """Return the controllers that would adopt a pod with these labels. Deployments adopt only ReplicaSets."""
        return self._adopters[namespace].matching(namespace, labels)

    def policies_about(self, key: str, namespace: str) -> list[PolicySelector]:
        """Return the selectors of NetworkPolicies that use this label, and can select pods of the namespace."""
        return [*self._policies.get((key, namespace), ()), *self._policies.get((key, _ANY_NAMESPACE), ())]

    @cached_property
    def _policies(self) -> Mapping[tuple[str, str], list[PolicySelector]]:
        index = defaultdict(list)
        for each in self.facts.policies:
            for key in each.selector.keys:
                index[key, each.namespace].append(each)
        return index

    # ---- workloads ------------------------------------------------------------------------------------------------

    def pods_of(self, identity: ApplicationKey) -> Collection[Pod]:
        """Return the pods of a workload."""
        return self._pods_by[_application_if_active].get(identity, ())

    @cached_property
    def webhooks(self) -> Mapping[ApplicationKey, list[Webhook]]:
        """The webhooks for which each workload is the only backend."""
        services = grouped(self.facts.services, _NAMESPACE_AND_NAME)
        index: dict[ApplicationKey, list[Webhook]] = {}
        for webhook in self.facts.webhooks:
            for service in services.get((webhook.namespace, webhook.service), ()):
                pods = self.selected(Selector(service.selector), webhook.namespace)
                if len(serving := {workload_key_of(pod) for pod in pods if pod.ready}) == 1:
                    index.setdefault(serving.pop(), []).append(webhook)
        return index

    def workload(self, pod: Pod) -> Workload | None:
        """Return the Deployment, StatefulSet, Job or the like of the pod; None if there is none, or it was not read."""
        return _last(self._workloads.get(_IDENTITY(workload_key_of(pod)), ()))

    def deployment(self, pod: Pod) -> Deployment | None:
        """Return how the pod's Deployment replaces pods; None if there is none, or it was not read."""
        return _last(self._deployments.get((pod.namespace, deployment_of(pod)), ()))

    def operator(self, pod: Pod) -> str:
        """Return the object by which an operator manages the pod, as `Kind name`; "" if none does."""
        workload = self.workload(pod)
        owner = workload.controller if workload else pod.controller
        return "" if owner is None or _is_built_in(owner.kind, owner.api_version) else f"{owner.kind} {owner.name}"

    def startup_time_s(self, identity: ApplicationKey) -> float | None:
        """Return how long the quickest pod of a workload took to become ready; None if unknown."""
        times = (pod.ready_since - pod.created for pod in self.pods_of(identity) if pod.ready and pod.ready_since)
        # The API has whole seconds, and a gap of 0 would mean that no pod is missing.
        return min((max(1.0, took) for took in times if 0 <= took <= _LONGEST_START_S), default=None)
