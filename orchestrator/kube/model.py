"""The objects of a cluster, with the fields that orchestrator needs.

Times are seconds since the Unix epoch; CPU is in cores, memory in bytes.

To "move" a pod is to start its replacement before it is evicted: a run removes labels, so that the pod leaves its
ReplicaSet but keeps running. A "responder" is a controller that handles a pod's EvictionRequest.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field
from enum import Enum, auto
from typing import Self

from orchestrator.kube.scheduling import NO_RULES, Scheduling
from orchestrator.kube.selectors import Requirement, Selector

#: Source: kubeadm labels control plane nodes `master` until 1.23, and `control-plane` since 1.20.
CONTROL_PLANE_ROLES = frozenset({"control-plane", "master"})
#: The annotation with the owner of a cordon, as the JSON of a CordonRecord.
CORDON_ANNOTATION = "kube-orchestrator.io/cordon"
#: The annotation of a pod that left its ReplicaSet to move, as the JSON of a MoveRecord.
MOVE_ANNOTATION = "kube-orchestrator.io/move"
#: The annotation of a pod that replaces one that moved. Its value is the old pod's name.
REPLACES_ANNOTATION = "kube-orchestrator.io/replaces"
#: The label that takes a node out of external load balancers, whatever its value.
EXCLUDE_FROM_BALANCERS = "node.kubernetes.io/exclude-from-external-load-balancers"
#: The annotation of a node on which a run has set that label, as the JSON of a BalancerExclusion.
EXCLUSION_ANNOTATION = "kube-orchestrator.io/balancer-exclusion"
#: The key of the taint that all nodes have from `cluster stop` until `cluster start` has finished.
CLUSTER_STOPPED = "kube-orchestrator.io/stopped"
#: The label of probe pods and their Services. Its value says which step or command has created them.
PROBE_LABEL = "kube-orchestrator.io/probe"
#: The name of a probe pod's volume. The errors of the kubelet and the runtime about its mount contain it.
PROBE_VOLUME = "probe-volume"
#: The label of a StatefulSet's pod with the revision of its template.
REVISION_LABEL = "controller-revision-hash"
DNS_PORT = 53
#: The annotation of kured's DaemonSet with the nodes that it drains and reboots. Source: kured, `cmd/kured/main.go`.
KURED_LOCK = "weave.works/kured-node-lock"
#: Source: the kubelet resets a container's back-off once it has run for this long.
CRASH_LOOP_S = 600.0
#: Why a container waits if its image is missing, and if the runtime cannot create or start it.
#: Source: kubelet, `pkg/kubelet/images/types.go` and `kuberuntime/kuberuntime_container.go`.
IMAGE_ERRORS = frozenset(
    {"ErrImagePull", "ImagePullBackOff", "InvalidImageName", "ErrImageNeverPull", "ImageInspectError"}
)
START_ERRORS = frozenset({"CreateContainerConfigError", "CreateContainerError", "RunContainerError"})
#: The ConfigMap in kube-system that the Cluster Autoscaler keeps. Source: its FAQ, `--status-config-map-name`.
AUTOSCALER_STATUS = "cluster-autoscaler-status"


@dataclass(frozen=True, slots=True)
class OwnerRef:
    """The controller of an object: the owner reference with `controller: true`."""

    kind: str
    name: str
    api_version: str
    uid: str = ""


@dataclass(frozen=True, slots=True)
class Toleration:
    """A pod's toleration of taints."""

    key: str  # "" with the operator Exists matches all keys
    operator: str
    value: str
    effect: str  # "" matches all effects
    seconds: int | None = None  # how long the pod stays on a node with a taint `NoExecute`; None forever

    def covers(self, taint: Taint) -> bool:
        """Return whether the toleration matches `taint`."""
        # Source: core/v1 `Toleration.ToleratesTaint`: an empty operator is Equal; Exists ignores the value.
        if self.effect not in ("", taint.effect) or self.key not in ("", taint.key):
            return False
        return self.operator == "Exists" or (self.key != "" and self.value == taint.value)


