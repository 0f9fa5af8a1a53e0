"""Give each pod of a simulation its verdict, with a reason and a hint, and find what all simulations agree on. Pure.

A departure is what became of one pod in one simulation. It is `alone` if no Ready pod of its workload stays on another
node, `together` counts the Ready ones that leave in the same stage, and `unfit` is why no node can run its new pod.

An impact's `stops` is the verdict that the user must accept before the command starts, `gap_s` is how long the pod is
missing, and `routine` means that its owner expects this. `Verdict.NEVER` is shown as "blocked". A PDB is "closed" if it
allows no eviction. A pod "moves first" if its replacement starts before its eviction.
"""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import Budget, EmptyDirContent, Pod, Workload
from orchestrator.kube.scheduling import DEFAULT_SCHEDULER
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import ApplicationKey, replicated
from orchestrator.maintenance.drain_rules.budgets import ALLOW_UNHEALTHY, why_closed
from orchestrator.maintenance.drain_rules.classification import runs_job
from orchestrator.maintenance.drain_rules.interrupts import serves_volumes, workload_name
from orchestrator.maintenance.drain_rules.moved_pods import workload_key_of
from orchestrator.maintenance.drain_rules.params import DrainParams
from orchestrator.maintenance.drain_rules.placement import may_return
from orchestrator.maintenance.forecast import scheduler
from orchestrator.maintenance.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.maintenance.forecast.facts import PodImpact, Verdict, worst
from orchestrator.maintenance.forecast.handlings import obstacle_of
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
_DEPENDS = "its pods may not fit, depending on the eviction order and on which nodes the scheduler picks"
_NO_ROOM_FOR_ALL = "there is not enough room for all pods, and this workload's may be the ones that stay Pending"


def no_node(unfit: Unfit) -> tuple[str, str]:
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


def job_fails(lookup: Lookup, pod: Pod, pods: int, *, disrupted: bool) -> str:
    """Return the rule that fails the pod's Job if it loses `pods` pods, or "". `disrupted`: they are evicted."""
    workload = lookup.workload(pod)
    if workload is None or workload.job is None:
        return ""
    # The action of its podFailurePolicy. `Count` uses up one retry for each pod.
    action = workload.job.on_disruption if disrupted else "Count"
    if action in ("FailJob", "FailIndex"):
        return f"podFailurePolicy: {action}"
    return workload.job.limit if action == "Count" and pods > workload.job.retries else ""


def with_side_effects(lookup: Lookup, impact: PodImpact, pod: Pod, *, alone: bool) -> PodImpact:
    """Add how the pod's replacement differs from it. `alone`: no other pod of its workload stays Ready."""
    lost = {EmptyDirContent.DATA, EmptyDirContent.REPLICATED} if alone else {EmptyDirContent.DATA}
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


def about(seconds: float | None) -> str:
    """Describe for how long a pod is missing."""
    return "until its new pod is Ready" if seconds is None else f"for about {ago(max(1.0, seconds))}"


def _describe_pdb(budget: Budget) -> str:
    return f"PDB {budget.name} ({budget.rule})"


def _interrupt_hint(pod: Pod) -> str:
    return f"accept its downtime with `--interrupt {workload_name(pod)}`"


