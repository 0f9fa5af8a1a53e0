"""Answer questions about the facts of a cluster without reading all its objects each time. Pure."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence, Sized
from dataclasses import dataclass
from functools import cached_property
from typing import Generic, TypeVar

from orchestrator.kube.model import (
    Budget,
    Deployment,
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
from orchestrator.maintenance.drain_rules.moved_pods import application, deployment_of, original_labels
from orchestrator.maintenance.forecast.facts import ClusterFacts

T = TypeVar("T")

#: The label that the API server gives each namespace.
NAMESPACE_NAME = "kubernetes.io/metadata.name"
#: A pod that became ready later than this after its creation was restarted, or failed its probe in the meantime.
_LONGEST_START_S = 1800.0


def _anchors(selector: Selector) -> Iterator[tuple[str, Sequence[str]]]:
    """Yield each label that the selector requires, with the values that it accepts."""
    yield from ((key, (value,)) for key, value in selector.labels.items())
    yield from ((each.key, each.values) for each in selector.expressions if each.operator == "In")


def _length(lists: Iterable[Sized]) -> int:
    return sum(map(len, lists))


def _namespaces(term: PodTerm, owner: Pod) -> Iterable[str]:
    """Return the namespaces in which a term of the pod `owner` may select pods; "" means all."""
    return ("",) if term.namespace_selector is not None else dict.fromkeys(term.namespaces or (owner.namespace,))


class BySelector(Generic[T]):
    """Things that select pods, found by the namespace and the labels of a pod."""

    def __init__(self, things: Iterable[tuple[str, Selector | None, T]]) -> None:
        """Index things, each with the namespace in which it selects; "" for all."""
        self._found: dict[tuple[str, str, str], list[tuple[Selector, T]]] = defaultdict(list)
        for namespace, selector, thing in things:
            if selector is not None:
                # Many selectors may share a label, such as that of a release: the shortest lists are taken.
                choices = ([self._found[namespace, key, v] for v in {*values}] for key, values in _anchors(selector))
                for found in min(choices, key=_length, default=[self._found[namespace, "", ""]]):
                    found.append((selector, thing))

    def selecting(self, pod: Pod) -> list[T]:
        """Return those that select the pod."""
        return self.matching(pod.namespace, pod.labels)

    def matching(self, namespace: str, labels: Mapping[str, str]) -> list[T]:
        """Return those that select a pod with these labels."""
        anchors = (("", ""), *labels.items())
        lists = (self._found.get((where, key, value), ()) for where in (namespace, "") for key, value in anchors)
        return [thing for found in lists for selector, thing in found if selector.holds(labels)]


class ByLabel(Generic[T]):
    """Things with labels, found by a selector."""

    def __init__(self, things: Iterable[tuple[Mapping[str, str], T]]) -> None:
        self._all: list[T] = []
        self._found: dict[tuple[str, str], list[T]] = defaultdict(list)
        for labels, thing in things:
            self._all.append(thing)
            for label in labels.items():
                self._found[label].append(thing)

    def candidates(self, selector: Selector) -> Sequence[T]:
        """Return few things, among which are all that the selector selects."""
        choices = ([self._found.get((key, v), ()) for v in dict.fromkeys(values)] for key, values in _anchors(selector))
        lists = min(choices, key=_length, default=[self._all])
        return lists[0] if len(lists) == 1 else [thing for found in lists for thing in found]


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
        self.counts = Counter(domain for domain in map(domain_of, nodes) if domain is not None)  # none is 0
        self._levels = Counter(self.counts.values())  # how many domains have each number

    def add(self, node: str, times: int) -> None:
        """Add to the number of the node's domain."""
        if (domain := self._domain_of(node)) is not None:
            self._levels[self.counts[domain]] -= 1
            self.counts[domain] += times
            self._levels[self.counts[domain]] += 1
            if not self.counts[domain]:
                del self.counts[domain]

    @property
    def least(self) -> int:
        """The smallest of `counts`."""
        return min(level for level, domains in self._levels.items() if level and domains)


