"""Give each pod of a trial its verdict, with the reason and the remedy, and find what all trials agree on. Pure."""

from __future__ import annotations

from collections.abc import Container, Mapping, Sequence
from dataclasses import replace
from functools import cached_property

from orchestrator.drain.budgets import LET_GO, closed
from orchestrator.drain.jobs import runs_job
from orchestrator.drain.params import DrainParams
from orchestrator.drain.placement import may_return
from orchestrator.forecast import scheduler
from orchestrator.forecast.autoscaler import has_autoscaler, may_add_node
from orchestrator.forecast.facts import Fate, Verdict, worst
from orchestrator.forecast.handlings import obstacle_of
from orchestrator.forecast.lookup import NAMESPACE_NAME, Lookup, application
from orchestrator.forecast.moves import SENTENCE, MoveRules
from orchestrator.forecast.scheduler import Unfit
from orchestrator.forecast.trials import Departure, Way
from orchestrator.kube.admission import RefusedBy
from orchestrator.kube.model import Budget, Pod, Webhook
from orchestrator.kube.scheduling import DEFAULT_SCHEDULER
from orchestrator.kube.selectors import Selector
from orchestrator.kube.workloads import ApplicationKey, replicated
from orchestrator.output.text import ago, count
from orchestrator.text import names, shorten

#: A Job waits at least so long before it replaces a pod. Source: `pkg/controller/job`, `DefaultJobPodFailureBackOff`.
_JOB_BACKOFF_S = 10.0
#: Why a node takes no second pod of an application.
_ONE_EACH = frozenset({scheduler.ANTI_AFFINITY, scheduler.PORT, scheduler.VOLUME, scheduler.SPREAD})
#: The reasons that tell least come last.
_LAST = {why: place for place, why in enumerate((scheduler.SELECTOR, *scheduler.CLOSED_NODES), start=1)}
_ROOM = "make room: uncordon or add a node, or lower its requests"
_REMEDIES = {
    scheduler.SELECTOR: "label another node as its nodeSelector or node affinity asks",
    scheduler.VOLUME: "add a node that can mount its volume",
    scheduler.SPREAD: "set `nodeTaintsPolicy: Honor` or `ScheduleAnyway` in its topologySpreadConstraints",
    scheduler.AFFINITY: "make room beside the pods that it needs, or make its pod affinity a preference",
    scheduler.ANTI_AFFINITY: "add a node, or make the anti-affinity a preference",
    **dict.fromkeys((scheduler.PORT, *scheduler.CLOSED_NODES), "uncordon or add a node"),
}
_LET_END = "let it end first: --wait-for-jobs 2h"
_REPLACE = "let a controller run these pods, or let the budget allow them all to go"
_ADD_INSTANCE = "run a second instance, or tell its operator that it may be down"
_MAY_MOVE_TWICE = "only the scheduler knows whether its new pods land on nodes that are drained later"
_DEPENDS = "only the scheduler knows whether its pods fit: that depends on their order and on its choice of nodes"
_SHORT = "there is no room for all pods, and only the scheduler knows whose are left over"


def no_node(unfit: Unfit) -> tuple[str, str]:
    """Say why no node takes a pod, and what helps."""
    reasons = sorted(unfit.reasons, key=lambda why: (_LAST.get(why, 0), -unfit.reasons[why], why))
    told = ", ".join(f"{why} ({count(unfit.reasons[why], 'node')})" for why in reasons)
    return f"no node takes its new pod: {told}", _REMEDIES.get(next(iter(reasons), ""), _ROOM)


def only_the_scheduler_knows(lookup: Lookup, pod: Pod, unfit: Unfit | None) -> str:
    """Say why the trials cannot tell whether the pod fits; "" if they can."""
    rules, unread = pod.scheduling, lookup.facts.unread
    selectors = [term.namespace_selector for term in (*rules.affinity, *rules.anti_affinity)]
    reasons = {
        f"the scheduler {rules.scheduler} places its pods": rules.scheduler != DEFAULT_SCHEDULER,
        "only the scheduler knows which nodes have the devices that it claims": rules.devices and not unfit,
        "its volumes could not be read, and may bind it to a node": pod.claims and "volumes" in unread and not unfit,
        "its rules ask for labels of namespaces, which could not be read": any(
            _needs_labels(lookup, selector) for selector in selectors
        ),
        "it fits only if the scheduler preempts pods of a lower priority": unfit and unfit.preempts,
    }
    return next((why for why, applies in reasons.items() if applies), "")


