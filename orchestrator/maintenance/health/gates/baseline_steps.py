"""The step that records how healthy the cluster is before a node is changed."""

from __future__ import annotations

import threading
from collections import Counter
from collections.abc import Collection, Iterable, Mapping

from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.actions import RunOnce, StepContext, Tools
from orchestrator.engine.plan import Decision, History, Needed, Plan, Step, StepParams
from orchestrator.errors import OrchestratorError
from orchestrator.kube.indexes import by_namespace
from orchestrator.kube.model import Budget, Pod, Workload
from orchestrator.maintenance.health.gates.baseline import (
    Baseline,
    count_watches,
    raise_unless_temporary,
    replicated_workloads,
    unready_daemons,
)
from orchestrator.maintenance.health.gates.etcd import find_absent_members
from orchestrator.maintenance.health.gates.excuses import crash_looping, owner_key, workloads_by_owner
from orchestrator.maintenance.health.gates.reachability import (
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
        """Uses only the inherited `control_planes`."""

    def __init__(self, tools: Tools | None = None) -> None:
        super().__init__(tools)
        self._initial_reach: dict[str, tuple[KubeletReach, PodReach]] = {}  # by node
        self._first_forbidden_step_id = ""  # the step that reports that kubelets are not checked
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
        possible_owners = [each for namespace in namespaces for each in workloads_by_namespace.get(namespace, ())]
        possible_pdbs = [each for namespace in namespaces for each in budgets_by_namespace.get(namespace, ())]
        budgets = _pdbs_covering(pods, possible_pdbs)

        # A pod has an owner, such as a ReplicaSet, which belongs to a workload, such as a Deployment.
        workload_by_owner = workloads_by_owner(pods, possible_owners)
        kubelet, pod_reach = self._check_reach_once(reader, step)
        if kubelet.is_forbidden:
            self._record_forbidden_check(step)
        return Baseline(
            ready_by_owner=_ready_counts(pods, possible_owners, self.clock.wall()),
            workload_by_owner=workload_by_owner,
            ignored_daemon_sets=sorted({owner for owner, _ in unready_daemons(reader, step.node)}),
            ready_by_pdb={budget.key: budget.healthy for budget in budgets},
            workloads_by_pdb={budget.key: _covered_workloads(budget, pods, workload_by_owner) for budget in budgets},
            watches=count_watches(reader, step.params.control_planes),
            absent_etcd_members=_absent_etcd_peers(reader, step),
            kubelet=kubelet,
            pods=pod_reach,
            reports_no_access=step.id == self._first_forbidden_step_id,
        )

    def _check_reach_once(self, reader: ClusterReader, step: Step[Params]) -> tuple[KubeletReach, PodReach]:
        """Check what is reachable, unless that is already known for this node."""
        with self._mutex:
            if step.node in self._initial_reach:
                return self._initial_reach[step.node]
        pod_reach = self.tools.shared(PodConnections).read(reader, step.node, step.params.control_planes)
        kubelet = read_kubelet(reader, step.node)
        with self._mutex:
            self._initial_reach[step.node] = kubelet, pod_reach
        return kubelet, pod_reach

    def _record_forbidden_check(self, step: Step[Params]) -> None:
        """Let only the first step that lacks the permission report that."""
        with self._mutex:
            if not self._first_forbidden_step_id:
                self._first_forbidden_step_id = step.id

    def decide(self, facts: Baseline, step: Step[Params], history: History) -> Decision:
        note = f"; {KUBELET_CHECK_FORBIDDEN}" if facts.reports_no_access else ""
        return Needed(f"record the health of {count(len(facts.ready_by_owner), 'workload')}{note}")

    def apply(self, writer: ClusterWriter, step: Step[Params], facts: Baseline, run: StepContext) -> None:
        """Change nothing: the journal has the facts of the probe."""

    def result(self, facts: Baseline, step: Step[Params]) -> str:
        return f"recorded the health of {count(len(facts.ready_by_owner), 'workload')}"


def _pdbs_covering(pods: Collection[Pod], budgets: Iterable[Budget]) -> list[Budget]:
    return [budget for budget in budgets if any(budget.covers(pod) for pod in pods)]


def _ready_counts(pods: Collection[Pod], possible_owners: Iterable[Workload], now: float) -> dict[str, int]:
    """Return how many Ready pods the owners of these pods have, except for DaemonSets and Jobs."""
    owners = set(map(owner_key, pods))
    looping = crash_looping(pods, now)
    between_crashes = Counter(owner_key(pod) for pod in pods if pod.ready and pod.uid in looping)
    replicated = replicated_workloads(possible_owners)
    return {key: owner.ready - between_crashes[key] for key, owner in replicated.items() if key in owners}


def _covered_workloads(budget: Budget, pods: Iterable[Pod], workload_by_owner: Mapping[str, str]) -> list[str]:
    return sorted({workload_by_owner[owner_key(pod)] for pod in pods if pod.controller and budget.covers(pod)})


def _absent_etcd_peers(reader: ClusterReader, step: Step[NoteBaseline.Params]) -> list[str]:
    try:
        absent = find_absent_members(reader, step.params.control_planes)
    except OrchestratorError as err:
        raise_unless_temporary(err)
        return []
    return sorted(absent.keys() - {step.node})
