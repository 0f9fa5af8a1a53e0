"""The steps that keep a run from changing another node until the applications' own pods have run on a changed one.

That proof is needed once for workers, and once for control plane nodes. Usually, the next drain supplies the pods.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from itertools import chain, islice
from typing import Any

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext, Tools
from orchestrator.engine.plan import Decision, History, Needed, Step, StepFacts, StepParams, recorded
from orchestrator.errors import ApiForbidden, ApiNotFound, GoalNotReached
from orchestrator.kube.causes import MAX_CAUSES, newest_warning
from orchestrator.kube.indexes import by_namespace, in_namespaces
from orchestrator.kube.model import CordonRecord, Node, Pod
from orchestrator.kube.protocols import Evicted
from orchestrator.maintenance.drain.cordon_steps import Uncordon, uncordoned_meanwhile
from orchestrator.maintenance.health.gates.baseline import Baseline
from orchestrator.maintenance.health.gates.excuses import (
    UNHEALTHY,
    accepted_in,
    owner_key,
    subject_of,
    workloads_by_owner,
)
from orchestrator.maintenance.health.verification import notes
from orchestrator.maintenance.health.verification.comparison import Regression, describe_shortage
from orchestrator.maintenance.health.verification.expectations import can_recover
from orchestrator.maintenance.health.verification.facts import ClusterHealth
from orchestrator.maintenance.health.verification.notes import RealPodProof
from orchestrator.maintenance.health.verification.real_pods import (
    NewPods,
    StartWatch,
    expected_pods,
    find_new_pods,
    is_spare_replica,
    may_drop_requests,
    may_run_on,
)
from orchestrator.maintenance.health.verification.verifier import Verifier
from orchestrator.messages import suggest
from orchestrator.messages.text import names

#: The reason on the cordon of a node where pods have failed. Later runs recognize the node by it.
PODS_FAILED = "new pods failed here"
#: The scheduler may put a replacement on another node, so this many replicas are tried.
MAX_RESTARTS = 3
_EVICTION_S = 30.0
_POLL_S = 1.0
#: Creation times are rounded down to seconds.
_ROUNDING_S = 1.0


class RealPodParams(StepParams, frozen=True, kw_only=True):
    """The base of these steps' parameters. The step's own node is the one that is about to be changed."""

    changed: tuple[str, ...]  # the nodes that the run has changed last
    owner: str  # of the cordon, if pods fail on one
    stage: int  # an upgrade needs a new proof for each minor version


def nodes_where_pods_failed(reader: ClusterReader, changed: Iterable[str]) -> list[str]:
    """Return the nodes that are still cordoned because new pods have failed there."""
    return [node.name for node in _changed_nodes(reader, changed) if _has_failed(node)]


def _changed_nodes(reader: ClusterReader, names: Iterable[str]) -> Iterator[Node]:
    for name in names:
        with suppress(ApiNotFound):  # an autoscaler has removed it
            yield reader.node(name)


def _has_failed(node: Node) -> bool:
    return node.unschedulable and node.cordon is not None and node.cordon.reason == PODS_FAILED


class _Trial:
    """One step's wait for new pods on the changed nodes that still lack a proof."""

    def __init__(self, writer: ClusterWriter, step: Step[Any], run: StepContext, tools: Tools) -> None:
        self._writer, self._step, self._run = writer, step, run
        history = run.read_history()
        self.verifier = Verifier(writer, run, tools)
        self._uncordoning = tools.shared(Uncordon, tools)
        self.accepted = accepted_in(history)
        unproven = (name for name in step.params.changed if self._proof_name(name) not in history)
        self.nodes = {node.name: node for node in _changed_nodes(writer, unproven) if node.name not in self.accepted}
        if failed := [name for name, node in self.nodes.items() if _has_failed(node)]:
            self._uncordon()
            raise GoalNotReached(
                f"new pods have failed on {names(failed)}, so the work on {step.node} has to wait",
                remedy=f"repair and uncordon: {suggest.orchestrator('uncordon', *failed)}",
            )

    def _proof_name(self, node: str) -> str:
        role = "control plane" if node in self._step.params.control_planes else "workers"
        return f"{notes.REAL_PODS}{self._step.params.stage} {role}"

    def wait(self, before: ClusterHealth, workload_by_owner: Mapping[str, str], is_new: Callable[[Pod], bool]) -> bool:
        """Wait for the new pods of these owners, and return whether one is Ready on a changed node."""
        clock, deadline = self._run.clock, self._run.deadline
        watch = StartWatch(clock.now())
        pods = NewPods()

        def check() -> list[Regression]:
            nonlocal pods
            pods = self._read(before, workload_by_owner, is_new)
            if hopeless := watch.hopeless(pods, clock.now()):
                # Elsewhere, a pod that is not Ready may still be starting.
                reasons = {pod.waiting_reason for pod in hopeless}
                elsewhere = [pod for pod in pods.unready_elsewhere if pod.waiting_reason in reasons]
                raise self._stop(hopeless, elsewhere, workload_by_owner)
            if not watch.must_wait(pods, clock.now()):
                return []
            waiting = [Regression("", f"{pod.key} is not Ready on {pod.node}") for pod in pods.unready]
            return waiting or [Regression("", "waiting for new pods to be scheduled")]

        while problems := self.verifier.attempt(check):
            if deadline is not None and clock.now() >= deadline:
                if pods.unready:
                    raise self._stop(pods.unready, pods.unready_elsewhere, workload_by_owner)
                raise self.verifier.failure("the new pods could not be checked", problems)
            self.verifier.pause(_POLL_S)
        if pods.unready:  # they may be waiting for pods that need the drained node
            return False
        for name, node in {self._proof_name(pod.node): pod.node for pod in pods.ready}.items():
            self._run.note(name, RealPodProof(node=node))
        return bool(pods.ready)

    def wait_until_whole(self, before: ClusterHealth, workloads: Collection[str]) -> None:
        """Wait until these workloads have their pods back, on whichever nodes."""

        def check() -> list[Regression]:
            current = self.verifier.read_health(before)
            expected = expected_pods(workloads, before, current, self.accepted)
            short = {key: found for key, count in expected.items() if (found := current.workloads[key]).ready < count}
            return [Regression(subject_of(key), describe_shortage(key, found)) for key, found in short.items()]

        self.verifier.wait_until_healthy(check)

    def _read(
        self, before: ClusterHealth, workload_by_owner: Mapping[str, str], is_new: Callable[[Pod], bool]
    ) -> NewPods:
        expected = expected_pods(workload_by_owner.values(), before, self.verifier.read_health(before), self.accepted)
        namespaces = (subject_of(key).partition("/")[0] for key in workload_by_owner.values())
        pods = in_namespaces(self._writer.as_of_now().pods(), namespaces)
        return find_new_pods(pods, workload_by_owner, expected=expected, changed=self.nodes, is_new=is_new)

    def _stop(
        self, failed: Sequence[Pod], elsewhere: Sequence[Pod], workload_by_owner: Mapping[str, str]
    ) -> GoalNotReached:
        """Put the good node back into service, keep further pods off the bad ones, and return the error."""
        subjects = dict.fromkeys(subject_of(workload_by_owner[owner_key(pod)]) for pod in failed)
        flags = [arg for subject in subjects for arg in ("--accept", f"{UNHEALTHY.name}={subject}")]
        accept = f"if the run did not cause it: {suggest.orchestrator('resume', self._run.run_id, *flags)}"
        state = f"stopped before the work on {self._step.node}" + (
            ", which is back in service" if self._uncordon() else ""
        )
        if elsewhere:
            lines = self._describe([*failed[: MAX_CAUSES - 1], elsewhere[0]])
            headline = "new pods fail on changed and unchanged nodes alike:"
            remedy = f"fix that, then resume the run\n{accept}"
            return GoalNotReached("\n".join([headline, *lines, state]), remedy=remedy)

        bad_nodes = sorted({pod.node for pod in failed})
        self._cordon(bad_nodes)
        lines = [f"new pods fail on {names(bad_nodes)}, which this run has changed:", *self._describe(failed)]
        hints = [
            f"to bring the pods back: {suggest.kubectl('delete pod -n', namespace, *(pod.name for pod in its_pods))}"
            for namespace, its_pods in by_namespace(failed).items()
        ]
        hints += [f"before you resume, repair and uncordon: {suggest.orchestrator('uncordon', *bad_nodes)}", accept]
        return GoalNotReached("\n".join([*lines, f"cordoned {names(bad_nodes)}; {state}"]), remedy="\n".join(hints))

    def _describe(self, pods: Sequence[Pod]) -> list[str]:
        lines = []
        for pod in pods[:MAX_CAUSES]:
            message = pod.waiting_message or newest_warning(self._writer, pod.namespace, pod.uid)
            why = ": ".join(filter(None, (pod.waiting_reason, message))) or "not Ready"
            lines.append(f"  {pod.key} on {pod.node}: {why}")
        return lines + [f"  and {len(pods) - MAX_CAUSES} more"] * (len(pods) > MAX_CAUSES)

    def _uncordon(self) -> bool:
        """Undo the run's cordon of the step's node, and return whether there was one."""
        node = self._writer.node(self._step.node)
        if not (node.unschedulable and node.cordon and node.cordon.run == self._run.run_id):
            return False
        self._run.guard()
        if node.exclusion:
            self._writer.exclude_from_balancers(node, None)
        self._uncordoning.apply(self._writer, self._step, self._uncordoning.probe(self._writer, self._step), self._run)
        return True

    def _cordon(self, nodes: Sequence[str]) -> None:
        record = CordonRecord(self._step.params.owner, PODS_FAILED, self._run.run_id, self._run.clock.wall())
        for node in map(self._writer.node, nodes):
            if not node.unschedulable:
                self._writer.cordon(node, record)


