"""Give each pod of a simulation its verdict, with a reason and a hint. Pure.

A `Departure` is what became of one pod in one simulation of the drains.
A pod "moves first" if its replacement starts before its eviction.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import replace
from functools import cached_property

from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import Budget, EmptyDirContent, Pod, Webhook, Workload
from orchestrator.kube.scheduling import DEFAULT_SCHEDULER
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.maintenance.drain_rules.budgets import ALLOW_UNHEALTHY, why_closed
from orchestrator.maintenance.drain_rules.classification import runs_job
from orchestrator.maintenance.drain_rules.interrupts import serves_volumes, workload_name
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.drain_rules.placement import tolerates_cordon
from orchestrator.maintenance.forecast import scheduler
from orchestrator.maintenance.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.forecast.eviction_strategies import obstacle_to_moving_first
from orchestrator.maintenance.forecast.facts import PodImpact, Verdict
from orchestrator.maintenance.forecast.lookup import NAMESPACE_NAME, Lookup
from orchestrator.maintenance.forecast.moves import MAX_MESSAGE_LENGTH, MoveRules
from orchestrator.maintenance.forecast.on_demand import opening_condition, opens_on_demand, operator_of
from orchestrator.maintenance.forecast.scheduler import Unfit
from orchestrator.maintenance.forecast.simulations import Departure, Removal
from orchestrator.output.text import count, short_duration
from orchestrator.text import names, shorten

#: A Job waits at least this long before it replaces a pod. Source: `pkg/controller/job`, `DefaultJobPodFailureBackOff`.
_JOB_BACKOFF_S = 10.0
#: Rules that keep a second pod of a workload off a node.
_ONE_POD_PER_NODE = frozenset({scheduler.ANTI_AFFINITY, scheduler.PORT, scheduler.VOLUME, scheduler.SPREAD})
#: Reasons that say little about a pod, the least informative last.
_GENERIC_REASONS = (scheduler.SELECTOR, *scheduler.NODE_UNAVAILABLE_REASONS)
_MAKE_ROOM_HINT = "uncordon or add a node, or lower the pod's resource requests"
_REMEDIES = {
    scheduler.SELECTOR: "label another node to match its nodeSelector or node affinity",
    scheduler.VOLUME: "add a node that can mount its volume",
    scheduler.SPREAD: "set `nodeTaintsPolicy: Honor` or `ScheduleAnyway` in its topologySpreadConstraints",
    scheduler.AFFINITY: "free up room next to the pods that it needs, or make its pod affinity preferred",
    scheduler.ANTI_AFFINITY: "add a node, or make the anti-affinity preferred instead of required",
    **dict.fromkeys((scheduler.PORT, *scheduler.NODE_UNAVAILABLE_REASONS), "uncordon or add a node"),
}
_MOVES_FIRST = "its replacement starts first"
_LET_FINISH = "to let it finish first, use --wait-for-jobs 2h"
_ADD_CONTROLLER_HINT = "run these pods under a controller, or relax the PDB so that all of them can be evicted"


def explain_unschedulable(unfit: Unfit) -> tuple[str, str]:
    """Return why a pod cannot be scheduled, and a hint."""

    def most_informative_first(why: str) -> tuple[int, int, str]:
        generic_rank = _GENERIC_REASONS.index(why) if why in _GENERIC_REASONS else -1
        node_count = unfit.reasons[why]
        return generic_rank, -node_count, why

    reasons = sorted(unfit.reasons, key=most_informative_first)
    listed = ", ".join(f"{why} ({count(unfit.reasons[why], 'node')})" for why in reasons)
    main_reason = next(iter(reasons), "")
    return f"its new pod cannot be scheduled: {listed}", _REMEDIES.get(main_reason, _MAKE_ROOM_HINT)


def why_unpredictable(lookup: Lookup, pod: Pod, unfit: Unfit | None) -> str:
    """Describe why the simulations cannot predict whether the pod fits; "" if they can."""
    rules = pod.scheduling
    seems_to_fit = unfit is None
    if rules.scheduler != DEFAULT_SCHEDULER:
        return f"it uses the custom scheduler {rules.scheduler}"
    if seems_to_fit and rules.devices:
        return "it claims devices, and the forecast cannot tell which nodes have them"
    if seems_to_fit and pod.claims and "volumes" in lookup.facts.unread:
        return "its volumes could not be read, and may bind it to a node"
    if any(_needs_unread_labels(lookup, term.namespace_selector) for term in (*rules.affinity, *rules.anti_affinity)):
        return "its affinity rules depend on namespace labels, which could not be read"
    if unfit and unfit.preempts:
        return "it fits only if the scheduler preempts lower-priority pods"
    return ""


def _needs_unread_labels(lookup: Lookup, selector: Selector | None) -> bool:
    """Return whether a selector of namespaces asks for labels that could not be read."""
    keys = selector.keys if selector else set()
    return "namespaces" in lookup.facts.unread and bool(keys - {NAMESPACE_NAME})


def why_job_fails(lookup: Lookup, pod: Pod, lost_pods: int, *, evicted: bool) -> str:
    """Return the rule that fails the pod's Job if it loses this many pods, or ""."""
    workload = lookup.workload(pod)
    if workload is None or workload.job is None:
        return ""
    # The action of its podFailurePolicy. `Count` uses up one retry for each pod.
    action = workload.job.on_disruption if evicted else "Count"
    if action in ("FailJob", "FailIndex"):
        return f"podFailurePolicy: {action}"
    runs_out_of_retries = action == "Count" and lost_pods > workload.job.retries_left
    return workload.job.limit_description if runs_out_of_retries else ""


