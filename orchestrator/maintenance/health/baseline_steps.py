"""The step that records how healthy the cluster is before a node is changed."""

from __future__ import annotations

import threading
from collections.abc import Collection, Mapping

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext, Tools
from orchestrator.engine.plan import Decision, History, Needed, Plan, Step, StepParams
from orchestrator.errors import OrchestratorError
from orchestrator.kube.model import Budget, Workload
from orchestrator.kube.snapshot import by_namespace
from orchestrator.maintenance.health import baseline as compare
from orchestrator.maintenance.health.baseline import Baseline, problems_if_temporary
from orchestrator.maintenance.health.etcd import find_absent_members
from orchestrator.maintenance.health.excuses import workload_key
from orchestrator.maintenance.health.reachability import (
    KubeletReach,
    PodConnections,
    PodReach,
    read_kubelet,
)
from orchestrator.output.text import count

KUBELETS_UNASKED = "cannot check that the API server reaches kubelets without permission to `get nodes/proxy`"


class NoteBaseline(RunOnce):
    """Record how healthy the cluster is before a change. Later health checks require no more than that.

    Whether the node's kubelet and pods are reachable is read once, in the preview: updates may be installed before the
    step.
    """

    name = "cluster.note"
    label = "record health baseline"

    class Params(StepParams, frozen=True):
        """The control plane nodes to check."""

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._reached: dict[str, tuple[KubeletReach, PodReach]] = {}  # node -> what was reachable when the run began
        self._first_without_access = ""  # the step that reports that kubelets are not checked
        self._mutex = threading.Lock()

    def probe(self, reader: ClusterReader, step: Step[Params]) -> Baseline:
        current = reader.as_of_now()
        return self._probe(reader, step, by_namespace(current.workloads()), by_namespace(current.budgets()))

    def probe_in_plan(self, reader: ClusterReader, step: Step[Params], plan: Plan) -> Baseline:
        """Probe with one list for all nodes. A preview only counts the workloads."""
        workloads = reader.recent_reads().get("workloads by namespace", lambda: by_namespace(reader.workloads()))
        budgets = reader.recent_reads().get("PDBs by namespace", lambda: by_namespace(reader.budgets()))
        return self._probe(reader, step, workloads, budgets)

    def _probe(
        self,
        reader: ClusterReader,
        step: Step[Params],
        workloads_in: Mapping[str, Collection[Workload]],
        budgets_in: Mapping[str, Collection[Budget]],
    ) -> Baseline:
        pods = reader.pods_on(step.node).pods
        owner_of = {p.key: f"{p.controller.kind} {p.namespace}/{p.controller.name}" for p in pods if p.controller}
        namespaces = sorted({pod.namespace for pod in pods})
        listed = [each for namespace in namespaces for each in workloads_in.get(namespace, ())]
        budgets_in_namespaces = (each for namespace in namespaces for each in budgets_in.get(namespace, ()))
        # Controller -> its workload. They differ for a ReplicaSet, which counts as its Deployment.
        keys = {f"{each.kind} {each.namespace}/{each.name}": workload_key(each) for each in listed}
        workloads = {owner: keys.get(owner, owner) for owner in owner_of.values()}
        budgets = [budget for budget in budgets_in_namespaces if any(budget.covers(pod) for pod in pods)]
        kubelet, reachable_pods = self._read_reached(reader, step)
        return Baseline(
            owners={key: each.ready for key, each in compare.replicated_workloads(listed).items() if key in workloads},
            workloads=workloads,
            unready=sorted({owner for owner, _ in compare.unready_daemons(reader, step.node)}),
            budgets={budget.key: budget.healthy for budget in budgets},
            covered={
                budget.key: sorted({workloads[owner_of[p.key]] for p in pods if p.controller and budget.covers(p)})
                for budget in budgets
            },
            watches=compare.count_watches(reader, step.params.control_planes),
            members=_absent_etcd_peers(reader, step),
            kubelet=kubelet,
            pods=reachable_pods,
            reports_no_access=step.id == self._first_without_access,
        )

    def _read_reached(self, reader: ClusterReader, step: Step[Params]) -> tuple[KubeletReach, PodReach]:
        with self._mutex:
            known = self._reached.get(step.node)
        if known is None:
            pods = self.tools.shared(PodConnections).read(reader, step.node, step.params.control_planes)
            kubelet = read_kubelet(reader, step.node)
            with self._mutex:
                known = self._reached[step.node] = kubelet, pods
                if kubelet.result is None:  # the check is not permitted
                    self._first_without_access = self._first_without_access or step.id
        return known

    def decide(self, facts: Baseline, step: Step[Params], history: History) -> Decision:
        note = f"; {KUBELETS_UNASKED}" if facts.reports_no_access else ""
        return Needed(f"record the health of {count(len(facts.owners), 'workload')}{note}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Baseline, run: StepContext) -> None:
        """Change nothing: the journal has the facts of the probe."""

    def result(self, facts: Baseline, step: Step[Params]) -> str:
        return f"recorded the health of {count(len(facts.owners), 'workload')}"


def _absent_etcd_peers(reader: ClusterReader, step: Step[NoteBaseline.Params]) -> list[str]:
    try:
        absent = find_absent_members(reader, step.params.control_planes)
    except OrchestratorError as err:
        problems_if_temporary(err)  # raises the error unless it is temporary
        return []
    return sorted(absent.keys() - {step.node})
