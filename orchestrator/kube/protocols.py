"""The interfaces to a cluster. `KubeReader` cannot change anything; `KubeWriter` can.

`kube.cluster` implements them, and so do the fakes in `tests/fakes`; `tests/contract` runs the same tests against both.
All methods raise ApiError (see `orchestrator.errors`). They retry temporary failures by the policies of `engine.retry`,
within `timeout_s` if they take one.

To "move" a pod is to remove labels, so that it leaves its ReplicaSet, which starts a replacement before the eviction.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from contextlib import AbstractContextManager
from dataclasses import dataclass
from typing import Protocol, Self

from orchestrator.kube.admission import NewPod, Refusal
from orchestrator.kube.model import (
    BalancerExclusion,
    Budget,
    Claim,
    CordonRecord,
    Deployment,
    EvictionRequest,
    MoveRecord,
    Node,
    NodeCondition,
    PersistentVolume,
    Pod,
    PodChange,
    PodList,
    PolicySelector,
    Service,
    Taint,
    Webhook,
    Workload,
)
from orchestrator.kube.recent import RecentReads


@dataclass(frozen=True, slots=True)
class Evicted:
    """The server accepted the eviction or the deletion."""


@dataclass(frozen=True, slots=True)
class Gone:
    """The pod no longer exists: 404, or 409 if another pod has taken its name."""


@dataclass(frozen=True, slots=True)
class BudgetExhausted:
    """The PDB allows no eviction: 429."""

    message: str  # the server's message, with the PDB and its numbers
    budget: str  # the name of the PDB; "" if the message has none
    retry_after_s: float | None  # what the server asked for, or None


@dataclass(frozen=True, slots=True)
class TryLater:
    """A temporary failure: 409, 429 from load or a webhook, 5xx, no response, a terminating namespace."""

    why: str  # the reason, for display
    retry_after_s: float | None = None  # what the server asked for, or None
    overloaded: bool = False  # the server is overloaded (priority and fairness)
    overlapping: bool = False  # several PDBs cover the pod. This lasts until someone changes them


@dataclass(frozen=True, slots=True)
class Denied:
    """A permanent failure: denied by a webhook, no permission, or an invalid request."""

    why: str
    remedy: str


EvictionAnswer = Evicted | Gone | BudgetExhausted | TryLater | Denied


class KubeReader(Protocol):
    """Reads a cluster."""

    def as_of_now(self) -> Self:
        """Return a reader for one batch of reads, such as nodes, pods and PDBs. Get a new one for the next batch.

        A large cluster is read from a watch cache, which takes a second or two to sync. This syncs it once for the
        whole batch, so the results may lack changes from after this call.
        """

    def node(self, name: str) -> Node:
        """Read a node. Raise ApiNotFound if there is none."""

    def nodes(self, selector: str = "") -> tuple[Node, ...]:
        """List all nodes, or those that match a label selector, sorted by name."""

    def schedulable_nodes(self, limit: int) -> tuple[Node, ...]:
        """List at most `limit` nodes that are not cordoned, in any order."""

    def pods_on(self, node: str, selector: str = "") -> PodList:
        """List the pods on `node` in all namespaces, all or by label selector."""

    def pods(self) -> tuple[Pod, ...]:
        """List all pods."""

    def loose_pods(self) -> tuple[Pod, ...]:
        """List the few pods without the labels of a Deployment, StatefulSet, DaemonSet or Job, in all namespaces."""

    def budgets(self) -> tuple[Budget, ...]:
        """List all PDBs."""

    def workloads(self) -> tuple[Workload, ...]:
        """List all Deployments, StatefulSets, DaemonSets, ReplicaSets, Jobs and ReplicationControllers."""

    def deployments(self, namespace: str) -> tuple[Deployment, ...]:
        """List the Deployments of a namespace; "" for all."""

    def services(self, namespace: str) -> tuple[Service, ...]:
        """List the Services of a namespace that select pods; "" for all."""

    def policies(self) -> tuple[PolicySelector, ...]:
        """List the selectors of pods in all NetworkPolicies of the cluster."""

    def policy_engines(self) -> tuple[str, ...]:
        """List what else identifies pods by their labels: meshes, Cilium, and other kinds of network policies."""

    def ready_endpoint_pod_uids(self, namespace: str) -> frozenset[str]:
        """Return the UIDs of the pods to which Services of a namespace send connections."""

    def api_server_addresses(self) -> tuple[str, ...]:
        """Return the addresses that the running API servers advertise to pods."""

    def volumes(self) -> tuple[PersistentVolume, ...]:
        """List all PersistentVolumes."""

    def claims(self) -> tuple[Claim, ...]:
        """List all PersistentVolumeClaims."""

    def last_replicas(self) -> Mapping[str, tuple[str, ...]]:
        """Return, by node, the Longhorn volumes that block its drain because their last healthy replica is there."""

    def webhooks(self) -> tuple[Webhook, ...]:
        """List the admission webhooks that run in the cluster and admit new pods."""

    def webhook_services(self) -> frozenset[tuple[str, str]]:
        """Return the namespace and the name of each Service behind an admission webhook, whatever it admits."""

    def namespaces(self) -> Mapping[str, Mapping[str, str]]:
        """Return the labels of each namespace."""

    def has_cluster_autoscaler(self) -> bool:
        """Return whether the Cluster Autoscaler reports its status."""

    def check_relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord) -> Refusal | None:
        """Send `KubeWriter.relabel` as a server-side dry run. Return None if it is allowed, or on no response."""

    def check_new_pod(self, namespace: str, controller: str, kind: str = "ReplicaSet") -> NewPod:
        """Dry-run the creation of a pod from the controller's template.

        If the pod is refused or the server does not respond, the result has the template's pod.
        """

    def creation_failure(self, namespace: str, replica_set: str) -> Refusal | None:
        """Return why a ReplicaSet cannot create pods at the moment; None if it can, or does not exist."""

    def recent_reads(self) -> RecentReads:
        """Return the cache of results that are valid until this process changes a pod, or until they expire."""

    def newest_warning(self, namespace: str, uid: str) -> str:
        """Return the newest event about an object if the event is a warning, else "".

        After a success, the newest event is not a warning, so an older failure is not reported.
        """

    def why_daemon_set_missing(self, namespace: str, name: str) -> str:
        """Return "" if the DaemonSet exists, else the API server's error."""

    def pods_covered_by(self, budget: Budget) -> tuple[Pod, ...]:
        """List the pods that `budget` covers, on all nodes."""

    def eviction_requests(self, node: str) -> tuple[EvictionRequest, ...] | None:
        """List orchestrator's requests for pods on `node`; None if the API server does not serve EvictionRequests."""

    def watch_pods(self, node: str, since: PodList, selector: str = "") -> AbstractContextManager[Iterator[PodChange]]:
        """Watch the pods on `node`, "" for all nodes, from `since` until the context is left.

        Lost connections are resumed. After 410, the pods are listed again, and missing pods are reported as gone. The
        iterator blocks until the context is left, which another thread may do.
        """

    def watch_budgets(self) -> AbstractContextManager[Iterator[Budget]]:
        """Watch all PDBs, beginning with their current state, until the context is left. Blocks like `watch_pods`.

        A deleted PDB is returned without a selector, so it covers no pod.
        """


