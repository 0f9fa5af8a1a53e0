"""The step that records how healthy the cluster is before a node is changed."""

from __future__ import annotations

import threading
from collections.abc import Collection, Iterable, Mapping

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext, Tools
from orchestrator.engine.plan import Decision, History, Needed, Plan, Step, StepParams
from orchestrator.errors import OrchestratorError
from orchestrator.kube.indexes import by_namespace
from orchestrator.kube.model import Budget, Pod, Workload
from orchestrator.maintenance.health.baseline import (
    Baseline,
    count_watches,
    raise_unless_temporary,
    replicated_workloads,
    unready_daemons,
)
from orchestrator.maintenance.health.etcd import find_absent_members
from orchestrator.maintenance.health.excuses import workload_key
from orchestrator.maintenance.health.reachability import (
    KubeletReach,
    PodConnections,
    PodReach,
    read_kubelet,
)
from orchestrator.output.text import count

KUBELET_CHECK_FORBIDDEN = "cannot check that the API server reaches kubelets without permission to `get nodes/proxy`"


class NoteBaseline(RunOnce):
    """Record how healthy the cluster is before a change. Later health checks require no more than that.

    Whether the node's kubelet and pods are reachable is read only once, in the preview. By the time the step runs,
    updates may have been installed, and could already have broken the network.
    """

    name = "cluster.note"
    label = "record health baseline"

    class Params(StepParams, frozen=True):
        """The control plane nodes to check."""

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._initial_reach: dict[str, tuple[KubeletReach, PodReach]] = {}  # by node
        self._no_access_step_id = ""  # the step that reports that kubelets are not checked
        self._mutex = threading.Lock()

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Baseline:
        current = reader.as_of_now()
        return self._probe(reader, step, by_namespace(current.workloads()), by_namespace(current.budgets()))

    def probe_for_preview(self, reader: ClusterReader, step: Step[Params], plan: Plan) -> Baseline:
        """In a preview, list workloads and PDBs once for all nodes. Stale numbers of Ready pods do no harm there."""
        workloads = reader.recent_reads().get("workloads by namespace", lambda: by_namespace(reader.workloads()))
        budgets = reader.recent_reads().get("PDBs by namespace", lambda: by_namespace(reader.budgets()))
        return self._probe(reader, step, workloads, budgets)

    def _probe(
        self,
        reader: ClusterReader,
        step: Step[Params],
        workloads_by_namespace: Mapping[str, Collection[Workload]],
        budgets_by_namespace: Mapping[str, Collection[Budget]],
    ) -> Baseline:
        pods = reader.pods_on(step.node).pods
        namespaces = sorted({pod.namespace for pod in pods})
        controllers = [each for namespace in namespaces for each in workloads_by_namespace.get(namespace, ())]
        budgets = [
            each for namespace in namespaces for each in _covering(budgets_by_namespace.get(namespace, ()), pods)
        ]

        # Pod -> its owner, such as a ReplicaSet -> its workload, such as a Deployment.
        owner_by_pod = {p.key: f"{p.controller.kind} {p.namespace}/{p.controller.name}" for p in pods if p.controller}
        workload_by_owner = _workloads_by_owner(owner_by_pod.values(), controllers)

        def covered_workloads(budget: Budget) -> list[str]:
            owners = (owner_by_pod[pod.key] for pod in pods if pod.controller and budget.covers(pod))
            return sorted({workload_by_owner[owner] for owner in owners})

        replicated = replicated_workloads(controllers)
        kubelet, reachable_pods = self._check_reach_once(reader, step)
        return Baseline(
            ready_by_owner={owner: each.ready for owner, each in replicated.items() if owner in workload_by_owner},
            workload_by_owner=workload_by_owner,
            ignored_daemon_sets=sorted({owner for owner, _ in unready_daemons(reader, step.node)}),
            ready_by_pdb={budget.key: budget.healthy for budget in budgets},
            workloads_by_pdb={budget.key: covered_workloads(budget) for budget in budgets},
            watches=count_watches(reader, step.params.control_planes),
            absent_etcd_members=_absent_etcd_peers(reader, step),
            kubelet=kubelet,
            pods=reachable_pods,
            reports_no_access=step.id == self._no_access_step_id,
        )

    def _check_reach_once(self, reader: ClusterReader, step: Step[Params]) -> tuple[KubeletReach, PodReach]:
        """Check what is reachable, unless that is already known for this node."""
        with self._mutex:
            if step.node in self._initial_reach:
                return self._initial_reach[step.node]
        pods = self.tools.shared(PodConnections).read(reader, step.node, step.params.control_planes)
        kubelet = read_kubelet(reader, step.node)
        with self._mutex:
            self._initial_reach[step.node] = kubelet, pods
        if kubelet.result is None:
            self._record_forbidden_check(step)
        return kubelet, pods

    def _record_forbidden_check(self, step: Step[Params]) -> None:
        """Let only the first step that lacks the permission report that."""
        with self._mutex:
            if not self._no_access_step_id:
                self._no_access_step_id = step.id

    def decide(self, facts: Baseline, step: Step[Params], history: History) -> Decision:
        note = f"; {KUBELET_CHECK_FORBIDDEN}" if facts.reports_no_access else ""
        return Needed(f"record the health of {count(len(facts.ready_by_owner), 'workload')}{note}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Baseline, run: StepContext) -> None:
        """Change nothing: the journal has the facts of the probe."""

    def result(self, facts: Baseline, step: Step[Params]) -> str:
        return f"recorded the health of {count(len(facts.ready_by_owner), 'workload')}"


def _covering(budgets: Iterable[Budget], pods: Collection[Pod]) -> list[Budget]:
    return [budget for budget in budgets if any(budget.covers(pod) for pod in pods)]


def _workloads_by_owner(owners: Iterable[str], controllers: Iterable[Workload]) -> dict[str, str]:
    """Map a ReplicaSet to its Deployment, and any other owner to itself. Both are `KIND namespace/name`."""
    known = {f"{each.kind} {each.namespace}/{each.name}": workload_key(each) for each in controllers}
    return {owner: known.get(owner, owner) for owner in owners}


def _absent_etcd_peers(reader: ClusterReader, step: Step[NoteBaseline.Params]) -> list[str]:
    try:
        absent = find_absent_members(reader, step.params.control_planes)
    except OrchestratorError as err:
        raise_unless_temporary(err)
        return []
    return sorted(absent.keys() - {step.node})
