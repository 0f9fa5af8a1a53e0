"""Answer questions about the facts of a cluster without reading all its objects each time. Pure.

A "domain" is one value of a topology key, such as a zone. A "term" is one rule of an affinity or anti-affinity.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cache, cached_property
from operator import attrgetter
from typing import Any

from orchestrator.kube.indexes import by_namespace, by_node, grouped, having
from orchestrator.kube.model import (
    Budget,
    Claim,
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
from orchestrator.kube.scheduling import HOSTNAME, NODE_NAME, PodTerm
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import KNOWN_CONTROLLER_KINDS, ApplicationKey, of_daemon_set
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts
from orchestrator.maintenance.drain.forecast.new_pods import controller_of, replacement_of
from orchestrator.maintenance.drain.forecast.selector_index import ANY_NAMESPACE, BySelector, possible_matches
from orchestrator.maintenance.drain.rules.moved_pods import deployment_of, original_labels, workload_key_of
from orchestrator.maintenance.drain.rules.stateful_sets import is_starting, ordinal_of

#: The label that the API server gives each namespace.
NAMESPACE_NAME = "kubernetes.io/metadata.name"
#: A pod that became ready later than this after its creation was restarted, or failed its probe in the meantime.
_LONGEST_START_S = 1800.0
#: The kind and API group of Kubernetes' own controllers of pods.
_BUILT_IN_CONTROLLERS = frozenset({*KNOWN_CONTROLLER_KINDS, ("CronJob", "batch")})
#: Checking this many pods is cheaper than indexing the whole cluster by a label.
_FEW_PODS = 100

# `grouped` finds a cached index by its key function. So key functions are defined at module level, or cached.
_get_claim = attrgetter("claim")
_get_key = attrgetter("key")
_get_is_cordoned = attrgetter("unschedulable")
_get_namespace_and_name = attrgetter("namespace", "name")
_get_identity = attrgetter("namespace", "kind", "name")


def _is_active(pod: Pod) -> bool:
    return not pod.finished and pod.deleting_since is None


def _is_built_in(kind: str, api_version: str) -> bool:
    group = api_version.rpartition("/")[0]
    return (kind, group) in _BUILT_IN_CONTROLLERS


def _adoption_selector(workload: Workload) -> Selector | None:
    """Return the selector by which a controller adopts pods. Deployments adopt only ReplicaSets."""
    return None if workload.kind == "Deployment" else workload.selector


def _workload_if_active(pod: Pod) -> ApplicationKey | None:
    return workload_key_of(pod) if _is_active(pod) else None


def _priority_if_active(pod: Pod) -> int | None:
    return pod.scheduling.priority if _is_active(pod) else None


@cache
def _node_label_getter(key: str) -> Callable[[Node], str | None]:
    return lambda node: node.name if key == NODE_NAME else node.labels.get(key)


@cache
def _pod_label_getter(key: str, *, namespaced: bool) -> Callable[[Pod], tuple[str, str] | None]:
    def namespace_and_value(pod: Pod) -> tuple[str, str] | None:
        namespace = pod.namespace if namespaced else ANY_NAMESPACE
        return (namespace, pod.labels[key]) if key in pod.labels else None

    return namespace_and_value


def _last_or_none[T](items: Collection[T]) -> T | None:
    return [*items][-1] if items else None


def _term_namespaces(term: PodTerm, declaring_pod: Pod) -> Iterable[str]:
    """Return the namespaces in which the term may select pods."""
    listed = dict.fromkeys(term.namespaces or (declaring_pod.namespace,))
    return listed if term.namespace_selector is None else (ANY_NAMESPACE,)


class Lazy[K, T]:
    """Values that are computed when they are first looked up."""

    def __init__(self, compute: Callable[[K], T]) -> None:
        self._compute = compute
        self._values: dict[K, T] = {}

    def __getitem__(self, key: K) -> T:
        if key not in self._values:
            self._values[key] = self._compute(key)
        return self._values[key]


def _selectors_by_namespace[T](
    items: Iterable[T], selector: Callable[[T], Selector | None]
) -> Lazy[str, BySelector[T]]:
    groups = by_namespace(items)

    def index_namespace(namespace: str) -> BySelector[T]:
        return BySelector((namespace, selector(item), item) for item in groups.get(namespace, ()))

    return Lazy(index_namespace)


@dataclass(frozen=True, slots=True, eq=False)
class PodGroup:
    """Pods that a rule counts in each domain of a topology. Equal rules share one group."""

    topology_key: str
    pods: list[Pod]


@dataclass(frozen=True, slots=True)
class _SharedTerm:
    """An anti-affinity term, and the pods of one namespace that all declare it."""

    term: PodTerm
    declared_by: PodGroup

    @property
    def declaring_pod(self) -> Pod:
        """Any of the pods: the term selects the same pods for all of them."""
        return self.declared_by.pods[0]


def _distinct_anti_affinity_terms(pods: Iterable[Pod]) -> Iterable[_SharedTerm]:
    distinct: dict[tuple[str, str], _SharedTerm] = {}
    for pod in pods:
        for term in pod.scheduling.anti_affinity:
            key = repr(term), pod.namespace
            if key not in distinct:
                distinct[key] = _SharedTerm(term, declared_by=PodGroup(term.topology_key, pods=[]))
            distinct[key].declared_by.pods.append(pod)
    return distinct.values()


#: Stands for terms that list or select namespaces. No namespace can have this name.
_CROSS_NAMESPACE = "*"


def _namespace_affected_by(pod: Pod) -> str | None:
    """Return where the pod's anti-affinity applies: in its own namespace, `_CROSS_NAMESPACE`, or None for nowhere."""
    terms = pod.scheduling.anti_affinity
    if not terms or not _is_active(pod):
        return None
    lists_namespaces = any(term.namespaces or term.namespace_selector is not None for term in terms)
    return _CROSS_NAMESPACE if lists_namespaces else pod.namespace