class KubeWriter(KubeReader, Protocol):
    """Changes a cluster. Each change takes effect at most once, even after a lost connection."""

    def cordon(self, node: Node, record: CordonRecord) -> Node:
        """Make `node` unschedulable, and record the owner. Return the node as stored.

        Raise ApiConflict if it changed since it was read.
        """

    def uncordon(self, node: Node) -> Node:
        """Make `node` schedulable, and remove the record. Return the node as stored.

        Raise ApiConflict if it changed since it was read.
        """

    def delete_node(self, node: Node) -> None:
        """Delete the Node object, unless another node has taken its name. Do nothing if it is gone."""

    def exclude_from_balancers(self, node: Node, exclusion: BalancerExclusion | None) -> None:
        """Set the label that takes `node` out of load balancers, and record the run. With None, remove both."""

    def add_taint(self, node: Node, taint: Taint) -> None:
        """Add a taint to `node`, replacing one with the same key and effect."""

    def remove_taint(self, node: Node, taint: Taint) -> None:
        """Remove the taint with this key and effect from `node`, whatever its value."""

    def set_conditions(self, node: Node, conditions: Mapping[str, NodeCondition]) -> None:
        """Set these conditions of `node`, by type. Others stay."""

    def relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord | None) -> Pod | None:
        """Set labels of `pod`, remove those that are None, and record the move. Other labels stay.

        Return the pod as stored; None if it is gone.
        """

    def annotate_replacement(self, pod: Pod, old: Pod) -> bool:
        """Record on `pod` that it replaces `old`. This forces the status of their PDB to be recalculated.

        Return False if `pod` is gone.
        """

    def would_evict(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        """Return the server's response to a dry run of `evict`."""

    def evict(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        """Request the eviction of `pod` once, with its UID as a precondition. Failures are returned, not raised.

        `grace_s` is None for the pod's own grace period. Only the pod's `namespace`, `name` and `uid` are used.
        """

    def delete(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        """Delete `pod`, and ignore its PDBs. Otherwise like `evict`."""

    def request_eviction(self, pod: Pod) -> None:
        """Create an EvictionRequest for `pod`, unless orchestrator has already created one."""

    def withdraw(self, request: EvictionRequest) -> None:
        """Delete a request, which withdraws it. Do nothing if it is gone."""


class KubeDryRun(KubeReader, Protocol):
    """Checks changes without making them: every request has `dryRun=All`."""

    def would_cordon(self, node: Node) -> None:
        """Raise ApiError if the server would refuse the cordon of `node`."""

    def would_uncordon(self, node: Node) -> None:
        """Raise ApiError if the server would refuse the uncordon of `node`."""

    def would_evict(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        """Return the server's response to a dry run of `KubeWriter.evict`."""

    def would_delete(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        """Return the server's response to a dry run of `KubeWriter.delete`."""
