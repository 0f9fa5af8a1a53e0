"""The steps that use the API: taint nodes, delete pods, and wait for nodes and applications.

Applications stop and start in groups called stages. The taint `STOPPED` keeps their pods pending in between.
The stop records how many pods were ready, and the start waits for as many. After a power outage, there is no record.

The screen completes each `progress_label` with the word "cluster", as in "deleting pods of the cluster".
"""

from __future__ import annotations

import contextlib
import math
from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any

import msgspec

from orchestrator.cluster.facts.services import CONTROLLER_MANAGER
from orchestrator.cluster.nodes import find_node
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.commands.cluster import order
from orchestrator.commands.cluster.api_probe import ApiProbe
from orchestrator.commands.cluster.host_steps import MAX_CAUSE_LENGTH, UnitFailures, read_activity
from orchestrator.commands.cluster.order import SKIPPED_HOST_TAINT, STOPPED, ApplicationState, StagedApplication
from orchestrator.engine.actions import Converge, RunOnce, StepContext, Tools, Wait
from orchestrator.engine.parallel import attempt_all, run_all
from orchestrator.engine.plan import Decision, Done, History, Needed, Step, StepFacts, StepParams
from orchestrator.errors import ApiError, GoalNotReached, Refused
from orchestrator.kube import permissions
from orchestrator.kube.causes import MAX_CAUSES, find_causes, why_short_of_pods
from orchestrator.kube.evictions import pod_path
from orchestrator.kube.lease import RUN_ANNOTATION
from orchestrator.kube.model import Node, Pod
from orchestrator.kube.protocols import Denied
from orchestrator.maintenance.health.gates.leases import LeaseTracker, node_problem
from orchestrator.maintenance.poll import poll_until_resolved
from orchestrator.messages import suggest
from orchestrator.messages.text import elapsed, names, shorten

#: The kinds of runs.
STOP = "cluster-stop"
START = "cluster-start"
REQUEST_S = 30.0
_LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{permissions.KUBE_SYSTEM}/leases"
_RUN_LOCK = f"{_LEASES}/{permissions.RUN_LOCK_NAME}"
#: What a preview shows for a step while the API is down.
_NO_API = "once the API is up"


def skip_node_flags(hosts: Sequence[str]) -> list[str]:
    """Return the arguments that leave these hosts out of a suggested command."""
    flags = []
    for host in hosts:
        flags += ["--skip-node", host]
    return flags


def start_command(skipped_hosts: Sequence[str] = ()) -> suggest.Suggestion:
    """Suggest starting the cluster without exactly these hosts. The user's other options are kept."""
    flags = skip_node_flags(skipped_hosts)
    return suggest.orchestrator("cluster start", *flags).keeping_options(without=("--skip-node",))


def _is_tainted(node: Node) -> bool:
    return any(taint.key == STOPPED.key for taint in node.taints)


# ---- the stop -------------------------------------------------------------------------------------------------------


class TaintNodes(Converge):
    """Keep new pods off all nodes."""

    name = "power.taint"
    label = "taint all nodes"
    progress_label = "tainting the nodes of the"
    quick = True

    class Params(StepParams, frozen=True):
        """All nodes."""

        ON_NODE = False

    class Facts(StepFacts, frozen=True, kw_only=True):
        untainted: list[str] = msgspec.field(name="open")

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        return self.Facts(untainted=[node.name for node in reader.nodes() if not _is_tainted(node)])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        return Needed(str(STOPPED), again=True) if facts.untainted else Done("all are tainted")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        run_all(facts.untainted, lambda name: writer.add_taint(writer.node(name), STOPPED))