class AwaitMovedPods(RunOnce):
    """After a drain, wait for the pods that moved to changed nodes. If they fail, the drained node is still good."""

    name = "pods.moved"
    label = "check the moved pods"
    progress_label = "checking the pods that moved from"

    class Params(RealPodParams, frozen=True, kw_only=True):
        ONLY_VERIFIES = True

        baseline_step_id: str  # of the step that recorded what ran on the node

    class Facts(StepFacts, frozen=True, kw_only=True):
        schedulable: bool = False
        cordoned_at: float = 0.0
        failed_nodes: tuple[str, ...] = ()  # the changed nodes that an earlier attempt has cordoned, if `schedulable`

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        node = reader.node(step.node)
        # The time in managedFields is by the API server's clock, as are the pods' creation times.
        at = (node.cordoned_by.at if node.cordoned_by else None) or (node.cordon.at if node.cordon else 0.0)
        if node.unschedulable:
            return self.Facts(cordoned_at=at)
        return self.Facts(schedulable=True, failed_nodes=tuple(nodes_where_pods_failed(reader, step.params.changed)))

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        # A blocked step makes a resumed run drain the node again, which must wait until the others are repaired.
        is_repaired = set(facts.failed_nodes) <= set(accepted_in(history))
        blocked = uncordoned_meanwhile(step, history, schedulable=facts.schedulable and is_repaired)
        return blocked or Needed("pods that moved to a changed node must become Ready")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        trial = _Trial(writer, step, run, self.tools)
        before = trial.verifier.baseline.health
        on_node = recorded(run.read_history(), step.params.baseline_step_id, Baseline)
        if before is None:
            return
        with suppress(ApiForbidden):  # another user has resumed the run, and the comparison will say so
            if can_recover(before):  # this is the last look before the change
                trial.verifier.note_recoveries(before, trial.verifier.read_health(before))
            if trial.nodes and on_node and on_node.workload_by_owner:
                since = facts.cordoned_at - _ROUNDING_S
                trial.wait(before, on_node.workload_by_owner, lambda pod: pod.created >= since)


