"""Check that orchestrator treated each workload at least as well as kubectl, and that its forecast was true.

Each check yields one message for each violation. Where kubectl's result depends on timing or on the scheduler's
tie-breaking, the baseline is the lower of what kubectl achieved and what it guarantees.
"""

import re
from dataclasses import dataclass

from tests.api.differential.generator import SLOW_STOP_S
from tests.api.differential.manifests import ZONE

HASH_LABEL = "pod-template-hash"
#: A refusal lists the first ten workloads.
ABRIDGED = re.compile(r"^  and \d+ more$", re.MULTILINE)


@dataclass(frozen=True, slots=True)
class Violation:
    check: str
    subject: str
    message: str

    def __str__(self):
        return f"{self.check}: {self.message}\n    {self.subject}"


def violations(batch):
    found = [Violation("exit_codes", "the whole batch", message) for message in check_exit_codes(batch)]
    for comparison in batch.comparisons:
        forecast = comparison.forecast
        subject = f"{comparison.workload}\n    forecast: {forecast.verdict}: {forecast.why}"
        messages = {check: check(comparison) for check in WORKLOAD_CHECKS}
        messages[check_outcome] = check_outcome(comparison, batch)
        messages[check_output] = check_output(comparison, batch)
        for check, own in messages.items():
            name = check.__name__.removeprefix("check_")
            found.extend(Violation(name, subject, message) for message in dict.fromkeys(own))
    return found


def check_exit_codes(batch):
    if batch.refusal and batch.refusal.exit_code != 20:
        yield f"the forecast stops the drain, but it exited with code {batch.refusal.exit_code} instead of 20"
    if batch.changed_by_refusal:
        yield f"a refused drain changed {batch.changed_by_refusal}"
    if batch.drain:
        complete = all(each.orchestrator.left_node for each in batch.comparisons if each.drained)
        expected = 0 if complete else 30
        if batch.drain.exit_code != expected:
            yield f"the drain exited with code {batch.drain.exit_code} instead of {expected}"


def check_outcome(comparison, batch):
    workload, kubectl, ours = comparison.workload, comparison.kubectl, comparison.orchestrator
    if comparison.forecast.stops and kubectl.succeeded and not workload.blocks_kubectl:
        yield "the drain was refused, but kubectl drained the workload without harm"
    if not comparison.drained:
        return
    if kubectl.left_node and not ours.left_node:
        replacement_fails = workload.new_pods_fail or workload.fault == "Pod Security"
        overridden = comparison.forecast.stops  # then the drain ran with --despite
        # After another workload's failed move, a pod that kubectl leaves down has to keep running.
        spared = "also kept" in batch.drain.output and not kubectl.serving_at_end and ours.fewest_serving() > 0
        if not spared and (overridden or not (replacement_fails and kubectl.degraded)):
            yield "kubectl emptied the node, but orchestrator left a pod on it"
    if ours.degraded and workload.recovers:
        yield f"only {len(ours.serving_at_end)} of {workload.final_replicas} pods are ready at the end"


def check_nothing_left_down(comparison):
    for name in sorted(comparison.left_down):
        yield f"{name} is left down, but kubectl's drain and uncordon brought it back"


def check_ready_pods(comparison):
    baseline = min(comparison.kubectl.fewest_serving(), comparison.workload.guaranteed_ready)
    fewest = comparison.orchestrator.fewest_serving()
    if fewest < baseline:
        yield f"ready pods fell to {fewest}; kubectl keeps at least {baseline}"


def check_moves_first(comparison):
    """A tool that only evicts would pass all other checks, so require a move where it is clearly safe and needed."""
    workload, ours = comparison.workload, comparison.orchestrator
    if not workload.can_surge or workload.change or workload.fault in {"leader", "Pod Security"}:
        return
    if ours.fewest_serving() == 0 and workload.database != "other node":  # that one may be down already
        yield "no pod was ready for a while, although a new pod could have started first"
    if workload.recovers and not ours.left_node:
        yield "a pod is still on the node, although a new pod could have started first"


def check_pdb(comparison):
    workload, ours = comparison.workload, comparison.orchestrator
    required = workload.desired_healthy - workload.removed_by_change
    fewest = ours.fewest_serving(ours.copy.exact_selector)
    if fewest < required:
        yield f"healthy pods fell to {fewest}; the PDB requires {required}"


def check_zones(comparison):
    workload, kubectl, ours = comparison.workload, comparison.kubectl, comparison.orchestrator
    if workload.change or not ours.succeeded:
        return
    baseline = min(len(kubectl.zones), workload.guaranteed_zones)
    if len(ours.zones) < baseline:
        yield f"the pods ended in zones {sorted(ours.zones)}; with kubectl in {sorted(kubectl.zones)}"


