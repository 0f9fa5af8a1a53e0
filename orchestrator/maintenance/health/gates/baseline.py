"""The baseline: how healthy the cluster was before a change. Health checks ignore what was already failing."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from typing import NamedTuple

import msgspec
from msgspec.structs import replace

from orchestrator.cluster.facts import queries
from orchestrator.cluster.facts.host import parse_watches
from orchestrator.cluster.protocols import ClusterReader
from orchestrator.engine.plan import StepFacts
from orchestrator.errors import FactUnreadable, HostError, OrchestratorError
from orchestrator.kube.causes import why_short_of_pods
from orchestrator.kube.indexes import having
from orchestrator.kube.model import Budget, Workload
from orchestrator.maintenance.health.gates.excuses import OldCrashLoops, subject_of
from orchestrator.maintenance.health.gates.reachability import KubeletReach, PodReach

#: Clients of a restarted API server watch again within this time.
WATCHES_RETURN_S = 75.0
#: For how many workloads a health check explains why pods are missing.
MAX_EXPLAINED = 5


class Baseline(StepFacts, frozen=True, kw_only=True):
    """How healthy the cluster was before a node was changed."""

    #: Owner of a pod on the node, such as a ReplicaSet -> how many Ready pods it has.
    ready_by_owner: dict[str, int] = msgspec.field(name="owners", default_factory=dict)
    #: The DaemonSets whose pods on the node were not Ready.
    ignored_daemon_sets: list[str] = msgspec.field(name="unready", default_factory=list)
    #: PDB -> its Ready pods; None in a journal of an older version.
    ready_by_pdb: dict[str, int] | None = msgspec.field(name="budgets", default=None)
    watches: int | None = None  # the watches on pods and Services; None if an API server did not respond
    #: etcd members on other nodes that were not running, such as the learner of a failed join.
    absent_etcd_members: list[str] = msgspec.field(name="members", default_factory=list)
    kubelet: KubeletReach | None = None  # whether the API server reached the node's kubelet
    pods: PodReach | None = None  # the results of connections to and from the node
    reports_no_access: bool = False  # show the note about the missing `nodes/proxy` permission; set for one node only
    #: Owner of a pod on the node -> its workload, such as `ReplicaSet shop/web-5d9f` -> `Deployment shop/web`.
    workload_by_owner: dict[str, str] = msgspec.field(name="workloads", default_factory=dict)
    #: PDB -> the workloads on the node that it covers.
    workloads_by_pdb: dict[str, list[str]] = msgspec.field(name="covered", default_factory=dict)

    def without_excused(self, accepted: Collection[str], redeployed: Collection[str]) -> Baseline:
        """Return the baseline without the workloads that the user has accepted as unhealthy, or has redeployed."""
        excused = {key for key in self.workload_by_owner.values() if subject_of(key) in accepted or key in redeployed}
        if not excused:
            return self
        ready_by_owner = {
            owner: ready for owner, ready in self.ready_by_owner.items() if self.workload_by_owner[owner] not in excused
        }
        ready_by_pdb = self._pdbs_not_covering(excused)
        excused_daemon_sets = [key for key in excused if key.startswith("DaemonSet ")]
        ignored = self.ignored_daemon_sets + excused_daemon_sets
        return replace(self, ready_by_owner=ready_by_owner, ready_by_pdb=ready_by_pdb, ignored_daemon_sets=ignored)

    def without_crash_loops(self, loops: OldCrashLoops, node: str) -> Baseline:
        """Return the baseline without the pods that may only have been Ready between two crashes."""
        ready_by_owner = {
            owner: min(ready, loops.ready.get(self.workload_by_owner[owner], ready))
            for owner, ready in self.ready_by_owner.items()
        }
        # A PDB counts such pods too. The stable ones are still required, through their owners.
        ready_by_pdb = self._pdbs_not_covering(loops.ready.keys())
        ignored = self.ignored_daemon_sets + loops.daemon_sets.get(node, [])
        return replace(self, ready_by_owner=ready_by_owner, ready_by_pdb=ready_by_pdb, ignored_daemon_sets=ignored)

    def _pdbs_not_covering(self, workloads: AbstractSet[str]) -> dict[str, int]:
        all_pdbs = self.ready_by_pdb or {}
        return {pdb: ready for pdb, ready in all_pdbs.items() if workloads.isdisjoint(self.workloads_by_pdb[pdb])}


def raise_unless_temporary(err: OrchestratorError) -> None:
    """Raise the error unless waiting may help: a restarting host or etcd responds only partly, or not at all."""
    # Seen: a kubelet's first start with a new minor restarted etcd between two requests to the same member.
    if not err.retryable and not isinstance(err, FactUnreadable | HostError):
        raise err


def problems_if_temporary(err: OrchestratorError) -> list[str]:
    """Return the text of a temporary error. Raise any other."""
    raise_unless_temporary(err)
    return [str(err)]


# ---- what is compared with the baseline -----------------------------------------------------------------------------


def count_watches(reader: ClusterReader, control_planes: Sequence[str]) -> int | None:
    """Count the watches on pods and Services at all API servers; None if one does not respond."""
    counts = [parse_watches(reader.ask(name, queries.WATCHES)) for name in control_planes]
    answered = [count for count in counts if count is not None]
    return sum(answered) if len(answered) == len(counts) else None


def missing_watches(before: int | None, current: int | None, waited_s: float) -> list[str]:
    """Return a problem if clients of a restarted API server have not resumed their watches yet."""
    # A kubelet that does not watch its pods neither starts nor stops any, so a drain would hang.
    # Source: client-go's reflectors retry after up to 30 s, doubled by jitter; seen: 55 s. Clients that are not back
    # after `WATCHES_RETURN_S` left for other reasons.
    if before is None or current is None or current >= before or waited_s > WATCHES_RETURN_S:
        return []
    return [f"clients are still reconnecting to the API server ({current} of {before} watches)"]


def replicated_workloads(workloads: Iterable[Workload]) -> dict[str, Workload]:
    """Return the owners that replace pods one by one."""
    return {f"{w.kind} {w.namespace}/{w.name}": w for w in workloads if w.kind not in ("DaemonSet", "Job")}


class PodShortage(NamedTuple):
    """The pod counts of a workload that lacks Ready pods."""

    ready: int
    wanted: int
    why: str  # "" except for the first `MAX_EXPLAINED` workloads


def read_pod_shortages(reader: ClusterReader) -> dict[str, PodShortage]:
    """Return the workloads that lack Ready pods, by `KIND namespace/name`."""
    lacking = replicated_workloads(having(reader.workloads(), _lacks_pods))
    # A Deployment is listed without a reason: its ReplicaSet owns the pods, and is explained instead.
    to_explain = [key for key, workload in lacking.items() if workload.kind != "Deployment"]
    reasons = {key: why_short_of_pods(reader, lacking[key]) for key in to_explain[:MAX_EXPLAINED]}
    return {key: PodShortage(each.ready, each.wanted or 0, reasons.get(key, "")) for key, each in lacking.items()}


def _lacks_pods(workload: Workload) -> bool:
    return workload.ready < (workload.wanted or 0)


def missing_pods(before: Mapping[str, int], shortages: Mapping[str, PodShortage]) -> Iterator[str]:
    """Yield the workloads with fewer Ready pods than before, except those that were deleted or scaled down."""
    for key, ready_before in before.items():
        if key not in shortages:
            continue
        ready, wanted, why = shortages[key]
        if ready < min(ready_before, wanted):
            yield f"{key} has {ready} of {ready_before} pods Ready" + (f" ({why})" if why else "")


def unready_daemons(reader: ClusterReader, node: str) -> list[tuple[str, str]]:
    """Return the owner and a message for each DaemonSet pod of the node that is not ready."""
    unready = []
    for pod in reader.pods_on(node).pods:
        owner = pod.controller
        if owner and owner.kind == "DaemonSet" and pod.deleting_since is None and not pod.ready:
            reason = f" ({pod.waiting_reason_and_message})" if pod.waiting_reason_and_message else ""
            unready.append((f"DaemonSet {pod.namespace}/{owner.name}", f"{pod.key} is not Ready{reason}"))
    return unready


class PdbCounts(NamedTuple):
    """How many Ready pods a PDB has, and how many it needs."""

    healthy: int
    needed: int


def read_unsatisfied_pdbs(reader: ClusterReader) -> dict[str, PdbCounts]:
    """Return the PDBs that lack Ready pods, by `namespace/name`."""
    unsatisfied = having(reader.as_of_now().budgets(), _is_unsatisfied)
    return {budget.key: PdbCounts(budget.healthy, budget.needed) for budget in unsatisfied}


def _is_unsatisfied(budget: Budget) -> bool:
    return budget.healthy < budget.needed


def degraded_pdbs(before: Mapping[str, int] | None, current: Mapping[str, PdbCounts]) -> Iterator[str]:
    """Yield the PDBs that lack Ready pods. One that was already unsatisfied only has to be no worse."""
    # `before` is None in a journal of an older version: then every PDB must be satisfied.
    for key, (healthy, needed) in current.items():
        if before is None:
            required = needed
        elif key in before:
            required = min(before[key], needed)
        else:
            continue  # it covered no pod on this node, or its workload is excused
        if healthy < required:
            requirement = f"needs {needed}" if required == needed else f"had {required} of {needed} needed"
            yield f"PDB {key}: {healthy} Ready, {requirement}"
