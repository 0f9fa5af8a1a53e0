"""Give each pod of a simulation its verdict, with a reason and a hint. Pure.

A `Departure` is what became of one pod in one simulation of the drains.
A pod "moves first" if its replacement starts before its eviction.
"""

from __future__ import annotations

from collections.abc import Container, Sequence
from dataclasses import replace
from functools import cached_property

from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import EmptyDirContent, JobRules, Pod
from orchestrator.kube.scheduling import DEFAULT_SCHEDULER
from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.maintenance.drain.forecast import scheduler
from orchestrator.maintenance.drain.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.drain.forecast.facts import PodImpact, Verdict
from orchestrator.maintenance.drain.forecast.lookup import Lookup
from orchestrator.maintenance.drain.forecast.moves import MAX_MESSAGE_LENGTH, MoveRules
from orchestrator.maintenance.drain.forecast.new_pods import changes_revision, controller_of
from orchestrator.maintenance.drain.forecast.pdb_impacts import PdbImpactRules, describe_pdb
from orchestrator.maintenance.drain.forecast.prerequisites import unmet_prerequisite
from orchestrator.maintenance.drain.forecast.scheduler import Unfit
from orchestrator.maintenance.drain.forecast.simulations import Departure, Removal
from orchestrator.maintenance.drain.forecast.verdicts import as_blocked, as_delayed, as_downtime, obstacle_suffix
from orchestrator.maintenance.drain.forecast.webhook_impacts import needs_unread_labels, with_webhooks
from orchestrator.maintenance.drain.rules.classification import runs_job
from orchestrator.maintenance.drain.rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain.rules.params import DrainParams
from orchestrator.maintenance.drain.rules.placement import tolerates_cordon
from orchestrator.messages.text import names, shorten
from orchestrator.output.text import count, short_duration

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
    rules = lookup.replacement(pod).scheduling
    seems_to_fit = unfit is None
    if rules.scheduler != DEFAULT_SCHEDULER:
        return f"it uses the custom scheduler {rules.scheduler}"
    if seems_to_fit and rules.devices:
        return "it claims devices, and the forecast cannot tell which nodes have them"
    if seems_to_fit and pod.claims and "volumes" in lookup.facts.unread:
        return "its volumes could not be read, and may bind it to a node"
    if any(needs_unread_labels(lookup, term.namespace_selector) for term in (*rules.affinity, *rules.anti_affinity)):
        return "its affinity rules depend on namespace labels, which could not be read"
    return _why_may_fit_anyway(lookup, pod, unfit) if unfit else ""


def _why_may_fit_anyway(lookup: Lookup, pod: Pod, unfit: Unfit) -> str:
    if unfit.preempts:
        return "it fits only if the scheduler preempts lower-priority pods"
    # Without a dry run, it is not known what a webhook such as the Vertical Pod Autoscaler's does to the template.
    new = lookup.facts.new_pods.get(controller_of(pod))
    has_template_requests = new is not None and not new.admitted and lookup.replacement(pod).requests != pod.requests
    if unfit.capacity_reasons and has_template_requests and lookup.facts.webhooks:
        return "its template requests more than any node has free, but a webhook may lower that"
    return ""


def why_job_fails(job: JobRules, action: str, lost_pods: int) -> str:
    """Return the rule that fails a Job if it loses this many pods, or "". `action` is that of its podFailurePolicy."""
    if action in ("FailJob", "FailIndex"):
        return f"podFailurePolicy: {action}"
    runs_out_of_retries = action == "Count" and lost_pods > job.retries_left  # `Count` uses up one retry for each pod
    return job.limit_description if runs_out_of_retries else ""


def with_side_effects(lookup: Lookup, impact: PodImpact, pod: Pod, *, causes_outage: bool) -> PodImpact:
    """Add how the pod's replacement differs from it. In an outage, even replicated emptyDir data is lost."""
    lost = {EmptyDirContent.DATA, EmptyDirContent.REPLICATED} if causes_outage else {EmptyDirContent.DATA}
    mounts = () if runs_job(pod) else pod.empty_dir_mounts  # a Job's verdict covers its work
    return replace(
        impact,
        data_paths=tuple(each.path for each in mounts if each.content in lost),
        scratch_paths=tuple(each.path for each in mounts if each.content not in lost),
        changes_revision=changes_revision(lookup.workload(pod), pod),
        manual_step="" if runs_job(pod) else pod.manual_step,
    )


def _describe_failed_requests(why_in_service: str) -> str:
    return f"a few requests may fail: it has no preStop hook, and {why_in_service}"


