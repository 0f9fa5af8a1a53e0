"""Read what a forecast needs, and compute it. The forecast, the plan and the drain all use this result.

A pod "moves first" if its replacement starts before its eviction. `pod.move_record` is set once a run has begun that.
A move removes the pod's label pod-template-hash. That detaches it from its ReplicaSet, which then creates a new pod.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from dataclasses import dataclass, replace
from typing import Any, NamedTuple, Protocol, Self

import msgspec

from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Plan
from orchestrator.errors import ApiForbidden
from orchestrator.kube.admission import NewPod, Refusal
from orchestrator.kube.indexes import on_nodes
from orchestrator.kube.model import (
    Budget,
    Claim,
    Deployment,
    EvictionRequest,
    MoveRecord,
    Node,
    PersistentVolume,
    Pod,
    PolicySelector,
    Service,
    Webhook,
    Workload,
)
from orchestrator.kube.recent import NODES, RecentReads
from orchestrator.kube.workloads import ApplicationKey, of_daemon_set, replicated_application
from orchestrator.maintenance.drain.forecast import drains, replacements
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts, NodeForecast, NodeStage
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.moves import MoveRules
from orchestrator.maintenance.drain.forecast.new_pods import controller_of
from orchestrator.maintenance.drain.forecast.plan import drain_stages, stages_of
from orchestrator.maintenance.drain.forecast.replacements import ReplacementForecast
from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy
from orchestrator.maintenance.drain.rules.interrupts import serves_volumes
from orchestrator.maintenance.drain.rules.moved_pods import (
    HASH_LABEL,
    is_serving,
    record_of_move,
    workload_key_of,
)
from orchestrator.maintenance.drain.rules.params import DrainParams, MoveFirst

#: At most this many workloads get dry runs, the smallest first. The others get theirs when their node is drained.
MAX_CHECKED = 200
_ALL_NAMESPACES = ""
#: Each concurrent read needs a connection of its own.
_CONCURRENT_READS = 4

#: The name of a field of `ClusterFacts` -> the function that reads its value.
_FieldReaders = Mapping[str, Callable[[], Any]]


class ReplacementSource(Protocol):
    """The reads of `survey_replacements`. `kube.protocols.KubeReader` describes them."""

    def nodes(self) -> tuple[Node, ...]: ...
    def workloads(self) -> tuple[Workload, ...]: ...
    def deployments(self, namespace: str) -> tuple[Deployment, ...]: ...
    def volumes(self) -> tuple[PersistentVolume, ...]: ...
    def claims(self) -> tuple[Claim, ...] | None: ...  # None if files do not show them
    def check_new_pod(self, namespace: str, controller: str, kind: str = "ReplicaSet") -> NewPod: ...


class FactSource(ReplacementSource, Protocol):
    """A cluster, or files that were saved from one. `kube.protocols.KubeReader` describes the methods."""

    def as_of_now(self) -> Self: ...
    def pods(self) -> tuple[Pod, ...]: ...
    def budgets(self) -> tuple[Budget, ...]: ...
    def services(self, namespace: str) -> tuple[Service, ...]: ...
    def last_replicas(self) -> Mapping[str, tuple[str, ...]]: ...
    def webhooks(self) -> tuple[Webhook, ...]: ...
    def namespaces(self) -> Mapping[str, Mapping[str, str]]: ...
    def has_cluster_autoscaler(self) -> bool: ...
    def policies(self) -> tuple[PolicySelector, ...]: ...
    def policy_engines(self) -> tuple[str, ...]: ...
    def check_relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord) -> Refusal | None: ...
    def eviction_requests(self, node: str) -> tuple[EvictionRequest, ...] | None: ...
    def recent_reads(self) -> RecentReads: ...


@dataclass(frozen=True, slots=True)
class DrainSurvey:
    """A cluster before its drains, and what they will do."""

    facts: ClusterFacts
    forecast: NodeForecast

    def strategies_on(self, node: str) -> Mapping[str, EvictionStrategy]:
        """Return what the drain of a node does with each pod, by its key."""
        return self.forecast.eviction_strategies.get(node, {})


def survey(source: FactSource, stages: Sequence[NodeStage], flags: DrainParams, now: float) -> DrainSurvey:
    """Forecast a command that goes through the stages. The result is cached briefly.

    Raises:
        ApiForbidden: The user may not list pods or PDBs.
    """
    cache = source.recent_reads()
    flags = msgspec.structs.replace(flags, cordon="")  # a step ID, which must not be part of the cache key
    cache_key = tuple(stages), flags
    return cache.get(cache_key, lambda: _compute_survey(source, cache, stages, flags, now))


def _compute_survey(
    source: FactSource, cache: RecentReads, stages: Sequence[NodeStage], flags: DrainParams, now: float
) -> DrainSurvey:
    drained_nodes = {node for stage in stages for node in stage.drained}
    synced_source = source.as_of_now()
    facts = _read(synced_source, cache, now, drained_nodes, removes_nodes=any(stage.removed for stage in stages))

    has_eviction_responders = any(pod.responders for pod in on_nodes(facts.pods, drained_nodes))
    wants_eviction_requests = flags.eviction_requests and not flags.disable_eviction and has_eviction_responders
    uses_eviction_requests = wants_eviction_requests and _serves_eviction_requests(source)
    effective_flags = msgspec.structs.replace(flags, eviction_requests=uses_eviction_requests)
    facts = _with_policies_and_dry_runs(synced_source, cache, facts, drained_nodes, effective_flags)

    existing_nodes = {node.name for node in facts.nodes}
    stages_without_new_nodes = [stage.among(existing_nodes) for stage in stages]
    return DrainSurvey(facts, drains.forecast(facts, stages_without_new_nodes, effective_flags))


def _serves_eviction_requests(source: FactSource) -> bool:
    """Return whether the drain can use EvictionRequests."""
    try:
        return source.eviction_requests("") is not None  # any node name will do: None means that the API is missing
    except ApiForbidden:
        return False


def survey_node(source: FactSource, node: str, flags: DrainParams, now: float) -> DrainSurvey:
    """Forecast the drain of one node."""
    return survey(source, drain_stages([[node]]), flags, now)


class _CachedSurvey(NamedTuple):
    plan: Plan  # keeps the plan alive, so that Python cannot reuse the `id()` in the cache key
    survey: DrainSurvey


def survey_plan(source: FactSource, plan: Plan, now: float) -> DrainSurvey:
    """Forecast the drains of a plan. The result is cached briefly, because a preview asks once for each node."""

    def compute() -> DrainSurvey:
        first_drain = next(plan.steps_of(DrainParams), None)
        if first_drain is None:
            return DrainSurvey(read_facts(source, now, drained=()), NodeForecast(nodes=(), applications=()))
        return survey(source, stages_of(plan), first_drain.params, now)

    cache_key = "plan", id(plan)
    cached = source.recent_reads().get(cache_key, lambda: _CachedSurvey(plan, compute()))
    return cached.survey


def survey_replacements(
    source: ReplacementSource, pods: Iterable[Pod], now: float, *, rollout: bool
) -> ReplacementForecast:
    """Find which of these pods may not come back with their data if a command replaces them, and why.

    The command either restarts their workloads with a `rollout`, or deletes all of the pods together. Each workload
    costs one dry run of a new pod. Nothing is changed.
    """
    cache = RecentReads()  # start empty: cached workloads may be older than these pods, and lack their controllers
    facts = ClusterFacts(nodes=(), pods=tuple(pod for pod in pods if not pod.mirror), now=now)
    readers: _FieldReaders = {
        "nodes": source.nodes,
        "workloads": source.workloads,
        "deployments": lambda: source.deployments(_ALL_NAMESPACES),
    }
    facts = _read_optional_fields(facts, cache, readers)
    if any(pod.claims for pod in facts.pods):
        facts = _with_storage(source, cache, facts)
    checked = [
        pod for pod in Lookup(facts).active_pods if pod.node and (replicated_application(pod) or of_daemon_set(pod))
    ]
    return replacements.forecast(_with_new_pods(source, facts, checked, limit=None), rollout=rollout)


def read_nodes(source: FactSource) -> tuple[Node, ...]:
    """List the nodes, and keep them for a survey that follows."""
    return source.recent_reads().get(NODES, source.nodes)


def read_facts(source: FactSource, now: float, *, drained: Collection[str], removed: bool = False) -> ClusterFacts:
    """Read a cluster. What the user may not read is left out, except pods and PDBs.

    Volumes and PVCs are read only if pods of the `drained` nodes have PVCs, or if these nodes are `removed`.
    """
    return _read(source.as_of_now(), source.recent_reads(), now, drained, removes_nodes=removed)


def _read(
    source: FactSource, cache: RecentReads, now: float, drained_nodes: Collection[str], *, removes_nodes: bool
) -> ClusterFacts:
    pods = cache.get("pods", source.pods)
    budgets = cache.get("budgets", source.budgets)
    try:
        facts = ClusterFacts(cache.get(NODES, source.nodes), pods, budgets, now=now)
    except ApiForbidden:  # `resume` does not need this permission
        # Use placeholders of which only the names are known.
        names = sorted({*drained_nodes, *(pod.node for pod in pods if pod.node)})
        nodes = tuple(Node(name, uid="", resource_version="", unschedulable=False, ready=True) for name in names)
        facts = ClusterFacts(nodes, pods, budgets, now=now, unread=frozenset({"nodes"}))
    # Read after the pods, or a new controller would seem to be missing.
    readers: _FieldReaders = {
        "workloads": source.workloads,
        "deployments": lambda: source.deployments(_ALL_NAMESPACES),
        "services": lambda: source.services(_ALL_NAMESPACES),
        "webhooks": source.webhooks,
        "namespaces": source.namespaces,
        "autoscaled": source.has_cluster_autoscaler,
    }
    facts = _read_optional_fields(facts, cache, readers)
    leaving = on_nodes(pods, drained_nodes)
    if removes_nodes or any(pod.claims for pod in leaving):
        facts = _with_storage(source, cache, facts)
    drains_longhorn_node = any(map(serves_volumes, leaving))
    if drains_longhorn_node:
        facts = _read_optional_fields(facts, cache, {"last_longhorn_replicas": source.last_replicas})
    return facts


def _with_storage(source: ReplacementSource, cache: RecentReads, facts: ClusterFacts) -> ClusterFacts:
    return _read_optional_fields(facts, cache, {"volumes": source.volumes, "claims": source.claims})


def _read_optional_fields(
    facts: ClusterFacts, cache: RecentReads, readers: _FieldReaders, *, ignore_errors: bool = False
) -> ClusterFacts:
    """Fill these fields. List one as unread if reading it is forbidden or, with `ignore_errors`, fails in any way."""

    def read() -> dict[str, Any]:
        outcomes = attempt_all(readers, lambda field: readers[field](), at_once=_CONCURRENT_READS)
        for outcome in outcomes:
            may_stay_unread = isinstance(outcome.error, ApiForbidden) or ignore_errors
            if outcome.error and not may_stay_unread:
                raise outcome.error
        return {outcome.item: outcome.value for outcome in outcomes if not outcome.error}

    cache_key = tuple(readers.keys())
    fields = cache.get(cache_key, read)
    unread_fields = readers.keys() - fields.keys()
    return replace(facts, **fields, unread=facts.unread | unread_fields)


def _with_policies_and_dry_runs(
    source: FactSource, cache: RecentReads, facts: ClusterFacts, drained_nodes: Collection[str], flags: DrainParams
) -> ClusterFacts:
    """Add the network policies and the results of dry runs, as far as the pods on the drained nodes need them."""
    pods = [pod for pod in on_nodes(facts.pods, drained_nodes) if is_serving(pod) and _is_replaced_by_controller(pod)]
    lookup = Lookup(facts)
    rules = MoveRules(lookup, flags)
    movable = [pod for pod in pods if rules.mode(pod) is not MoveFirst.NEVER and not rules.obstacle(pod)]
    if movable:
        facts = _read_optional_fields(facts, cache, {"policies": source.policies})
    # A pod without a preStop hook is also relabeled to leave its Services, and policy engines may rely on those labels.
    if any(not lookup.has_pre_stop(pod) for pod in movable):
        # Finding them needs API discovery, which can be unavailable.
        facts = _read_optional_fields(facts, cache, {"policy_engines": source.policy_engines}, ignore_errors=True)

    def check_relabel(pod: Pod) -> Refusal | None:
        placeholder = record_of_move(pod, serving=0, run="", now=facts.now)  # a dry run stores nothing
        remove_hash_label = {HASH_LABEL: None}
        return source.check_relabel(pod, remove_hash_label, placeholder)

    facts = _with_new_pods(source, facts, pods, MAX_CHECKED)
    if any(new.pod and new.pod.claims for new in facts.new_pods.values()):  # even if no old pod has a PVC
        facts = _with_storage(source, cache, facts)
    answers = _check_one_of_each(movable, workload_key_of, check_relabel, MAX_CHECKED)
    return replace(facts, refused_moves={workload_key_of(pod): refusal for pod, refusal in answers if refusal})


def _is_replaced_by_controller(pod: Pod) -> bool:
    has_left_replica_set = pod.move_record is not None
    return has_left_replica_set or replicated_application(pod) is not None


def _with_new_pods(
    source: ReplacementSource, facts: ClusterFacts, pods: Iterable[Pod], limit: int | None
) -> ClusterFacts:
    """Add the pods that would replace these, from one dry run for each controller."""

    def check(pod: Pod) -> NewPod:
        controller = controller_of(pod)
        return source.check_new_pod(controller.namespace, controller.name, controller.kind)

    answers = _check_one_of_each(pods, controller_of, check, limit)
    return replace(
        facts,
        new_pods={controller_of(pod): new for pod, new in answers},
        refused_pods={workload_key_of(pod): new.refusal for pod, new in answers if new.refusal},
    )


def _check_one_of_each[T](
    pods: Iterable[Pod], group_of: Callable[[Pod], ApplicationKey], check: Callable[[Pod], T], limit: int | None
) -> list[tuple[Pod, T]]:
    """Check one pod of each group, for the `limit` smallest groups; None for all."""
    groups: dict[ApplicationKey, list[Pod]] = defaultdict(list)
    for pod in pods:
        groups[group_of(pod)].append(pod)
    checked = sorted(groups, key=lambda key: len(groups[key]))[:limit]
    answers = run_all(checked, lambda key: check(groups[key][0]), at_once=_CONCURRENT_READS)
    return [(groups[key][0], answer) for key, answer in answers.items()]