def with_side_effects(lookup: Lookup, impact: PodImpact, pod: Pod, *, causes_outage: bool) -> PodImpact:
    """Add how the pod's replacement differs from it. In an outage, even replicated emptyDir data is lost."""
    lost = {EmptyDirContent.DATA, EmptyDirContent.REPLICATED} if causes_outage else {EmptyDirContent.DATA}
    mounts = () if runs_job(pod) else pod.empty_dir_mounts  # a Job's verdict covers its work
    return replace(
        impact,
        data_paths=tuple(each.path for each in mounts if each.content in lost),
        scratch_paths=tuple(each.path for each in mounts if each.content not in lost),
        changes_revision=_changes_revision(lookup.workload(pod), pod),
        manual_step="" if runs_job(pod) else pod.manual_step,
    )


def _changes_revision(workload: Workload | None, pod: Pod) -> bool:
    """Return whether a StatefulSet recreates the pod from a newer template."""
    if workload is None or workload.kind != "StatefulSet":
        return False
    revision = pod.labels.get("controller-revision-hash")
    is_outdated = bool(revision and workload.revision) and revision != workload.revision
    # Source: `pkg/controller/statefulset`, newVersionedStatefulSetPod: only ordinals below the partition keep their old
    # revision.
    ordinal = pod.name.rpartition("-")[2]
    return is_outdated and ordinal.isdecimal() and int(ordinal) >= workload.partition


def _describe_failed_requests(why_in_service: str) -> str:
    return f"a few requests may fail: it has no preStop hook, and {why_in_service}"


def _describe_gap(seconds: float | None) -> str:
    """Describe for how long a pod is missing."""
    return "until its new pod is Ready" if seconds is None else f"for about {short_duration(max(1.0, seconds))}"


def _describe_pdb(budget: Budget) -> str:
    return f"PDB {budget.name} ({budget.rule})"


def _interrupt_hint(pod: Pod) -> str:
    return f"accept its downtime with `--interrupt {workload_name(pod)}`"


def _base_impact(departure: Departure) -> PodImpact:
    """Return what every rule starts from: the pod is rescheduled. The rule adds `why`, and may change the verdict."""
    impact = PodImpact(departure.pod.key, departure.node, Verdict.RESCHEDULED, why="")
    if unfit := departure.scheduling_failure:
        return replace(
            impact,
            pending=True,
            insufficient_resources=unfit.capacity_reasons,
            excluded_from_all_nodes=unfit.excluded_from_all_nodes,
        )
    return impact


def _tolerates_missing_pod(unfit: Unfit) -> bool:
    """Return whether the workload runs one pod on each node or in each zone, and so is designed to lose one."""
    specific_reasons = set(unfit.reasons) - set(_GENERIC_REASONS)
    return bool(specific_reasons) and specific_reasons <= _ONE_POD_PER_NODE


def _missing_pod_count(workload: Workload | None, existing_count: int) -> int:
    """Return how many replicas the workload has yet to create."""
    wanted_count = workload.wanted if workload and not workload.job else None
    return max(0, wanted_count - existing_count) if wanted_count else 0


