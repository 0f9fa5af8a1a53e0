"""What a forecast is made from, and what it says. Pure.

A forecast simulates the drains several times, because the order of the pods and the scheduler's choices are not known
in advance. Each pod gets a `PodImpact`. These are grouped by workload (`ApplicationForecast`) in a `NodeForecast`.

A command refuses to start for either of two reasons: a risk that the user has not accepted with `--accept`, or a pod
that kubectl's drain rules refuse. A `Verdict` alone, even BLOCKED, only describes what would happen to the pod.
"""

from __future__ import annotations

from collections.abc import Container, Iterable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum

from orchestrator.kube.admission import NewPod, Refusal
from orchestrator.kube.model import (
    Budget,
    Claim,
    Deployment,
    Node,
    PersistentVolume,
    Pod,
    PolicySelector,
    Service,
    Webhook,
    Workload,
)
from orchestrator.kube.workloads import ApplicationKey
from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy
from orchestrator.maintenance.drain.rules.filters import EMPTY_DIR, Reason


@dataclass(frozen=True, slots=True)
class ClusterFacts:
    """A cluster at one moment."""

    nodes: tuple[Node, ...]
    pods: tuple[Pod, ...]
    budgets: tuple[Budget, ...] = ()
    workloads: tuple[Workload, ...] = ()
    deployments: tuple[Deployment, ...] = ()
    services: tuple[Service, ...] = ()
    volumes: tuple[PersistentVolume, ...] = ()
    webhooks: tuple[Webhook, ...] = ()
    namespaces: Mapping[str, Mapping[str, str]] = field(default_factory=dict)  # the labels of each
    autoscaled: bool = False  # the Cluster Autoscaler's status ConfigMap exists
    unread: frozenset[str] = frozenset()  # the fields that are empty because they could not be read
    now: float = 0.0
    policies: tuple[PolicySelector, ...] = ()
    policy_engines: tuple[str, ...] = ()  # other software that identifies pods by label, such as Istio or Cilium
    #: Refused dry runs of relabeling a pod. A drain relabels a pod to start its replacement before the eviction.
    refused_moves: Mapping[ApplicationKey, Refusal] = field(default_factory=dict)
    #: Refused dry runs of creating a new pod.
    refused_pods: Mapping[ApplicationKey, Refusal] = field(default_factory=dict)
    new_pods: Mapping[ApplicationKey, NewPod] = field(default_factory=dict)  # by `new_pods.controller_of`
    claims: tuple[Claim, ...] | None = None  # None if they were not read
    #: Node -> the Longhorn volumes whose last healthy replica is on it.
    last_longhorn_replicas: Mapping[str, tuple[str, ...]] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class NodeStage:
    """One wave of a command. Each field lists node names, and the actions happen in the order of the fields."""

    replaced: tuple[str, ...] = ()  # a new node like each of these joins
    cordoned: tuple[str, ...] = ()
    drained: tuple[str, ...] = ()
    uncordoned: tuple[str, ...] = ()
    removed: tuple[str, ...] = ()

    def among(self, nodes: Container[str]) -> NodeStage:
        """Return the stage, restricted to these nodes."""
        lists = (self.replaced, self.cordoned, self.drained, self.uncordoned, self.removed)
        return NodeStage(*(tuple(node for node in names if node in nodes) for names in lists))


class Verdict(StrEnum):
    """What happens to a workload, the worst first."""

    DATA_LOSS = "lost"
    BLOCKED = "never"  # the pod cannot be evicted, or its new pod cannot start
    UNKNOWN = "unknown"
    DELAYED = "waits"
    DOWNTIME = "down meanwhile"
    RESCHEDULED = "moves"
    STAYS = "stays"

    @property
    def rank(self) -> int:
        """The position in this order; 0 is the worst."""
        return _RANKS[self]

    def is_worse_than(self, other: Verdict) -> bool:
        """Return whether this verdict comes before the other one."""
        return self.rank < other.rank

    @property
    def shown(self) -> str:
        """The word on screens. The values are those of `-o json`, and never change."""
        return _SHOWN[self]