class RestartSpareReplica(RunOnce):
    """If no drain moves a pod to a changed node, evict one that its Deployment can spare, and wait for the new one."""

    name = "pods.restart"
    label = "try a real pod"
    progress_label = "trying a real pod before"

    class Params(RealPodParams, frozen=True, kw_only=True):
        pod_selector: str = ""

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed(
            f"restart a spare replica of a Deployment, which must become Ready on {names(step.params.changed)}"
        )

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        trial = _Trial(writer, step, run, self.tools)
        before = trial.verifier.baseline.health
        if before is None or not trial.nodes:
            return
        with suppress(ApiForbidden):  # the run's last lines say that no real pod was tried
            pods = [pod for node in trial.nodes for pod in writer.pods_on(node).pods]
            old_uids = {pod.uid for pod in pods if pod.ready}
            # Pods may already be starting there, as after an earlier attempt.
            starting = workloads_by_owner((pod for pod in pods if not pod.ready), writer.workloads())
            restarted = islice(_restart_replicas(writer, step, run, trial, before), MAX_RESTARTS)
            for workload_by_owner in chain([starting] if starting else [], restarted):
                has_proof = trial.wait(before, workload_by_owner, lambda pod: pod.uid not in old_uids)
                trial.wait_until_whole(before, workload_by_owner.values())
                if has_proof:
                    return


def _restart_replicas(
    writer: ClusterWriter,
    step: Step[RestartSpareReplica.Params],
    run: StepContext,
    trial: _Trial,
    before: ClusterHealth,
) -> Iterator[dict[str, str]]:
    """Evict one replica of one Deployment after another, and yield its owner and workload."""
    # Those on changed nodes come first: their replacements tend to take the same place.
    pods = [pod for node in (*trial.nodes, step.node) for pod in writer.pods_on(node, step.params.pod_selector).pods]
    workload_by_owner = workloads_by_owner(pods, writer.workloads())
    health = trial.verifier.read_health(before)
    untried = set(expected_pods(workload_by_owner.values(), before, health, trial.accepted))
    for pod in pods:
        key = workload_by_owner.get(owner_key(pod), "")
        if pod.controller is None or key not in untried or not is_spare_replica(pod, health.workloads[key]):
            continue
        if any(may_run_on(pod, node) for node in trial.nodes.values()):
            untried.remove(key)
            if may_drop_requests(pod, writer.services(pod.namespace)):
                continue
            if writer.check_new_pod(pod.namespace, pod.controller.name).refusal:
                continue  # its replacement would not be admitted, or that is unknown
            run.raise_if_stopping()
            if isinstance(writer.evict(pod, grace_s=None, timeout_s=_EVICTION_S), Evicted):
                yield {owner_key(pod): key}