def _needs_labels(lookup: Lookup, selector: Selector | None) -> bool:
    """Return whether a selector of namespaces asks for labels that could not be read."""
    keys = selector.keys if selector else set()
    return "namespaces" in lookup.facts.unread and bool(keys - {NAMESPACE_NAME})


def job_fails(lookup: Lookup, pod: Pod, pods: int, *, disrupted: bool) -> str:
    """Say why the pod's Job fails if it loses so many pods; "" if it does not. `disrupted`: they get that condition."""
    workload = lookup.workload(pod)
    if workload is None or workload.job is None:
        return ""
    action = workload.job.on_disruption if disrupted else "Count"
    if action in ("FailJob", "FailIndex"):
        return f"its podFailurePolicy says {action}"
    return workload.job.limit if action == "Count" and pods > workload.job.retries else ""


def about(seconds: float | None) -> str:
    """Say for how long a pod is missing."""
    return "until its new pod is ready" if seconds is None else f"for about {ago(max(1.0, seconds))}"


def _named(budget: Budget) -> str:
    return f"budget {budget.name} ({budget.rule})"


class Fates:
    """Judges the departures of trials."""

    def __init__(self, lookup: Lookup, flags: DrainParams, rules: MoveRules, removed: Container[str]) -> None:
        self._lookup = lookup
        self._removed = removed  # nodes that do not come back
        self._flags = flags
        self._rules = rules
        self._has_autoscaler = has_autoscaler(lookup.facts)

    def of(self, identity: ApplicationKey, departures: Sequence[Departure]) -> list[Fate]:
        """Return the fate of each departure of an application."""
        start_s = self._lookup.start_s(identity)
        return [self._fate(identity, each, len(departures), start_s) for each in departures]

    def _fate(self, identity: ApplicationKey, departure: Departure, pods: int, start_s: float | None) -> Fate:
        pod, unfit = departure.pod, departure.unfit
        fate = Fate(pod.key, departure.node, Verdict.MOVES, "")
        if unfit:
            fate = replace(fate, pending=True, lacks=unfit.lacks, shut_out=unfit.shut_out)
        if not departure.left:
            return self._blocked(fate, departure)
        if (identity.kind == "Job" or runs_job(pod)) and (job := self._job(fate, departure, pods)):
            return job
        if (pinned := departure.way is Way.RETURNS) or may_return(pod):
            why = "its template names the node" if pinned else "it tolerates the cordon"
            return replace(fate, verdict=Verdict.STAYS, why=f"{why}, so its new pod may start there")
        if departure.way is Way.EVICTED_FOR_GOOD:
            return replace(fate, verdict=Verdict.LOST, why="no controller brings it back")
        if why := only_the_scheduler_knows(self._lookup, pod, unfit):
            found = replace(fate, verdict=Verdict.UNKNOWN, why=why)
        else:
            found = self._unplaced(fate, departure, unfit) if unfit else self._placed(fate, departure, start_s)
            found = self._with_webhooks(found, departure) if self._outage(departure) else found
        return self._with_data(self._with_admission(found, pod), departure)

    def _with_admission(self, fate: Fate, pod: Pod) -> Fate:
        """Add what the dry run of the new pod has found."""
        refusal = self._rules.refusal_of_new_pod(pod)
        if refusal is None or fate.stops:
            return fate
        says = shorten(refusal.message, SENTENCE)
        if refusal.by is RefusedBy.KUBERNETES:
            why, remedy = f"its new pod is not admitted: {says}", "correct its template or its namespace"
            return replace(fate, verdict=Verdict.NEVER, why=why, remedy=remedy, gap_s=None, stops=Verdict.NEVER)
        return replace(fate, verdict=Verdict.UNKNOWN, why=f"a dry run of its new pod is refused: {says}", gap_s=None)

    def _with_data(self, fate: Fate, departure: Departure) -> Fate:
        """Add the data that the new pod will not have."""
        pod = departure.pod
        notes = [f"the data in its ephemeral volume {name} is deleted" for name in pod.ephemeral_volumes]
        returns = fate.pending and departure.node not in self._removed
        paths = [] if returns else self._lookup.host_paths(pod)
        notes += [f"the data in {path} stays on {departure.node}" for path in paths]
        if not notes:
            return fate
        return replace(fate, why="; ".join([fate.why, *notes]), leaves_data=bool(paths))

    def _why_moved(self, pod: Pod) -> str:
        _, why_labels_stay = self._rules.service_labels(pod)
        if why_labels_stay:
            return f"a new pod serves first; a few requests can fail: it has no preStop hook, and {why_labels_stay}"
        return "unnoticed: a new pod serves first"

    def _why_evicted(self, departure: Departure) -> str:
        """Return the end of a reason that says why the pod does not move first; "" if nobody expects it to."""
        obstacle = obstacle_of(self._rules, departure)
        return f"; it cannot move first: {obstacle.why}" if obstacle else ""

    # ---- pods that leave ---------------------------------------------------------------------------------------------

    def _job(self, fate: Fate, departure: Departure, pods: int) -> Fate | None:
        """Return the fate of a pod that runs to completion, unless it starts again as other pods do."""
        age, kind = ago(self._lookup.facts.now - departure.pod.created), application(departure.pod).kind
        if departure.way is Way.ENDS:
            why = f"the drain waits up to {ago(self._flags.wait_for_jobs_s)} for the {kind}, which has run for {age}"
            return replace(fate, verdict=Verdict.WAITS, why=why)
        if kind != "Job":
            why = f"its work of {age} is interrupted, and only its {kind} knows whether it starts again"
            return replace(fate, verdict=Verdict.UNKNOWN, why=why, remedy=_LET_END)
        if "workloads" in self._lookup.facts.unread:
            return replace(fate, verdict=Verdict.UNKNOWN, why="its Job could not be read, and may allow no second try")
        if rule := job_fails(self._lookup, departure.pod, pods, disrupted=not self._flags.disable_eviction):
            why = f"the Job has run for {age}, and fails without this pod ({rule})"
            return replace(fate, verdict=Verdict.LOST, why=why, remedy=_LET_END, stops=Verdict.LOST)
        return None

    def _outage(self, departure: Departure) -> bool:
        """Return whether the pod's application has no ready pod for a while."""
        stranded = departure.unfit is not None and not self._autoscaled(departure.unfit)
        awaits_node = departure.tries_move and departure.unfit is not None and not stranded
        if not departure.alone or not departure.pod.ready or departure.moved_first or awaits_node:
            return False
        if departure.budget:
            return departure.budget.needed == 0
        in_halves = self._flags.replacement_timeout_s > 0 and not self._flags.disable_eviction
        return departure.together == 1 or stranded or not (in_halves and replicated(departure.pod))

    def _placed(self, fate: Fate, departure: Departure, start_s: float | None) -> Fate:
        pod = departure.pod
        if departure.way is Way.ASKED:
            return replace(fate, verdict=Verdict.WAITS, why=f"for its responders: {names(pod.responders)}")
        if departure.moved_first:
            return replace(fate, why=self._why_moved(pod), gap_s=0.0)
        if application(pod).kind == "Job":
            age = ago(self._lookup.facts.now - pod.created)
            gap_s = start_s and start_s + _JOB_BACKOFF_S
            return replace(fate, why=f"the Job starts again elsewhere; it has run for {age}", gap_s=gap_s)
        if not pod.ready:
            return replace(fate, why="it is not ready, so nobody notices", gap_s=0.0)
        fate = replace(fate, gap_s=start_s, rounds=departure.rounds)
        if self._outage(departure):
            which = "it is the only pod" if departure.together == 1 else "all its ready pods go at once"
            return replace(
                fate, verdict=Verdict.DOWN, why=f"{which}: down {about(start_s)}{self._why_evicted(departure)}"
            )
        rounds = f"; {departure.rounds} rounds of its budget" if departure.rounds > 1 else ""
        return replace(fate, why=f"a pod is missing {about(start_s)}{rounds}{self._why_evicted(departure)}")

    def _unplaced(self, fate: Fate, departure: Departure, unfit: Unfit) -> Fate:
        pod, node, lookup = departure.pod, departure.node, self._lookup
        why, remedy = no_node(unfit)
        others = "" if departure.alone or not pod.ready else "; its other pods serve"
        down = replace(fate, verdict=Verdict.DOWN)
        if any(lookup.disk_of(volume) == node for volume in lookup.volumes_of(pod)):
            return replace(down, why=f"its volume is on {node}{others}")
        if lookup.operator(pod) and not any(n != node and lookup.selects(pod, n) for n in lookup.nodes):
            return replace(down, why=f"{lookup.operator(pod)} keeps it on {node}{others}")
        if self._autoscaled(unfit):
            waits = replace(fate, verdict=Verdict.WAITS, why=f"for a new node of the autoscaler; {why}")
            evicted = replace(down, why=f"until the autoscaler adds a node, {why}{others}")
            holds_back = departure.alone and pod.ready and not self._outage(departure)
            return waits if departure.tries_move or holds_back else evicted
        # An application with one pod on each node, or in each zone, is made to do without one for a while.
        obstacles = {*unfit.reasons} - {*scheduler.CLOSED_NODES, scheduler.SELECTOR}
        expected = self._only_worker == node or (others and obstacles and obstacles <= _ONE_EACH)
        if departure.replaced or (expected and node not in self._removed):
            return replace(down, why=f"until {node} is back, {why}{others}", remedy=remedy)
        if not pod.ready and node not in self._removed:
            return replace(down, why=f"it is not ready now, and {why}", remedy=remedy)
        return replace(fate, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)

    def _autoscaled(self, unfit: Unfit) -> bool:
        """Return whether an autoscaler may add a node for the pod."""
        return self._has_autoscaler and may_add_node(unfit)

    @cached_property
    def _only_worker(self) -> str:
        """The only node for applications, whose drain surprises nobody; "" if there are several."""
        nodes = self._lookup.facts.nodes
        workers = [n.name for n in nodes if not any("node-role.kubernetes.io/" in taint.key for taint in n.taints)]
        return workers[0] if len(workers) == 1 else ""

    # ---- webhooks ----------------------------------------------------------------------------------------------------

    @cached_property
    def _webhooks(self) -> Mapping[ApplicationKey, list[Webhook]]:
        """The webhooks that each application alone answers."""
        services = {(service.namespace, service.name): service for service in self._lookup.facts.services}
        found: dict[ApplicationKey, list[Webhook]] = {}
        for webhook in self._lookup.facts.webhooks:
            if service := services.get((webhook.namespace, webhook.service)):
                pods = self._lookup.selected(Selector(service.selector), webhook.namespace)
                if len(serving := {application(pod) for pod in pods if pod.ready}) == 1:
                    found.setdefault(serving.pop(), []).append(webhook)
        return found

    def _with_webhooks(self, fate: Fate, departure: Departure) -> Fate:
        """Add what follows if the application, which is down for a while, has to admit new pods."""
        pod, lookup = departure.pod, self._lookup
        webhooks = self._webhooks.get(application(pod), [])
        if not webhooks:
            return fate
        remedy = "run its pods on several nodes, with a disruption budget"
        admitting = [w for w in webhooks if w.pods.holds(pod.labels)]
        unsure = [w for w in admitting if _needs_labels(lookup, w.namespaces)]
        own = [w for w in admitting if w not in unsure and w.namespaces.holds(lookup.namespace(pod.namespace))]
        if certain := [webhook for webhook in own if not webhook.conditional]:
            why = f"it alone answers the webhook {certain[0].name}, without which no pod is created, not even its own"
            return replace(fate, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)
        if (own or unsure) and not fate.stops:
            why = f"it alone answers the webhook {(own or unsure)[0].name}, which may have to admit its own new pod"
            return replace(fate, verdict=Verdict.UNKNOWN, why=why, remedy=remedy)
        return replace(fate, why=f"{fate.why}; meanwhile the webhook {webhooks[0].name} admits no new pods")

    # ---- pods that cannot leave --------------------------------------------------------------------------------------

    def _blocked(self, fate: Fate, departure: Departure) -> Fate:
        pod, budget, unfit = departure.pod, departure.budget, departure.unfit
        if budget and (opened := self._opened(replace(fate, verdict=Verdict.WAITS), pod, budget)):
            return opened
        if unfit is None:
            assert budget is not None  # noqa: S101  nothing else keeps a pod
            return self._closed(fate, departure, budget)
        why, remedy = no_node(unfit)
        if unknown := only_the_scheduler_knows(self._lookup, pod, unfit):
            return replace(fate, verdict=Verdict.UNKNOWN, why=unknown)
        if self._autoscaled(unfit):
            return replace(fate, verdict=Verdict.WAITS, why=f"for a new node of the autoscaler; {why}")
        why = f"{_named(budget) if budget else '--move-first always'} forbids the eviction, and {why}"
        return replace(fate, verdict=Verdict.NEVER, why=why, remedy=remedy, stops=Verdict.NEVER)

    def _opened(self, waits: Fate, pod: Pod, budget: Budget) -> Fate | None:
        """Return for whom the pod waits if its budget is meant to be closed until somebody is ready; else None."""
        identity, named = application(pod), _named(budget)
        others = [other for other in self._lookup.members[identity] if other.key != pod.key]
        if identity.kind == "Job":
            age = ago(self._lookup.facts.now - pod.created)
            return replace(waits, why=f"for the Job to end, which has run for {age}: {named}")
        # Source: CloudNativePG, `docs/src/kubernetes_upgrade.md`: the cordon makes a replica the primary, and a single
        # instance blocks the drain. Rook, `design/ceph/ceph-managed-disruptionbudgets.md`: the budget of a node's disks
        # is deleted when the first is down. Longhorn, `controller/instance_manager_controller.go`: only the pod has an
        # owner, not its budget.
        if operator := f"{budget.owner.kind} {budget.owner.name}" if budget.owner else self._lookup.operator(pod):
            why, volumes = f"for the operator of {operator} to open {named}", self._lookup.volumes_of(pod)
            if budget.expected > 1 or others or all(volume.shared for volume in volumes):
                return replace(waits, why=why)
            return replace(waits, why=f"{why}; it may never, as no other pod can take over", remedy=_ADD_INSTANCE)
        # Pods of one template differ only in labels that somebody sets while they run, such as that of the primary.
        # Source: Zalando's postgres-operator, `pkg/controller/node.go`: the cordon moves the label `spilo-role`.
        if spared := [p.name for p in others if p.controller == pod.controller and p.ready and not budget.covers(p)]:
            return replace(waits, why=f"for another pod to take its role: {named} spares {names(spared, 2)}")
        return None

    def _closed(self, fate: Fate, departure: Departure, budget: Budget) -> Fate:
        """Return the fate of a pod whose budget has no pod to spare."""
        pod = departure.pod
        waits, never = replace(fate, verdict=Verdict.WAITS), replace(fate, verdict=Verdict.NEVER, stops=Verdict.NEVER)
        named, shut, covered = _named(budget), closed(budget), self._lookup.selected(budget.selector, budget.namespace)
        workload = self._lookup.workload(pod)
        missing = max(0, (workload.wanted or 0) - len(covered)) if workload and not workload.job else 0
        # With the extra pod of a move, a budget that needs all pods opens once they are ready.
        surge_opens = departure.tries_move and 0 < budget.needed <= budget.expected and not budget.failed
        if shut and shut.never and not missing and not surge_opens:
            why = f"{named}: {shut.why}{self._why_evicted(departure)}"
            return replace(never, why=why, remedy=shut.remedy.removesuffix("; then resume"))
        if unready := [other for other in covered if not other.ready]:
            whom = names([f"{p.name} ({p.waiting_reason})" if p.waiting_reason else p.name for p in unready], 2)
            remedy = "repair these pods" if pod.ready else f"repair these pods; {LET_GO}"
            return replace(waits, why=f"{named} opens when more pods are ready; not ready: {whom}", remedy=remedy)
        if missing:
            return replace(waits, why=f"{named} opens when its {count(missing, 'missing pod')} can be created")
        if budget.allowed > 0:
            return replace(never, why=f"{named} has no pod to spare: those that left are not replaced", remedy=_REPLACE)
        return replace(waits, why=f"for the controller of {named} to count its pods")


