"""Find the applications of a cluster. A Deployment is one application, with all its ReplicaSets. Pure."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from dataclasses import dataclass

from orchestrator.kube.model import OwnerRef, Pod, Workload

#: The namespace of system components.
SYSTEM_NAMESPACE = "kube-system"
#: The kinds that `KubeReader.workloads` lists. A controller of these kinds that is not in the list does not exist.
KNOWN_CONTROLLER_KINDS = frozenset(
    {
        ("Deployment", "apps"),
        ("StatefulSet", "apps"),
        ("DaemonSet", "apps"),
        ("ReplicaSet", "apps"),
        ("Job", "batch"),
        ("ReplicationController", ""),
    }
)
#: These count as applications even without pods. A Job without pods has finished.
_LONG_RUNNING_KINDS = frozenset({"Deployment", "StatefulSet", "DaemonSet", "ReplicaSet", "ReplicationController"})
#: Controllers with interchangeable pods.
_REPLICATING = frozenset({("ReplicaSet", "apps"), ("StatefulSet", "apps"), ("ReplicationController", "")})
#: Matches a Deployment's label `pod-template-hash`, and Argo's `rollouts-pod-template-hash`.
_HASH_LABEL_SUFFIX = "pod-template-hash"
#: How long creating pods may take. A controller creates about 20 per second.
CREATION_S = 60.0
#: How many owners of owners to follow. The API allows cycles.
_MAX_OWNER_DEPTH = 8


@dataclass(frozen=True, slots=True, order=True)
class ApplicationKey:
    """The name of an application. Its kind is `Pod` for a pod without a controller."""

    namespace: str
    kind: str
    name: str


def replicated_application(pod: Pod) -> ApplicationKey | None:
    """Return the application whose other pods can replace `pod`; None without one. Needs only the pod."""
    # Source: the Deployment controller names a ReplicaSet NAME-HASH, and labels its pods with the hash. So the pods of
    # the old and the new ReplicaSet belong to one application.
    owner = pod.controller
    if owner is None or (owner.kind, _api_group(owner)) not in _REPLICATING:
        return None
    for label, value in pod.labels.items():
        if label.endswith(_HASH_LABEL_SUFFIX) and owner.name.endswith(f"-{value}"):
            return ApplicationKey(pod.namespace, "Deployment", owner.name.removesuffix(f"-{value}"))
    return ApplicationKey(pod.namespace, owner.kind, owner.name)


def _api_group(owner: OwnerRef) -> str:
    return owner.api_version.rpartition("/")[0]


def of_daemon_set(pod: Pod) -> bool:
    """Return whether a DaemonSet controls the pod."""
    owner = pod.controller
    return owner is not None and (owner.kind, owner.api_version) == ("DaemonSet", "apps/v1")


@dataclass(frozen=True, slots=True)
class Application:
    """An application: a controller without an owner, or a pod without a controller."""

    identity: ApplicationKey
    pod_count: int  # pods that have not finished
    ready: int  # the number of ready pods
    wanted: int | None  # the desired number of replicas; None if unknown
    #: The names of its nodes, with the number of pods. Unscheduled pods are not counted.
    nodes: tuple[tuple[str, int], ...]
    workload: Workload | None = None  # its controller; None for a bare pod, or for a kind such as a CRD's
    last_created_at: float = 0.0  # when the newest of its pods was created, or the application itself

    def missing_pod_count(self, now: float) -> int:
        """Return how many pods have been missing for longer than their creation takes; 0 for Jobs, which finish."""
        if self.workload is None or self.identity.kind not in _LONG_RUNNING_KINDS or self.wanted is None:
            return 0
        # The controller was read after the pods, so it may already count new ones.
        shortfall = max(0, self.wanted - max(self.pod_count, self.workload.pods))
        # Many pods are created gradually, so a shortfall is normal while some are starting or new.
        is_progressing = self.ready != self.pod_count or now - self.last_created_at <= CREATION_S
        may_catch_up = is_progressing and not self.workload.failure
        return 0 if may_catch_up else shortfall

    @property
    def system(self) -> bool:
        """Whether this is a system component."""
        return self.identity.namespace == SYSTEM_NAMESPACE


class Owners:
    """Finds the controllers of pods."""

    def __init__(self, workloads: Iterable[Workload]) -> None:
        self._by_uid = {w.uid: w for w in workloads}
        self._root_owners: dict[tuple[str, str], ApplicationKey] = {}

    def is_missing(self, owner: OwnerRef) -> bool:
        """Return whether `owner` does not exist. False if `KubeReader.workloads` does not read its kind.

        Read the workloads after the pods, or a new controller would seem to be missing.
        """
        return (owner.kind, _api_group(owner)) in KNOWN_CONTROLLER_KINDS and owner.uid not in self._by_uid

    def identity(self, pod: Pod) -> ApplicationKey:
        """Return the application of `pod`."""
        if pod.controller is None and pod.move_record:  # a drain has detached it from its ReplicaSet
            deployment, _, _hash = pod.move_record.replica_set.rpartition("-")
            return ApplicationKey(pod.namespace, "Deployment", deployment)
        if pod.controller is None:
            return ApplicationKey(pod.namespace, "Pod", pod.name)
        key = (pod.namespace, pod.controller.uid or pod.controller.name)
        if key not in self._root_owners:
            self._root_owners[key] = self._root_owner(pod.namespace, pod.controller)
        return self._root_owners[key]

    def _root_owner(self, namespace: str, owner: OwnerRef) -> ApplicationKey:
        for _ in range(_MAX_OWNER_DEPTH):
            workload = self._by_uid.get(owner.uid)
            if workload is None or workload.controller is None:
                break
            owner = workload.controller
        return ApplicationKey(namespace, owner.kind, owner.name)


def applications(
    pods: Iterable[Pod], workloads: Iterable[Workload], owners: Owners | None = None
) -> tuple[Application, ...]:
    """Return all applications, by namespace, kind and name. Static and finished pods are ignored."""
    all_workloads = tuple(workloads)
    owners = owners or Owners(all_workloads)
    workload_by_key = {ApplicationKey(w.namespace, w.kind, w.name): w for w in all_workloads}
    pods_by_application: dict[ApplicationKey, list[Pod]] = {
        ApplicationKey(w.namespace, w.kind, w.name): []
        for w in all_workloads
        if w.controller is None and w.kind in _LONG_RUNNING_KINDS
    }
    for pod in pods:
        if not pod.mirror and not pod.finished:
            pods_by_application.setdefault(owners.identity(pod), []).append(pod)
    return tuple(
        _application(identity, members, workload_by_key.get(identity))
        for identity, members in sorted(pods_by_application.items())
    )


def _application(identity: ApplicationKey, pods: list[Pod], workload: Workload | None) -> Application:
    nodes = Counter(p.node for p in pods if p.node)
    return Application(
        identity=identity,
        pod_count=len(pods),
        ready=sum(p.ready for p in pods),
        wanted=workload.wanted if workload else None,
        nodes=tuple(sorted(nodes.items())),
        workload=workload,
        last_created_at=max((*(p.created for p in pods), workload.created if workload else 0.0)),
    )