def _describe_gap(seconds: float | None) -> str:
    """Describe for how long a pod is missing."""
    return "until its new pod is Ready" if seconds is None else f"for about {short_duration(max(1.0, seconds))}"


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


def _is_among_last_ready(departure: Departure) -> bool:
    return departure.all_ready_pods_leave and departure.pod.ready


class ImpactRules:
    """Works out the impact on each pod that has to leave its node in a simulation."""

    def __init__(self, lookup: Lookup, flags: DrainParams, rules: MoveRules, removed: Container[str]) -> None:
        self._lookup = lookup
        self._removed_nodes = removed  # nodes that do not come back
        self._flags = flags
        self._move_rules = rules
        self._has_autoscaler = has_autoscaler(lookup.facts)
        self._pdb_rules = PdbImpactRules(lookup, rules)

    def impacts_of(self, identity: ApplicationKey, departures: Sequence[Departure]) -> list[PodImpact]:
        """Return the impact of each departure of a workload."""
        has_manual_step = any(each.pod.manual_step for each in departures)
        startup_time_s = None if has_manual_step else self._lookup.startup_time_s(identity)
        impacts = []
        for departure in departures:
            impact = self._impact_of_departure(identity, departure, len(departures), startup_time_s)
            impact = self._with_prerequisites(impact, departure)
            causes_outage = self._causes_outage(departure)
            impacts.append(with_side_effects(self._lookup, impact, departure.pod, causes_outage=causes_outage))
        return impacts

    def _impact_of_departure(
        self, identity: ApplicationKey, departure: Departure, pod_count: int, startup_time_s: float | None
    ) -> PodImpact:
        """Try the special cases in order. For an ordinary pod, the verdict depends on its replacement."""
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
        elif (first := departure.waits_for) and departure.pod.ready:
            why = f"its StatefulSet creates no new pod while {first.pod.name} is Pending (OrderedReady)"
            impact = as_downtime(impact, why, others_serve=not departure.all_ready_pods_leave)
        else:
            impact = self._impact_if_schedulable(impact, departure, startup_time_s)
        if self._causes_outage(departure):
            return with_webhooks(self._lookup, impact, departure.pod)
        return self._with_failed_requests(impact, departure)

    # ---- additions to an impact --------------------------------------------------------------------------------------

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

    def _with_prerequisites(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add what the new pod would lack on any node."""
        unmet = unmet_prerequisite(self._lookup, departure.pod)
        if unmet is None or departure.removal is Removal.FINISHES:
            return impact
        if impact.verdict_to_accept and not unmet.verdict.is_worse_than(impact.verdict_to_accept):
            return impact
        return replace(
            impact,
            verdict=unmet.verdict,
            verdict_to_accept=unmet.verdict,
            why=unmet.why,
            remedy=unmet.remedy,
            gap_s=None,
            is_expected=False,
        )

    def _with_admission(self, impact: PodImpact, pod: Pod) -> PodImpact:
        """Add what the dry run of the new pod has found."""
        refusal = self._move_rules.refusal_of_new_pod(pod)
        if refusal is None or impact.needs_acceptance:
            return impact
        message = shorten(refusal.message, MAX_MESSAGE_LENGTH)
        if refusal.by is RefusedBy.KUBERNETES:
            why = f"its new pod would be rejected: {message}"
            remedy = "fix its pod template or its namespace"
            return replace(as_blocked(impact, why, remedy), gap_s=None)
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

    # ---- whether a workload loses all its Ready pods -----------------------------------------------------------------

    def _causes_outage(self, departure: Departure) -> bool:
        """Return whether the pod's workload has no Ready pod for a while."""
        return _is_among_last_ready(departure) and not self._spares_last_pod(departure)

    def _spares_last_pod(self, departure: Departure) -> bool:
        """Return whether a move, a PDB or the eviction order keeps a Ready pod running until a new one is Ready."""
        waits_for_new_node = self._moves_to_new_node(departure) and self._may_get_new_node(departure.scheduling_failure)
        if departure.moved_first or waits_for_new_node:
            return True
        if departure.budget:
            return departure.budget.needed != 0
        return self._can_evict_in_turns(departure)

    def _moves_to_new_node(self, departure: Departure) -> bool:
        """Return whether the old pod keeps running while an autoscaler adds a node."""
        return departure.tries_move and not self._lookup.needs_existing_node(departure.pod)

    def _can_evict_in_turns(self, departure: Departure) -> bool:
        """Without a PDB, the drain evicts the last Ready pod after the others are replaced. Return whether it can."""
        is_deleted = self._flags.disable_eviction or departure.removal is Removal.INTERRUPTED
        is_only_pod = departure.ready_leaving_count == 1
        if is_deleted or is_only_pod or self._flags.replacement_timeout_s <= 0:
            return False
        unfit = departure.scheduling_failure
        replacement_finds_node = unfit is None or self._may_get_new_node(unfit)
        return replacement_finds_node and replicated_application(departure.pod) is not None

    # ---- pods that leave ---------------------------------------------------------------------------------------------

    def _job_impact(self, impact: PodImpact, departure: Departure, pod_count: int) -> PodImpact | None:
        """Return the impact on a pod that runs to completion; None if its Job simply retries it."""
        age = short_duration(self._lookup.facts.now - departure.pod.created)
        kind = workload_key_of(departure.pod).kind
        if departure.removal is Removal.FINISHES:
            limit = short_duration(self._flags.wait_for_jobs_s)
            why = f"the drain waits up to {limit} for the {kind}, which has run for {age}"
            return as_delayed(impact, why)
        if kind != "Job":  # only the retry rules of Jobs are known
            why = f"it is interrupted after running for {age}, and its {kind} may not restart it"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=_LET_FINISH)
        if "workloads" in self._lookup.facts.unread:
            return replace(impact, verdict=Verdict.UNKNOWN, why="its Job could not be read, and may not allow a retry")
        workload = self._lookup.workload(departure.pod)
        return (
            self._impact_if_job_fails(impact, departure, workload.job, pod_count) if workload and workload.job else None
        )

    def _impact_if_job_fails(
        self, impact: PodImpact, departure: Departure, job: JobRules, pod_count: int
    ) -> PodImpact | None:
        """Try the Job's rules for a pod that exits on SIGTERM, and for one that has to be killed."""
        age = short_duration(self._lookup.facts.now - departure.pod.created)
        is_deleted = self._flags.disable_eviction or departure.removal is Removal.INTERRUPTED
        actions = job.on_deletion if is_deleted else job.on_eviction
        rules = [why_job_fails(job, action, pod_count) for action in actions]
        if all(rules):
            why = f"the Job has run for {age}, and fails if this pod is evicted ({rules[0]})"
            return replace(
                impact, verdict=Verdict.DATA_LOSS, why=why, remedy=_LET_FINISH, verdict_to_accept=Verdict.DATA_LOSS
            )
        if any(rules):
            why = f"the Job has run for {age}, and may fail, depending on the pod's exit code ({max(rules)})"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=_LET_FINISH)
        return None

    def _impact_if_moved_first(self, impact: PodImpact, pod: Pod) -> PodImpact:
        if gates := self._lookup.replacement(pod).gates:
            why = f"its new pod has the scheduling gate {gates[0]}, and may not start until the old one is gone"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why)
        why_in_service = self._move_rules.why_stays_in_services(pod, moves_first=True, has_other_backend=True)
        why = f"no downtime: {_MOVES_FIRST}"
        if why_in_service:
            why = f"{_MOVES_FIRST}, but {_describe_failed_requests(why_in_service)}"
        return replace(impact, why=why, gap_s=0.0, is_expected=True, drops_requests=bool(why_in_service))

    def _impact_if_schedulable(
        self, impact: PodImpact, departure: Departure, startup_time_s: float | None
    ) -> PodImpact:
        pod = departure.pod
        if departure.removal is Removal.EVICTION_REQUESTED:
            return as_delayed(impact, f"the drain waits for its responders: {names(pod.responders)}")
        if departure.moved_first:
            return self._impact_if_moved_first(impact, pod)
        if workload_key_of(pod).kind == "Job":
            age = short_duration(self._lookup.facts.now - pod.created)
            gap_s = None if startup_time_s is None else startup_time_s + _JOB_BACKOFF_S
            return replace(impact, why=f"the Job restarts on another node after running for {age}", gap_s=gap_s)
        if not pod.ready:
            return replace(impact, why="no impact: it is already not Ready", gap_s=0.0)
        impact = replace(impact, gap_s=startup_time_s, eviction_rounds=departure.rounds)
        obstacle = obstacle_suffix(self._move_rules, departure)
        if self._causes_outage(departure):
            how = "deleted (--interrupt)" if departure.removal is Removal.INTERRUPTED else "evicted"
            which = (
                f"its only pod is {how}" if departure.ready_leaving_count == 1 else f"all of its Ready pods are {how}"
            )
            return replace(
                impact,
                verdict=Verdict.DOWNTIME,
                why=f"{which}, so it is down {_describe_gap(startup_time_s)}{obstacle}",
            )
        return replace(impact, why=self._describe_missing_pods(departure, startup_time_s) + obstacle, is_expected=True)

    def _describe_missing_pods(self, departure: Departure, startup_time_s: float | None) -> str:
        """Describe how many pods are missing at a time, while others keep serving."""
        at_once = departure.ready_leaving_count
        pace = ""
        if departure.budget:
            at_once = min(at_once, departure.budget.allowed)
            pace = f"; its PDB requires {departure.rounds} rounds" if departure.rounds > 1 else ""
        elif at_once > 1 and self._move_rules.takes_turns(departure.pod):
            pace = f"; {at_once} pods leave one at a time"
            at_once = 1
        elif departure.all_ready_pods_leave:  # the drain keeps half of them
            at_once -= at_once // 2
        total = len(self._lookup.pods_of(workload_key_of(departure.pod)))
        missing = f"up to {at_once} of {total} pods are missing" if at_once > 1 else "one pod fewer"
        return f"{missing} {_describe_gap(startup_time_s)}{pace}"

    # ---- pods whose replacement stays Pending ------------------------------------------------------------------------

    def _impact_if_pending(self, impact: PodImpact, departure: Departure, unfit: Unfit) -> PodImpact:
        """Return the impact of a Pending replacement: downtime if that is temporary or by design, else "blocked"."""
        pod = departure.pod
        node = departure.node
        some_ready_pod_stays = not departure.all_ready_pods_leave or self._has_peers(pod)
        others_serve = pod.ready and some_ready_pod_stays
        if why_bound := self._why_bound_to_node(pod, node):
            return as_downtime(impact, why_bound, others_serve=others_serve)

        why, remedy = explain_unschedulable(unfit)
        if self._may_get_new_node(unfit):
            return self._impact_with_autoscaler(impact, departure, why, others_serve=others_serve)

        may_stay_pending = self._pending_is_acceptable(departure, unfit, others_serve=others_serve)
        node_returns = node not in self._removed_nodes
        if departure.eventually_scheduled or (may_stay_pending and node_returns):
            return as_downtime(impact, f"until {node} is back, {why}", remedy, others_serve=others_serve)
        if not pod.ready and node_returns:
            return as_downtime(impact, f"it is already not Ready, and {why}", remedy, others_serve=others_serve)
        return as_blocked(impact, why, remedy)

    def _impact_with_autoscaler(
        self, impact: PodImpact, departure: Departure, why_pending: str, *, others_serve: bool
    ) -> PodImpact:
        """Return a delay if the drain keeps an old pod running until the new node is there; otherwise, downtime."""
        is_spared = _is_among_last_ready(departure) and self._spares_last_pod(departure)
        keeps_old_pod = self._moves_to_new_node(departure) or is_spared
        return (
            as_delayed(impact, f"the drain waits for the autoscaler to add a node; {why_pending}")
            if keeps_old_pod
            else as_downtime(impact, f"until the autoscaler adds a node, {why_pending}", others_serve=others_serve)
        )

    def _pending_is_acceptable(self, departure: Departure, unfit: Unfit, *, others_serve: bool) -> bool:
        """Return whether the new pod may wait for the drained node without blocking the command."""
        is_unavoidable = departure.node == self._only_worker
        user_accepts_downtime = departure.removal is Removal.INTERRUPTED
        return is_unavoidable or user_accepts_downtime or (others_serve and _tolerates_missing_pod(unfit))

    def _why_bound_to_node(self, pod: Pod, node: str) -> str:
        lookup = self._lookup
        pod = lookup.replacement(pod)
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

    # ---- pods that cannot leave --------------------------------------------------------------------------------------

    def _impact_if_not_evicted(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Return the impact on a pod that its PDB keeps, or that `--move-first always` finds no other node for."""
        pod = departure.pod
        budget = departure.budget
        unfit = departure.scheduling_failure
        if budget and (on_purpose := self._pdb_rules.impact_if_blocked_on_purpose(impact, pod, budget)):
            return on_purpose
        if unfit is None:
            assert budget is not None  # noqa: S101  nothing else keeps a pod
            return self._pdb_rules.impact_if_exhausted(impact, departure, budget)
        why, remedy = explain_unschedulable(unfit)
        if unknown := why_unpredictable(self._lookup, pod, unfit):
            return replace(impact, verdict=Verdict.UNKNOWN, why=unknown)
        if self._may_get_new_node(unfit):
            return as_delayed(impact, f"the drain waits for the autoscaler to add a node; {why}")
        blocker = describe_pdb(budget) if budget else "--move-first always"
        return as_blocked(impact, f"{blocker} blocks the eviction, and {why}", remedy)