def check_labels(comparison):
    workload, ours = comparison.workload, comparison.orchestrator
    may_leave_service = workload.service and not workload.pre_stop and not workload.policy
    allowed = {HASH_LABEL, *ours.copy.selector} if may_leave_service else {HASH_LABEL}
    original = {pod.uid: pod.labels for pod in ours.history.initial}

    def changed_labels(pod):
        before = original.setdefault(pod.uid, pod.labels)
        # A pod gets its node's zone when it is scheduled. Source: PodTopologyLabelsAdmission, on by default since 1.35.
        added_by_server = {ZONE} - before.keys()
        return {key for key, _ in before.items() ^ pod.labels.items()} - added_by_server

    for pod in ours.history.events:
        changed = changed_labels(pod)
        if changed - allowed:
            yield f"labels changed that must not change: {sorted(changed - allowed)}"
        elif pod.deleted and workload.stop_s >= SLOW_STOP_S and changed - {HASH_LABEL}:
            yield f"a pod shut down without its original labels: {sorted(changed - {HASH_LABEL})}"
    for pod in ours.history.final:
        if changed := changed_labels(pod):
            yield f"a remaining pod did not get its labels back: {sorted(changed)}"


def check_surge(comparison):
    workload = comparison.workload
    if workload.change:
        return
    states = [[pod for pod in pods if not pod.terminating] for pods in comparison.orchestrator.history.states()]
    most = max(map(len, states))
    limit = workload.replicas + workload.max_surge
    if most > limit:
        yield f"{most} pods existed at once; the strategy allows {limit}"
    single_writer = workload.replicas == 1 and workload.volume.startswith("ReadWrite")
    if single_writer and any(sum(bool(pod.node) for pod in pods) > 1 for pods in states):
        yield "two pods used the volume of a single replica at once"


def check_ownership(comparison):
    history = comparison.orchestrator.history
    rivals = {pod.controller for pod in history.initial if pod.is_rival}
    for pod in history.events:
        if pod.is_rival and pod.terminating:
            yield "a pod of another controller was deleted"
        if not pod.is_rival and pod.controller in rivals:
            yield "another controller adopted a pod"
    if any(not pod.controller for pod in history.final):
        yield "a pod was left without a controller"


def check_forecast(comparison):
    workload, forecast, ours = comparison.workload, comparison.forecast, comparison.orchestrator
    if workload.change or workload.new_pods_fail or workload.database or workload.fault == "leader":
        return  # no forecast can know these
    fewest = ours.fewest_serving()
    if workload.kind == "Runner":
        if forecast.verdict not in {"lost", "unknown", "waits"}:
            yield "the forecast promises a new pod, but nothing replaces a pod that runs to completion"
    elif forecast.verdict == "moves":
        yield from _check_moves_verdict(comparison)
    elif forecast.verdict == "down meanwhile":
        # If all pods are evicted together, a quick replacement can be ready before the last eviction.
        evicted_together = not workload.elsewhere and fewest < workload.replicas
        if not (evicted_together or ours.degraded):
            yield f'"down meanwhile", but at least {fewest} of {workload.replicas} pods were always ready'
    elif forecast.verdict in {"never", "lost"} and comparison.kubectl.succeeded:
        yield f'"{forecast.verdict}", but kubectl drained the workload without harm'


def _check_moves_verdict(comparison):
    replicas, ours = comparison.workload.replicas, comparison.orchestrator
    fewest = ours.fewest_serving()
    if not ours.succeeded:
        yield '"moves", but not all replicas ended up ready on other nodes'
    elif fewest == 0:
        yield '"moves", but no pod was ready for a while'
    elif comparison.forecast.gap_s == 0 and fewest < replicas:
        yield f'"moves" with gapSeconds 0, but ready pods fell to {fewest} of {replicas}'


def check_output(comparison, batch):
    ours = comparison.orchestrator
    name = re.compile(rf"\b{ours.copy.namespace}/{comparison.workload.name}(?![\w-])")  # not the name of a pod
    if (
        comparison.forecast.stops
        and not name.search(batch.refusal.output)
        and not ABRIDGED.search(batch.refusal.output)
    ):
        yield "the refusal does not name the workload"
    if comparison.drained and ours.degraded and not name.search(batch.drain.output):
        yield "the workload is left with fewer ready pods, but the output does not name it"


WORKLOAD_CHECKS = (
    check_nothing_left_down,
    check_ready_pods,
    check_moves_first,
    check_pdb,
    check_zones,
    check_labels,
    check_surge,
    check_ownership,
    check_forecast,
)
