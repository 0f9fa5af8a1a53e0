"""Forecast what the drains of a command do to each workload. Pure.

A pod "moves first" if its replacement starts before its eviction. `pod.move_record` is set once a run has begun that.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from typing import NamedTuple

from orchestrator.kube.indexes import grouped, on_nodes
from orchestrator.kube.model import PersistentVolume, Pod
from orchestrator.kube.selectors import Selector, parse_selector
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast.consensus import merge_simulations
from orchestrator.maintenance.drain.forecast.eviction_strategies import eviction_strategies
from orchestrator.maintenance.drain.forecast.facts import (
    ApplicationForecast,
    ClusterFacts,
    NodeForecast,
    NodeStage,
    PodImpact,
    Verdict,
    worst,
)
from orchestrator.maintenance.drain.forecast.impacts import ImpactRules
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.moves import MoveRules
from orchestrator.maintenance.drain.forecast.simulations import Departure, Removal, simulate, with_new_nodes
from orchestrator.maintenance.drain.rules.classification import runs_job
from orchestrator.maintenance.drain.rules.filters import PodAction, PodVerdict, classify_pod
from orchestrator.maintenance.drain.rules.interrupts import is_interrupted, workload_name
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain.rules.params import DrainParams, MoveFirst
from orchestrator.messages import suggest
from orchestrator.output.text import short_duration

#: Fields of `ClusterFacts` -> what the forecast misses without them.
_FIELD_DESCRIPTIONS = {
    "nodes": "nodes",
    "workloads": "Jobs and other controllers",
    "deployments": "Deployments",
    "services": "Services",
    "volumes": "PersistentVolumes",
    "claims": "PersistentVolumeClaims",
    "webhooks": "admission webhooks",
    "namespaces": "namespace labels",
    "last_longhorn_replicas": "Longhorn's replicas",
    "policies": "NetworkPolicies",
}

#: A pod that is still terminating this long after its grace period is stuck.
_STUCK_AFTER_S = 60.0

_ImpactsByWorkload = dict[ApplicationKey, list[PodImpact]]


def forecast(facts: ClusterFacts, stages: Sequence[NodeStage], flags: DrainParams) -> NodeForecast:
    """Forecast a command that goes through the stages, and drains with these flags."""
    lookup = Lookup(with_new_nodes(facts, stages))
    nodes = tuple(dict.fromkeys(node for stage in stages for node in stage.drained))
    selector = parse_selector("--pod-selector", flags.pod_selector)
    pods = [pod for node in nodes for pod in lookup.pods_on[node] if selector.holds(pod.labels)]
    removed_nodes = {node for stage in stages for node in stage.removed}

    move_rules = MoveRules(lookup, flags)
    leaving = _leaving_pods(lookup, pods, flags, move_rules)
    # The eviction order and the scheduler's choices are unknown, so simulate several variants and merge the results.
    simulations = list(simulate(lookup, stages, leaving.removals, respects_pdbs=not flags.disable_eviction))
    impact_rules = ImpactRules(lookup, flags, move_rules, removed_nodes)
    impacts_per_simulation = [
        _impacts_by_workload(impact_rules, simulation, leaving.kubectl_verdicts) for simulation in simulations
    ]
    by_workload: _ImpactsByWorkload = defaultdict(list, merge_simulations(impacts_per_simulation))

    staying = [pod for pod in pods if pod.key not in leaving.removals]
    for pod, impact in _unsimulated_impacts(lookup, nodes, staying, selector, flags):
        by_workload[workload_key_of(pod)].append(impact)
    if removed_nodes:
        _add_lost_volumes(facts, removed_nodes, by_workload)

    applications = (_workload_forecast(key, impacts, flags.accepted_risks) for key, impacts in by_workload.items())
    result = NodeForecast.of(nodes, applications, notes=[*unread_notes(facts), *_unmatched_interrupts(facts, flags)])
    return replace(result, eviction_strategies=eviction_strategies(lookup, move_rules, simulations))


class _LeavingPods(NamedTuple):
    """How each pod leaves its node, and whether kubectl's rules allow it. Both are keyed by `pod.key`."""

    removals: dict[str, Removal]
    kubectl_verdicts: dict[str, PodVerdict]


def _leaving_pods(lookup: Lookup, pods: Iterable[Pod], flags: DrainParams, move_rules: MoveRules) -> _LeavingPods:
    leaving = _LeavingPods(removals={}, kubectl_verdicts={})
    for pod in pods:
        verdict = _classify(lookup, pod, flags)
        if _stays(verdict):
            continue
        removal = _removal(lookup, pod, flags, move_rules)
        if removal is Removal.FINISHES:
            # A pod that finishes by itself needs no flag such as --delete-emptydir-data, so clear its refusals.
            verdict = PodVerdict(verdict.pod, PodAction.EVICT)
        leaving.removals[pod.key] = removal
        leaving.kubectl_verdicts[pod.key] = verdict
    return leaving