def _may_intercept(lookup: Lookup, webhook: Webhook, pod: Pod) -> bool:
    """Return whether the webhook's selectors match the pod. Namespace labels that could not be read might."""
    namespace_matches = webhook.namespaces.holds(lookup.namespace_labels(pod.namespace))
    return webhook.pods.holds(pod.labels) and (namespace_matches or _needs_unread_labels(lookup, webhook.namespaces))


def _as_blocked(impact: PodImpact, why: str, remedy: str) -> PodImpact:
    """Return the impact with the verdict "blocked", which the user must accept before the command starts."""
    return replace(impact, verdict=Verdict.BLOCKED, why=why, remedy=remedy, verdict_to_accept=Verdict.BLOCKED)


def _as_delayed(impact: PodImpact, why: str) -> PodImpact:
    return replace(impact, verdict=Verdict.DELAYED, why=why)


def _as_downtime(impact: PodImpact, why: str, remedy: str = "", *, others_serve: bool) -> PodImpact:
    suffix = "; its other pods keep serving" if others_serve else ""
    return replace(impact, verdict=Verdict.DOWNTIME, why=why + suffix, remedy=remedy, others_serve=others_serve)


def _is_among_last_ready(departure: Departure) -> bool:
    return departure.all_ready_pods_leave and departure.pod.ready


def _move_unblocks_pdb(departure: Departure, budget: Budget) -> bool:
    """If the replacement starts first, even a PDB that needs all pods has one to spare. Return whether that applies."""
    is_satisfied_by_all_pods = 0 < budget.needed <= budget.expected
    has_valid_status = not budget.failed
    return departure.tries_move and is_satisfied_by_all_pods and has_valid_status