class DeletePods(Converge):
    """Delete the pods of applications, and wait until they have terminated and their volumes are unmounted.

    Pods are not evicted, because a PDB keeps an application available, and these are meant to stop.
    Source: `attachdetach/reconciler`: a volume leaves the status of its node once it is unmounted, before the detach.
    """

    name = "power.delete"
    label = "delete the pods of stage"  # shown as "delete the pods of stage clients"
    progress_label = "deleting pods of the"
    label_shows_id_suffix = True

    class Params(StepParams, frozen=True):
        """The applications of one stage."""

        ON_NODE = False

        applications: tuple[StagedApplication, ...]
        nodes: tuple[str, ...]  # the nodes that stop; pods and volumes on other nodes are left alone
        volumes: tuple[str, ...] = ()  # the volumes to unmount, by their names in a node's status

    class Facts(StepFacts, frozen=True, kw_only=True):
        pods: list[str]  # those that are left
        attached: list[str]  # the volumes that are still attached

    def _remaining_pods(self, reader: ClusterReader, params: DeletePods.Params) -> dict[StagedApplication, list[Pod]]:
        """Return the pods of each application that still run or terminate on the stopping nodes."""

        def is_still_on_node(pod: Pod) -> bool:
            if pod.node not in params.nodes:
                return False
            if not pod.finished:
                return True
            # Its containers have exited, but the kubelet may still be releasing its resources, such as volumes.
            is_terminating = pod.deleting_since is not None
            kubelet_is_done = pod.held_by_finalizers_s(self.clock.wall()) is not None
            return is_terminating and not kubelet_is_done

        groups = order.group_pods(filter(is_still_on_node, reader.pods()), reader.workloads())
        return {each: groups[each.key] for each in params.applications if each.key in groups}

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        params = step.params
        nodes = [node for node in reader.nodes() if node.name in params.nodes] if params.volumes else []
        return self.Facts(
            pods=[pod.key for pods in self._remaining_pods(reader, params).values() for pod in pods],
            attached=[volume for node in nodes for volume in node.attached_volumes if volume in params.volumes],
        )

    def _waiting_for(self, facts: Facts) -> str:
        """Describe the pods that are left, or else the volumes; "" if nothing is left."""
        if facts.pods:
            return names(facts.pods, 3)
        return f"still attached: {names(facts.attached, 2)}" if facts.attached else ""

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if waiting_for := self._waiting_for(facts):
            return Needed(waiting_for, again=bool(facts.pods))
        return Done("stopped")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        def delete(pod: Pod) -> None:
            answer = writer.delete(pod, grace_s=None, timeout_s=REQUEST_S)
            if isinstance(answer, Denied):
                raise Refused(
                    f"cannot delete pod {pod.key}: {answer.why}",
                    remedy=f"{answer.remedy}\n"
                    f"or stop its pods in place: repeat the command with --stage {pod.namespace}={order.SYSTEM}",
                )

        def delete_next() -> str:
            """Delete the pods that are due. Return what is left to wait for; "" if nothing is."""
            remaining = self._remaining_pods(writer, step.params)
            run.raise_if_stopping()
            due: dict[str, Pod] = {}
            for application, pods in remaining.items():
                due |= {pod.key: pod for pod in order.next_to_delete(application, pods)}
            run_all(due, lambda key: delete(due[key]))
            return self._waiting_for(self.probe(writer, step))

        time_left_s = math.inf if run.deadline is None else run.deadline - run.clock.now()
        poll_until_resolved(run, delete_next, time_left_s)  # the runner reports a timeout


class ReleaseLeaderLease(RunOnce):
    """Try to release the stopped leader's lease. Otherwise the next leader waits 15 s after the start.

    Source: kube-scheduler does this when it exits, kube-controller-manager does not. client-go's leader election
    takes a lease without a holder at once.
    """

    name = "power.resign"
    label = "release the leader lease"
    quick = True

    class Params(StepParams, frozen=True):
        """The lease of the controller managers, all of which have stopped."""

        ON_NODE = False

    def decide(self, facts: StepFacts, step: Step[Params], history: History) -> Decision:
        return Needed("for a faster start")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: StepFacts, run: StepContext) -> None:
        run.guard()
        with contextlib.suppress(ApiError):
            writer.ping_api()
            writer.objects().merge(f"{_LEASES}/{CONTROLLER_MANAGER}", {"spec": {"holderIdentity": ""}})

    def result(self, facts: StepFacts, step: Step[Any]) -> str:
        return "tried"


# ---- the start ------------------------------------------------------------------------------------------------------