class _AntiAffinityIndex:
    """Finds the anti-affinity terms that may select a pod.

    Most terms only apply in their own namespace, so each namespace is indexed separately, on first use. The terms that
    reach other namespaces share one more index, which is searched for every pod.
    """

    def __init__(self, facts: ClusterFacts) -> None:
        self._declaring_pods = grouped(facts.pods, _namespace_affected_by)
        self._indexes: dict[str, BySelector[_SharedTerm]] = {}

    def candidates_for(self, pod: Pod) -> list[_SharedTerm]:
        """Return the terms that match the pod's labels. Their namespace selectors are not checked."""
        return self._index_for(pod.namespace).selecting(pod) + self._index_for(_CROSS_NAMESPACE).selecting(pod)

    def _index_for(self, affected_namespace: str) -> BySelector[_SharedTerm]:
        if affected_namespace not in self._indexes:
            self._indexes[affected_namespace] = BySelector(
                (namespace, shared.term.selector, shared)
                for shared in _distinct_anti_affinity_terms(self._declaring_pods.get(affected_namespace, ()))
                for namespace in _term_namespaces(shared.term, shared.declaring_pod)
            )
        return self._indexes[affected_namespace]


class Lookup:
    """The facts of a cluster, with indexes. Pods that have finished or are terminating do not count.

    A run creates one for each drain, which is cheap: nodes and namespaces are indexed on first use, and `grouped`
    caches its indexes across Lookups.
    """

    def __init__(self, facts: ClusterFacts) -> None:
        self.facts = facts

        # By node name:
        nodes = self.nodes = {node.name: node for node in facts.nodes}
        pods_by_node = by_node(facts.pods)
        self.node_labels: Lazy[str, dict[str, str]] = Lazy(lambda name: {**nodes[name].labels, NODE_NAME: name})
        self.pods_on: Lazy[str, list[Pod]] = Lazy(lambda node: [*filter(_is_active, pods_by_node.get(node, ()))])
        self.cordoned = frozenset(node.name for node in having(facts.nodes, _get_is_cordoned))

        # By a unique key:
        self._volumes_by_pvc = grouped(facts.volumes, _get_claim)
        self._claims = grouped(facts.claims or (), _get_key)
        self._workloads = grouped(facts.workloads, _get_identity)
        self._deployments = grouped(facts.deployments, _get_namespace_and_name)

        # Built on first use. `grouped` only caches for snapshots of a cluster, and `facts` may have plain tuples.
        self._nodes_by_label: dict[str, Mapping[str, Collection[Node]]] = {}
        self._pod_indexes: dict[Callable[[Pod], object], Mapping[Any, Collection[Pod]]] = {}

        # By the pods that they select:
        self._budgets = _selectors_by_namespace(facts.budgets, lambda budget: budget.selector)
        self._services = _selectors_by_namespace(facts.services, lambda service: Selector(service.selector))
        self._adopters = _selectors_by_namespace(facts.workloads, _adoption_selector)

        # Cached results:
        self._replacements: dict[str, Pod] = {}  # by the key of the old pod
        self._failed_pods: dict[ApplicationKey, list[Pod]] = {}
        self._node_candidates: dict[str, Sequence[str]] = {}
        self._groups: dict[tuple[str, str, str], PodGroup] = {}
        #: Nodes per topology domain. `Scheduler` stores them here, so that all simulations share them.
        self.initial_node_counts: dict[object, Counter[str]] = {}

    # ---- nodes and volumes -------------------------------------------------------------------------------------------

    def candidate_nodes(self, terms: Sequence[Selector]) -> Sequence[str]:
        """Return a small superset of the nodes that match one of the terms."""
        cache_key = repr(terms)
        if cache_key not in self._node_candidates:
            nodes = (node for term in terms for node in possible_matches(term, self._nodes_with, self.facts.nodes))
            self._node_candidates[cache_key] = [*dict.fromkeys(node.name for node in nodes)]
        return self._node_candidates[cache_key]

    def _nodes_with(self, key: str, value: str) -> Collection[Node]:
        if key not in self._nodes_by_label:
            self._nodes_by_label[key] = grouped(self.facts.nodes, _node_label_getter(key))
        return self._nodes_by_label[key].get(value, ())

    def node_matches(self, terms: Sequence[Selector] | None, node: str) -> bool:
        """Return whether the node matches one of the terms. None means any node."""
        return terms is None or any(term.holds(self.node_labels[node]) for term in terms)

    def allows_node(self, pod: Pod, node: str) -> bool:
        """Return whether the pod's node selector and node affinity allow the node."""
        has_labels = pod.node_selector.items() <= self.node_labels[node].items()
        return has_labels and self.node_matches(pod.scheduling.node_terms, node)

    def volume(self, namespace: str, claim: str) -> PersistentVolume | None:
        """Return the volume of a PVC, if it is known."""
        return _last_or_none(self._volumes_by_pvc.get(f"{namespace}/{claim}", ()))

    def claim(self, namespace: str, name: str) -> Claim | None:
        """Return a PVC, if it is known."""
        return _last_or_none(self._claims.get(f"{namespace}/{name}", ()))

    def volumes_of(self, pod: Pod) -> list[PersistentVolume]:
        """Return the volumes of the pod's PVCs, as far as they are known."""
        return [volume for claim in pod.claims if (volume := self.volume(pod.namespace, claim))]

    def describe_host_paths(self, pod: Pod) -> list[str]:
        """Describe the directories of its node that the pod writes to, and that do not keep it on the node."""
        paths = []
        for storage in pod.storage:
            volume = self.volume(pod.namespace, storage.name) if storage.kind is StorageKind.CLAIM else None
            if storage.kind is StorageKind.HOST_PATH:
                paths.append(f"hostPath {storage.name}")
            # `volume.shared` is ignored on purpose.
            # Source: "Persistent Volumes", "Access Modes": ReadWriteMany does not make a hostPath volume shared.
            elif volume and volume.directory and volume.node_terms is None:
                paths.append(f"the hostPath volume {volume.name}")
        return paths

    def node_storing(self, volume: PersistentVolume) -> str:
        """Return the node that has the volume's data on a disk of its own; "" if no node does."""
        if volume.node_terms is None:
            return ""
        # A zonal cloud disk is not local, even if its zone has only one node.
        keys = (each.key.lower() for term in volume.node_terms for each in term.expressions)
        is_cloud_disk = not volume.directory and any("zone" in key or "region" in key for key in keys)
        if is_cloud_disk:
            return ""
        nodes = [name for name in self.candidate_nodes(volume.node_terms) if self.node_matches(volume.node_terms, name)]
        return nodes[0] if len(nodes) == 1 else ""

    # ---- pods --------------------------------------------------------------------------------------------------------

    @cached_property
    def active_pods(self) -> list[Pod]:
        """The pods that have not finished and are not terminating."""
        return [*filter(_is_active, self.facts.pods)]

    def replacement(self, pod: Pod) -> Pod:
        """Return the pod with the requirements of the one that would replace it. It keeps its key and its status."""
        if pod.key not in self._replacements:
            new = self.facts.new_pods.get(controller_of(pod))
            self._replacements[pod.key] = replacement_of(pod, new, self.workload(pod)) if new else pod
        return self._replacements[pod.key]

    def needs_existing_node(self, pod: Pod) -> bool:
        """Return whether a new node is of no use while the old pod runs: the new one needs a neighbor or a device."""
        pod = self.replacement(pod)
        terms = [term for term in pod.scheduling.affinity if term.topology_key == HOSTNAME]
        neighbors = self.pods_matching_terms(HOSTNAME, terms, pod).pods if terms else ()
        has_neighbor = any(other.key != pod.key for other in neighbors) and not any(map(of_daemon_set, neighbors))
        return has_neighbor or pod.scheduling.shares_devices

    def has_pre_stop(self, pod: Pod) -> bool:
        """Return whether a preStop hook delays the exit of a container that serves one of the pod's Services."""
        if not pod.pre_stop_by_port:
            return pod.pre_stop
        targets = {port for service in self.services_of(pod) for port in service.target_ports}
        hooks = [has_hook for port, has_hook in pod.pre_stop_by_port if port in targets]
        return any(hooks) if hooks else pod.pre_stop  # containers need not declare their ports

    @cached_property
    def lowest_priority(self) -> int:
        """The lowest priority of any pod."""
        return min(grouped(self.facts.pods, _priority_if_active), default=0)

    @cached_property
    def _pods_by_namespace(self) -> Mapping[str, Collection[Pod]]:
        return by_namespace(self.facts.pods)

    def _pods_where(self, key_of: Callable[[Pod], object], equals: object) -> Collection[Pod]:
        """Return the pods for which `key_of(pod) == equals`."""
        if key_of not in self._pod_indexes:
            self._pod_indexes[key_of] = grouped(self.facts.pods, key_of)
        return self._pod_indexes[key_of].get(equals, ())

    def selected_pods(self, selector: Selector | None, namespace: str = "") -> list[Pod]:
        """Return the pods that a selector selects in a namespace; "" for all."""
        if selector is None:
            return []

        def with_label(key: str, value: str) -> Collection[Pod]:
            namespace_and_value = _pod_label_getter(key, namespaced=bool(namespace))
            return self._pods_where(namespace_and_value, equals=(namespace, value))

        pods = self._pods_by_namespace.get(namespace, ()) if namespace else self.facts.pods
        if len(pods) > _FEW_PODS:
            pods = possible_matches(selector, with_label, pods)
        return [pod for pod in pods if selector.holds(pod.labels) and _is_active(pod)]

    def namespace_labels(self, name: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return {NAMESPACE_NAME: name, **self.facts.namespaces.get(name, {})}

    def term_selects(self, term: PodTerm, declaring_pod: Pod, pod: Pod) -> bool:
        """Return whether an affinity or anti-affinity term selects `pod`."""
        if term.namespace_selector is None:
            in_namespace = pod.namespace in (term.namespaces or (declaring_pod.namespace,))
        else:
            is_listed = pod.namespace in term.namespaces
            in_namespace = is_listed or term.namespace_selector.holds(self.namespace_labels(pod.namespace))
        return in_namespace and term.selector is not None and term.selector.holds(pod.labels)

    def pods_matching_terms(self, topology_key: str, terms: Sequence[PodTerm], declaring_pod: Pod) -> PodGroup:
        """Return the pods that all of these terms select."""
        cache_key = topology_key, repr(terms), declaring_pod.namespace
        if cache_key not in self._groups:
            namespaces = _term_namespaces(terms[0], declaring_pod)
            candidates = (pod for namespace in namespaces for pod in self.selected_pods(terms[0].selector, namespace))
            pods = [pod for pod in candidates if all(self.term_selects(term, declaring_pod, pod) for term in terms)]
            self._groups[cache_key] = PodGroup(topology_key, pods)
        return self._groups[cache_key]

    @cached_property
    def _anti_affinity_index(self) -> _AntiAffinityIndex:
        return _AntiAffinityIndex(self.facts)

    def repelling(self, pod: Pod) -> list[PodGroup]:
        """Return the pods that must not share a domain with `pod`, by their rules or its own."""
        return [group for group in self._pods_that_avoid(pod) + self._pods_avoided_by(pod) if group.pods]

    def _pods_that_avoid(self, pod: Pod) -> list[PodGroup]:
        return [
            shared.declared_by
            for shared in self._anti_affinity_index.candidates_for(pod)
            if self.term_selects(shared.term, shared.declaring_pod, pod)
        ]

    def _pods_avoided_by(self, pod: Pod) -> list[PodGroup]:
        return [self.pods_matching_terms(term.topology_key, (term,), pod) for term in pod.scheduling.anti_affinity]

    def budgets_of(self, pod: Pod) -> list[Budget]:
        """Return the PDBs that cover the pod."""
        return self._budgets[pod.namespace].selecting(pod)

    def services_of(self, pod: Pod) -> list[Service]:
        """Return the Services that select the pod, or did before a drain changed its labels."""
        return self._services[pod.namespace].matching(pod.namespace, original_labels(pod))

    def adopters(self, namespace: str, labels: Mapping[str, str]) -> list[Workload]:
        """Return the controllers that would adopt a pod with these labels."""
        return self._adopters[namespace].matching(namespace, labels)

    def policies_about(self, key: str, namespace: str) -> list[PolicySelector]:
        """Return the selectors of NetworkPolicies that use this label, and can select pods of the namespace."""
        return [
            *self._policies_by_label.get((key, namespace), ()),
            *self._policies_by_label.get((key, ANY_NAMESPACE), ()),
        ]

    @cached_property
    def _policies_by_label(self) -> Mapping[tuple[str, str], list[PolicySelector]]:
        index = defaultdict(list)
        for each in self.facts.policies:
            for key in each.selector.keys:
                index[key, each.namespace].append(each)
        return index

    # ---- workloads ------------------------------------------------------------------------------------------------

    def pods_of(self, identity: ApplicationKey) -> Collection[Pod]:
        """Return the pods of a workload."""
        return self._pods_where(_workload_if_active, equals=identity)

    @cached_property
    def webhooks(self) -> Mapping[ApplicationKey, list[Webhook]]:
        """The webhooks for which each workload is the only backend."""
        services = grouped(self.facts.services, _get_namespace_and_name)
        index: dict[ApplicationKey, list[Webhook]] = {}
        for webhook in self.facts.webhooks:
            for service in services.get((webhook.namespace, webhook.service), ()):
                pods = self.selected_pods(Selector(service.selector), webhook.namespace)
                backends = {workload_key_of(pod) for pod in pods if pod.ready}
                if len(backends) == 1:
                    index.setdefault(backends.pop(), []).append(webhook)
        return index

    def workload(self, pod: Pod) -> Workload | None:
        """Return the Deployment, StatefulSet, Job or the like of the pod; None if there is none, or it was not read."""
        return _last_or_none(self._workloads.get(_get_identity(workload_key_of(pod)), ()))

    def failed_predecessor(self, pod: Pod) -> Pod | None:
        """Return a pod on another node that keeps the pod's StatefulSet from recreating it; None without one."""
        # Source: `pkg/controller/statefulset/stateful_set_control.go`, processReplica: with OrderedReady, a pod is
        # created only while all pods with lower ordinals are ready.
        # One on the same node is replaced too, and may recover.
        workload = self.workload(pod)
        failed = self._failed_pods_of(workload_key_of(pod)) if workload and workload.ordered else ()
        return next((other for other in failed if ordinal_of(other) < ordinal_of(pod) and other.node != pod.node), None)

    def _failed_pods_of(self, identity: ApplicationKey) -> list[Pod]:
        if identity not in self._failed_pods:
            failed = (pod for pod in self.pods_of(identity) if not pod.ready and not is_starting(pod, self.facts.now))
            self._failed_pods[identity] = sorted(failed, key=ordinal_of)
        return self._failed_pods[identity]

    def deployment(self, pod: Pod) -> Deployment | None:
        """Return how the pod's Deployment replaces pods; None if there is none, or it was not read."""
        return _last_or_none(self._deployments.get((pod.namespace, deployment_of(pod)), ()))

    def operator(self, pod: Pod) -> str:
        """Return the object by which an operator manages the pod, as `Kind name`; "" if none does."""
        workload = self.workload(pod)
        owner = workload.controller if workload else pod.controller
        return "" if owner is None or _is_built_in(owner.kind, owner.api_version) else f"{owner.kind} {owner.name}"

    def startup_time_s(self, identity: ApplicationKey) -> float | None:
        """Return how long the quickest pod of a workload took to become ready; None if unknown."""
        times = (pod.ready_since - pod.created for pod in self.pods_of(identity) if pod.ready and pod.ready_since)
        # At least 1 s: timestamps have whole seconds, and callers read 0 as no downtime.
        return min((max(1.0, took) for took in times if 0 <= took <= _LONGEST_START_S), default=None)
