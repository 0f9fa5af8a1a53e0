"""What gates compare with: how healthy the cluster was before a change. Later gates do not ask for more."""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_watches
from orchestrator.cluster.protocols import ClusterReader, ClusterWriter
from orchestrator.engine.plan import Decision, Done, Facts, Needed, Params, Past, Step
from orchestrator.engine.runner import StepContext
from orchestrator.errors import FactUnreadable, HostError, OrchestratorError
from orchestrator.kube.causes import why_short
from orchestrator.kube.model import Workload
from orchestrator.steps.reachability import PodConnections, read_kubelet

#: Clients of a restarted API server watch again within this time.
WATCHES_RETURN_S = 75.0
#: Of how many applications a gate says why they are short.
MOST_EXPLAINED = 5
KUBELETS_UNASKED = "without permission to `get nodes/proxy`, nobody asks whether the API server reaches kubelets"


class BaselineParams(Params, frozen=True):
    """The control planes to look at."""

    ACTION = "cluster.note"


class NoteBaseline:
    """Record how healthy the cluster is before a change: later gates do not ask for more.

    Recorded are, of the node: the ready pods of each owner that has pods there, and DaemonSets whose pods are not
    ready; of the cluster: the ready pods of each disruption budget, the number of watches on pods and Services, and
    members of etcd on other nodes that do not run, such as the learner of a failed join.

    Whether the node's kubelet and pods are reached is read once, in the preview: updates may be installed before the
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
        self._reached: dict[str, Facts] = {}  # node -> what was reached when the run began
        self._unasked = ""  # the step that says that kubelets are not asked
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

    def decide(self, facts: Facts, step: Step[BaselineParams], previous: Past) -> Decision:
        """Done once the journal has it."""
        count = len(facts["owners"])
        if step.id in self._recorded:
            return Done(f"{count} owners recorded")
        unasked = f"; {KUBELETS_UNASKED}" if step.id == self._unasked else ""
        return Needed(f"{count} owners to record{unasked}")

    def apply(self, writer: ClusterWriter, step: Step[BaselineParams], facts: Facts, run: StepContext) -> None:
        """Change nothing: the journal has the facts of the probe."""
        self._recorded.add(step.id)


def waiting_text(err: OrchestratorError) -> list[str]:
    """Return the error's text if waiting may help: a host or an etcd that restarts answers half, or not at all."""
    # Seen: a kubelet's first start with a new minor restarted etcd between two questions to the same member.
    if err.retryable or isinstance(err, FactUnreadable | HostError):
        return [str(err)]
    raise err


# ---- what is compared with the baseline -----------------------------------------------------------------------------


def _watches(reader: ClusterReader, step: Step[Any]) -> int | None:
    """Count the watches on pods and Services at all API servers; None if one does not answer."""
    counts = [parse_watches(reader.ask(name, queries.WATCHES)) for name in step.params.control_planes]
    return None if None in counts else sum(filter(None, counts))


def missing_watches(before: int | None, now: int | None, waited_s: float) -> list[str]:
    """Return whether clients of a restarted API server have yet to watch again."""
    # A kubelet that does not watch its pods starts and ends none: a drain would wait, with its node out of service.
    # Source: client-go's reflectors retry after up to 30 s, doubled by jitter; seen: 55 s. Clients that are not back
    # after `WATCHES_RETURN_S` left for other reasons.
    if before is None or now is None or now >= before or waited_s > WATCHES_RETURN_S:
        return []
    return [f"{now} of {before} watches on pods and Services are back"]


def _replicated(reader: ClusterReader) -> dict[str, Workload]:
    """Return the owners that replace pods one by one."""
    return {f"{w.kind} {w.namespace}/{w.name}": w for w in reader.workloads() if w.kind not in ("DaemonSet", "Job")}


def _ready_pods(reader: ClusterReader, _: Step[Any]) -> dict[str, tuple[int, int, str]]:
    """Return owner -> ready and wanted pods, and why the first owners lack some."""
    owners = _replicated(reader)
    # A Deployment lacks what its ReplicaSet does, and no pod names the Deployment.
    short = [key for key, w in owners.items() if w.kind != "Deployment" and w.wanted and w.ready < w.wanted]
    whys = {key: why_short(reader, owners[key]) for key in short[:MOST_EXPLAINED]}
    return {key: (w.ready, w.ready if w.wanted is None else w.wanted, whys.get(key, "")) for key, w in owners.items()}


def missing_pods(before: Mapping[str, int], now: Mapping[str, tuple[int, int, str]]) -> Iterator[str]:
    """Owners with fewer ready pods than before. If an owner was deleted or scaled down since, that was on purpose."""
    for key, had in before.items():
        ready, wanted, why = now.get(key, (had, had, ""))
        if ready < min(had, wanted):
            yield f"{key} has {ready} pods ready, had {had}" + (f" ({why})" if why else "")


def _unready_daemons(reader: ClusterReader, step: Step[Any]) -> list[list[str]]:
    """Return the owner and a message for each DaemonSet pod of the node that is not ready."""
    return [
        [
            f"{pod.controller.kind} {pod.namespace}/{pod.controller.name}",
            f"{pod.key} is not ready{pod.waiting_why and f' ({pod.waiting_why})'}",
        ]
        for pod in reader.pods_on(step.node).pods
        if pod.controller and pod.controller.kind == "DaemonSet" and pod.deleting_since is None and not pod.ready
    ]


def _budgets(reader: ClusterReader, _: Step[Any]) -> dict[str, list[int]]:
    """Return budget -> ready and needed pods."""
    return {budget.key: [budget.healthy, budget.needed] for budget in reader.budgets()}


def short_budgets(before: Mapping[str, int] | None, now: Mapping[str, Sequence[int]]) -> Iterator[str]:
    """Budgets with fewer ready pods than they need, and than they had: some are short for weeks."""
    # `now` has ready and needed pods. `before` is None in a journal of an older version: then every budget has to have
    # what it needs.
    for key, (healthy, needed) in now.items():
        had = needed if before is None else before.get(key, 0)
        if healthy < min(had, needed):
            wanted = f"needs {needed}" if had >= needed else f"had {had} of {needed} needed"
            yield f"budget {key}: {healthy} ready, {wanted}"


COMPARED: Mapping[str, Callable[[ClusterReader, Step[Any]], Any]] = {
    "daemons": _unready_daemons,
    "owners": _ready_pods,
    "budgets": _budgets,
    "watches": _watches,
    "kubelet": lambda reader, step: read_kubelet(reader, step.node),
}