def _has_stale_status(pod: Pod, running_ids: Collection[str]) -> bool:
    """Return whether the pod's status lists a container that is not running."""
    for container in pod.containers:
        _runtime, _, container_id = container.partition("://")
        if container_id not in running_ids:
            return True
    return False


class AwaitNodes(Wait):
    """Wait until the nodes are Ready, and have updated the status of their pods.

    At first, the API still has the state from before the stop, in which all nodes and pods are ready.
    """

    name = "power.nodes"
    label = "wait for the nodes"
    progress_label = "waiting for the nodes of the"

    class Params(StepParams, frozen=True):
        """The nodes that were started."""

        ON_NODE = False

        nodes: dict[str, tuple[str, ...]]  # name -> the units that were started there
        skipped_hosts: tuple[str, ...] = msgspec.field(default=(), name="absent")

    class Facts(StepFacts, frozen=True, kw_only=True):
        problems: list[str]
        api_down: bool = msgspec.field(name="silent")
        unready_nodes: list[str] = msgspec.field(name="late")

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._leases = LeaseTracker(self.clock)

    def _problem(self, reader: ClusterReader, params: AwaitNodes.Params, name: str) -> str:
        """Return why a node is not back yet; "" if it is back, or was deleted."""
        if find_node(reader, name) is None:
            return ""
        if problem := node_problem(self._leases, reader, name):
            unit_failure = self.tools.shared(UnitFailures).describe(reader, self.clock, name, params.nodes[name])
            return f"{name}: {unit_failure}" if unit_failure else problem
        pods = [pod for pod in reader.pods_on(name).pods if pod.ready and not pod.mirror]
        running_ids = read_activity(reader, name).containers
        stale = [pod.key for pod in pods if _has_stale_status(pod, running_ids)]
        return f"{name} has not yet updated the status of {names(stale, 1)}" if stale else ""

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        if why := self.tools.shared(ApiProbe).why_down(reader, self.clock):
            return self.Facts(problems=[why], api_down=True, unready_nodes=[])
        problems = run_all(step.params.nodes, partial(self._problem, reader, step.params))
        unready_nodes = [name for name, problem in problems.items() if problem]
        return self.Facts(
            problems=[problems[name] for name in unready_nodes], api_down=False, unready_nodes=unready_nodes
        )

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if not facts.problems:
            return Done("all are Ready")
        is_preview = not history.has_started
        if is_preview and facts.api_down:
            return Needed(_NO_API)
        return Needed(names(facts.problems, 2))

    def watch(self, reader: ClusterReader, step: Step[Params], facts: Facts, run: StepContext) -> None:
        latest = facts

        def probe_again() -> str:
            nonlocal latest
            latest = self.probe(reader, step)
            return names(latest.problems, 2)

        problem = poll_until_resolved(run, probe_again, step.timeout_s or math.inf)
        if not problem:
            return
        if latest.api_down or len(latest.unready_nodes) == len(step.params.nodes):
            return  # skipping nodes would not help, so the runner reports a plain timeout
        without_them = start_command([*step.params.skipped_hosts, *latest.unready_nodes])
        raise GoalNotReached(
            f"some nodes are not Ready after {elapsed(step.timeout_s or 0)}: {problem}",
            remedy=f"fix these nodes, then resume\nor start the applications on the other nodes: {without_them}",
        )


def read_application_states(reader: ClusterReader, params: AwaitApplications.Params) -> tuple[ApplicationState, ...]:
    """Compare the applications with their state before the stop."""
    pods = reader.pods()
    workloads = reader.workloads()
    known = {node.name for node in reader.nodes()}
    applications = params.applications
    if applications is None:
        applications = order.desired_applications(workloads, skipped_nodes=known.difference(params.nodes))
    return order.application_states(applications, pods, workloads, nodes=known.intersection(params.nodes))


def _first_cause(reader: ClusterReader, degraded: Sequence[ApplicationState]) -> str:
    """Quote why a controller creates no pods (`FailedCreate`), or else why a pod is not ready."""
    lacking = [each for each in degraded if each.lacks_pods]
    for each in lacking[:MAX_CAUSES]:
        if each.workload and (message := why_short_of_pods(reader, each.workload)):
            return f"{each.application.name}: {shorten(message, MAX_CAUSE_LENGTH)}"
    causes = find_causes(reader, [pod for each in degraded for pod in each.unready], awaiting_replacement=())
    if not causes:
        return ""
    subject, message = causes[0].subject, causes[0].message
    return f"{subject}: {shorten(message, MAX_CAUSE_LENGTH)}"