_RANKS = {verdict: rank for rank, verdict in enumerate(Verdict)}
_SHOWN = {
    Verdict.DATA_LOSS: "data loss",
    Verdict.BLOCKED: "blocked",
    Verdict.UNKNOWN: "unknown",
    Verdict.DELAYED: "delayed",
    Verdict.DOWNTIME: "downtime",
    Verdict.RESCHEDULED: "rescheduled",
    Verdict.STAYS: "stays",
}


@dataclass(frozen=True, slots=True)
class PodImpact:
    """What happens to one pod, or to a volume that no pod uses."""

    name: str  # `namespace/name`
    node: str
    verdict: Verdict
    why: str
    remedy: str = ""
    is_expected: bool = False  # the workload is designed for this, so a summary can leave it out

    # The two reasons why the command may refuse to start:
    #: The risk that the user has to accept; None without one. If the simulations disagree, `verdict` becomes UNKNOWN,
    #: while this keeps the worst case.
    verdict_to_accept: Verdict | None = None
    refusals: tuple[Reason, ...] = ()  # why a drain refuses the pod by kubectl's rules

    # Availability:
    gap_s: float | None = None  # about how long the pod is missing; 0 if not at all, None if not known
    eviction_rounds: int = 0  # how many rounds of evictions its PDB requires on this node; 0 without a PDB
    others_serve: bool = False  # while the new pod waits for a node, the workload has Ready pods elsewhere
    drops_requests: bool = False  # the old pod cannot leave its Services before its eviction

    # Scheduling of its new pod:
    pending: bool = False  # the new pod cannot be scheduled, at least for a while
    excluded_from_all_nodes: bool = False  # cordons, taints and node selectors alone keep the new pod off all nodes
    #: Why otherwise suitable nodes have no room, such as `insufficient cpu`.
    insufficient_resources: tuple[str, ...] = ()

    # How its new pod differs:
    leaves_host_path_data: bool = False  # the new pod starts without the data in the old pod's hostPath volume
    data_paths: tuple[str, ...] = ()  # the mount paths of emptyDir volumes that seem to hold data
    scratch_paths: tuple[str, ...] = ()  # the mount paths of the other emptyDir volumes
    changes_revision: bool = False  # the new pod has a newer template
    manual_step: str = ""  # what a person has to do before the new pod works

    # Only in the forecast of a node loss:
    deleted_after_s: float | None = None  # when Kubernetes deletes the pod; None if it never does
    hangs: bool = False  # no new pod runs until the node is back or `node lost` fences it
    returns_with_node: bool = False  # the pod, or its new pod, runs on the node once that is back

    @property
    def needs_acceptance(self) -> bool:
        """Whether the impact is a risk that the user has to accept."""
        return self.verdict_to_accept is not None

    @property
    def is_degraded(self) -> bool:
        """Whether the workload only has fewer replicas for a while."""
        return self.verdict is Verdict.DOWNTIME and self.others_serve

    @property
    def has_mild_verdict(self) -> bool:
        """Whether the verdict is mild. Side effects, such as lost emptyDir data, are not part of the verdict."""
        is_expected_wait = self.verdict is Verdict.DELAYED and self.is_expected
        moves_or_stays = self.verdict in (Verdict.RESCHEDULED, Verdict.STAYS)
        return moves_or_stays or self.is_degraded or is_expected_wait

    @property
    def label(self) -> str:
        """The verdict's word on screens."""
        return "degraded" if self.is_degraded else self.verdict.shown


def worst[F: PodImpact](impacts: Iterable[F]) -> F:
    """Return the most important impact, which need not have the worst verdict."""
    return min(impacts, key=_most_important_first)


def _most_important_first(impact: PodImpact) -> tuple[int, ...]:
    return (
        0 if impact.needs_acceptance else 1,  # a risk to accept comes first
        0 if not impact.has_mild_verdict else 1,  # then what does harm
        impact.verdict.rank,
        0 if impact.pending else 1,  # within a verdict: a pod without a node,
        0 if impact.gap_s != 0 else 1,  # then one that is missing for a while,
        -impact.eviction_rounds,  # then the slowest eviction
    )