@dataclass(frozen=True, slots=True)
class MoveRecord:
    """How a pod left its ReplicaSet and how to put it back, as recorded on the pod."""

    replica_set: str  # the name of its ReplicaSet
    #: The labels that were removed from the pod. Once it has them again, its ReplicaSet adopts it.
    labels: Mapping[str, str]
    serving: int  # how many ready pods the workload had before
    run: str  # the run that moves the pod
    at: float  # when the pod left its ReplicaSet


class StorageKind(Enum):
    """Where a volume's data is stored."""

    CLAIM = auto()  # in the volume of a PVC
    HOST_PATH = auto()  # on the pod's node
    EPHEMERAL = auto()  # in a PVC that is deleted with the pod
    SHARE = auto()  # on a file server, such as NFS
    DISK = auto()  # on a block device that one node attaches


@dataclass(frozen=True, slots=True)
class PodStorage:
    """A volume that a pod can write to."""

    kind: StorageKind
    name: str  # the name of the PVC, the path on the node, or else the name of the volume


class EmptyDirContent(Enum):
    """What an emptyDir volume seems to hold."""

    DATA = "data"
    REPLICATED = "replicated"  # data that the workload's other pods also have
    SCRATCH = "scratch"


@dataclass(frozen=True, slots=True)
class EmptyDirMount:
    """A path at which a container can write to an emptyDir volume."""

    path: str
    content: EmptyDirContent


@dataclass(frozen=True, slots=True)
class Pod:
    """One pod."""

    namespace: str
    name: str
    uid: str
    node: str  # the name of its node; "" before it is scheduled
    phase: str  # Pending, Running, Succeeded, Failed or Unknown
    ready: bool  # the condition Ready is True
    ready_since: float | None = None  # when `ready` last changed; None when it never did
    controller: OwnerRef | None = None  # None without a controller
    labels: Mapping[str, str] = field(default_factory=dict)
    #: When its deletion was requested, not its deadline; None if it is not terminating.
    deleting_since: float | None = None
    deletion_grace_s: float = 0.0  # the grace period from `deleting_since` on, in seconds
    grace_s: float = 30.0  # its terminationGracePeriodSeconds
    mirror: bool = False  # the pod represents a static pod. Only the kubelet can remove it
    empty_dir: bool = False  # the pod has an emptyDir volume, which is lost with the pod
    waiting_reason: str = ""  # why the pod is not ready, from the kubelet or the scheduler, or ""
    #: The message for this reason, such as the scheduler's; "" if it adds nothing.
    waiting_message: str = ""
    created: float = 0.0
    tolerations: tuple[Toleration, ...] = ()
    #: The requests that the scheduler counts, by resource, with overhead and init containers.
    requests: Mapping[str, float] = field(default_factory=dict)
    node_selector: Mapping[str, str] = field(default_factory=dict)  # the labels that its node must have
    finalizers: tuple[str, ...] = ()  # the finalizers that block its deletion
    containers: tuple[str, ...] = ()  # the IDs of its running containers, as its kubelet last reported them
    #: Where it accepts TCP connections: its addresses, with its declared ports and those of its readiness probes.
    #: Empty for a pod with `hostNetwork`.
    endpoints: tuple[tuple[str, int], ...] = ()
    scheduling: Scheduling = NO_RULES
    claims: tuple[str, ...] = ()  # the names of its PersistentVolumeClaims
    move_record: MoveRecord | None = None  # how the pod left its ReplicaSet; None unless a run moves it
    pinned: bool = False  # the pod was created with `spec.nodeName`, so no scheduler chose its node
    responders: tuple[str, ...] = ()  # who wants to be asked before an eviction (`spec.evictionResponders`)
    storage: tuple[PodStorage, ...] = ()  # the volumes that it can write to, except emptyDir
    in_tree_plugins: tuple[str, ...] = ()  # the legacy volume plugins of its inline volumes, such as `rbd`
    pre_stop: bool = False  # its default container has a preStop hook
    #: The numbers and names of its ports, each with whether a preStop hook keeps it open. Empty if all are alike.
    pre_stop_by_port: tuple[tuple[int | str, bool], ...] = ()
    gates: tuple[str, ...] = ()  # its scheduling gates
    spec_changed: bool = False  # its spec has changed since its creation, as in a resize
    completes: bool = False  # its restartPolicy is Never or OnFailure, so it runs to completion
    restarts: int = 0  # the highest restart count of its containers
    readiness_probe: bool = False  # a container has a readiness probe
    crashed: bool = False  # the previous run of one of its containers ended by itself within minutes
    empty_dir_mounts: tuple[EmptyDirMount, ...] = ()
    meshes: tuple[str, ...] = ()  # the service meshes whose marks it has, as named in `policy_engines`
    manual_step: str = ""  # what a person has to do after it restarts
    trait_overrides: tuple[tuple[str, bool], ...] = ()  # traits, such as `keeps-name`, that annotations set or clear

    @property
    def key(self) -> str:
        """`namespace/name`."""
        return f"{self.namespace}/{self.name}"

    @property
    def waiting_reason_and_message(self) -> str:
        """The reason why the pod is not ready, with its message, or ""."""
        return ": ".join(filter(None, (self.waiting_reason, self.waiting_message)))

    @property
    def ephemeral_volumes(self) -> tuple[str, ...]:
        """The names of its generic ephemeral volumes, which are deleted with it."""
        return tuple(each.name for each in self.storage if each.kind is StorageKind.EPHEMERAL)

    @property
    def finished(self) -> bool:
        """Whether the pod has terminated permanently."""
        return self.phase in ("Succeeded", "Failed")

    def held_by_finalizers_s(self, now: float) -> float | None:
        """Return for how many seconds only finalizers have kept a terminated pod's object; None if they do not."""
        # Source: when all containers have exited and their resources are released, the kubelet deletes the pod with a
        # grace period of 0 (`pkg/kubelet/status/status_manager.go`, canBeDeleted). Finalizers can still keep the
        # object.
        if self.deleting_since is None:
            return None
        kubelet_is_done = self.finished and not self.deletion_grace_s
        return now - self.deleting_since if kubelet_is_done and self.finalizers else None