@dataclass(frozen=True, slots=True)
class _StartProblem:
    """Why applications are not ready yet."""

    symptom: str  # such as `shop/web 1/3`
    cause: str = ""
    api_down: bool = False

    def __str__(self) -> str:
        return f"{self.symptom}; {self.cause}" if self.cause else self.symptom


class AwaitApplications(Wait):
    """Wait until each application has as many ready pods as before."""

    name = "power.applications"
    label = "wait for all applications"
    progress_label = "waiting for the applications of the"

    class Params(StepParams, frozen=True):
        """The applications to wait for."""

        ON_NODE = False

        applications: tuple[StagedApplication, ...] | None  # None without a record: all, with their desired replicas
        nodes: tuple[str, ...]  # the nodes that were started

    class Facts(StepFacts, frozen=True, kw_only=True):
        problem: str
        api_down: bool = msgspec.field(name="silent")

    def find_problem(self, reader: ClusterReader, params: Params) -> _StartProblem:
        """Return why the applications are not ready. The symptom is empty if they are."""
        if why := self.tools.shared(ApiProbe).why_down(reader, self.clock):
            return _StartProblem(why, api_down=True)
        degraded = [each for each in read_application_states(reader, params) if not each.is_ready]
        return _StartProblem(names([str(state) for state in degraded]), _first_cause(reader, degraded))

    def probe(self, reader: ClusterReader, step: Step[Any]) -> Facts:
        problem = self.find_problem(reader, step.params)
        return self.Facts(problem=str(problem), api_down=problem.api_down)

    def decide(self, facts: Facts, step: Step[Any], history: History) -> Decision:
        if not facts.problem:
            return Done("all are ready")
        is_preview = not history.has_started
        if is_preview and facts.api_down:
            return Needed(_NO_API)
        return Needed(facts.problem)

    def watch(self, reader: ClusterReader, step: Step[Any], facts: Facts, run: StepContext) -> None:
        poll_until_resolved(run, lambda: self.probe(reader, step).problem, step.timeout_s or math.inf)


class StartStage(RunOnce):
    """Give the pending pods of one stage a toleration of `STOPPED`, so that they are scheduled. Then wait for them.

    The wait is limited, because the order may be wrong: a database may need an operator of a later stage.
    Source: core/v1, `ValidatePodUpdate`: tolerations may be added to a pod.
    """

    name = "power.admit"
    label = "start the applications of stage"
    progress_label = "starting applications of the"
    label_shows_id_suffix = True

    class Params(AwaitApplications.Params, frozen=True):
        """The applications of one stage."""

        wait_limit_s: float = msgspec.field(name="patience_s")  # after this time, the next stage starts anyway

    def probe(self, reader: ClusterReader, step: Step[Params]) -> AwaitApplications.Facts:
        return AwaitApplications(self.tools).probe(reader, step)

    def decide(self, facts: AwaitApplications.Facts, step: Step[Params], history: History) -> Decision:
        return AwaitApplications(self.tools).decide(facts, step, history)

    def apply(
        self, writer: ClusterWriter, step: Step[Params], facts: AwaitApplications.Facts, run: StepContext
    ) -> None:
        applications = step.params.applications or ()
        run.guard()
        self._update_taint_values(writer, step.params.nodes)

        def start_next() -> str:
            patch_error = self._add_tolerations(writer, applications, run, in_order=True)
            problem = AwaitApplications(self.tools).find_problem(writer, step.params)
            if problem.symptom and patch_error:
                problem = replace(problem, cause=patch_error)  # it explains why the pod is pending
            return str(problem)

        if problem := poll_until_resolved(run, start_next, step.params.wait_limit_s):
            self._add_tolerations(writer, applications, run, in_order=False)  # time is up: start all the rest
            run.emit("power.late", level="warning", why=problem)

    def result(self, facts: AwaitApplications.Facts, step: Step[Params]) -> str:
        return "its pods may start"

    def _update_taint_values(self, writer: ClusterWriter, started: Sequence[str]) -> None:
        """Give the `started` nodes the taint that the stage's pods will tolerate, and the others one that they won't.

        A skipped node would otherwise get pods, because it still counts as Ready for a while.
        Source: node lifecycle controller: after its own start, it gives each node `--node-monitor-grace-period` again.
        """
        for node in filter(_is_tainted, writer.nodes()):
            wanted = STOPPED if node.name in started else SKIPPED_HOST_TAINT
            if not any((taint.key, taint.value) == (wanted.key, wanted.value) for taint in node.taints):
                writer.add_taint(node, wanted)  # replaces the other one, which has the same key

    def _add_tolerations(
        self,
        writer: ClusterWriter,
        applications: Sequence[StagedApplication],
        run: StepContext,
        *,
        in_order: bool,
    ) -> str:
        """Add the toleration to the pods that are due. Return the first error, or "".

        With `in_order`, an ordered StatefulSet starts one pod at a time; otherwise all pending pods are due.
        A pod that does not get it stays pending until the taint is removed.
        """
        groups = order.group_pods(writer.pods(), writer.workloads())
        due: list[Pod] = []
        for application in applications:
            pods = groups.get(application.key, ())
            due += order.next_to_admit(pods, ordered=in_order and application.ordered)
        run.raise_if_stopping()
        outcomes = attempt_all(due, partial(_add_toleration, writer))
        return next((str(outcome.error) for outcome in outcomes if outcome.error), "")


