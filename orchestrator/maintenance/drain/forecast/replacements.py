"""Decide whether pods come back with their data if a command replaces them without draining their nodes. Pure."""

from __future__ import annotations

from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from enum import Enum, auto

from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import Pod
from orchestrator.kube.workloads import ApplicationKey, Owners, of_daemon_set, replicated_application
from orchestrator.maintenance.drain.forecast.facts import ClusterFacts
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.moves import MAX_MESSAGE_LENGTH
from orchestrator.maintenance.drain.forecast.prerequisites import unmet_storage
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.messages.text import names, shorten

#: The summary of the only risk that a flag accepts: `--delete-emptydir-data`.
EMPTY_DIR_DATA = "emptyDir data"


class RiskKind(Enum):
    """What may go wrong if a pod is replaced."""

    NO_OWNER = auto()  # no controller is known to recreate it
    HOST_PATH = auto()  # its replacement may start on another node, without the data
    EPHEMERAL = auto()  # its generic ephemeral volume is deleted with it
    NO_VOLUME = auto()  # one of its PVCs or PersistentVolumes was deleted
    NOT_ADMITTED = auto()  # admission or a ResourceQuota refuses its replacement
    NO_NODE = auto()  # no node matches its node selector and its volumes
    QUORUM = auto()  # its StatefulSet may wait for a pod that needs the others to become ready
    EMPTY_DIR = auto()  # its emptyDir volumes are deleted with it


@dataclass(frozen=True, slots=True)
class Risk:
    """One reason not to replace a pod."""

    pod: Pod
    kind: RiskKind
    summary: str  # a few words, for lists
    why: str  # a sentence about the pod


@dataclass(frozen=True, slots=True)
class ReplacementForecast:
    """The risks about some pods. A pod without one is expected to come back with its data."""

    risks: tuple[Risk, ...] = ()
    notes: tuple[str, ...] = ()  # what could not be checked
    #: The keys of the pods whose replacements can only start on the same node.
    node_bound_pods: frozenset[str] = frozenset()

    def accepting(self, *kinds: RiskKind) -> ReplacementForecast:
        """Return the forecast without the risks that the user has accepted."""
        return replace(self, risks=tuple(risk for risk in self.risks if risk.kind not in kinds))

    def by_application(self) -> dict[ApplicationKey, Risk]:
        """Return one risk for each workload that has any: the first in the order of `RiskKind`."""
        return self._first_by(lambda risk: workload_key_of(risk.pod))

    def by_pod(self) -> dict[str, Risk]:
        """Return one risk for each pod that has any, by `namespace/name`: the first in the order of `RiskKind`."""
        return self._first_by(lambda risk: risk.pod.key)

    def _first_by[K](self, key: Callable[[Risk], K]) -> dict[K, Risk]:
        first_risks: dict[K, Risk] = {}
        for risk in sorted(self.risks, key=lambda each: each.kind.value):
            first_risks.setdefault(key(risk), risk)
        return first_risks


def forecast(facts: ClusterFacts, *, rollout: bool) -> ReplacementForecast:
    """Judge all pods in `facts`. They are replaced by a `rollout` of their workloads, or else all deleted together."""
    lookup = Lookup(facts)
    owners = Owners(facts.workloads)
    risks: list[Risk] = []
    for pod in lookup.active_pods:
        risks += _owner_risks(facts, owners, pod)
        if not pod.node:  # it has no data yet, and serves nobody
            continue
        risks += _data_risks(lookup, pod)
        risks += _admission_risks(lookup, pod, rollout=rollout)
        risks += _scheduling_risks(lookup, pod)
        if not rollout:
            risks += _start_order_risks(lookup, pod)
    bound = frozenset(pod.key for pod in lookup.active_pods if pod.node and _is_node_bound(lookup, pod))
    return ReplacementForecast(tuple(risks), _notes(facts), bound)


def _owner_risks(facts: ClusterFacts, owners: Owners, pod: Pod) -> Iterator[Risk]:
    owner = pod.controller
    workloads_known = "workloads" not in facts.unread
    if owner is None or (workloads_known and owners.is_missing(owner)):
        yield Risk(pod, RiskKind.NO_OWNER, "no controller", "no controller would recreate it")
    elif not _has_controller_that_recreates(pod):
        why = f"{owner.kind} {owner.name} may not recreate it"
        yield Risk(pod, RiskKind.NO_OWNER, f"run by a {owner.kind}", why)


def _has_controller_that_recreates(pod: Pod) -> bool:
    return replicated_application(pod) is not None or of_daemon_set(pod)