def agree(trials: Sequence[Mapping[ApplicationKey, list[Fate]]]) -> dict[ApplicationKey, list[Fate]]:
    """Return for each application the fates of its worst trial, or "unknown" if only some trials go wrong."""

    def trouble(fates: Sequence[Fate]) -> tuple[bool, bool]:
        return any(fate.stops for fate in fates), any(fate.pending for fate in fates)

    unsure = {identity for identity in trials[0] if len({trouble(trial[identity]) for trial in trials}) > 1}
    # If each trial has some application that goes wrong, one will: nobody knows which, but commands stop.
    short = all(any(trouble(trial[identity])[0] for identity in unsure) for trial in trials)
    found = {}
    for identity in trials[0]:
        tried = [trial[identity] for trial in trials]
        telling = worst(map(worst, tried))
        found[identity] = next(fates for fates in tried if telling in fates)
        if identity in unsure and not all(trouble(fates)[0] for fates in tried):
            stops = telling.stops if short else None
            why = _SHORT if stops else _DEPENDS if any(trouble(fates)[1] for fates in tried) else _MAY_MOVE_TWICE
            found[identity] = [
                replace(fate, verdict=Verdict.UNKNOWN, why=why, remedy=telling.remedy, gap_s=None, stops=stops)
                for fate in found[identity]
            ]
    return found
