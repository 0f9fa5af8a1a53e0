"""The baseline: how healthy the cluster was before a change. Health checks ignore what was already failing."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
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
from orchestrator.maintenance.health.excuses import subject_of
from orchestrator.maintenance.health.reachability import KubeletReach, PodReach

#: Clients of a restarted API server watch again within this time.
WATCHES_RETURN_S = 75.0
#: For how many workloads a health check explains why pods are missing.
MAX_EXPLAINED = 5


class Baseline(StepFacts, frozen=True, kw_only=True):
    """How healthy the cluster was before a node was changed."""

    #: Workload with pods on the node -> its Ready pods.
    ready_by_owner: dict[str, int] = msgspec.field(name="owners", default_factory=dict)
    #: The DaemonSets whose pods on the node were not Ready.
    ignored_daemon_sets: list[str] = msgspec.field(name="unready", default_factory=list)
    #: PDB -> its Ready pods; None in a journal of an older version.
    ready_by_pdb: dict[str, int] | None = msgspec.field(name="budgets", default=None)
    watches: int | None = None  # the watches on pods and Services; None if an API server did not respond
    #: etcd members on other nodes that were not running, such as the learner of a failed join.
    absent_etcd_members: list[str] = msgspec.field(name="members", default_factory=list)
    kubelet: KubeletReach | None = None
    pods: PodReach | None = None
    reports_no_access: bool = False  # this is the first node whose kubelet could not be checked
    #: Controller of a pod on the node -> the key of its workload.
    workload_by_owner: dict[str, str] = msgspec.field(name="workloads", default_factory=dict)
    #: PDB -> those of these workloads that it covers.
    workloads_by_pdb: dict[str, list[str]] = msgspec.field(name="covered", default_factory=dict)

    def without_excused(self, accepted: Collection[str], changed: Collection[str]) -> Baseline:
        """Return the baseline without the workloads that were accepted, or that their owners have changed since."""
        excused = {key for key in self.workload_by_owner.values() if subject_of(key) in accepted or key in changed}
        if not excused:
            return self
        return replace(
            self,
            ready_by_owner={
                owner: ready
                for owner, ready in self.ready_by_owner.items()
                if self.workload_by_owner[owner] not in excused
            },
            ignored_daemon_sets=[*self.ignored_daemon_sets, *excused],
            ready_by_pdb={
                key: ready
                for key, ready in (self.ready_by_pdb or {}).items()
                if excused.isdisjoint(self.workloads_by_pdb[key])
            },
        )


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
    return None if None in counts else sum(filter(None, counts))


def missing_watches(before: int | None, now: int | None, waited_s: float) -> list[str]:
    """Return a problem if clients of a restarted API server have not resumed their watches yet."""
    # A kubelet that does not watch its pods neither starts nor stops any, so a drain would hang.
    # Source: client-go's reflectors retry after up to 30 s, doubled by jitter; seen: 55 s. Clients that are not back
    # after `WATCHES_RETURN_S` left for other reasons.
    if before is None or now is None or now >= before or waited_s > WATCHES_RETURN_S:
        return []
    return [f"clients are still reconnecting to the API server ({now} of {before} watches)"]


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
    owners = replicated_workloads(having(reader.workloads(), _lacks_pods))
    # A Deployment lacks what its ReplicaSet does, and no pod has the Deployment as its owner.
    short = [key for key, w in owners.items() if w.kind != "Deployment"]
    whys = {key: why_short_of_pods(reader, owners[key]) for key in short[:MAX_EXPLAINED]}
    return {key: PodShortage(w.ready, w.wanted or 0, whys.get(key, "")) for key, w in owners.items()}


def _lacks_pods(workload: Workload) -> bool:
    return workload.ready < (workload.wanted or 0)


def missing_pods(before: Mapping[str, int], now: Mapping[str, PodShortage]) -> Iterator[str]:
    """Yield the workloads with fewer Ready pods than before, except those that were deleted or scaled down."""
    for key, had in before.items():
        if key not in now:
            continue
        ready, wanted, why = now[key]
        if ready < min(had, wanted):
            yield f"{key} has {ready} of {had} pods Ready" + (f" ({why})" if why else "")


def unready_daemons(reader: ClusterReader, node: str) -> list[tuple[str, str]]:
    """Return the owner and a message for each DaemonSet pod of the node that is not ready."""
    unready = []
    for pod in reader.pods_on(node).pods:
        owner = pod.controller
        if owner and owner.kind == "DaemonSet" and pod.deleting_since is None and not pod.ready:
            reason = f" ({pod.waiting_why})" if pod.waiting_why else ""
            unready.append((f"DaemonSet {pod.namespace}/{owner.name}", f"{pod.key} is not Ready{reason}"))
    return unready


def read_unsatisfied_pdbs(reader: ClusterReader) -> dict[str, list[int]]:
    """Return each unsatisfied PDB -> Ready and needed pods."""
    return {
        budget.key: [budget.healthy, budget.needed] for budget in having(reader.as_of_now().budgets(), _is_unsatisfied)
    }


def _is_unsatisfied(budget: Budget) -> bool:
    return budget.healthy < budget.needed


def degraded_pdbs(before: Mapping[str, int] | None, now: Mapping[str, Sequence[int]]) -> Iterator[str]:
    """Yield the PDBs with fewer Ready pods than they need and than they had: some are unsatisfied for weeks."""
    # `now` has ready and needed pods. `before` is None in a journal of an older version: then every PDB must be
    # satisfied.
    for key, (healthy, needed) in now.items():
        had = needed if before is None else before.get(key, 0)
        if healthy < min(had, needed):
            wanted = f"needs {needed}" if had >= needed else f"had {had} of {needed} needed"
            yield f"PDB {key}: {healthy} Ready, {wanted}"