@dataclass(frozen=True, slots=True)
class PodList:
    """A list of pods, and its resource version, from which a watch can continue."""

    pods: tuple[Pod, ...]
    resource_version: str


@dataclass(frozen=True, slots=True)
class PodChange:
    """A watch event of a pod. If `gone`, the pod was deleted, and `pod` is its last state."""

    pod: Pod
    gone: bool


@dataclass(frozen=True, slots=True)
class EvictionRequest:
    """An EvictionRequest that orchestrator created, and its status."""

    namespace: str
    name: str
    pod_uid: str
    evicted: bool = False  # the pod is gone, or has terminated
    failure: str = ""  # why no responder is handling it any more, as the controller reports it, or ""
    responder: str = ""  # the active responder, or ""
    responder_message: str = ""  # the last report of this responder, or ""
    last_heartbeat: float = 0.0  # its last heartbeat, or when its turn began


@dataclass(frozen=True, slots=True)
class Taint:
    """A node's taint."""

    key: str
    value: str
    effect: str
    since: float | None = None  # when the taint was added; None if unknown

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


@dataclass(frozen=True, slots=True)
class CordonRecord:
    """The owner of a cordon and the reason, as recorded on the node."""

    owner: str  # `user@host`, or the value of `--owner`
    reason: str
    run: str  # the run that cordoned the node
    at: float  # the time of the cordon


@dataclass(frozen=True, slots=True)
class BalancerExclusion:
    """Which run took a node out of load balancers, and when, as recorded on the node."""

    run: str
    at: float


@dataclass(frozen=True, slots=True)
class FieldManager:
    """Who last set a field, by the object's managedFields. Only a hint."""

    name: str
    at: float | None


@dataclass(frozen=True, slots=True)
class NodeCondition:
    """One of a node's conditions. Source: core/v1 NodeCondition."""

    status: str  # True, False or Unknown
    reason: str
    message: str = ""