def _unmatched_interrupts(facts: ClusterFacts, flags: DrainParams) -> list[str]:
    """Point out values of `--interrupt` that are probably misspelled."""
    known = grouped(facts.pods, workload_name) if flags.interrupt else {}
    return [f"--interrupt {name} matches no workload" for name in flags.interrupt if name not in known]


def _unsimulated_impacts(
    lookup: Lookup, nodes: Iterable[str], staying: Iterable[Pod], selector: Selector, flags: DrainParams
) -> Iterator[tuple[Pod, PodImpact]]:
    """Yield the impacts on the pods that the drains do not evict: they stay, or are stuck terminating."""
    for pod in staying:
        yield pod, _staying_impact(pod)
    for pod in _stuck_terminating(lookup, set(nodes), flags):
        if selector.holds(pod.labels):
            yield pod, _stuck_impact(pod, lookup.facts.now)


def _staying_impact(pod: Pod) -> PodImpact:
    why = "static pod" if pod.mirror else "DaemonSet pod"
    return PodImpact(pod.key, pod.node, Verdict.STAYS, why, gap_s=0.0, is_expected=True)


def _stuck_impact(pod: Pod, now: float) -> PodImpact:
    why = f"{pod.name} has been terminating for {short_duration(now - (pod.deleting_since or 0.0))}"
    skip = suggest.orchestrator("drain", pod.node, "--ignore-daemonsets", "--skip-wait-for-delete-timeout", 60)
    remedy = f"check the kubelet, or drain without waiting for the pod: {skip.keeping_options()}"
    return PodImpact(pod.key, pod.node, Verdict.DELAYED, why, remedy)


def unread_notes(facts: ClusterFacts) -> list[str]:
    """Describe what could not be read."""
    missed = [text for name, text in _FIELD_DESCRIPTIONS.items() if name in facts.unread]
    return [f"the forecast ignores what could not be read: {', '.join(missed)}"] if missed else []


def _classify(lookup: Lookup, pod: Pod, flags: DrainParams) -> PodVerdict:
    """Apply kubectl's rules. Whether DaemonSets may be ignored is left to the drain."""
    all_daemon_sets_exist: Mapping[tuple[str, str], str] = defaultdict(str)  # the error is "" for every DaemonSet
    rules = replace(flags.rules(), ignore_daemonsets=True)
    budgets = () if is_interrupted(pod, flags.interrupt) else lookup.budgets_of(pod)
    return classify_pod(pod, rules, daemon_set_errors=all_daemon_sets_exist, budgets=budgets, now=lookup.facts.now)


def _stuck_terminating(lookup: Lookup, nodes: set[str], flags: DrainParams) -> Iterator[Pod]:
    """Yield the pods that should have terminated a while ago, and for which the drain waits."""
    for pod in on_nodes(lookup.facts.pods, nodes):
        if pod.deleting_since is not None:
            late = lookup.facts.now - pod.deleting_since > pod.deletion_grace_s + _STUCK_AFTER_S
            if late and not _stays(_classify(lookup, pod, flags)):
                yield pod


def _stays(verdict: PodVerdict) -> bool:
    return verdict.outcome is PodAction.LEAVE


def _removal(lookup: Lookup, pod: Pod, flags: DrainParams, rules: MoveRules) -> Removal:
    """Return how the drain makes the pod leave."""
    workload = lookup.workload(pod)
    if flags.wait_for_jobs_s and runs_job(pod):
        return Removal.FINISHES
    if is_interrupted(pod, flags.interrupt):
        return Removal.INTERRUPTED
    if pod.controller is None and not pod.move_record:
        return Removal.NOT_RECREATED
    # `pod.pinned` comes from managedFields, which `kubectl get -o yaml` omits, so check the workload as well.
    template_sets_node_name = pod.pinned or (workload and workload.node)
    if template_sets_node_name:
        return Removal.RECREATED_ON_SAME_NODE
    return _removal_of_reschedulable_pod(pod, flags, rules)


def _removal_of_reschedulable_pod(pod: Pod, flags: DrainParams, rules: MoveRules) -> Removal:
    """Choose between moving first, an EvictionRequest and a plain eviction."""
    mode = rules.mode(pod)
    may_move = mode is not MoveFirst.NEVER and not rules.obstacle(pod)
    if may_move and mode is MoveFirst.ALWAYS:
        return Removal.MUST_MOVE_FIRST
    uses_eviction_requests = flags.eviction_requests and not flags.disable_eviction
    has_eviction_responders = bool(pod.responders)
    move_has_begun = pod.move_record is not None
    if uses_eviction_requests and has_eviction_responders and not move_has_begun:
        return Removal.EVICTION_REQUESTED
    return Removal.MAY_MOVE_FIRST if may_move else Removal.EVICTED