def _add_toleration(writer: ClusterWriter, pod: Pod) -> None:
    """Patch a pod so that it tolerates `STOPPED`, unless it is gone."""
    objects = writer.objects()
    path = pod_path(pod)
    if manifest := objects.get_or_none(path):
        existing = manifest["spec"].get("tolerations", ())
        added = {"key": STOPPED.key, "operator": "Equal", "value": STOPPED.value, "effect": STOPPED.effect}
        spec = {"tolerations": [*existing, added]}  # a patch replaces the whole list
        objects.write(path, {"metadata": {}, "spec": spec}, manager="orchestrator", skip_create=True)


class UntaintNodes(Converge):
    """Delete the lock that the stop left behind. Then remove the taint, so that any pod can be scheduled again."""

    name = "power.untaint"
    label = "remove the taint"
    quick = True

    class Params(StepParams, frozen=True):
        """All nodes except the skipped ones."""

        ON_NODE = False

        #: These keep their taint, which shows that they are still stopped.
        skipped_hosts: tuple[str, ...] = msgspec.field(default=(), name="absent")

        def nodes_declared_down(self) -> tuple[str, ...]:
            """Return the hosts that are not started."""
            return self.skipped_hosts

    class Facts(StepFacts, frozen=True, kw_only=True):
        tainted: list[str] | None  # None while the API is down

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Facts:
        if self.tools.shared(ApiProbe).why_down(reader, self.clock):
            return self.Facts(tainted=None)
        started = [node for node in reader.nodes() if node.name not in step.params.skipped_hosts]
        return self.Facts(tainted=[node.name for node in started if _is_tainted(node)])

    def decide(self, facts: Facts, step: Step[Params], history: History) -> Decision:
        if facts.tainted is None:
            return Needed(_NO_API, again=True)
        return Needed(str(STOPPED), again=True) if facts.tainted else Done("none is tainted")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Facts, run: StepContext) -> None:
        run.guard()
        _release_lock_of_stop(writer)
        run_all(facts.tainted or (), lambda name: writer.remove_taint(writer.node(name), STOPPED))


def _release_lock_of_stop(writer: ClusterWriter) -> None:
    """Delete the lock that the stop could not release, because it had stopped the API.

    The next run would otherwise wait for it to expire.
    """
    lease = writer.objects().get_or_none(_RUN_LOCK) or {}
    metadata = lease.get("metadata", {})
    holding_run = metadata.get("annotations", {}).get(RUN_ANNOTATION, "")
    if holding_run.startswith(STOP):
        writer.objects().remove(_RUN_LOCK, metadata["uid"])