@dataclass(frozen=True, slots=True)
class NodeAddress:
    """One of a node's addresses. Source: core/v1 NodeAddress."""

    type: str  # for example InternalIP. A node with two IP families has two of this type
    address: str


@dataclass(frozen=True, slots=True)
class Node:
    """One node."""

    name: str
    uid: str
    resource_version: str
    unschedulable: bool
    ready: bool  # the Ready condition is True. `ready_reason` distinguishes False from Unknown
    ready_reason: str = ""
    ready_since: float | None = None  # when the condition Ready last changed
    cordon: CordonRecord | None = None  # the record on the node, even if the node is schedulable; None without one
    cordoned_by: FieldManager | None = None  # who last set `spec.unschedulable`, by managedFields; None if unknown
    taints: tuple[Taint, ...] = ()
    roles: tuple[str, ...] = ()  # the roles from the `node-role.kubernetes.io/` labels, sorted
    kubelet_version: str = ""
    os_image: str = ""
    kernel_version: str = ""
    container_runtime: str = ""
    addresses: tuple[NodeAddress, ...] = ()  # the addresses in the order of the API, which gives the primary IP family
    boot_id: str = ""  # the boot ID that the kubelet reported
    provider_id: str = ""
    labels: Mapping[str, str] = field(default_factory=dict)
    allocatable: Mapping[str, float] = field(default_factory=dict)
    created: float = 0.0
    attached_volumes: tuple[str, ...] = ()  # the volumes that the control plane has attached to the node
    conditions: Mapping[str, NodeCondition] = field(default_factory=dict)  # the conditions by type
    exclusion: BalancerExclusion | None = None  # None unless a run has taken the node out of load balancers

    @classmethod
    def at(cls, name: str, address: str, provider_id: str = "") -> Self:
        """Return a node of which only the address is known."""
        addresses = (NodeAddress("InternalIP", address),) if address else ()
        return cls(
            name,
            uid="",
            resource_version="",
            unschedulable=False,
            ready=False,
            addresses=addresses,
            provider_id=provider_id,
        )

    def addresses_of(self, kind: str) -> tuple[str, ...]:
        """Return the addresses of a type, the primary one first."""
        return tuple(a.address for a in self.addresses if a.type == kind)

    @property
    def internal_ip(self) -> str:
        """The primary InternalIP; "" without one."""
        return next(iter(self.addresses_of("InternalIP")), "")

    @property
    def why_not_ready(self) -> str:
        """Why the node is not Ready, as its kubelet or the control plane reports it."""
        condition = self.conditions.get("Ready")
        return condition.message if condition and condition.message else self.ready_reason

    @property
    def problems(self) -> dict[str, str]:
        """Condition -> a description, for each condition that keeps pods off the node."""
        problems = {}
        if not self.ready:
            why = self.why_not_ready
            problems["Ready"] = f"is not Ready ({why})" if why else "is not Ready"
        for name in ("DiskPressure", "MemoryPressure", "PIDPressure", "NetworkUnavailable"):
            if name in self.conditions and self.conditions[name].status == "True":
                problems[name] = f"reports {name}"
        return problems

    @property
    def lost(self) -> bool:
        """Whether the kubelet has stopped reporting. Source: node lifecycle controller, `NodeStatusUnknown`."""
        return not self.ready and self.ready_reason == "NodeStatusUnknown"

    @property
    def control_plane(self) -> bool:
        """Whether the node has the role control-plane, or its former name."""
        return not CONTROL_PLANE_ROLES.isdisjoint(self.roles)


