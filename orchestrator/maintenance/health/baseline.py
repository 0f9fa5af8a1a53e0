"""The baseline: how healthy the cluster was before a change. Health checks ignore what was already failing."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_watches
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Previous, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import FactUnreadable, HostError, OrchestratorError
from orchestrator.kube.causes import why_short
from orchestrator.kube.model import Workload
from orchestrator.maintenance.health.reachability import PodConnections, read_kubelet
from orchestrator.output.text import count

#: Clients of a restarted API server watch again within this time.
WATCHES_RETURN_S = 75.0
#: For how many workloads a health check explains why pods are missing.
MOST_EXPLAINED = 5
KUBELETS_UNASKED = "cannot check that the API server reaches kubelets without permission to `get nodes/proxy`"


class BaselineParams(Params, frozen=True):
    """The control plane nodes to check."""

    ACTION = "cluster.note"


class NoteBaseline:
    """Record how healthy the cluster is before a change. Later health checks require no more than that.

    For the node, it records the Ready pods of each workload with pods there, and DaemonSets whose pods are not Ready.
    For the cluster, it records the Ready pods of each PDB, the number of watches on pods and Services, and etcd members
    on other nodes that are not running, such as the learner of a failed join.

    Whether the node's kubelet and pods are reachable is read once, in the preview: updates may be installed before the
    step.
    """

    params = BaselineParams

    def __init__(
        self,
        find_absent_members: Callable[[ClusterReader, tuple[str, ...]], dict[str, str]],
        connections: PodConnections,
    ) -> None:
        self._find_absent_members = find_absent_members
        self._recorded: set[str] = set()
        self._connections = connections
        self._reached: dict[str, Facts] = {}  # node -> what was reachable when the run began
        self._unasked = ""  # the step that reports that kubelets are not checked
        self._mutex = threading.Lock()

    def probe(self, reader: ClusterReader, step: Step[BaselineParams]) -> Facts:
        pods = reader.pods_on(step.node).pods
        owners = {f"{pod.controller.kind} {pod.namespace}/{pod.controller.name}" for pod in pods if pod.controller}
        return {
            "owners": {key: w.ready for key, w in _replicated(reader).items() if key in owners},
            "unready": sorted({owner for owner, _ in _unready_daemons(reader, step)}),
            "budgets": {key: healthy for key, (healthy, _) in _budgets(reader, step).items()},
            "watches": _watches(reader, step),
            "members": self._absent_elsewhere(reader, step),
            **self._read_reached(reader, step),
        }

    def _read_reached(self, reader: ClusterReader, step: Step[BaselineParams]) -> Facts:
        with self._mutex:
            known = self._reached.get(step.node)
        if known is None:
            pods = self._connections.read(reader, step.node, step.params.control_planes)
            known = {"kubelet": read_kubelet(reader, step.node), "pods": pods}
            with self._mutex:
                self._reached[step.node] = known
                if known["kubelet"]["failure"] is None:
                    self._unasked = self._unasked or step.id
        return known

    def _absent_elsewhere(self, reader: ClusterReader, step: Step[BaselineParams]) -> list[str]:
        try:
            absent = self._find_absent_members(reader, step.params.control_planes)
        except OrchestratorError as err:
            waiting_text(err)
            return []
        return sorted(absent.keys() - {step.node})

    def decide(self, facts: Facts, step: Step[BaselineParams], previous: Previous) -> Decision:
        """Done once the journal has it."""
        workloads = count(len(facts["owners"]), "workload")
        if step.id in self._recorded:
            return Done(f"recorded the health of {workloads}")
        unasked = f"; {KUBELETS_UNASKED}" if step.id == self._unasked else ""
        return Needed(f"record the health of {workloads}{unasked}")

    def apply(self, writer: ClusterWriter, step: Step[BaselineParams], facts: Facts, run: StepContext) -> None:
        """Change nothing: the journal has the facts of the probe."""
        self._recorded.add(step.id)


def waiting_text(err: OrchestratorError) -> list[str]:
    """Return the error's text if waiting may help: a restarting host or etcd responds only partly, or not at all."""
    # Seen: a kubelet's first start with a new minor restarted etcd between two requests to the same member.
    if err.retryable or isinstance(err, FactUnreadable | HostError):
        return [str(err)]
    raise err


