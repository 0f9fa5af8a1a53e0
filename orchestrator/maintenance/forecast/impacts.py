"""Give each pod of a simulation its verdict, with a reason and a hint, and find what all simulations agree on. Pure.

A `Departure` is what became of one pod in one simulation of the drains.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import Budget, EmptyDirContent, Pod, Workload
from orchestrator.kube.scheduling import DEFAULT_SCHEDULER
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import ApplicationKey, replicated_application
from orchestrator.maintenance.drain_rules.budgets import ALLOW_UNHEALTHY, why_closed
from orchestrator.maintenance.drain_rules.classification import runs_job
from orchestrator.maintenance.drain_rules.interrupts import serves_volumes, workload_name
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.drain_rules.placement import may_return
from orchestrator.maintenance.forecast import scheduler
from orchestrator.maintenance.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.forecast.facts import PodImpact, Verdict, worst
from orchestrator.maintenance.forecast.handlings import obstacle_to_moving_first
from orchestrator.maintenance.forecast.lookup import NAMESPACE_NAME, Lookup
from orchestrator.maintenance.forecast.moves import MAX_MESSAGE_LENGTH, MoveRules
from orchestrator.maintenance.forecast.on_demand import opening_condition, opens_on_demand, operator_of
from orchestrator.maintenance.forecast.scheduler import Unfit
from orchestrator.maintenance.forecast.simulations import Departure, Removal
from orchestrator.output.text import ago, count
from orchestrator.text import names, shorten

#: A Job waits at least this long before it replaces a pod. Source: `pkg/controller/job`, `DefaultJobPodFailureBackOff`.
_JOB_BACKOFF_S = 10.0
#: Rules that keep a second pod of a workload off a node.
_ONE_POD_PER_NODE = frozenset({scheduler.ANTI_AFFINITY, scheduler.PORT, scheduler.VOLUME, scheduler.SPREAD})
#: The least informative reasons come last.
_REASON_ORDER = {why: position for position, why in enumerate((scheduler.SELECTOR, *scheduler.CLOSED_NODES), start=1)}
_MAKE_ROOM_HINT = "uncordon or add a node, or lower the pod's resource requests"
_REMEDIES = {
    scheduler.SELECTOR: "label another node to match its nodeSelector or node affinity",
    scheduler.VOLUME: "add a node that can mount its volume",
    scheduler.SPREAD: "set `nodeTaintsPolicy: Honor` or `ScheduleAnyway` in its topologySpreadConstraints",
    scheduler.AFFINITY: "free up room next to the pods that it needs, or make its pod affinity preferred",
    scheduler.ANTI_AFFINITY: "add a node, or make the anti-affinity preferred instead of required",
    **dict.fromkeys((scheduler.PORT, *scheduler.CLOSED_NODES), "uncordon or add a node"),
}
_MOVES_FIRST = "its replacement starts first"
_REQUESTS_FAIL = "a few requests may fail: it has no preStop hook, and"
_LET_FINISH = "to let it finish first, use --wait-for-jobs 2h"
_ADD_CONTROLLER_HINT = "run these pods under a controller, or relax the PDB so that all of them can be evicted"
_MAY_MOVE_TWICE = "its new pods may be scheduled on nodes that are drained later"
_MAY_NOT_FIT = "its pods may not fit, depending on the eviction order and on which nodes the scheduler picks"
_NO_ROOM_FOR_ALL = "there is not enough room for all pods, and this workload's may be the ones that stay Pending"


def explain_unschedulable(unfit: Unfit) -> tuple[str, str]:
    """Return why a pod cannot be scheduled, and a hint."""
    reasons = sorted(unfit.reasons, key=lambda why: (_REASON_ORDER.get(why, 0), -unfit.reasons[why], why))
    listed = ", ".join(f"{why} ({count(unfit.reasons[why], 'node')})" for why in reasons)
    main_reason = next(iter(reasons), "")
    return f"its new pod cannot be scheduled: {listed}", _REMEDIES.get(main_reason, _MAKE_ROOM_HINT)


def why_unpredictable(lookup: Lookup, pod: Pod, unfit: Unfit | None) -> str:
    """Describe why the simulations cannot predict whether the pod fits; "" if they can."""
    rules = pod.scheduling
    unread = lookup.facts.unread
    selectors = [term.namespace_selector for term in (*rules.affinity, *rules.anti_affinity)]
    reasons = {
        f"it uses the custom scheduler {rules.scheduler}": rules.scheduler != DEFAULT_SCHEDULER,
        "it claims devices, and the forecast cannot tell which nodes have them": rules.devices and not unfit,
        "its volumes could not be read, and may bind it to a node": pod.claims and "volumes" in unread and not unfit,
        "its affinity rules depend on namespace labels, which could not be read": any(
            _needs_unread_labels(lookup, selector) for selector in selectors
        ),
        "it fits only if the scheduler preempts lower-priority pods": unfit and unfit.preempts,
    }
    return next((why for why, applies in reasons.items() if applies), "")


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
    return workload.job.limit if action == "Count" and lost_pods > workload.job.retries else ""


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
    # Source: `pkg/controller/statefulset`, newVersionedStatefulSetPod: only ordinals below the partition keep theirs.
    revision = pod.labels.get("controller-revision-hash")
    ordinal = pod.name.rpartition("-")[2]
    if (
        workload is None
        or workload.kind != "StatefulSet"
        or not (revision and workload.revision and ordinal.isdecimal())
    ):
        return False
    return revision != workload.revision and int(ordinal) >= workload.partition


def _describe_gap(seconds: float | None) -> str:
    """Describe for how long a pod is missing."""
    return "until its new pod is Ready" if seconds is None else f"for about {ago(max(1.0, seconds))}"


def _describe_pdb(budget: Budget) -> str:
    return f"PDB {budget.name} ({budget.rule})"


def _interrupt_hint(pod: Pod) -> str:
    return f"accept its downtime with `--interrupt {workload_name(pod)}`"


def _as_blocked(impact: PodImpact, why: str, remedy: str) -> PodImpact:
    """Return the impact with the verdict "blocked", which the user must accept before the command starts."""
    return replace(impact, verdict=Verdict.NEVER, why=why, remedy=remedy, verdict_to_accept=Verdict.NEVER)


def _as_delayed(impact: PodImpact, why: str) -> PodImpact:
    return replace(impact, verdict=Verdict.WAITS, why=why)


class ImpactRules:
    """Works out the impact on each pod that has to leave its node in a simulation."""

    def __init__(self, lookup: Lookup, flags: DrainParams, rules: MoveRules, removed: Container[str]) -> None:
        self._lookup = lookup
        self._removed = removed  # nodes that do not come back
        self._flags = flags
        self._rules = rules
        self._has_autoscaler = has_autoscaler(lookup.facts)
        self._opens_on_demand: dict[str, bool] = {}  # by the key of the PDB

    def of(self, identity: ApplicationKey, departures: Sequence[Departure]) -> list[PodImpact]:
        """Return the impact of each departure of a workload."""
        has_manual_step = any(each.pod.manual_step for each in departures)
        start_s = None if has_manual_step else self._lookup.startup_time_s(identity)
        impacts = []
        for departure in departures:
            impact = self._impact(identity, departure, len(departures), start_s)
            causes_outage = self._causes_outage(departure)
            impacts.append(with_side_effects(self._lookup, impact, departure.pod, causes_outage=causes_outage))
        return impacts

    def _impact(
        self, identity: ApplicationKey, departure: Departure, pod_count: int, start_s: float | None
    ) -> PodImpact:
        pod = departure.pod
        unfit = departure.scheduling_failure
        impact = PodImpact(pod.key, departure.node, Verdict.MOVES, why="")
        if unfit:
            impact = replace(impact, pending=True, lacks=unfit.lacks, blocking_taints=unfit.excluded_from_all_nodes)
        if not departure.has_left_node:
            return self._not_evicted(impact, departure)
        if (identity.kind == "Job" or runs_job(pod)) and (job := self._job_impact(impact, departure, pod_count)):
            return job
        pinned = departure.removal is Removal.RETURNS
        if pinned or may_return(pod):
            why = "its template sets spec.nodeName" if pinned else "it tolerates the cordon"
            return replace(impact, verdict=Verdict.STAYS, why=f"{why}, so its new pod may start on the same node")
        if departure.removal is Removal.DELETED:
            return replace(impact, verdict=Verdict.LOST, why="it has no controller, so nothing would recreate it")
        if why := why_unpredictable(self._lookup, pod, unfit):
            impact = replace(impact, verdict=Verdict.UNKNOWN, why=why)
        else:
            impact = self._rescheduled(impact, departure, start_s)
        return self._with_lost_data(self._with_admission(impact, pod), departure)

    def _rescheduled(self, impact: PodImpact, departure: Departure, start_s: float | None) -> PodImpact:
        """Return the impact on a pod whose replacement goes through the scheduler."""
        if departure.scheduling_failure:
            impact = self._unschedulable(impact, departure, departure.scheduling_failure)
        else:
            impact = self._scheduled(impact, departure, start_s)
        if self._causes_outage(departure):
            return self._with_webhooks(impact, departure)
        return self._with_failed_requests(impact, departure)

    def _with_failed_requests(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add that requests may fail while the workload's other pods keep serving."""
        keeps_serving = impact.is_degraded or (impact.verdict is Verdict.MOVES and impact.is_expected)
        if departure.moved_first or not keeps_serving:
            return impact
        why = self._rules.why_requests_fail(
            departure.pod, moves_first=False, no_other_backend=departure.no_ready_pod_stays
        )
        return replace(impact, why=f"{impact.why}; {_REQUESTS_FAIL} {why}", drops_requests=True) if why else impact

    def _with_admission(self, impact: PodImpact, pod: Pod) -> PodImpact:
        """Add what the dry run of the new pod has found."""
        refusal = self._rules.refusal_of_new_pod(pod)
        if refusal is None or impact.verdict_to_accept:
            return impact
        message = shorten(refusal.message, MAX_MESSAGE_LENGTH)
        if refusal.by is RefusedBy.KUBERNETES:
            why = f"its new pod would be rejected: {message}"
            remedy = "fix its pod template or its namespace"
            return replace(_as_blocked(impact, why, remedy), gap_s=None)
        return replace(
            impact, verdict=Verdict.UNKNOWN, why=f"a dry run of its new pod was rejected: {message}", gap_s=None
        )

    def _with_lost_data(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add the data that the new pod will not have."""
        pod = departure.pod
        notes = [f"the data in its ephemeral volume {name} is deleted" for name in pod.ephemeral_volumes]
        returns_to_node = impact.pending and departure.node not in self._removed
        paths = [] if returns_to_node else self._lookup.host_paths(pod)
        notes += [f"the data in {path} stays on {departure.node}" for path in paths]
        if not notes:
            return impact
        return replace(impact, why="; ".join([impact.why, *notes]), leaves_data=bool(paths), is_expected=False)

    def _replaced_first(self, impact: PodImpact, pod: Pod) -> PodImpact:
        why_labels_stay = self._rules.why_requests_fail(pod, moves_first=True, no_other_backend=False)
        why = f"no downtime: {_MOVES_FIRST}"
        if why_labels_stay:
            why = f"{_MOVES_FIRST}, but {_REQUESTS_FAIL} {why_labels_stay}"
        return replace(impact, why=why, gap_s=0.0, is_expected=True, drops_requests=bool(why_labels_stay))

    def _obstacle_suffix(self, departure: Departure) -> str:
        """Return the end of a reason that says why the pod does not move first; "" if nobody expects it to."""
        obstacle = obstacle_to_moving_first(self._rules, departure)
        return f"; its replacement cannot start first: {obstacle.why}" if obstacle else ""

    # ---- pods that leave ---------------------------------------------------------------------------------------------

    def _job_impact(self, impact: PodImpact, departure: Departure, pod_count: int) -> PodImpact | None:
        """Return the impact on a pod that runs to completion, unless it starts again as other pods do."""
        age = ago(self._lookup.facts.now - departure.pod.created)
        kind = workload_key_of(departure.pod).kind
        if departure.removal is Removal.FINISHES:
            why = f"the drain waits up to {ago(self._flags.wait_for_jobs_s)} for the {kind}, which has run for {age}"
            return _as_delayed(impact, why)
        if kind != "Job":
            why = f"it is interrupted after running for {age}, and its {kind} may not restart it"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=_LET_FINISH)
        if "workloads" in self._lookup.facts.unread:
            return replace(impact, verdict=Verdict.UNKNOWN, why="its Job could not be read, and may not allow a retry")
        if rule := why_job_fails(self._lookup, departure.pod, pod_count, evicted=not self._flags.disable_eviction):
            why = f"the Job has run for {age}, and fails if this pod is evicted ({rule})"
            return replace(impact, verdict=Verdict.LOST, why=why, remedy=_LET_FINISH, verdict_to_accept=Verdict.LOST)
        return None

    def _causes_outage(self, departure: Departure) -> bool:
        """Return whether the pod's workload has no ready pod for a while."""
        fits_no_node = departure.scheduling_failure is not None
        gets_new_node = departure.scheduling_failure is not None and self._may_get_new_node(
            departure.scheduling_failure
        )
        replacement_starts_first = departure.moved_first or (departure.tries_move and gets_new_node)
        is_among_last_ready = departure.no_ready_pod_stays and departure.pod.ready
        if replacement_starts_first or not is_among_last_ready:
            return False
        if departure.budget:
            return departure.budget.needed == 0
        is_deleted = self._flags.disable_eviction or departure.removal is Removal.INTERRUPTED
        # Without a PDB, the drain keeps a workload's last Ready pods until the others have replacements.
        drain_waits = self._flags.replacement_timeout_s > 0 and not is_deleted
        is_only_pod = departure.ready_leaving_count == 1
        stays_pending = fits_no_node and not gets_new_node
        waiting_helps = not is_only_pod and not stays_pending
        keeps_serving = drain_waits and waiting_helps and replicated_application(departure.pod) is not None
        return not keeps_serving

    def _scheduled(self, impact: PodImpact, departure: Departure, start_s: float | None) -> PodImpact:
        pod = departure.pod
        if departure.removal is Removal.ASKED:
            return _as_delayed(impact, f"the drain waits for its responders: {names(pod.responders)}")
        if departure.moved_first:
            return self._replaced_first(impact, pod)
        if workload_key_of(pod).kind == "Job":
            age = ago(self._lookup.facts.now - pod.created)
            gap_s = None if start_s is None else start_s + _JOB_BACKOFF_S
            return replace(impact, why=f"the Job restarts on another node after running for {age}", gap_s=gap_s)
        if not pod.ready:
            return replace(impact, why="no impact: it is already not Ready", gap_s=0.0)
        impact = replace(impact, gap_s=start_s, rounds=departure.rounds)
        if self._causes_outage(departure):
            how = "deleted (--interrupt)" if departure.removal is Removal.INTERRUPTED else "evicted"
            which = (
                f"its only pod is {how}" if departure.ready_leaving_count == 1 else f"all of its Ready pods are {how}"
            )
            return replace(
                impact,
                verdict=Verdict.DOWN,
                why=f"{which}, so it is down {_describe_gap(start_s)}{self._obstacle_suffix(departure)}",
            )
        rounds = f"; its PDB requires {departure.rounds} rounds" if departure.rounds > 1 else ""
        return replace(
            impact,
            why=f"one pod fewer {_describe_gap(start_s)}{rounds}{self._obstacle_suffix(departure)}",
            is_expected=True,
        )

    def _unschedulable(self, impact: PodImpact, departure: Departure, unfit: Unfit) -> PodImpact:
        pod = departure.pod
        node = departure.node
        lookup = self._lookup
        why, remedy = explain_unschedulable(unfit)
        is_last = departure.no_ready_pod_stays and not self._has_peers(pod)
        others_serve = pod.ready and not is_last
        others_suffix = "; its other pods keep serving" if others_serve else ""
        down = replace(impact, verdict=Verdict.DOWN, others_serve=others_serve)
        if any(lookup.node_storing(volume) == node for volume in lookup.volumes_of(pod)):
            return replace(down, why=f"its volume is on {node}{others_suffix}")
        operator = lookup.operator(pod)
        if operator and not any(lookup.allows_node(pod, other) for other in lookup.nodes if other != node):
            return replace(down, why=f"{operator} keeps it on {node}{others_suffix}")
        if self._may_get_new_node(unfit):
            drain_keeps_pod = departure.no_ready_pod_stays and pod.ready and not self._causes_outage(departure)
            delayed = _as_delayed(impact, f"the drain waits for the autoscaler to add a node; {why}")
            evicted = replace(down, why=f"until the autoscaler adds a node, {why}{others_suffix}")
            return delayed if departure.tries_move or drain_keeps_pod else evicted
        # A workload with one pod on each node, or in each zone, is designed to lose one for a while.
        obstacles = {*unfit.reasons} - {*scheduler.CLOSED_NODES, scheduler.SELECTOR}
        tolerates_loss = others_serve and bool(obstacles) and obstacles <= _ONE_POD_PER_NODE
        is_expected = self._only_worker == node or tolerates_loss or departure.removal is Removal.INTERRUPTED
        node_returns = node not in self._removed
        if departure.eventually_scheduled or (is_expected and node_returns):
            return replace(down, why=f"until {node} is back, {why}{others_suffix}", remedy=remedy)
        if not pod.ready and node_returns:
            return replace(down, why=f"it is already not Ready, and {why}", remedy=remedy)
        return _as_blocked(impact, why, remedy)

    def _has_peers(self, pod: Pod) -> bool:
        """Return whether a PDB groups the pod with Ready pods of the same operator on other nodes."""
        # Source: Rook, `design/ceph/ceph-managed-disruptionbudgets.md`: a Deployment for each OSD, and one PDB for all.
        lookup = self._lookup
        operator = self._lookup.operator(pod)
        if not operator or self._flags.disable_eviction:
            return False
        budgets = [budget for budget in lookup.budgets_of(pod) if budget.needed > 0]
        covered = (other for budget in budgets for other in lookup.selected(budget.selector, budget.namespace))
        peers = (
            other for other in covered if workload_key_of(other) != workload_key_of(pod) and other.node != pod.node
        )
        return any(peer.ready and lookup.operator(peer) == operator for peer in peers)

    def _may_get_new_node(self, unfit: Unfit) -> bool:
        """Return whether an autoscaler may add a node for the pod."""
        return self._has_autoscaler and may_add_node(unfit)

    @cached_property
    def _only_worker(self) -> str:
        """The only node for workloads, whose drain surprises nobody; "" if there are several."""
        nodes = self._lookup.facts.nodes
        workers = [n.name for n in nodes if not any("node-role.kubernetes.io/" in taint.key for taint in n.taints)]
        return workers[0] if len(workers) == 1 else ""

    # ---- webhooks ----------------------------------------------------------------------------------------------------

    def _with_webhooks(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add what follows if the workload, which is down for a while, has to admit new pods."""
        pod = departure.pod
        lookup = self._lookup
        webhooks = [each for each in lookup.webhooks.get(workload_key_of(pod), ()) if each.required]
        if not webhooks:
            return impact
        remedy = "run its pods on several nodes, and give it a PDB"
        # A webhook that has to admit its own backend's new pod is a deadlock.
        admitting = [w for w in webhooks if w.pods.holds(pod.labels)]
        unsure = [w for w in admitting if _needs_unread_labels(lookup, w.namespaces)]
        matching = [
            w for w in admitting if w not in unsure and w.namespaces.holds(lookup.namespace_labels(pod.namespace))
        ]
        if certain := [webhook for webhook in matching if not webhook.conditional]:
            why = f"it is the only backend of webhook {certain[0].name}, which has to admit its new pod"
            return _as_blocked(impact, why, remedy)
        possible = [*matching, *unsure]
        if possible and not impact.verdict_to_accept:
            why = f"it is the only backend of webhook {possible[0].name}, which may have to admit its new pod"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=remedy)
        return replace(impact, why=f"{impact.why}; webhook {webhooks[0].name} rejects new pods during that time")

    # ---- pods that cannot leave --------------------------------------------------------------------------------------

    def _not_evicted(self, impact: PodImpact, departure: Departure) -> PodImpact:
        pod = departure.pod
        budget = departure.budget
        unfit = departure.scheduling_failure
        if budget and (on_purpose := self._blocked_on_purpose(impact, pod, budget)):
            return on_purpose
        if unfit is None:
            assert budget is not None  # noqa: S101  nothing else keeps a pod
            return self._blocked_by_pdb(impact, departure, budget)
        why, remedy = explain_unschedulable(unfit)
        if unknown := why_unpredictable(self._lookup, pod, unfit):
            return replace(impact, verdict=Verdict.UNKNOWN, why=unknown)
        if self._may_get_new_node(unfit):
            return _as_delayed(impact, f"the drain waits for the autoscaler to add a node; {why}")
        why = f"{_describe_pdb(budget) if budget else '--move-first always'} blocks the eviction, and {why}"
        return _as_blocked(impact, why, remedy)

    def _blocked_on_purpose(self, impact: PodImpact, pod: Pod, budget: Budget) -> PodImpact | None:
        """Return the impact on a pod whose PDB blocks on purpose until an operator or a Job is done; else None."""
        pdb = _describe_pdb(budget)
        if serves_volumes(pod) and (volumes := self._lookup.facts.last_replicas.get(pod.node)):
            why = f"{pdb} never allows the eviction: {pod.node} has the last healthy replica of {names(volumes, 3)}"
            remedy = "add a replica on another node, or change Longhorn's setting node-drain-policy"
            return _as_blocked(impact, why, remedy)
        if condition := opening_condition(self._lookup, pod, budget):
            if budget.key not in self._opens_on_demand:
                self._opens_on_demand[budget.key] = opens_on_demand(self._lookup, budget)
            delayed = _as_delayed(impact, f"{pdb} blocks until {condition}")
            return replace(delayed, is_expected=self._opens_on_demand[budget.key])
        if operator := operator_of(self._lookup, pod, budget):
            why = f"{pdb} never allows the eviction, because {operator} has no other instance that could take over"
            remedy = f"run a second instance, or {_interrupt_hint(pod)}"
            return _as_blocked(impact, why, remedy)
        return None

    def _blocked_by_pdb(self, impact: PodImpact, departure: Departure, budget: Budget) -> PodImpact:
        """Return the impact on a pod whose PDB has no pod to spare."""
        pod = departure.pod
        pdb = _describe_pdb(budget)
        blockage = why_closed(budget)
        covered = self._lookup.selected(budget.selector, budget.namespace)
        workload = self._lookup.workload(pod)
        wanted_pods = (workload.wanted or 0) if workload and not workload.job else 0
        missing_pods = max(0, wanted_pods - len(covered))
        # If the replacement starts first, even a PDB that needs all pods has one to spare.
        extra_pod_helps = departure.tries_move and 0 < budget.needed <= budget.expected and not budget.failed
        may_allow_later = missing_pods > 0 or extra_pod_helps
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


# ---- merging simulations ---------------------------------------------------------------------------------------------

#: The impacts on the pods of one workload in one simulation.
_Outcome = list[PodImpact]


def merge_simulations(simulations: Sequence[Mapping[ApplicationKey, _Outcome]]) -> dict[ApplicationKey, _Outcome]:
    """Return for each workload the impacts of its worst simulation, or "unknown" if only some simulations go wrong."""
    by_workload = {workload: [simulation[workload] for simulation in simulations] for workload in simulations[0]}
    uncertain = {workload for workload, outcomes in by_workload.items() if _outcomes_differ(outcomes)}

    def blocks_uncertain_workload(simulation: Mapping[ApplicationKey, _Outcome]) -> bool:
        return any(_blocks_command(simulation[workload]) for workload in uncertain)

    # If each simulation blocks some workload, the real drain will too, even though nobody knows which.
    lacks_room = all(blocks_uncertain_workload(simulation) for simulation in simulations)
    merged = {}
    for workload, outcomes in by_workload.items():
        if workload in uncertain and not all(_blocks_command(outcome) for outcome in outcomes):
            merged[workload] = _unknown_outcome(outcomes, lacks_room=lacks_room)
        else:
            merged[workload] = _worst_outcome(outcomes)
    return merged


def _worst_outcome(outcomes: Sequence[_Outcome]) -> _Outcome:
    worst_impact = worst(impact for outcome in outcomes for impact in outcome)
    return next(outcome for outcome in outcomes if worst_impact in outcome)


def _unknown_outcome(outcomes: Sequence[_Outcome], *, lacks_room: bool) -> _Outcome:
    """Return the worst outcome with the verdict "unknown". It blocks the command only if the cluster lacks room."""
    impacts = _worst_outcome(outcomes)
    worst_impact = worst(impacts)
    to_accept = worst_impact.verdict_to_accept if lacks_room else None
    may_stay_pending = any(_has_pending_pod(outcome) for outcome in outcomes)
    why_uncertain = _MAY_NOT_FIT if may_stay_pending else _MAY_MOVE_TWICE
    why = _NO_ROOM_FOR_ALL if to_accept else why_uncertain
    return [
        replace(
            impact,
            verdict=Verdict.UNKNOWN,
            why=why,
            remedy=worst_impact.remedy,
            gap_s=None,
            verdict_to_accept=to_accept,
        )
        for impact in impacts
    ]


def _outcomes_differ(outcomes: Sequence[_Outcome]) -> bool:
    distinct = {(_blocks_command(outcome), _has_pending_pod(outcome)) for outcome in outcomes}
    return len(distinct) > 1


def _blocks_command(outcome: _Outcome) -> bool:
    return any(impact.verdict_to_accept for impact in outcome)


def _has_pending_pod(outcome: _Outcome) -> bool:
    return any(impact.pending for impact in outcome)