@dataclass(frozen=True, slots=True)
class Budget:
    """A PodDisruptionBudget."""

    namespace: str
    name: str
    selector: Selector | None  # None selects no pod
    allowed: int  # the number of evictions allowed now (`status.disruptionsAllowed`)
    healthy: int  # the number of ready pods (`status.currentHealthy`)
    needed: int  # the number of pods that must stay ready (`status.desiredHealthy`)
    expected: int  # the number of pods (`status.expectedPods`)
    observed: bool = True  # the controller has processed the current spec. Until then, evictions get 429
    rule: str = ""  # the rule for display, such as `minAvailable: 3` or `maxUnavailable: 10%`
    always_allow_unhealthy: bool = False  # unready pods may always be evicted
    #: The names of evicted pods that the controller has not seen yet (`status.disruptedPods`).
    disrupted: frozenset[str] = frozenset()
    failed: str = ""  # why the controller cannot compute the numbers, which are then invalid, or ""
    created: float = 0.0  # the creation time
    owner: OwnerRef | None = None  # what manages the PDB, such as an operator's custom resource; None if nothing does

    @property
    def key(self) -> str:
        """`namespace/name`."""
        return f"{self.namespace}/{self.name}"

    def covers(self, pod: Pod) -> bool:
        """Return whether the PDB covers `pod`."""
        # Source: policy/v1: an empty selector covers all pods of the namespace, a missing selector none.
        return self.namespace == pod.namespace and self.selector is not None and self.selector.holds(pod.labels)


@dataclass(frozen=True, slots=True)
class FieldManagerUse:
    """Objects whose fields a client set through an API version, by their managedFields."""

    api: str  # `GROUP/VERSION/RESOURCE`
    manager: str  # the name of the client
    count: int  # the number of objects
    example: str  # one of the objects, as `namespace/name` or `name`


@dataclass(frozen=True, slots=True)
class LeaseRenewal:
    """The renewal of a lease."""

    at: float  # the time of the last renewal, by the holder's clock
    server_now: float  # the time of the API server's response, by its own clock. This machine's clock may be wrong

    @property
    def age_s(self) -> float:
        """The age of the renewal in seconds; negative if the holder's clock is ahead."""
        return self.server_now - self.at


@dataclass(frozen=True, slots=True)
class Answer:
    """The result of checking whether a machine is up."""

    alive: bool  # something responded, even if only with a refusal
    text: str  # the response or the failure, for display


@dataclass(frozen=True, slots=True)
class JobRules:
    """What happens to a Job whose pods are evicted."""

    retries_left: int  # how many more of its pods may fail
    limit_description: str  # the rule that sets this number, for display, such as `backoffLimit: 0`
    on_node_loss: str = "Count"  # the action of its `podFailurePolicy` for a pod that reports no exit code
    replaces_early: bool = True  # a new pod starts while the old one is still terminating
    #: The actions for an evicted pod, and for a deleted one: one for each exit code that a signal causes.
    on_eviction: tuple[str, ...] = ("Count",)
    on_deletion: tuple[str, ...] = ("Count",)


@dataclass(frozen=True, slots=True)
class Workload:
    """A controller that runs pods: Deployment, StatefulSet, DaemonSet, ReplicaSet, Job or another kind."""

    kind: str
    namespace: str
    name: str
    uid: str
    controller: OwnerRef | None  # the owner, such as a ReplicaSet's Deployment, or None
    wanted: int | None  # the desired number of replicas; None for kinds without one
    ready: int  # the number of ready replicas
    kured_lock: str = ""  # the lock of kured, as JSON; "" if nobody holds it, and for all other workloads
    failure: str = ""  # why the controller cannot create or delete its pods, as the API server reports it, or ""
    created: float = 0.0  # the creation time
    pods: int = 0  # the number of pods that the controller counts
    node: str = ""  # the `nodeName` in its template. Its pods bypass the scheduler
    job: JobRules | None = None  # None for other kinds
    selector: Selector | None = None  # None if unknown
    ordered: bool = False  # a StatefulSet with the podManagementPolicy OrderedReady
    revision: str = ""  # changes with the pod template of a StatefulSet or a DaemonSet, but not with its scale
    partition: int = 0  # the pods of a StatefulSet with a lower ordinal keep their revision