# ---- what is compared with the baseline -----------------------------------------------------------------------------


def _watches(reader: ClusterReader, step: Step[Any]) -> int | None:
    """Count the watches on pods and Services at all API servers; None if one does not respond."""
    counts = [parse_watches(reader.ask(name, queries.WATCHES)) for name in step.params.control_planes]
    return None if None in counts else sum(filter(None, counts))


def missing_watches(before: int | None, now: int | None, waited_s: float) -> list[str]:
    """Return a problem if clients of a restarted API server have not resumed their watches yet."""
    # A kubelet that does not watch its pods neither starts nor stops any, so a drain would hang.
    # Source: client-go's reflectors retry after up to 30 s, doubled by jitter; seen: 55 s. Clients that are not back
    # after `WATCHES_RETURN_S` left for other reasons.
    if before is None or now is None or now >= before or waited_s > WATCHES_RETURN_S:
        return []
    return [f"clients are still reconnecting to the API server ({now} of {before} watches)"]


def _replicated(reader: ClusterReader) -> dict[str, Workload]:
    """Return the owners that replace pods one by one."""
    return {f"{w.kind} {w.namespace}/{w.name}": w for w in reader.workloads() if w.kind not in ("DaemonSet", "Job")}


def _ready_pods(reader: ClusterReader, _: Step[Any]) -> dict[str, tuple[int, int, str]]:
    """Return owner -> ready and wanted pods, and why the first owners lack some."""
    owners = _replicated(reader)
    # A Deployment lacks what its ReplicaSet does, and no pod has the Deployment as its owner.
    short = [key for key, w in owners.items() if w.kind != "Deployment" and w.wanted and w.ready < w.wanted]
    whys = {key: why_short(reader, owners[key]) for key in short[:MOST_EXPLAINED]}
    return {key: (w.ready, w.ready if w.wanted is None else w.wanted, whys.get(key, "")) for key, w in owners.items()}


def missing_pods(before: Mapping[str, int], now: Mapping[str, tuple[int, int, str]]) -> Iterator[str]:
    """Yield the workloads with fewer Ready pods than before, except those that were deleted or scaled down."""
    for key, had in before.items():
        ready, wanted, why = now.get(key, (had, had, ""))
        if ready < min(had, wanted):
            yield f"{key} has {ready} of {had} pods Ready" + (f" ({why})" if why else "")


def _unready_daemons(reader: ClusterReader, step: Step[Any]) -> list[list[str]]:
    """Return the owner and a message for each DaemonSet pod of the node that is not ready."""
    return [
        [
            f"{pod.controller.kind} {pod.namespace}/{pod.controller.name}",
            f"{pod.key} is not Ready{pod.waiting_why and f' ({pod.waiting_why})'}",
        ]
        for pod in reader.pods_on(step.node).pods
        if pod.controller and pod.controller.kind == "DaemonSet" and pod.deleting_since is None and not pod.ready
    ]


def _budgets(reader: ClusterReader, _: Step[Any]) -> dict[str, list[int]]:
    """Return PDB -> Ready and needed pods."""
    return {budget.key: [budget.healthy, budget.needed] for budget in reader.budgets()}


def short_budgets(before: Mapping[str, int] | None, now: Mapping[str, Sequence[int]]) -> Iterator[str]:
    """Yield the PDBs with fewer Ready pods than they need and than they had: some are unsatisfied for weeks."""
    # `now` has ready and needed pods. `before` is None in a journal of an older version: then every PDB must be
    # satisfied.
    for key, (healthy, needed) in now.items():
        had = needed if before is None else before.get(key, 0)
        if healthy < min(had, needed):
            wanted = f"needs {needed}" if had >= needed else f"had {had} of {needed} needed"
            yield f"PDB {key}: {healthy} Ready, {wanted}"


COMPARED: Mapping[str, Callable[[ClusterReader, Step[Any]], Any]] = {
    "daemons": _unready_daemons,
    "owners": _ready_pods,
    "budgets": _budgets,
    "watches": _watches,
    "kubelet": lambda reader, step: read_kubelet(reader, step.node),
}