class ImpactRules:
    """Works out the impact on each pod that has to leave its node in a simulation."""

    def __init__(self, lookup: Lookup, flags: DrainParams, rules: MoveRules, removed: Container[str]) -> None:
        self._lookup = lookup
        self._removed = removed  # nodes that do not come back
        self._flags = flags
        self._rules = rules
        self._has_autoscaler = has_autoscaler(lookup.facts)
        self._on_demand: dict[str, bool] = {}  # by the key of the PDB

    def of(self, identity: ApplicationKey, departures: Sequence[Departure]) -> list[PodImpact]:
        """Return the impact of each departure of a workload."""
        needs_person = any(each.pod.manual_step for each in departures)
        start_s = None if needs_person else self._lookup.start_s(identity)
        return [
            with_side_effects(
                self._lookup,
                self._impact(identity, each, len(departures), start_s),
                each.pod,
                alone=self._causes_outage(each),
            )
            for each in departures
        ]

    def _impact(
        self, identity: ApplicationKey, departure: Departure, pod_count: int, start_s: float | None
    ) -> PodImpact:
        pod = departure.pod
        unfit = departure.unfit
        impact = PodImpact(pod.key, departure.node, Verdict.MOVES, why="")
        if unfit:
            impact = replace(impact, pending=True, lacks=unfit.lacks, blocking_taints=unfit.blocking_taints)
        if not departure.left:
            return self._blocked(impact, departure)
        if (identity.kind == "Job" or runs_job(pod)) and (job := self._job(impact, departure, pod_count)):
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
        return self._with_data(self._with_admission(impact, pod), departure)

    def _rescheduled(self, impact: PodImpact, departure: Departure, start_s: float | None) -> PodImpact:
        """Return the impact on a pod whose replacement goes through the scheduler."""
        if departure.unfit:
            impact = self._unschedulable(impact, departure, departure.unfit)
        else:
            impact = self._scheduled(impact, departure, start_s)
        if self._causes_outage(departure):
            return self._with_webhooks(impact, departure)
        return self._with_requests(impact, departure)

    def _with_requests(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add that requests may fail while the workload's other pods keep serving."""
        keeps_serving = impact.is_degraded or (impact.verdict is Verdict.MOVES and impact.routine)
        if departure.moved_first or not keeps_serving:
            return impact
        why = self._rules.why_requests_fail(departure.pod, replaced=False, alone=departure.alone)
        return replace(impact, why=f"{impact.why}; {_REQUESTS_FAIL} {why}", drops_requests=True) if why else impact

    def _with_admission(self, impact: PodImpact, pod: Pod) -> PodImpact:
        """Add what the dry run of the new pod has found."""
        refusal = self._rules.refusal_of_new_pod(pod)
        if refusal is None or impact.stops:
            return impact
        message = shorten(refusal.message, MAX_MESSAGE_LENGTH)
        if refusal.by is RefusedBy.KUBERNETES:
            why = f"its new pod would be rejected: {message}"
            remedy = "fix its pod template or its namespace"
            return replace(impact, verdict=Verdict.NEVER, why=why, remedy=remedy, gap_s=None, stops=Verdict.NEVER)
        return replace(
            impact, verdict=Verdict.UNKNOWN, why=f"a dry run of its new pod was rejected: {message}", gap_s=None
        )

    def _with_data(self, impact: PodImpact, departure: Departure) -> PodImpact:
        """Add the data that the new pod will not have."""
        pod = departure.pod
        notes = [f"the data in its ephemeral volume {name} is deleted" for name in pod.ephemeral_volumes]
        returns_to_node = impact.pending and departure.node not in self._removed
        paths = [] if returns_to_node else self._lookup.host_paths(pod)
        notes += [f"the data in {path} stays on {departure.node}" for path in paths]
        if not notes:
            return impact
        return replace(impact, why="; ".join([impact.why, *notes]), leaves_data=bool(paths), routine=False)

    def _moved(self, impact: PodImpact, pod: Pod) -> PodImpact:
        why_labels_stay = self._rules.why_requests_fail(pod, replaced=True, alone=False)
        why = f"no downtime: {_MOVES_FIRST}"
        if why_labels_stay:
            why = f"{_MOVES_FIRST}, but {_REQUESTS_FAIL} {why_labels_stay}"
        return replace(impact, why=why, gap_s=0.0, routine=True, drops_requests=bool(why_labels_stay))

    def _why_evicted(self, departure: Departure) -> str:
        """Return the end of a reason that says why the pod does not move first; "" if nobody expects it to."""
        obstacle = obstacle_of(self._rules, departure)
        return f"; its replacement cannot start first: {obstacle.why}" if obstacle else ""

    # ---- pods that leave ---------------------------------------------------------------------------------------------

    def _job(self, impact: PodImpact, departure: Departure, pod_count: int) -> PodImpact | None:
        """Return the impact on a pod that runs to completion, unless it starts again as other pods do."""
        age = ago(self._lookup.facts.now - departure.pod.created)
        kind = workload_key_of(departure.pod).kind
        if departure.removal is Removal.FINISHES:
            why = f"the drain waits up to {ago(self._flags.wait_for_jobs_s)} for the {kind}, which has run for {age}"
            return replace(impact, verdict=Verdict.WAITS, why=why)
        if kind != "Job":
            why = f"it is interrupted after running for {age}, and its {kind} may not restart it"
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=_LET_FINISH)
        if "workloads" in self._lookup.facts.unread:
            return replace(impact, verdict=Verdict.UNKNOWN, why="its Job could not be read, and may not allow a retry")
        if rule := job_fails(self._lookup, departure.pod, pod_count, disrupted=not self._flags.disable_eviction):
            why = f"the Job has run for {age}, and fails if this pod is evicted ({rule})"
            return replace(impact, verdict=Verdict.LOST, why=why, remedy=_LET_FINISH, stops=Verdict.LOST)
        return None

    def _causes_outage(self, departure: Departure) -> bool:
        """Return whether the pod's workload has no ready pod for a while."""
        stranded = departure.unfit is not None and not self._may_get_new_node(departure.unfit)
        awaits_node = departure.tries_move and departure.unfit is not None and not stranded
        if not departure.alone or not departure.pod.ready or departure.moved_first or awaits_node:
            return False
        if departure.budget:
            return departure.budget.needed == 0
        is_deleted = self._flags.disable_eviction or departure.removal is Removal.INTERRUPTED
        # Without a PDB, the drain keeps a workload's last Ready pods until the others have replacements.
        keeps_last_pods = self._flags.replacement_timeout_s > 0 and not is_deleted
        return departure.together == 1 or stranded or not (keeps_last_pods and replicated(departure.pod))

    def _scheduled(self, impact: PodImpact, departure: Departure, start_s: float | None) -> PodImpact:
        pod = departure.pod
        if departure.removal is Removal.ASKED:
            return replace(
                impact, verdict=Verdict.WAITS, why=f"the drain waits for its responders: {names(pod.responders)}"
            )
        if departure.moved_first:
            return self._moved(impact, pod)
        if workload_key_of(pod).kind == "Job":
            age = ago(self._lookup.facts.now - pod.created)
            gap_s = None if start_s is None else start_s + _JOB_BACKOFF_S
            return replace(impact, why=f"the Job restarts on another node after running for {age}", gap_s=gap_s)
        if not pod.ready:
            return replace(impact, why="no impact: it is already not Ready", gap_s=0.0)
        impact = replace(impact, gap_s=start_s, rounds=departure.rounds)
        if self._causes_outage(departure):
            how = "deleted (--interrupt)" if departure.removal is Removal.INTERRUPTED else "evicted"
            which = f"its only pod is {how}" if departure.together == 1 else f"all of its Ready pods are {how}"
            return replace(
                impact,
                verdict=Verdict.DOWN,
                why=f"{which}, so it is down {about(start_s)}{self._why_evicted(departure)}",
            )
        rounds = f"; its PDB requires {departure.rounds} rounds" if departure.rounds > 1 else ""
        return replace(
            impact, why=f"one pod fewer {about(start_s)}{rounds}{self._why_evicted(departure)}", routine=True
        )

    def _unschedulable(self, impact: PodImpact, departure: Departure, unfit: Unfit) -> PodImpact:
        pod = departure.pod
        node = departure.node
        lookup = self._lookup
        why, remedy = no_node(unfit)
        is_last = departure.alone and not self._has_peers(pod)
        others_serve = pod.ready and not is_last
        others = "; its other pods keep serving" if others_serve else ""
        down = replace(impact, verdict=Verdict.DOWN, others_serve=others_serve)
        if any(lookup.disk_of(volume) == node for volume in lookup.volumes_of(pod)):
            return replace(down, why=f"its volume is on {node}{others}")
        if lookup.operator(pod) and not any(n != node and lookup.selects(pod, n) for n in lookup.nodes):
            return replace(down, why=f"{lookup.operator(pod)} keeps it on {node}{others}")
        if self._may_get_new_node(unfit):
            waits = replace(
                impact, verdict=Verdict.WAITS, why=f"the drain waits for the autoscaler to add a node; {why}"
            )
            evicted = replace(down, why=f"until the autoscaler adds a node, {why}{others}")
            drain_keeps_pod = departure.alone and pod.ready and not self._causes_outage(departure)
            return waits if departure.tries_move or drain_keeps_pod else evicted
        # A workload with one pod on each node, or in each zone, is designed to lose one for a while.
        obstacles = {*unfit.reasons} - {*scheduler.CLOSED_NODES, scheduler.SELECTOR}
        tolerates_loss = others_serve and bool(obstacles) and obstacles <= _ONE_POD_PER_NODE
        is_expected = self._only_worker == node or tolerates_loss or departure.removal is Removal.INTERRUPTED
        finds_node_later = departure.replaced
        if finds_node_later or (is_expected and node not in self._removed):
            return replace(down, why=f"until {node} is back, {why}{others}", remedy=remedy)
        if not pod.ready and node not in self._removed:
            return replace(down, why=f"it is already not Ready, and {why}", remedy=remedy)
        return replace(impact, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)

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
        matching = [w for w in admitting if w not in unsure and w.namespaces.holds(lookup.namespace(pod.namespace))]
        if certain := [webhook for webhook in matching if not webhook.conditional]:
            why = f"it is the only backend of webhook {certain[0].name}, which has to admit its new pod"
            return replace(impact, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)
        if (matching or unsure) and not impact.stops:
            why = (
                f"it is the only backend of webhook {(matching or unsure)[0].name}, which may have to admit its new pod"
            )
            return replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=remedy)
        return replace(impact, why=f"{impact.why}; webhook {webhooks[0].name} rejects new pods during that time")

    # ---- pods that cannot leave --------------------------------------------------------------------------------------

    def _blocked(self, impact: PodImpact, departure: Departure) -> PodImpact:
        pod = departure.pod
        budget = departure.budget
        unfit = departure.unfit
        if budget and (on_purpose := self._blocked_on_purpose(replace(impact, verdict=Verdict.WAITS), pod, budget)):
            return on_purpose
        if unfit is None:
            assert budget is not None  # noqa: S101  nothing else keeps a pod
            return self._blocked_by_pdb(impact, departure, budget)
        why, remedy = no_node(unfit)
        if unknown := why_unpredictable(self._lookup, pod, unfit):
            return replace(impact, verdict=Verdict.UNKNOWN, why=unknown)
        if self._may_get_new_node(unfit):
            return replace(
                impact, verdict=Verdict.WAITS, why=f"the drain waits for the autoscaler to add a node; {why}"
            )
        why = f"{_describe_pdb(budget) if budget else '--move-first always'} blocks the eviction, and {why}"
        return replace(impact, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)

    def _blocked_on_purpose(self, waits: PodImpact, pod: Pod, budget: Budget) -> PodImpact | None:
        """Return the impact on a pod whose PDB blocks on purpose until an operator or a Job is done; else None."""
        pdb = _describe_pdb(budget)
        if serves_volumes(pod) and (volumes := self._lookup.facts.last_replicas.get(pod.node)):
            why = f"{pdb} never allows the eviction: {pod.node} has the last healthy replica of {names(volumes, 3)}"
            remedy = "add a replica on another node, or change Longhorn's setting node-drain-policy"
            return replace(waits, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)
        if condition := opening_condition(self._lookup, pod, budget):
            if budget.key not in self._on_demand:
                self._on_demand[budget.key] = opens_on_demand(self._lookup, budget)
            return replace(waits, why=f"{pdb} blocks until {condition}", routine=self._on_demand[budget.key])
        if operator := operator_of(self._lookup, pod, budget):
            why = f"{pdb} never allows the eviction, because {operator} has no other instance that could take over"
            remedy = f"run a second instance, or {_interrupt_hint(pod)}"
            return replace(waits, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)
        return None

    def _blocked_by_pdb(self, impact: PodImpact, departure: Departure, budget: Budget) -> PodImpact:
        """Return the impact on a pod whose PDB has no pod to spare."""
        pod = departure.pod
        waits = replace(impact, verdict=Verdict.WAITS)
        never = replace(impact, verdict=Verdict.NEVER, stops=Verdict.NEVER)
        pdb = _describe_pdb(budget)
        blockage = why_closed(budget)
        covered = self._lookup.selected(budget.selector, budget.namespace)
        workload = self._lookup.workload(pod)
        missing = max(0, (workload.wanted or 0) - len(covered)) if workload and not workload.job else 0
        # With the extra pod of a move, a PDB that needs all pods opens once they are ready.
        surge_opens = departure.tries_move and 0 < budget.needed <= budget.expected and not budget.failed
        if blockage and blockage.never and not missing and not surge_opens:
            why = f"{pdb}: {blockage.why}{self._why_evicted(departure)}"
            is_only_pod = pod.controller is not None and len(covered) == 1
            return replace(
                never,
                why=why,
                remedy=f"{blockage.remedy}; or {_interrupt_hint(pod)}" if is_only_pod else blockage.remedy,
            )
        if unready := [other for other in covered if not other.ready]:
            unready_names = names(
                [f"{p.name} ({p.waiting_reason})" if p.waiting_reason else p.name for p in unready], 2
            )
            remedy = "fix the unready pods" if pod.ready else f"fix the unready pods, or {ALLOW_UNHEALTHY}"
            return replace(
                waits, why=f"{pdb} blocks until more pods are Ready; not Ready: {unready_names}", remedy=remedy
            )
        if missing:
            return replace(waits, why=f"{pdb} blocks until its {count(missing, 'missing pod')} can be created")
        # The PDB allows evictions now, but the simulation has used them up.
        if budget.allowed > 0:
            return replace(
                never,
                why=f"{pdb} blocks the last evictions, because evicted pods are not replaced",
                remedy=_ADD_CONTROLLER_HINT,
            )
        return replace(waits, why=f"{pdb} blocks until its status is up to date")