class ImpactRules:
    """Works out the impact on each pod that has to leave its node in a simulation."""

    def __init__(self, lookup: Lookup, flags: DrainParams, rules: MoveRules, removed: Container[str]) -> None:
        self._lookup = lookup
        self._removed_nodes = removed  # nodes that do not come back
        self._flags = flags
        self._move_rules = rules
        self._has_autoscaler = has_autoscaler(lookup.facts)
        self._cordon_unblocks_cache: dict[str, bool] = {}  # by the key of the PDB

    def impacts_of(self, identity: ApplicationKey, departures: Sequence[Departure]) -> list[PodImpact]:
        """Return the impact of each departure of a workload."""
        has_manual_step = any(each.pod.manual_step for each in departures)
        startup_time_s = None if has_manual_step else self._lookup.startup_time_s(identity)
        impacts = []
        for departure in departures:
            impact = self._impact_of_departure(identity, departure, len(departures), startup_time_s)
            causes_outage = self._causes_outage(departure)
            impacts.append(with_side_effects(self._lookup, impact, departure.pod, causes_outage=causes_outage))
        return impacts

    def _impact_of_departure(
        self, identity: ApplicationKey, departure: Departure, pod_count: int, startup_time_s: float | None
    ) -> PodImpact:
        pod = departure.pod
        base = _base_impact(departure)
        if not departure.has_left_node:
            return self._impact_if_not_evicted(base, departure)
        runs_to_completion = identity.kind == "Job" or runs_job(pod)  # also true for CI runners and workflows
        if runs_to_completion:
            job_impact = self._job_impact(base, departure, pod_count)
            if job_impact:
                return job_impact
        pinned = departure.removal is Removal.RECREATED_ON_SAME_NODE
        if pinned or tolerates_cordon(pod):
            why = "its template sets spec.nodeName" if pinned else "it tolerates the cordon"
            return replace(base, verdict=Verdict.STAYS, why=f"{why}, so its new pod may start on the same node")
        if departure.removal is Removal.NOT_RECREATED:
            return replace(base, verdict=Verdict.DATA_LOSS, why="it has no controller, so nothing would recreate it")
        if why := why_unpredictable(self._lookup, pod, departure.scheduling_failure):
            impact = replace(base, verdict=Verdict.UNKNOWN, why=why)
        else:
            impact = self._impact_of_replacement(base, departure, startup_time_s)
        impact = self._with_admission(impact, pod)
        return self._with_lost_data(impact, departure)

    def _impact_of_replacement(
        self, impact: PodImpact, departure: Departure, startup_time_s: float | None
    ) -> PodImpact:
        """Return the impact on a pod whose replacement goes through the scheduler."""
        if departure.scheduling_failure:
            impact = self._impact_if_pending(impact, departure, departure.scheduling_failure)
        else:
            impact = self._impact_if_schedulable(impact, departure, startup_time_s)
        if self._causes_outage(departure):
            return self._with_webhooks(impact, departure)
        return self._with_failed_requests(impact, departure)

    def _with_failed_requests(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add that requests may fail while the workload's other pods keep serving."""
        # `is_expected` leaves out the rescheduled pods that serve nothing: those of Jobs, and unready ones.
        is_routine_reschedule = impact.verdict is Verdict.RESCHEDULED and impact.is_expected
        keeps_serving = impact.is_degraded or is_routine_reschedule
        if departure.moved_first or not keeps_serving:
            return impact
        why = self._move_rules.why_stays_in_services(
            departure.pod, moves_first=False, has_other_backend=not departure.all_ready_pods_leave
        )
        if not why:
            return impact
        return replace(impact, why=f"{impact.why}; {_describe_failed_requests(why)}", drops_requests=True)

    def _with_admission(self, impact: PodImpact, pod: Pod) -> PodImpact:
        """Add what the dry run of the new pod has found."""
        refusal = self._move_rules.refusal_of_new_pod(pod)
        if refusal is None or impact.needs_acceptance:
            return impact
        message = shorten(refusal.message, MAX_MESSAGE_LENGTH)
        if refusal.by is RefusedBy.KUBERNETES:
            why = f"its new pod would be rejected: {message}"
            remedy = "fix its pod template or its namespace"
            return replace(_as_blocked(impact, why, remedy), gap_s=None)
        # Unlike built-in admission, a webhook or policy may answer differently when the controller creates the pod.
        return replace(
            impact, verdict=Verdict.UNKNOWN, why=f"a dry run of its new pod was rejected: {message}", gap_s=None
        )

    def _with_lost_data(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add the data that the new pod will not have."""
        pod = departure.pod
        notes = [f"the data in its ephemeral volume {name} is deleted" for name in pod.ephemeral_volumes]
        returns_to_node = impact.pending and departure.node not in self._removed_nodes
        paths = [] if returns_to_node else self._lookup.describe_host_paths(pod)
        notes += [f"the data in {path} stays on {departure.node}" for path in paths]
        if not notes:
            return impact
        return replace(
            impact, why="; ".join([impact.why, *notes]), leaves_host_path_data=bool(paths), is_expected=False
        )

    def _impact_if_moved_first(self, impact: PodImpact, pod: Pod) -> PodImpact:
        why_in_service = self._move_rules.why_stays_in_services(pod, moves_first=True, has_other_backend=True)
        why = f"no downtime: {_MOVES_FIRST}"
        if why_in_service:
            why = f"{_MOVES_FIRST}, but {_describe_failed_requests(why_in_service)}"
        return replace(impact, why=why, gap_s=0.0, is_expected=True, drops_requests=bool(why_in_service))

    def _obstacle_suffix(self, departure: Departure) -> str:
        """Return the end of a reason that says why the pod does not move first; "" if nobody expects it to."""
        obstacle = obstacle_to_moving_first(self._move_rules, departure)
        return f"; its replacement cannot start first: {obstacle.why}" if obstacle else ""

    # ---- pods that leave ---------------------------------------------------------------------------------------------

    def _job_impact(self, impact: PodImpact, departure: Departure, pod_count: int) -> PodImpact | None:
        """Return the impact on a pod that runs to completion; None if its Job simply retries it."""
        age = short_duration(self._lookup.facts.now - departure.pod.created)
        kind = workload_key_of(departure.pod).kind
        if departure.removal is Removal.FINISHES:
            limit = short_duration(self._flags.wait_for_jobs_s)
            why = f"the drain waits up to {limit} for the {kind}, which has run for {age}"
            return _as_delayed(impact, why)
        if kind != "Job":  # only the retry rules of Jobs are known
            why = f"it is interrupted after running for {age}, and its {kind} may not restart it"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=_LET_FINISH)
        if "workloads" in self._lookup.facts.unread:
            return replace(impact, verdict=Verdict.UNKNOWN, why="its Job could not be read, and may not allow a retry")
        if rule := why_job_fails(self._lookup, departure.pod, pod_count, evicted=not self._flags.disable_eviction):
            why = f"the Job has run for {age}, and fails if this pod is evicted ({rule})"
            return replace(
                impact, verdict=Verdict.DATA_LOSS, why=why, remedy=_LET_FINISH, verdict_to_accept=Verdict.DATA_LOSS
            )
        return None

    def _causes_outage(self, departure: Departure) -> bool:
        """Return whether the pod's workload has no Ready pod for a while."""
        return _is_among_last_ready(departure) and not self._spares_last_pod(departure)

    def _spares_last_pod(self, departure: Departure) -> bool:
        """Return whether a move, a PDB or the eviction order keeps a Ready pod running until a new one is Ready."""
        waits_for_new_node = departure.tries_move and self._may_get_new_node(departure.scheduling_failure)
        if departure.moved_first or waits_for_new_node:
            return True
        if departure.budget:
            return departure.budget.needed != 0
        return self._can_evict_in_turns(departure)

    def _can_evict_in_turns(self, departure: Departure) -> bool:
        """Without a PDB, the drain evicts the last Ready pod after the others are replaced. Return whether it can."""
        is_deleted = self._flags.disable_eviction or departure.removal is Removal.INTERRUPTED
        is_only_pod = departure.ready_leaving_count == 1
        if is_deleted or is_only_pod or self._flags.replacement_timeout_s <= 0:
            return False
        unfit = departure.scheduling_failure
        replacement_finds_node = unfit is None or self._may_get_new_node(unfit)
        return replacement_finds_node and replicated_application(departure.pod) is not None

    def _impact_if_schedulable(
        self, impact: PodImpact, departure: Departure, startup_time_s: float | None
    ) -> PodImpact:
        pod = departure.pod
        if departure.removal is Removal.EVICTION_REQUESTED:
            return _as_delayed(impact, f"the drain waits for its responders: {names(pod.responders)}")
        if departure.moved_first:
            return self._impact_if_moved_first(impact, pod)
        if workload_key_of(pod).kind == "Job":
            age = short_duration(self._lookup.facts.now - pod.created)
            gap_s = None if startup_time_s is None else startup_time_s + _JOB_BACKOFF_S
            return replace(impact, why=f"the Job restarts on another node after running for {age}", gap_s=gap_s)
        if not pod.ready:
            return replace(impact, why="no impact: it is already not Ready", gap_s=0.0)
        impact = replace(impact, gap_s=startup_time_s, eviction_rounds=departure.rounds)
        if self._causes_outage(departure):
            how = "deleted (--interrupt)" if departure.removal is Removal.INTERRUPTED else "evicted"
            which = (
                f"its only pod is {how}" if departure.ready_leaving_count == 1 else f"all of its Ready pods are {how}"
            )
            return replace(
                impact,
                verdict=Verdict.DOWNTIME,
                why=f"{which}, so it is down {_describe_gap(startup_time_s)}{self._obstacle_suffix(departure)}",
            )
        rounds = f"; its PDB requires {departure.rounds} rounds" if departure.rounds > 1 else ""
        return replace(
            impact,
            why=f"one pod fewer {_describe_gap(startup_time_s)}{rounds}{self._obstacle_suffix(departure)}",
            is_expected=True,
        )

    def _impact_if_pending(self, impact: PodImpact, departure: Departure, unfit: Unfit) -> PodImpact:
        """Return the impact of a Pending replacement: downtime if that is temporary or by design, else "blocked"."""
        pod = departure.pod
        node = departure.node
        is_among_last = departure.all_ready_pods_leave and not self._has_peers(pod)
        others_serve = pod.ready and not is_among_last
        if why_bound := self._why_bound_to_node(pod, node):
            return _as_downtime(impact, why_bound, others_serve=others_serve)

        why, remedy = explain_unschedulable(unfit)
        if self._may_get_new_node(unfit):
            return self._impact_with_autoscaler(impact, departure, why, others_serve=others_serve)

        may_stay_pending = self._pending_is_acceptable(departure, unfit, others_serve=others_serve)
        node_returns = node not in self._removed_nodes
        if departure.eventually_scheduled or (may_stay_pending and node_returns):
            return _as_downtime(impact, f"until {node} is back, {why}", remedy, others_serve=others_serve)
        if not pod.ready and node_returns:
            return _as_downtime(impact, f"it is already not Ready, and {why}", remedy, others_serve=others_serve)
        return _as_blocked(impact, why, remedy)

    def _impact_with_autoscaler(
        self, impact: PodImpact, departure: Departure, why_pending: str, *, others_serve: bool
    ) -> PodImpact:
        """Return a delay if the drain keeps an old pod running until the new node is there; otherwise, downtime."""
        keeps_old_pod = departure.tries_move or (_is_among_last_ready(departure) and self._spares_last_pod(departure))
        return (
            _as_delayed(impact, f"the drain waits for the autoscaler to add a node; {why_pending}")
            if keeps_old_pod
            else _as_downtime(impact, f"until the autoscaler adds a node, {why_pending}", others_serve=others_serve)
        )

    def _pending_is_acceptable(self, departure: Departure, unfit: Unfit, *, others_serve: bool) -> bool:
        """Return whether the new pod may wait for the drained node without blocking the command."""
        is_unavoidable = departure.node == self._only_worker
        user_accepts_downtime = departure.removal is Removal.INTERRUPTED
        return is_unavoidable or user_accepts_downtime or (others_serve and _tolerates_missing_pod(unfit))

    def _why_bound_to_node(self, pod: Pod, node: str) -> str:
        lookup = self._lookup
        if any(lookup.node_storing(volume) == node for volume in lookup.volumes_of(pod)):
            return f"its volume is on {node}"
        operator = lookup.operator(pod)
        if operator and not any(lookup.allows_node(pod, other) for other in lookup.nodes if other != node):
            return f"{operator} keeps it on {node}"
        return ""

    def _has_peers(self, pod: Pod) -> bool:
        """Return whether a PDB groups the pod with Ready pods of the same operator on other nodes."""
        # Source: Rook, `design/ceph/ceph-managed-disruptionbudgets.md`: a Deployment for each OSD, and one PDB for all.
        lookup = self._lookup
        operator = self._lookup.operator(pod)
        if not operator or self._flags.disable_eviction:
            return False
        budgets = [budget for budget in lookup.budgets_of(pod) if budget.needed > 0]
        covered = (other for budget in budgets for other in lookup.selected_pods(budget.selector, budget.namespace))
        peers = (
            other for other in covered if workload_key_of(other) != workload_key_of(pod) and other.node != pod.node
        )
        return any(peer.ready and lookup.operator(peer) == operator for peer in peers)

    def _may_get_new_node(self, unfit: Unfit | None) -> bool:
        """Return whether the pod is Pending, and an autoscaler may add a node for it."""
        return unfit is not None and self._has_autoscaler and may_add_node(unfit)

    @cached_property
    def _only_worker(self) -> str:
        """The only node for workloads, whose drain makes downtime unavoidable; "" if there are several."""
        nodes = self._lookup.facts.nodes
        workers = [n.name for n in nodes if not any("node-role.kubernetes.io/" in taint.key for taint in n.taints)]
        return workers[0] if len(workers) == 1 else ""

    # ---- webhooks ----------------------------------------------------------------------------------------------------

    def _with_webhooks(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add the effect of the outage if the workload serves an admission webhook."""
        pod = departure.pod
        lookup = self._lookup
        fail_closed = [each for each in lookup.webhooks.get(workload_key_of(pod), ()) if each.fails_closed]
        if not fail_closed:
            return impact
        remedy = "run its pods on several nodes, and give it a PDB"
        # A webhook that has to admit its own backend's new pod is a deadlock.
        may_match = [webhook for webhook in fail_closed if _may_intercept(lookup, webhook, pod)]
        known_to_match = [webhook for webhook in may_match if not _needs_unread_labels(lookup, webhook.namespaces)]
        for webhook in known_to_match:
            if not webhook.conditional:  # the forecast cannot evaluate matchConditions
                why = f"it is the only backend of webhook {webhook.name}, which has to admit its new pod"
                return _as_blocked(impact, why, remedy)
        if may_match and not impact.needs_acceptance:
            likeliest = known_to_match[0] if known_to_match else may_match[0]
            why = f"it is the only backend of webhook {likeliest.name}, which may have to admit its new pod"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=remedy)
        return replace(impact, why=f"{impact.why}; webhook {fail_closed[0].name} rejects new pods during that time")

    # ---- pods that cannot leave --------------------------------------------------------------------------------------

    def _impact_if_not_evicted(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Return the impact on a pod that its PDB keeps, or that `--move-first always` finds no other node for."""
        pod = departure.pod
        budget = departure.budget
        unfit = departure.scheduling_failure
        if budget and (on_purpose := self._impact_if_blocked_on_purpose(impact, pod, budget)):
            return on_purpose
        if unfit is None:
            assert budget is not None  # noqa: S101  nothing else keeps a pod
            return self._impact_if_blocked_by_pdb(impact, departure, budget)
        why, remedy = explain_unschedulable(unfit)
        if unknown := why_unpredictable(self._lookup, pod, unfit):
            return replace(impact, verdict=Verdict.UNKNOWN, why=unknown)
        if self._may_get_new_node(unfit):
            return _as_delayed(impact, f"the drain waits for the autoscaler to add a node; {why}")
        blocker = _describe_pdb(budget) if budget else "--move-first always"
        return _as_blocked(impact, f"{blocker} blocks the eviction, and {why}", remedy)

    def _impact_if_blocked_on_purpose(self, impact: PodImpact, pod: Pod, budget: Budget) -> PodImpact | None:
        """Return the impact on a pod whose PDB blocks on purpose, for a while or permanently; else None."""
        pdb = _describe_pdb(budget)
        # Longhorn keeps the PDB of a node's instance manager while the node has the last replica of a volume.
        if serves_volumes(pod) and (volumes := self._lookup.facts.last_longhorn_replicas.get(pod.node)):
            why = f"{pdb} never allows the eviction: {pod.node} has the last healthy replica of {names(volumes, 3)}"
            remedy = "add a replica on another node, or change Longhorn's setting node-drain-policy"
            return _as_blocked(impact, why, remedy)
        if condition := opening_condition(self._lookup, pod, budget):
            delayed = _as_delayed(impact, f"{pdb} blocks until {condition}")
            return replace(delayed, is_expected=self._cordon_unblocks(budget))
        if operator := operator_of(self._lookup, pod, budget):
            why = f"{pdb} never allows the eviction, because {operator} has no other instance that could take over"
            remedy = f"run a second instance, or {_interrupt_hint(pod)}"
            return _as_blocked(impact, why, remedy)
        return None

    def _cordon_unblocks(self, budget: Budget) -> bool:
        if budget.key not in self._cordon_unblocks_cache:
            self._cordon_unblocks_cache[budget.key] = opens_on_demand(self._lookup, budget)
        return self._cordon_unblocks_cache[budget.key]

    def _impact_if_blocked_by_pdb(self, impact: PodImpact, departure: Departure, budget: Budget) -> PodImpact:
        """Return the impact on a pod whose PDB has no pod to spare."""
        pod = departure.pod
        pdb = _describe_pdb(budget)
        blockage = why_closed(budget)
        covered = self._lookup.selected_pods(budget.selector, budget.namespace)
        missing_pods = _missing_pod_count(self._lookup.workload(pod), len(covered))
        may_allow_later = missing_pods > 0 or _move_unblocks_pdb(departure, budget)
        if blockage and blockage.is_permanent and not may_allow_later:
            why = f"{pdb}: {blockage.why}{self._obstacle_suffix(departure)}"
            is_only_pod = pod.controller is not None and len(covered) == 1
            remedy = f"{blockage.remedy}; or {_interrupt_hint(pod)}" if is_only_pod else blockage.remedy
            return _as_blocked(impact, why, remedy)
        if unready := [other for other in covered if not other.ready]:
            unready_names = names(
                [f"{p.name} ({p.waiting_reason})" if p.waiting_reason else p.name for p in unready], 2
            )
            remedy = "fix the unready pods" if pod.ready else f"fix the unready pods, or {ALLOW_UNHEALTHY}"
            why = f"{pdb} blocks until more pods are Ready; not Ready: {unready_names}"
            return replace(_as_delayed(impact, why), remedy=remedy)
        if missing_pods:
            return _as_delayed(impact, f"{pdb} blocks until its {count(missing_pods, 'missing pod')} can be created")
        # The PDB allows evictions now, but the simulation has used them up.
        if budget.allowed > 0:
            why = f"{pdb} blocks the last evictions, because evicted pods are not replaced"
            return _as_blocked(impact, why, _ADD_CONTROLLER_HINT)
        return _as_delayed(impact, f"{pdb} blocks until its status is up to date")