@dataclass(frozen=True, slots=True)
class Service:
    """Which pods a Service selects, and how connections find them."""

    selector: Mapping[str, str]
    local: bool = False  # a node sends connections to its own pods only
    headless: bool = False  # clients find the pods by DNS
    namespace: str = ""
    name: str = ""
    internal_tcp: bool = True  # it has only TCP ports, and no node port or external address
    node_ports: Mapping[int, str] = field(default_factory=dict)  # TCP node port -> the name of the Service's port
    target_ports: tuple[int | str, ...] = ()  # the numbers or names of the ports on its pods


@dataclass(frozen=True, slots=True)
class Backend:
    """A ready endpoint of one port of a Service."""

    address: str
    port: int
    node: str  # "" if it is not a pod


@dataclass(frozen=True, slots=True)
class DnsService:
    """The Service of the cluster's DNS servers, in kube-system."""

    selector: Mapping[str, str]
    target_port: int | str = DNS_PORT  # on its pods, for TCP


@dataclass(frozen=True, slots=True)
class ProbeService:
    """A temporary second Service for the DNS servers, in kube-system."""

    name: str
    addresses: tuple[str, ...]  # one for each IP family


@dataclass(frozen=True, slots=True)
class LoadBalancer:
    """A Service of type LoadBalancer."""

    service: str  # `namespace/name`
    local: bool = False  # `externalTrafficPolicy: Local`: only the nodes with its pods serve
    endpoint_nodes: frozenset[str] | None = None  # those nodes, if it is `local` and its endpoints can be read


@dataclass(frozen=True, slots=True)
class WebAnswer:
    """A successful HTTP response."""

    body: bytes
    at: float  # when it was sent, by the server's clock


@dataclass(frozen=True, slots=True)
class PolicySelector:
    """A selector of pods in a NetworkPolicy: of the pods that it protects, or of those that a rule allows."""

    policy: str  # `namespace/name`
    namespace: str  # where it selects pods; "" if that may be any namespace
    selector: Selector
    kind: str = "NetworkPolicy"  # what messages call the policy


@dataclass(frozen=True, slots=True)
class Deployment:
    """How a Deployment replaces its pods."""

    namespace: str
    name: str
    replicas: int  # the desired number of pods
    pods: int  # the number of pods that it has, of all its ReplicaSets
    strategy: str = "RollingUpdate"  # RollingUpdate or Recreate
    max_surge: int = 1  # how many pods it may have beyond `replicas` for a moment
    min_ready_s: float = 0.0  # how long a new pod has to be ready before it counts
    max_unavailable: int = 0  # how many old pods a rollout stops before a new one is ready


@dataclass(frozen=True, slots=True)
class PersistentVolume:
    """A PersistentVolume, and the nodes that can mount it."""

    name: str
    claim: str  # `namespace/name` of the PVC that is bound to it, or ""
    node_terms: tuple[Selector, ...] | None = None  # a node has to match one of them; None for any node
    #: Its zone and region, from its labels. They only restrict nodes that have such labels.
    topology: tuple[Requirement, ...] = ()
    shared: bool = False  # several nodes can mount it at once
    directory: bool = False  # it is a directory or a disk of a node: `local` or `hostPath`
    attached_as: str = ""  # its name in `Node.attached_volumes`; "" unless it is a CSI volume
    terminating: bool = False  # it was deleted, and only exists as long as its PVC does
    in_tree_plugin: str = ""  # its legacy volume plugin, such as `rbd`


@dataclass(frozen=True, slots=True)
class Claim:
    """A PersistentVolumeClaim."""

    key: str  # `namespace/name`
    terminating: bool = False  # it was deleted, and only exists as long as a pod uses it
    lost: bool = False  # its PersistentVolume no longer exists


@dataclass(frozen=True, slots=True)
class Webhook:
    """An admission webhook that runs in the cluster and is called before a pod is created."""

    name: str
    namespace: str  # of its Service
    service: str
    namespaces: Selector = field(default_factory=Selector)  # whose pods it admits
    pods: Selector = field(default_factory=Selector)
    conditional: bool = False  # `matchConditions` exclude more pods. Only the API server evaluates them
    fails_closed: bool = True  # pods are rejected while it is down
