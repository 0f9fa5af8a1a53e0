"""Steps that take a lost node out of service, wait for its pods and volumes to move, and return it to service."""

from __future__ import annotations

import msgspec

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.node.lost.facts import signs_of_life, unready, why_not_returned
from orchestrator.engine.actions import Converge, StepContext, Wait
from orchestrator.engine.parallel import run_all
from orchestrator.engine.plan import (
    Blocked,
    Decision,
    Done,
    History,
    Needed,
    Step,
    StepFacts,
    StepParams,
)
from orchestrator.kube.model import Node
from orchestrator.maintenance.drain.rules.fencing import OUT_OF_SERVICE, out_of_service, pods_evicted_by_taint
from orchestrator.maintenance.health.gates.reachability import kubelet_problems, read_kubelet
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.output.text import count

#: The maximum number of names in a message.
MAX_NAMES = 5


class SetOutOfService(Converge):
    """Set the taint that lets Kubernetes move pods and volumes without the machine's kubelet.

    If the machine were still running, two machines would write to the same volumes.
    """

    name = "lost.out"
    label = "set the out-of-service taint"

    class Params(StepParams, frozen=True):
        """`fenced`: the operator says that the machine has no power."""

        NEEDS_CONFIRMATION = True  # the step can lose data, so the operator must confirm the plan

        fenced: bool = False

    class Facts(StepFacts, frozen=True, kw_only=True):
        tainted: bool = msgspec.field(default=False, name="out")
        signs: list[str] = []  # signs that the machine is still running
        connection_errors: list[str] = msgspec.field(default_factory=list, name="silent")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        node = reader.node(step.node)
        if out_of_service(node):
            return self.Facts(tainted=True, signs=[], connection_errors=[])
        liveness_checks = (reader.ask_whether_up, reader.ask_kubelet)  # SSH and the kubelet, in parallel
        answers = run_all(liveness_checks, lambda check: check(step.node)).values()
        signs = signs_of_life(node, reader.kubelet_lease(step.node), answers)
        return self.Facts(
            tainted=False, signs=list(signs), connection_errors=[answer.text for answer in answers if not answer.alive]
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked while anything responds, or until the operator confirms that the power is off."""
        node = step.node
        if facts.tainted:
            return Done("the taint is set")
        if facts.signs:
            return Blocked(
                f"{node} may still be running, and could write to volumes that another machine mounts: "
                + "; ".join(facts.signs),
                "turn its power off, wait a minute, and try again\n"
                f"if the node works, drain it instead: {suggest.orchestrator('drain', node)}",
            )
        if not step.params.fenced:
            return Blocked(
                f"{node} does not respond ({'; '.join(facts.connection_errors)}), "
                "but it may be running without a network",
                "turn its power off, then confirm that: "
                f"{suggest.orchestrator('node lost', node, '--fenced').keeping_options()}",
            )
        return Needed("the machine does not respond, and is powered off", again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        writer.add_taint(writer.node(step.node), OUT_OF_SERVICE)


class WaitForFailover(Wait):
    """Wait until the node's pods are gone, its volumes are detached, and its workloads are ready elsewhere."""

    name = "lost.follow"
    label = "wait for pods and volumes to move"

    class Params(StepParams, frozen=True):
        """The applications with pods on the node, as `Kind namespace/name`."""

        applications: tuple[str, ...] = ()

    class Facts(StepFacts, frozen=True, kw_only=True):
        pods: list[str]  # those that are still on the node
        volumes: list[str]  # those that are still attached
        unready: list[str]  # the workloads that are not Ready elsewhere yet

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        workloads = reader.workloads() if step.params.applications else ()
        any_degraded = any(w.wanted and w.ready < w.wanted for w in workloads)  # if not, skip listing all pods
        return self.Facts(
            pods=[pod.key for pod in pods_evicted_by_taint(reader.pods_on(step.node).pods)],
            volumes=list(reader.node(step.node).attached_volumes),
            unready=list(unready(step.params.applications, workloads, reader.pods())) if any_degraded else [],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Done when nothing is left to move."""
        if remaining := _describe_remaining(facts):
            return Needed(remaining)
        return Done("its pods are gone, its volumes are detached, its workloads are ready")

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        """Only poll: the control plane moves everything."""
        poll_until_resolved(run, lambda: _describe_remaining(self.probe(reader, step)), step.timeout_s or float("inf"))


def _describe_remaining(facts: WaitForFailover.Facts) -> str:
    """Describe what has not moved yet; "" if everything has."""
    parts = [
        *_describe_count(facts.pods, "pod"),
        *_describe_count(facts.volumes, "attached volume"),
        *facts.unready[:MAX_NAMES],
    ]
    return "; ".join(parts)


def _describe_count(names: list[str], what: str) -> list[str]:
    more = ", …" if len(names) > MAX_NAMES else ""
    return [f"{count(len(names), what)} left ({', '.join(names[:MAX_NAMES])}{more})"] if names else []


class ClearOutOfService(Converge):
    """Remove the taint from a returned node, after its kubelet has stopped the pods that were deleted."""

    name = "lost.back"
    label = "remove the out-of-service taint"

    class Params(StepParams, frozen=True):
        """No parameters: the step's node returns to service."""

    class Facts(StepFacts, frozen=True, kw_only=True):
        tainted: bool = msgspec.field(name="out")
        why_absent: list[str] = msgspec.field(name="absent")  # why the node does not count as back
        starting: bool  # it is not back yet, but its machine is up
        old_pods: list[str] = msgspec.field(name="old")  # pods that its kubelet runs, although they were deleted

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        node = reader.node(step.node)
        tainted = out_of_service(node)
        why_absent = _why_absent(reader, node)
        kubelet_reports = not node.lost
        return self.Facts(
            tainted=tainted,
            why_absent=list(why_absent),
            starting=bool(why_absent) and (kubelet_reports or reader.ask_whether_up(step.node).alive),
            old_pods=_old_pods(reader, step.node) if tainted and not why_absent else [],
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        """Blocked while the machine is down. An undo has nothing to do if somebody has removed the taint."""
        has_returned = not facts.why_absent
        if not facts.tainted and (has_returned or step.params.is_undo):
            return Done("the taint is not set")
        if facts.starting:
            return Needed(f"once the node is Ready: {'; '.join(facts.why_absent)}", again=True)
        if not has_returned:
            return Blocked(
                f"{step.node} has not returned: {'; '.join(facts.why_absent)}",
                "start the machine, wait until the node is Ready, and try again\n"
                f"or remove the node: {suggest.orchestrator('node remove', step.node, '--accept', 'NodeUnreachable')}",
            )
        if facts.old_pods:
            return Needed(f"once the old pods have stopped: {', '.join(facts.old_pods[:MAX_NAMES])}", again=True)
        return Needed("the node has returned, and runs no old pods", again=True)

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        def remaining() -> str:
            why_absent = _why_absent(writer, writer.node(step.node))
            return "; ".join(why_absent) or ", ".join(_old_pods(writer, step.node))

        problem = poll_until_resolved(run, remaining, step.timeout_s or float("inf"))
        if problem:
            return  # the runner probes again, and reports what is still wrong
        run.guard()
        writer.remove_taint(writer.node(step.node), OUT_OF_SERVICE)


def _why_absent(reader: ClusterReader, node: Node) -> tuple[str, ...]:
    """Return evidence that the node has not returned, or that a firewall blocks the API server from its kubelet."""
    problems = why_not_returned(node, reader.kubelet_lease(node.name))
    if problems:
        return problems
    if not out_of_service(node):  # `_old_pods` needs a reachable kubelet, but only while the node is tainted
        return ()
    return tuple(kubelet_problems(node.name, read_kubelet(reader, node.name), before=None))


def _old_pods(reader: ClusterReader, node: str) -> list[str]:
    """Return the pods that run on the machine, but are deleted or belong to another node by now."""
    running = reader.running_pods(node)  # before the API's list, or a new pod would seem to be old
    expected = {pod.key for pod in reader.pods_on(node).pods if pod.mirror or pod.deleting_since is None}
    return sorted(set(running) - expected)