class Lookup:
    """The facts of a cluster, with indexes. Pods that have finished or are terminating do not count."""

    def __init__(self, facts: ClusterFacts) -> None:
        self.facts = facts
        self.nodes = {node.name: node for node in facts.nodes}
        self.labels = {node.name: {**node.labels, NODE_NAME: node.name} for node in facts.nodes}
        self.pods = [pod for pod in facts.pods if not pod.finished and pod.deleting_since is None]
        self.pods_on: dict[str, list[Pod]] = defaultdict(list)
        for pod in self.pods:
            self.pods_on[pod.node].append(pod)
        self.lowest_priority = min((pod.scheduling.priority for pod in self.pods), default=0)
        self.volumes = {volume.claim: volume for volume in facts.volumes}
        self._nodes = ByLabel((labels, name) for name, labels in self.labels.items())
        self._budgets = BySelector((budget.namespace, budget.selector, budget) for budget in facts.budgets)
        self._by_label: dict[str, ByLabel[Pod]] = {}  # of the namespaces that were looked at; "" for all
        self._groups: dict[tuple[str, str, str], PodGroup] = {}
        self._workloads = {ApplicationKey(w.namespace, w.kind, w.name): w for w in facts.workloads}
        self._deployments = {(each.namespace, each.name): each for each in facts.deployments}

    # ---- nodes and volumes -------------------------------------------------------------------------------------------

    def candidates(self, terms: Sequence[Selector]) -> Sequence[str]:
        """Return few nodes, among which are all that match one of the terms."""
        lists = [self._nodes.candidates(term) for term in terms]
        return lists[0] if len(lists) == 1 else [*dict.fromkeys(name for found in lists for name in found)]

    def matches(self, terms: Sequence[Selector] | None, node: str) -> bool:
        """Return whether the node matches one of the terms. None means any node."""
        return terms is None or any(term.holds(self.labels[node]) for term in terms)

    def selects(self, pod: Pod, node: str) -> bool:
        """Return whether the pod's node selector and node affinity allow the node."""
        return pod.node_selector.items() <= self.labels[node].items() and self.matches(pod.scheduling.node_terms, node)

    def volumes_of(self, pod: Pod) -> list[PersistentVolume]:
        """Return the volumes of the pod's PVCs, as far as they are known."""
        return [volume for claim in pod.claims if (volume := self.volumes.get(f"{pod.namespace}/{claim}"))]

    def host_paths(self, pod: Pod) -> list[str]:
        """Return the directories of its node that the pod writes to, and that do not keep it on the node."""
        found = []
        for storage in pod.storage:
            volume = self.volumes.get(f"{pod.namespace}/{storage.name}") if storage.kind is StorageKind.CLAIM else None
            if storage.kind is StorageKind.HOST_PATH:
                found.append(f"hostPath {storage.name}")
            # Source: "Persistent Volumes", "Access Modes": ReadWriteMany does not make a hostPath volume shared.
            elif volume and volume.directory and volume.node_terms is None:
                found.append(f"the hostPath volume {volume.name}")
        return found

    def disk_of(self, volume: PersistentVolume) -> str:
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
    def _in_namespace(self) -> Mapping[str, list[Pod]]:
        found: dict[str, list[Pod]] = defaultdict(list)
        for pod in self.pods:
            found[pod.namespace].append(pod)
        return found

    def selected(self, selector: Selector | None, namespace: str = "") -> list[Pod]:
        """Return the pods that a selector selects in a namespace; "" for all."""
        if selector is None:
            return []
        if namespace not in self._by_label:
            pods = self._in_namespace[namespace] if namespace else self.pods
            self._by_label[namespace] = ByLabel((pod.labels, pod) for pod in pods)
        return [pod for pod in self._by_label[namespace].candidates(selector) if selector.holds(pod.labels)]

    def namespace(self, name: str) -> Mapping[str, str]:
        """Return the labels of a namespace."""
        return {NAMESPACE_NAME: name, **self.facts.namespaces.get(name, {})}

    def in_term(self, term: PodTerm, owner: Pod, pod: Pod) -> bool:
        """Return whether a term of the pod `owner` is about `pod`."""
        if term.namespace_selector is None:
            there = pod.namespace in (term.namespaces or (owner.namespace,))
        else:
            there = pod.namespace in term.namespaces or term.namespace_selector.holds(self.namespace(pod.namespace))
        return there and term.selector is not None and term.selector.holds(pod.labels)

    def group(self, topology_key: str, terms: Sequence[PodTerm], owner: Pod) -> PodGroup:
        """Return the pods that all these terms of the pod `owner` are about."""
        same = topology_key, repr(terms), owner.namespace
        if same not in self._groups:
            found = (pod for where in _namespaces(terms[0], owner) for pod in self.selected(terms[0].selector, where))
            pods = [pod for pod in found if all(self.in_term(term, owner, pod) for term in terms)]
            self._groups[same] = PodGroup(topology_key, pods)
        return self._groups[same]

    @cached_property
    def _repelling(self) -> BySelector[tuple[PodTerm, PodGroup]]:
        """Each term of anti-affinity, with the pods that have it."""
        found: dict[tuple[str, str], tuple[PodTerm, PodGroup]] = {}
        for pod in self.pods:
            for term in pod.scheduling.anti_affinity:
                _, group = found.setdefault((repr(term), pod.namespace), (term, PodGroup(term.topology_key, [])))
                group.pods.append(pod)
        return BySelector(
            (where, term.selector, (term, group))
            for term, group in found.values()
            for where in _namespaces(term, group.pods[0])
        )

    def repelling(self, pod: Pod) -> list[PodGroup]:
        """Return the pods that do not share a domain with `pod`, by their rules or its own."""
        theirs = (group for term, group in self._repelling.selecting(pod) if self.in_term(term, group.pods[0], pod))
        own = (self.group(term.topology_key, (term,), pod) for term in pod.scheduling.anti_affinity)
        return [group for group in (*theirs, *own) if group.pods]

    def budgets_of(self, pod: Pod) -> list[Budget]:
        """Return the PDBs that cover the pod."""
        return self._budgets.selecting(pod)

    def services_of(self, pod: Pod) -> list[Service]:
        """Return the Services that select the pod, or did before its move."""
        return self._services.matching(pod.namespace, original_labels(pod))

    @cached_property
    def _services(self) -> BySelector[Service]:
        return BySelector((each.namespace, Selector(each.selector), each) for each in self.facts.services)

    def adopters(self, namespace: str, labels: Mapping[str, str]) -> list[Workload]:
        """Return the controllers that would adopt a pod with these labels. Deployments adopt only ReplicaSets."""
        return self._adopters.matching(namespace, labels)

    @cached_property
    def _adopters(self) -> BySelector[Workload]:
        return BySelector((w.namespace, w.selector, w) for w in self.facts.workloads if w.kind != "Deployment")

    def policies_about(self, key: str, namespace: str) -> list[PolicySelector]:
        """Return the selectors of NetworkPolicies that use this label, and can select pods of the namespace."""
        return [*self._policies.get((key, namespace), ()), *self._policies.get((key, ""), ())]

    @cached_property
    def _policies(self) -> Mapping[tuple[str, str], list[PolicySelector]]:
        found = defaultdict(list)
        for each in self.facts.policies:
            for key in each.selector.keys:
                found[key, each.namespace].append(each)
        return found

    # ---- workloads ------------------------------------------------------------------------------------------------

    @cached_property
    def members(self) -> Mapping[ApplicationKey, list[Pod]]:
        """The pods of each workload."""
        found: dict[ApplicationKey, list[Pod]] = defaultdict(list)
        for pod in self.pods:
            found[application(pod)].append(pod)
        return found

    @cached_property
    def webhooks(self) -> Mapping[ApplicationKey, list[Webhook]]:
        """The webhooks for which each workload is the only backend."""
        services = {(service.namespace, service.name): service for service in self.facts.services}
        found: dict[ApplicationKey, list[Webhook]] = {}
        for webhook in self.facts.webhooks:
            if service := services.get((webhook.namespace, webhook.service)):
                pods = self.selected(Selector(service.selector), webhook.namespace)
                if len(serving := {application(pod) for pod in pods if pod.ready}) == 1:
                    found.setdefault(serving.pop(), []).append(webhook)
        return found

    def workload(self, pod: Pod) -> Workload | None:
        """Return the Deployment, StatefulSet, Job or the like of the pod; None if there is none, or it was not read."""
        return self._workloads.get(application(pod))

    def deployment(self, pod: Pod) -> Deployment | None:
        """Return how the pod's Deployment replaces pods; None if there is none, or it was not read."""
        return self._deployments.get((pod.namespace, deployment_of(pod)))

    def operator(self, pod: Pod) -> str:
        """Return the object by which an operator manages the pod, as `Kind name`; "" if none does."""
        workload = self.workload(pod)
        owner = workload.controller if workload else pod.controller
        own = owner is None or (owner.kind, owner.api_version.rpartition("/")[0]) in {*LISTED, ("CronJob", "batch")}
        return "" if own or owner is None else f"{owner.kind} {owner.name}"

    def start_s(self, identity: ApplicationKey) -> float | None:
        """Return how long the quickest pod of a workload took to become ready; None if unknown."""
        times = (pod.ready_since - pod.created for pod in self.members[identity] if pod.ready and pod.ready_since)
        # The API has whole seconds, and a gap of 0 would mean that no pod is missing.
        return min((max(1.0, took) for took in times if 0 <= took <= _LONGEST_START_S), default=None)
