"""Forecast what happens, and when, if nodes lose power. Pure.

Source: Kubernetes, "Taints and Tolerations", "Taint based Evictions". See also `docs/how-to/node-down.md`.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import replace

from orchestrator.kube import rancher
from orchestrator.kube.model import Node, Pod, Taint
from orchestrator.kube.products import Trait, has_trait
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.forecast.consensus import merge_simulations
from orchestrator.maintenance.drain.forecast.drains import unread_notes
from orchestrator.maintenance.drain.forecast.facts import (
    ApplicationForecast,
    ClusterFacts,
    NodeForecast,
    NodeStage,
    PodImpact,
    Verdict,
)
from orchestrator.maintenance.drain.forecast.impacts import (
    explain_unschedulable,
    why_job_fails,
    why_unpredictable,
    with_side_effects,
)
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.prerequisites import unmet_storage
from orchestrator.maintenance.drain.forecast.simulations import Departure, Removal, simulate
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.messages import suggest
from orchestrator.output.text import short_duration

#: Until an unreachable node counts as not ready. Source: `--node-monitor-grace-period`: 50 s since Kubernetes 1.32.
NODE_MONITOR_GRACE_S = 50.0
_UNREACHABLE = Taint("node.kubernetes.io/unreachable", "", "NoExecute")


def forecast(facts: ClusterFacts, nodes: Sequence[str], *, fenced: bool = False) -> NodeForecast:
    """Forecast the loss of nodes.

    `fenced` assumes that `orchestrator node lost` has added the out-of-service taint. Otherwise, nobody intervenes.
    """
    lost = set(nodes)
    lookup = Lookup(_with_nodes_not_ready(facts, lost))
    pods = [pod for node in nodes for pod in lookup.pods_on[node]]
    loss = _Loss(lookup, lost, fenced=fenced)
    unreplaced_impacts = {pod.key: impact for pod in pods if (impact := loss.impact_if_not_replaced(pod))}

    # For the pods that are replaced, the loss is like a drain that ignores PDBs.
    removals = {pod.key: Removal.EVICTED for pod in pods if pod.key not in unreplaced_impacts}
    simulations = simulate(lookup, [NodeStage(drained=tuple(nodes))], removals, respects_pdbs=False)
    outcomes = [_impacts_by_workload(loss, departures) for departures in simulations]

    by_workload: dict[ApplicationKey, list[PodImpact]] = defaultdict(list, merge_simulations(outcomes))
    for pod in pods:
        if pod.key in unreplaced_impacts:
            by_workload[workload_key_of(pod)].append(unreplaced_impacts[pod.key])
    applications = (
        ApplicationForecast(key, tuple(sorted(impacts, key=lambda impact: impact.name)))
        for key, impacts in by_workload.items()
    )
    return NodeForecast.of(nodes, applications, (*_api_downtime_notes(facts, lost), *unread_notes(facts)))


def _with_nodes_not_ready(facts: ClusterFacts, lost: set[str]) -> ClusterFacts:
    nodes = tuple(replace(node, ready=False) if node.name in lost else node for node in facts.nodes)
    return replace(facts, nodes=nodes)


def _impacts_by_workload(loss: _Loss, departures: Sequence[Departure]) -> dict[ApplicationKey, list[PodImpact]]:
    impacts: dict[ApplicationKey, list[PodImpact]] = defaultdict(list)
    for departure in departures:
        impacts[workload_key_of(departure.pod)].append(loss.impact_of_replacement(departure))
    return impacts


def _api_downtime_notes(facts: ClusterFacts, lost: set[str]) -> Iterator[str]:
    control_planes = [node for node in facts.nodes if node.control_plane]
    etcd_members = [node for node in facts.nodes if rancher.ETCD_ROLE in node.roles]
    knows_etcd_members = bool(etcd_members)  # only k3s and RKE2 label them

    def survivors(nodes: Sequence[Node]) -> int:
        return sum(1 for node in nodes if node.ready and node.name not in lost)

    def loses_quorum(nodes: Sequence[Node]) -> bool:
        return any(node.name in lost for node in nodes) and 2 * survivors(nodes) <= len(nodes)

    def loses_all(nodes: Sequence[Node]) -> bool:
        return any(node.name in lost for node in nodes) and survivors(nodes) == 0

    effect = "the API is down, and no pod is replaced until it is back"
    remaining = f"{survivors(control_planes)} of {len(control_planes)} control plane nodes are left"
    if loses_quorum(etcd_members):
        yield f"{survivors(etcd_members)} of {len(etcd_members)} etcd members are left: {effect}"
    elif knows_etcd_members and loses_all(control_planes):
        yield f"{remaining}: {effect}"
    elif not knows_etcd_members and loses_quorum(control_planes):
        yield f"{remaining}. If etcd runs on them, {effect}"


class _Loss:
    """Works out the impact on each pod of the lost nodes."""

    def __init__(self, lookup: Lookup, lost: set[str], *, fenced: bool) -> None:
        self._lookup = lookup
        self._lost = lost
        self._fenced = fenced

    def _deleted_after_s(self, pod: Pod) -> float | None:
        """Return when Kubernetes deletes the pod; None if it never does."""
        # Source: `pkg/controller/tainteviction`: the first toleration that matches the taint counts.
        taint, noticed_s = (OUT_OF_SERVICE, 0.0) if self._fenced else (_UNREACHABLE, NODE_MONITOR_GRACE_S)
        toleration = next((each for each in pod.tolerations if each.covers(taint)), None)
        tolerated_s = toleration.seconds if toleration else 0
        if pod.mirror or tolerated_s is None:  # without tolerationSeconds, the taint is tolerated forever
            return None
        return noticed_s + max(0, tolerated_s)

    def _impact(self, pod: Pod, verdict: Verdict, why: str, remedy: str = "") -> PodImpact:
        others_serve = self._serves_elsewhere(pod)
        impact = PodImpact(
            pod.key,
            pod.node,
            verdict,
            why,
            remedy,
            deleted_after_s=self._deleted_after_s(pod),
            others_serve=others_serve,
        )
        if impact.deleted_after_s is None:  # the pod is never deleted, so it keeps its data and template
            return impact
        return with_side_effects(self._lookup, impact, pod, causes_outage=not others_serve)

    def _impact_until_node_returns(self, pod: Pod, verdict: Verdict, why: str, remedy: str = "") -> PodImpact:
        """Return the impact on a pod that runs on the lost node again once that is back."""
        return replace(self._impact(pod, verdict, why, remedy), returns_with_node=True)

    def _serves_elsewhere(self, pod: Pod) -> bool:
        return any(other.ready and other.node not in self._lost for other in self._lookup.pods_of(workload_key_of(pod)))

    def impact_if_not_replaced(self, pod: Pod) -> PodImpact | None:
        """Return the impact on a pod that gets no new pod on another node; None if it gets one."""
        lookup = self._lookup
        identity = workload_key_of(pod)
        workload = self._lookup.workload(pod)
        if pod.mirror or identity.kind == "DaemonSet":
            what = "static pod" if pod.mirror else "DaemonSet pod"
            return self._impact_until_node_returns(pod, Verdict.STAYS, f"{what}: restarts when the node is back")
        tolerates_loss_forever = self._deleted_after_s(pod) is None
        template_sets_node_name = bool(workload and workload.node)
        if tolerates_loss_forever or template_sets_node_name:
            why = "it is bound to the node, and restarts when the node is back"
            return self._impact_until_node_returns(pod, Verdict.DOWNTIME, why)
        if identity.kind == "Pod":
            return self._impact(pod, Verdict.DATA_LOSS, "it has no controller, so nothing would recreate it")
        lost_pods = sum(other.node in self._lost for other in lookup.pods_of(identity))
        if workload and workload.job and (rule := why_job_fails(workload.job, workload.job.on_node_loss, lost_pods)):
            return self._impact(pod, Verdict.DATA_LOSS, f"the Job fails without this pod ({rule})")
        return self._impact_of_volumes(pod) or (None if self._fenced else self._impact_if_stuck(pod))

    def _impact_of_volumes(self, pod: Pod) -> PodImpact | None:
        lookup = self._lookup
        if unmet := unmet_storage(lookup, pod):
            return self._impact(pod, unmet.verdict, unmet.why, unmet.remedy)
        if any(lookup.node_storing(volume) == pod.node for volume in lookup.volumes_of(pod)):
            return self._impact_until_node_returns(
                pod, Verdict.DOWNTIME, f"its volume is on {pod.node}: this pod is down until the node is back"
            )
        return None

    def _impact_if_stuck(self, pod: Pod) -> PodImpact | None:
        why = self._why_stuck(pod)
        if not why:
            return None
        verdict = Verdict.DELAYED if self._serves_elsewhere(pod) else Verdict.DOWNTIME
        fence = suggest.orchestrator("node lost", pod.node, "--fenced")
        impact = self._impact(pod, verdict, f"stuck: {why}", f"power off the node, then run: {fence}")
        return replace(impact, hangs=True)

    def _why_stuck(self, pod: Pod) -> str:
        """Return why no new pod can start until the kubelet confirms that the old one is gone; "" if one can."""
        if workload_key_of(pod).kind == "StatefulSet":
            return "a StatefulSet starts no new pod while the old one may still be running"
        if has_trait(pod, Trait.KEEPS_NAME):
            return "its operator starts no new pod until the old one is gone"
        workload = self._lookup.workload(pod)
        if workload and workload.job and not workload.job.replaces_early:
            return "its Job starts no new pod while the old one may still be running"
        shared_claims = {volume.claim for volume in self._lookup.volumes_of(pod) if volume.shared}
        has_exclusive_volume = any(f"{pod.namespace}/{claim}" not in shared_claims for claim in pod.claims)
        if has_exclusive_volume and self._lookup.nodes[pod.node].attached_volumes:
            return "its new pod waits for a volume that is still attached to the node"
        return ""

    def impact_of_replacement(self, departure: Departure) -> PodImpact:
        """Return the impact on a pod that its controller replaces."""
        pod = departure.pod
        if why := why_unpredictable(self._lookup, pod, departure.scheduling_failure):
            return self._impact(pod, Verdict.UNKNOWN, why)
        if departure.scheduling_failure:
            why, remedy = explain_unschedulable(departure.scheduling_failure)
            return replace(self._impact_until_node_returns(pod, Verdict.BLOCKED, why, remedy), pending=True)
        gap_s = (self._deleted_after_s(pod) or 0.0) + (self._lookup.startup_time_s(workload_key_of(pod)) or 0.0)
        rounded_s = round(gap_s / 60) * 60 if gap_s > 120 else gap_s
        when = "immediately" if self._fenced else f"after about {short_duration(rounded_s)}"
        known_gap_s = None if pod.manual_step else gap_s
        was_serving = pod.ready and workload_key_of(pod).kind != "Job"
        if self._serves_elsewhere(pod) or not was_serving:
            return replace(
                self._impact(pod, Verdict.RESCHEDULED, f"a new pod starts on another node {when}"), gap_s=known_gap_s
            )
        why = f"it has no Ready pod on another node; a new one starts {when}"
        return replace(self._impact(pod, Verdict.DOWNTIME, why), gap_s=known_gap_s)
