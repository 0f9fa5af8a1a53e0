"""Decide whether a move, or a change of a pod's Service labels, is known to be safe. Pure.

A move starts a pod's replacement before the eviction, by removing the label that ties the pod to its ReplicaSet.
A move must do nothing that the workload's own rollout would not do. Anything in doubt is evicted as kubectl would.

A pod without a preStop hook also leaves its Services before the eviction: the drain changes the labels that they
select, waits for connections to go elsewhere, and restores them so that the pod terminates with its original labels.

`pod.move_record` is set once a run has begun to move the pod.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Mapping
from functools import cached_property
from typing import NamedTuple

from orchestrator.kube.admission import Refusal, RefusedBy
from orchestrator.kube.model import Deployment, Pod, StorageKind
from orchestrator.kube.policy_engines import why_unsafe_to_relabel
from orchestrator.kube.scheduling import HOSTNAME, PodTerm
from orchestrator.kube.versions import parse
from orchestrator.maintenance.drain.forecast.facts import Verdict
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.prerequisites import unmet_prerequisite
from orchestrator.maintenance.drain.rules.budgets import opens_with_more_pods
from orchestrator.maintenance.drain.rules.eviction_strategy import Obstacle
from orchestrator.maintenance.drain.rules.moved_pods import (
    DISCONNECTED_VALUE,
    HASH_LABEL,
    deployment_of,
    is_serving,
    lost_service_labels,
    original_labels,
    without_hash,
    workload_key_of,
)
from orchestrator.maintenance.drain.rules.params import DrainParams, MoveFirst, parse_move_first_overrides
from orchestrator.maintenance.drain.rules.placement import tolerates_cordon
from orchestrator.messages.text import shorten

#: The longest message of the API server in a reason.
MAX_MESSAGE_LENGTH = 120
#: Fields of `ClusterFacts` without which a move is not known to be safe.
_REQUIRED_FACTS = {"workloads": "the other controllers", "services": "the Services"}


class ServiceLabels(NamedTuple):
    """How to take a pod out of its Services. Both fields are empty if that is not needed."""

    to_change: dict[str, str]  # with their original values
    why_kept: str = ""  # why no label may change


def _keep_labels(why: str) -> ServiceLabels:
    return ServiceLabels(to_change={}, why_kept=why)


def _has_zone_anti_affinity(pod: Pod) -> bool:
    return any(term.topology_key != HOSTNAME for term in pod.scheduling.anti_affinity)


class MoveRules:
    """Decides which pods of Deployments may move, given the facts of a cluster and the flags of a drain."""

    def __init__(self, lookup: Lookup, flags: DrainParams) -> None:
        self._lookup = lookup
        self._facts = lookup.facts
        self._flags = flags
        self._mode_by_deployment = parse_move_first_overrides(flags.move_first_of)
        self._obstacles: dict[str, Obstacle | None] = {}  # by the key of the pod

    def mode(self, pod: Pod) -> MoveFirst:
        """Return what the flags ask for. A pod that an earlier run began to move continues in any case."""
        deployment = deployment_of(pod)
        if not deployment or not is_serving(pod):
            return MoveFirst.NEVER
        mode = self._requested_mode(f"{pod.namespace}/{deployment}")
        must_finish_move = pod.move_record and mode is MoveFirst.NEVER
        return MoveFirst.AUTO if must_finish_move else mode

    def _requested_mode(self, deployment_key: str) -> MoveFirst:
        flags = self._flags
        default_mode = MoveFirst(flags.move_first or MoveFirst.NEVER)
        mode = self._mode_by_deployment.get(deployment_key, default_mode)
        # AUTO evicts the old pod after `--replacement-timeout`, so 0 leaves no time for a move.
        has_no_time = mode is MoveFirst.AUTO and not flags.replacement_timeout_s
        # With `--pod-selector`, the drain would lose sight of a pod whose labels change.
        if has_no_time or flags.pod_selector:
            return MoveFirst.NEVER
        return mode

    def obstacle(self, pod: Pod) -> Obstacle | None:
        """Return why a pod of a Deployment must not move first; None if it may."""
        if pod.key not in self._obstacles:
            self._obstacles[pod.key] = self._first_obstacle(pod, without_hash(pod))
        return self._obstacles[pod.key]

    def may_leave_services(self, pod: Pod, labels_to_change: Mapping[str, str], *, moves_first: bool) -> bool:
        """Return whether a pod may have these labels changed.

        Relabeling also detaches the pod from its ReplicaSet. So unless it moves first, its replacement starts now.
        """
        # The old pod's anti-affinity would keep the new pod out of its zone. If the old pod then exits before its
        # labels are restored, the scheduler does not retry the new pod for 5 minutes.
        # Source: kube-scheduler, `plugins/interpodaffinity`, isSchedulableAfterPodChange.
        if not moves_first and _has_zone_anti_affinity(pod):
            return False
        new_labels = without_hash(pod) | dict.fromkeys(labels_to_change, DISCONNECTED_VALUE)
        return self._first_obstacle(pod, new_labels) is None

    def _first_obstacle(self, pod: Pod, new_labels: Mapping[str, str]) -> Obstacle | None:
        obstacles = self._all_obstacles(pod, new_labels)
        if self.mode(pod) is MoveFirst.ALWAYS:
            return next((each for each in obstacles if not each.overridable), None)
        return next(obstacles, None)

    def _all_obstacles(self, pod: Pod, new_labels: Mapping[str, str]) -> Iterator[Obstacle]:
        """Yield the reasons not to start a replacement while the old pod runs with `new_labels`."""
        deployment = self._lookup.deployment(pod)
        if deployment is None:
            unread = "deployments" in self._facts.unread
            yield Obstacle(
                f"its Deployment {'could not be read' if unread else 'does not exist'}", access_denied=unread
            )
        elif not pod.move_record:  # a move that has begun must finish
            yield from self._obstacles_to_new_move(pod, deployment, new_labels)

    def _obstacles_to_new_move(
        self, pod: Pod, deployment: Deployment, new_labels: Mapping[str, str]
    ) -> Iterator[Obstacle]:
        yield from map(Obstacle, self._deployment_obstacles(deployment))
        yield from map(Obstacle, self._node_obstacles(pod))
        yield from map(Obstacle, self._selector_obstacles(pod))
        yield from self._admission_obstacles(pod)
        if unmet := unmet_prerequisite(self._lookup, pod):
            yield Obstacle(unmet.why)
        yield from (Obstacle(why, overridable=True) for why in self._risks(pod, deployment, new_labels))
        for field, what in _REQUIRED_FACTS.items():
            if field in self._facts.unread:
                yield Obstacle(f"{what} could not be read", overridable=True, access_denied=True)

    def _deployment_obstacles(self, deployment: Deployment) -> Iterator[str]:
        if deployment.strategy != "RollingUpdate":
            yield f"its strategy is {deployment.strategy}"
        if deployment.max_surge < 1:
            yield "its maxSurge is 0"
        if deployment.pods - deployment.replicas >= deployment.max_surge:
            yield "a rollout is already using its maxSurge"

    def _node_obstacles(self, pod: Pod) -> Iterator[str]:
        """Yield what ties the pod to its node."""
        for claim in pod.claims:
            volume = self._lookup.volume(pod.namespace, claim)
            if volume is None or not volume.shared:
                yield f"only one node can mount its volume {claim}"
        for storage in pod.storage:
            if storage.kind is StorageKind.DISK:
                yield f"only one node can mount its volume {storage.name}"
        if pod.scheduling.ports:
            yield "it uses a host port"
        if pod.pinned:
            yield "its template sets spec.nodeName"
        if tolerates_cordon(pod):
            yield "it tolerates the cordon"

    def _selector_obstacles(self, pod: Pod) -> Iterator[str]:
        """Yield the objects that would treat the pod differently without its `pod-template-hash` label."""
        lookup = self._lookup
        labels = without_hash(pod)
        if any(HASH_LABEL in service.selector for service in lookup.services_of(pod)):
            yield f"a Service selects it by {HASH_LABEL}"
        for budget in lookup.budgets_of(pod):
            if budget.selector and not budget.selector.holds(labels):
                yield f"PDB {budget.name} selects it by {HASH_LABEL}"
            if not opens_with_more_pods(budget) and self._pdbs_need_controllers:
                yield f"before Kubernetes 1.22, PDB {budget.name} would block all evictions during a move"
        if policy := self._policy_affected_by(pod, HASH_LABEL, labels):
            yield f"{policy} selects it by {HASH_LABEL}"
        # Source: `pkg/controller/controller_ref_manager.go`: a controller adopts each pod that matches its selector
        # and has no controller. It then deletes the pod, or one of its own.
        for workload in lookup.adopters(pod.namespace, labels):
            yield f"{workload.kind} {workload.name} would adopt it, because their selectors overlap"

    @cached_property
    def _pdbs_need_controllers(self) -> bool:
        """Whether one pod without a controller may close a PDB, unless its `minAvailable` is an integer."""
        # Source: kubernetes/kubernetes#103414, in 1.22. No kubelet may be newer than the control plane.
        kubelets = (parse(text) for text in {node.kubelet_version for node in self._facts.nodes})
        return any(version is not None and version.major_minor < (1, 22) for version in kubelets)

    def _admission_obstacles(self, pod: Pod) -> Iterator[Obstacle]:
        """Yield what the dry runs have found."""
        if refusal := self._facts.refused_moves.get(workload_key_of(pod)):
            if refusal.by is RefusedBy.RBAC:
                yield Obstacle(
                    f"you are not allowed to patch pods in {pod.namespace}", overridable=True, access_denied=True
                )
            else:
                yield Obstacle(
                    f"changing its labels was denied: {shorten(refusal.message, MAX_MESSAGE_LENGTH)}",
                    access_denied=True,
                )
        if (refusal := self._facts.refused_pods.get(workload_key_of(pod))) and refusal.by is RefusedBy.QUOTA:
            yield Obstacle("a ResourceQuota has no room for an extra pod")
        # A rejection that the user has not accepted blocks the whole command. Once accepted, a move is pointless.
        if self.accepts_rejected_replacement(pod):
            yield Obstacle("its new pod would be rejected")

    def _risks(self, pod: Pod, deployment: Deployment, new_labels: Mapping[str, str]) -> Iterator[str]:
        """Yield the harm that a move could do, and an eviction does not."""
        for path in self._lookup.describe_host_paths(pod):
            yield f"it writes to {path} on its node"
        for storage in pod.storage:
            if deployment.replicas == 1 and storage.kind in (StorageKind.CLAIM, StorageKind.SHARE):
                yield f"two pods would write to its volume {storage.name}"
        for term in pod.scheduling.avoided_pods:
            if self._may_worsen_spread(pod, term, new_labels):
                yield f"its spread over {term.topology_key} could get worse"

    def _may_worsen_spread(self, pod: Pod, term: PodTerm, new_labels: Mapping[str, str]) -> bool:
        """Return whether a move could unbalance a topology spread constraint or a preferred anti-affinity."""
        # The scheduler counts the old pod, and so avoids its zone. Nothing moves the new pod back afterwards. The old
        # pod's own node is cordoned, so a rule about nodes is not affected.
        # Source: https://github.com/kubernetes/kubernetes/issues/122909
        counts_old_pod = term.selector is not None and term.selector.holds(new_labels)
        if term.topology_key == HOSTNAME or not counts_old_pod:
            return False
        spread_pods = self._lookup.pods_matching_terms(term.topology_key, (term,), pod).pods
        return len(spread_pods) > 1  # a single pod cannot be unbalanced

    def refusal_of_new_pod(self, pod: Pod) -> Refusal | None:
        """Return why the API server would not admit the pod's replacement, even after the eviction."""
        refusal = self._facts.refused_pods.get(workload_key_of(pod))
        return refusal if refusal and refusal.outlasts_old_pod else None

    def accepts_rejected_replacement(self, pod: Pod) -> bool:
        """Return whether the pod's replacement is certain to be refused, and the user accepts that."""
        refusal = self.refusal_of_new_pod(pod)
        return refusal is not None and refusal.by is RefusedBy.KUBERNETES and self.accepts_outage(pod)

    def takes_turns(self, pod: Pod) -> bool:
        """Return whether, without a PDB, the pod's eviction waits until the previous pod of its StatefulSet is back."""
        may_wait = self._flags.replacement_timeout_s > 0 and not self._flags.disable_eviction
        return may_wait and workload_key_of(pod).kind == "StatefulSet" and not pod.manual_step

    def accepts_unmet_prerequisite(self, pod: Pod) -> bool:
        """Return whether the pod's replacement cannot start on any node, and the user accepts that."""
        unmet = unmet_prerequisite(self._lookup, pod)
        return unmet is not None and not unmet.comes_back and self.accepts_outage(pod, unmet.verdict)

    def accepts_outage(self, pod: Pod, verdict: Verdict = Verdict.BLOCKED) -> bool:
        """Return whether the user accepts that the pod's workload does not come back."""
        accepted = self._flags.accepted_risks  # verdicts and workloads, from `--accept ApplicationsAtRisk=`
        return verdict in accepted or f"{pod.namespace}/{workload_key_of(pod).name}" in accepted

    # ---- the labels of Services --------------------------------------------------------------------------------------

    def may_drop_requests_on_exit(self, pod: Pod) -> bool:
        """Return whether the pod is in a Service without a preStop hook. False if the flags ask for plain evictions."""
        plain = self._flags.move_first in ("", MoveFirst.NEVER)  # runs of earlier versions have ""
        return not plain and not self._lookup.has_pre_stop(pod) and bool(self._lookup.services_of(pod))

    def why_stays_in_services(self, pod: Pod, *, moves_first: bool, has_other_backend: bool) -> str:
        """Return why the pod is evicted while in its Services, to follow "it has no preStop hook, and"; else ""."""
        if self._lookup.has_pre_stop(pod) or not self._lookup.services_of(pod):
            return ""
        supports_relabeling = bool(deployment_of(pod))  # other pods always get the general reason at the end
        labels = self.service_labels(pod)
        if supports_relabeling and labels.why_kept:
            return labels.why_kept
        tries_to_leave = has_other_backend and self.mode(pod) is not MoveFirst.NEVER
        if tries_to_leave and self.may_leave_services(pod, labels.to_change, moves_first=moves_first):
            return ""
        return "cannot leave its Services first"

    def service_labels(self, pod: Pod) -> ServiceLabels:
        """Return the fewest labels without which no Service selects the pod, or why they must not change."""
        if changed := lost_service_labels(pod):
            return ServiceLabels(changed)  # a run that was killed has already changed these
        services = self._lookup.services_of(pod)
        if self._lookup.has_pre_stop(pod) or not services:
            return ServiceLabels(to_change={})
        # Source: KEP-1669: with this policy, a node drops connections unless it has a pod, even a terminating one.
        if any(service.local for service in services):
            return _keep_labels("its Service's traffic policy is Local")
        if {"policies", "policy_engines"} & self._facts.unread:
            return _keep_labels("the network policies could not be read")
        if why := why_unsafe_to_relabel(self._facts.policy_engines, pod, services):
            return _keep_labels(why)
        return self._fewest_labels(pod, [service.selector for service in services])

    def _fewest_labels(self, pod: Pod, selectors: list[Mapping[str, str]]) -> ServiceLabels:
        """Keep choosing the label that the most selectors use and no policy depends on, until no selector is left."""
        current = original_labels(pod)
        chosen = {}
        while selectors:
            uses = Counter(key for selector in selectors for key in selector if key != HASH_LABEL)
            if not uses:
                return _keep_labels(f"a Service selects it by {HASH_LABEL}")
            keys = sorted(uses)
            blocking_policy_by_label = {
                key: self._policy_affected_by(pod, key, current | {key: DISCONNECTED_VALUE}) for key in keys
            }
            changeable = [key for key in keys if not blocking_policy_by_label[key]]
            if not changeable:
                return _keep_labels(f"{blocking_policy_by_label[keys[0]]} depends on its labels")
            key = max(changeable, key=lambda label: uses[label])
            chosen[key] = current[key]
            selectors = [selector for selector in selectors if key not in selector]
        return ServiceLabels(chosen)

    def _policy_affected_by(self, pod: Pod, key: str, changed: Mapping[str, str]) -> str:
        """Describe a policy that treats the pod differently if the label `key` changes like this; "" if none."""
        before = original_labels(pod)
        for each in self._lookup.policies_about(key, pod.namespace):
            if each.selector.holds(before) != each.selector.holds(changed):
                return f"{each.kind} {each.policy}"
        return ""