def _impacts_by_workload(
    impact_rules: ImpactRules, simulation: Iterable[Departure], kubectl_verdicts: Mapping[str, PodVerdict]
) -> _ImpactsByWorkload:
    departures: dict[ApplicationKey, list[Departure]] = defaultdict(list)
    for departure in simulation:
        departures[workload_key_of(departure.pod)].append(departure)
    by_workload = {}
    for workload, its_departures in departures.items():
        impacts = impact_rules.impacts_of(workload, its_departures)
        by_workload[workload] = [_with_refusals(impact, kubectl_verdicts[impact.name]) for impact in impacts]
    return by_workload


def _with_refusals(impact: PodImpact, kubectl_verdict: PodVerdict) -> PodImpact:
    """Add why the drain refuses the pod by kubectl's rules. `--accept` does not override these."""
    if kubectl_verdict.outcome is not PodAction.REFUSE:
        return impact
    impact = replace(impact, refusals=kubectl_verdict.reasons)
    # Most reasons have a flag that overrides them. Those with a remedy block the drain until the user fixes them.
    must_be_fixed = [reason for reason in kubectl_verdict.reasons if reason.remedy]
    if must_be_fixed:
        blocker = must_be_fixed[0]
        return replace(impact, verdict=Verdict.BLOCKED, why=blocker.text, remedy=blocker.remedy, verdict_to_accept=None)
    return impact


def _add_lost_volumes(facts: ClusterFacts, removed: set[str], by_workload: _ImpactsByWorkload) -> None:
    """Mark the workloads and PVCs whose data is on the disks of nodes that are removed."""
    # Only look at real nodes. A simulated replacement has the old node's labels, so a local PV would seem to survive.
    lookup = Lookup(facts)
    pods = [pod for node in removed for pod in lookup.pods_on[node]]
    pod_by_volume = {volume.name: pod for pod in pods for volume in lookup.volumes_of(pod)}
    # Source: Kubernetes documentation, "Generic ephemeral volumes": the PVC is named POD-VOLUME.
    ephemeral = {f"{pod.key}-{name}" for pod in pods for name in pod.ephemeral_volumes}
    for volume in facts.volumes:
        if not volume.claim or volume.claim in ephemeral:
            continue
        mounting_pod = pod_by_volume.get(volume.name)
        node = _node_with_data(lookup, volume, mounting_pod)
        if node not in removed:
            continue
        namespace, _, claim = volume.claim.partition("/")
        if mounting_pod:
            identity = workload_key_of(mounting_pod)
            loss = _lost_volume_impact(mounting_pod.key, node, pvc_description=f"its PVC {claim}")
        else:
            identity = ApplicationKey(namespace, "PersistentVolumeClaim", claim)
            loss = _lost_volume_impact(volume.claim, node, pvc_description="this PVC")
        # The data loss replaces the pod's other impacts, except those that say why the drain refuses it.
        kept = [impact for impact in by_workload[identity] if impact.name != loss.name or impact.refusals]
        by_workload[identity] = [loss, *kept]


def _node_with_data(lookup: Lookup, volume: PersistentVolume, mounting_pod: Pod | None) -> str:
    """Return the node whose local disk holds the volume's data; "" if none is known to."""
    # Without node affinity, a directory is on the node of the pod that mounts it.
    is_unpinned_directory = volume.directory and volume.node_terms is None and not volume.shared
    return mounting_pod.node if mounting_pod and is_unpinned_directory else lookup.node_storing(volume)


def _lost_volume_impact(name: str, node: str, *, pvc_description: str) -> PodImpact:
    why = f"the data of {pvc_description} is on a local disk of {node}, which is being removed"
    remedy = "copy the data to a volume on another node first"
    return PodImpact(name, node, Verdict.DATA_LOSS, why, remedy, verdict_to_accept=Verdict.DATA_LOSS)


def _workload_forecast(
    identity: ApplicationKey, impacts: Iterable[PodImpact], accepted_risks: Sequence[str]
) -> ApplicationForecast:
    """Return the forecast of a workload, with the worst impact of each pod: a pod may have to leave several nodes."""
    by_pod: dict[str, list[PodImpact]] = defaultdict(list)
    for impact in impacts:
        by_pod[impact.name].append(impact)
    all_impacts = [impact for pod_impacts in by_pod.values() for impact in pod_impacts]
    worst_impacts = tuple(_worst_with_refusals(by_pod[name]) for name in sorted(by_pod))

    # `--accept ApplicationsAtRisk=` takes both workload names and verdicts.
    is_accepted_by_name = f"{identity.namespace}/{identity.name}" in accepted_risks
    verdicts_to_accept = {impact.verdict_to_accept for impact in all_impacts if impact.verdict_to_accept}
    is_accepted_by_verdict = all(verdict in accepted_risks for verdict in verdicts_to_accept)
    return ApplicationForecast(identity, worst_impacts, accepted=is_accepted_by_name or is_accepted_by_verdict)


def _worst_with_refusals(impacts: Sequence[PodImpact]) -> PodImpact:
    """Return the worst of one pod's impacts. Keep the pod's refusals, even if a milder impact carries them."""
    refusals = next((impact.refusals for impact in impacts if impact.refusals), ())
    return replace(worst(impacts), refusals=refusals)