def _any_stops(impacts: Sequence[PodImpact]) -> bool:
    return any(impact.stops for impact in impacts)


def _any_pending(impacts: Sequence[PodImpact]) -> bool:
    return any(impact.pending for impact in impacts)


def _outcomes_differ(outcomes: Sequence[Sequence[PodImpact]]) -> bool:
    return len({(_any_stops(impacts), _any_pending(impacts)) for impacts in outcomes}) > 1


def agree(simulations: Sequence[Mapping[ApplicationKey, list[PodImpact]]]) -> dict[ApplicationKey, list[PodImpact]]:
    """Return for each workload the impacts of its worst simulation, or "unknown" if only some simulations go wrong."""
    by_workload = {identity: [simulation[identity] for simulation in simulations] for identity in simulations[0]}
    unsure = {identity for identity, outcomes in by_workload.items() if _outcomes_differ(outcomes)}
    # If each simulation has some workload that goes wrong, one will: nobody knows which, but commands stop.
    lacks_room = all(any(_any_stops(simulation[identity]) for identity in unsure) for simulation in simulations)
    agreed = {}
    for identity, outcomes in by_workload.items():
        decisive = worst(map(worst, outcomes))
        agreed[identity] = next(impacts for impacts in outcomes if decisive in impacts)
        if identity in unsure and not all(map(_any_stops, outcomes)):
            stops = decisive.stops if lacks_room else None
            why_unsure = _DEPENDS if any(map(_any_pending, outcomes)) else _MAY_MOVE_TWICE
            why = _NO_ROOM_FOR_ALL if stops else why_unsure
            agreed[identity] = [
                replace(impact, verdict=Verdict.UNKNOWN, why=why, remedy=decisive.remedy, gap_s=None, stops=stops)
                for impact in agreed[identity]
            ]
    return agreed