@dataclass(frozen=True, slots=True)
class ApplicationForecast:
    """What happens to a workload."""

    identity: ApplicationKey
    impacts: tuple[PodImpact, ...]  # of its pods on the nodes
    accepted: bool = False  # the user has accepted all of its risks

    @property
    def name(self) -> str:
        """`namespace/name`, as in `--accept ApplicationsAtRisk=`."""
        return f"{self.identity.namespace}/{self.identity.name}"

    @property
    def worst_impact(self) -> PodImpact:
        """The most important impact of its pods."""
        return worst(self.impacts)

    @property
    def blocks_command(self) -> bool:
        """Whether it has a risk that the user has not accepted yet."""
        return not self.accepted and any(impact.needs_acceptance for impact in self.impacts)

    @property
    def refusals(self) -> tuple[Reason, ...]:
        """Why a drain refuses its pods by kubectl's rules."""
        return tuple(dict.fromkeys(reason for impact in self.impacts for reason in impact.refusals))

    @property
    def is_evictable(self) -> bool:
        """Whether a drain evicts its pods, at least with `--delete-emptydir-data`."""
        return set(self.refusals) <= {EMPTY_DIR}

    @property
    def data_paths(self) -> tuple[str, ...]:
        """Where its pods lose emptyDir volumes that seem to hold data."""
        return tuple(dict.fromkeys(path for impact in self.impacts for path in impact.data_paths))

    @property
    def changes_revision(self) -> bool:
        """Whether one of its pods comes back with a newer template."""
        return any(impact.changes_revision for impact in self.impacts)

    @property
    def manual_step(self) -> str:
        """What a person has to do before its new pods work, or ""."""
        return next((impact.manual_step for impact in self.impacts if impact.manual_step), "")

    @property
    def drops_requests(self) -> bool:
        """Whether a few requests may fail although it keeps serving."""
        return any(impact.drops_requests for impact in self.impacts)

    @property
    def has_side_effects(self) -> bool:
        """Whether its new pods need a manual step, or differ from the old ones in their data or template."""
        loses_data = bool(self.data_paths) or self.worst_impact.leaves_host_path_data
        return loses_data or self.changes_revision or bool(self.manual_step)

    @property
    def label(self) -> str:
        """Its word on screens. Losing emptyDir data outweighs any verdict that needs no acceptance."""
        impact = self.worst_impact
        shows_data_loss = bool(self.data_paths) and not impact.needs_acceptance
        return Verdict.DATA_LOSS.shown if shows_data_loss else impact.label

    @property
    def why(self) -> str:
        """The reason for its verdict, with what else happens to any of its pods."""
        parts = [f"its emptyDir data in {', '.join(self.data_paths)} is deleted"] if self.data_paths else []
        parts.append(self.worst_impact.why)
        if self.manual_step:
            parts.append(f"manual step after its restart: {self.manual_step}")
        if self.changes_revision:
            parts.append("its new pod runs a newer revision, which has not been rolled out")
        return "; ".join(parts)

    @property
    def flags(self) -> tuple[str, ...]:
        """The flags that would let a command continue, for `-o json`. Scripts rely on the spelling `--despite`."""
        flags = list(dict.fromkeys(reason.flag for reason in self.refusals if reason.flag))
        if self.blocks_command:
            flags.append(f"--despite {self.name}")
        return tuple(flags)


@dataclass(frozen=True, slots=True)
class NodeForecast:
    """What happens to all workloads that have pods or volumes on the nodes."""

    nodes: tuple[str, ...]
    applications: tuple[ApplicationForecast, ...]
    notes: tuple[str, ...] = ()
    #: What the drain does with each pod that leaves, by the node and the key of the pod.
    eviction_strategies: Mapping[str, Mapping[str, EvictionStrategy]] = field(default_factory=dict)

    @classmethod
    def of(
        cls, nodes: Iterable[str], applications: Iterable[ApplicationForecast], notes: Iterable[str] = ()
    ) -> NodeForecast:
        """Return the forecast, with its workloads sorted by verdict."""
        by_verdict = sorted(applications, key=lambda each: (each.worst_impact.verdict.rank, each.identity))
        return cls(tuple(nodes), tuple(by_verdict), tuple(notes))

    @property
    def refused(self) -> bool:
        """Whether the command refuses to start, because of an unaccepted risk or kubectl's drain rules."""
        return any(application.blocks_command or application.refusals for application in self.applications)