def _data_risks(lookup: Lookup, pod: Pod) -> Iterator[Risk]:
    paths = lookup.describe_host_paths(pod)
    volumes_unknown = bool(pod.claims) and "volumes" in lookup.facts.unread
    may_have_data_on_node = bool(paths) or volumes_unknown
    if may_have_data_on_node and not _is_node_bound(lookup, pod):
        for path in paths:
            why = f"its new pod may start on another node, and the data in {path} stays on {pod.node}"
            yield Risk(pod, RiskKind.HOST_PATH, "hostPath data", why)
        if volumes_unknown:
            why = f"its PersistentVolumes could not be read, and may be directories on {pod.node}"
            yield Risk(pod, RiskKind.HOST_PATH, "unknown volumes", why)
    for name in pod.ephemeral_volumes:
        why = f"the data in its ephemeral volume {name} would be deleted"
        yield Risk(pod, RiskKind.EPHEMERAL, "ephemeral volume", why)
    if unmet := unmet_storage(lookup, pod):
        yield Risk(pod, RiskKind.NO_VOLUME, "deleted volume", unmet.why)
    if pod.empty_dir:
        yield Risk(pod, RiskKind.EMPTY_DIR, EMPTY_DIR_DATA, "the data in its emptyDir volumes would be deleted")


def _controller_picks_node(lookup: Lookup, pod: Pod) -> bool:
    """Return whether the pod's controller chooses its node."""
    workload = lookup.workload(pod)
    return pod.pinned or of_daemon_set(pod) or (workload is not None and bool(workload.node))


def _is_node_bound(lookup: Lookup, pod: Pod) -> bool:
    """Return whether the pod's replacement can only start on the same node."""
    if _controller_picks_node(lookup, pod):
        return True
    if "nodes" in lookup.facts.unread:
        return False
    return not any(node != pod.node and _may_run_on(lookup, pod, node) for node in lookup.nodes)


def _may_run_on(lookup: Lookup, pod: Pod, node: str) -> bool:
    """Return whether the pod's node selector and volumes allow the node. Taints and free capacity may change."""
    pod = lookup.replacement(pod)
    mountable = all(lookup.node_matches(volume.node_terms, node) for volume in lookup.volumes_of(pod))
    return mountable and lookup.allows_node(pod, node)


def _scheduling_risks(lookup: Lookup, pod: Pod) -> Iterator[Risk]:
    is_node_unknown = pod.node not in lookup.nodes
    if is_node_unknown or _controller_picks_node(lookup, pod):
        return
    # Source: "Assigning Pods to Nodes", `IgnoredDuringExecution`: a pod keeps running if its node loses a label.
    if _may_run_on(lookup, pod, pod.node):
        return
    if not any(_may_run_on(lookup, pod, node) for node in lookup.nodes):
        why = "no node matches the nodeSelector, node affinity and volumes of its new pod"
        yield Risk(pod, RiskKind.NO_NODE, "no matching node", why)


def _admission_risks(lookup: Lookup, pod: Pod, *, rollout: bool) -> Iterator[Risk]:
    """Yield a risk if a dry run of the new pod failed, unless deleting the old pod first resolves the failure."""
    refusal = lookup.facts.refused_pods.get(workload_key_of(pod))
    if refusal is None:
        return
    needs_extra_pod = rollout and _surges_before_deleting(lookup, pod)
    extra_pod_exceeds_quota = needs_extra_pod and refusal.by is RefusedBy.QUOTA
    if refusal.outlasts_old_pod or extra_pod_exceeds_quota:
        why = f"a dry run of its new pod was rejected: {shorten(refusal.message, MAX_MESSAGE_LENGTH)}"
        yield Risk(pod, RiskKind.NOT_ADMITTED, "new pod refused", why)


def _surges_before_deleting(lookup: Lookup, pod: Pod) -> bool:
    """Return whether a rollout of the pod's Deployment has to create a new pod before it may delete an old one."""
    deployment = lookup.deployment(pod)
    return deployment is not None and deployment.strategy == "RollingUpdate" and not deployment.max_unavailable


def _start_order_risks(lookup: Lookup, pod: Pod) -> Iterator[Risk]:
    # Source: `pkg/controller/statefulset/stateful_set_control.go`, processReplica: with OrderedReady, a pod is created
    # only while all pods with lower ordinals are ready. Without a readiness probe, a pod is ready once it runs.
    workload = lookup.workload(pod)
    if workload is None or not workload.ordered or (workload.wanted or 0) < 2:
        return
    is_ready_without_probe = pod.ready and not pod.readiness_probe
    if not is_ready_without_probe:
        why = "its StatefulSet creates a pod only when the previous one is ready, which may need a quorum of them"
        yield Risk(pod, RiskKind.QUORUM, "may need a quorum", why)


def _notes(facts: ClusterFacts) -> tuple[str, ...]:
    unchecked = sorted({key.namespace for key, refusal in facts.refused_pods.items() if refusal.by is RefusedBy.RBAC})
    if not unchecked:
        return ()
    return (f"could not check whether new pods would be admitted: a dry run needs `create pods` in {names(unchecked)}",)
