"""The documents of `status`."""

from __future__ import annotations

from orchestrator.cluster.unfinished.schema import TrialShape
from orchestrator.output.schema import Document, FleetRow, Shape


class ServerShape(Shape):
    """The API server that answered."""

    url: str  # The address.
    context: str  # The context of the kubeconfig. Empty inside a pod.
    version: str  # Such as `v1.36.3`. Empty if the server does not report it.


class Summary(Shape):
    """The number of objects of each kind."""

    nodes: int  # All nodes.
    ready: int  # Nodes that are ready.
    cordoned: int  # Nodes that are cordoned, no matter who did it.
    take_workloads: int  # Nodes on which a pod without tolerations can be scheduled.
    applications: int  # All applications.
    system_applications: int  # Applications in `kube-system`.
    static_pods: int  # Pods that kubelets run from files.
    finished_pods: int  # Pods that have finished. No other number includes them.
    unready_pods: int  # Pods that have not finished and are not ready.


class TaintShape(Shape):
    """A taint."""

    key: str  # The key.
    value: str  # The value. May be empty.
    effect: str  # `NoSchedule`, `PreferNoSchedule` or `NoExecute`.


class CordonShape(Shape):
    """Who cordoned a node."""

    owner: str | None  # Who cordoned the node. Null if no owner is recorded, because another tool did it.
    reason: str  # The recorded reason. May be empty.
    run: str | None  # The run that cordoned the node.
    manager: str | None  # The client that last set the field, according to `managedFields`. This is only a hint.
    since: str | None  # When the node was cordoned.


class PlacementShape(Shape):
    """Pods that run on a control plane node for the same reason."""

    why: str  # The reason.
    pods: list[str]  # The pods.


class RebootShape(Shape):
    """Whether the host of a node needs a reboot."""

    required: bool | None  # Whether installed updates need a reboot. Null if this is unknown.
    packages: list[str]  # The updated packages, if the host reports them.
    unknown: str  # Why `required` is null; otherwise empty.


class NodeShape(Shape):
    """A node."""

    name: str  # The name.
    roles: list[str]  # From the labels `node-role.kubernetes.io/…`, such as `control-plane`. Sorted.
    ready: bool  # Whether the condition Ready is True.
    ready_reason: str  # The reason of the condition Ready, such as `KubeletReady` or `NodeStatusUnknown`.
    ready_since: str | None  # When the condition Ready last changed.
    kubelet_version: str  # Such as `v1.36.3`.
    #: The kubelet's version compared with the API server's, by the version skew policy: `within`, `newer` or `too-old`
    #: (both not supported), or `unknown`.
    skew: str
    os_image: str  # The operating system, as the kubelet reports it.
    kernel_version: str  # The version of the kernel, as the kubelet reports it.
    container_runtime: str  # The container runtime and its version, as the kubelet reports them.
    taints: list[TaintShape]  # The taints.
    cordon: CordonShape | None  # Who cordoned the node. Null if it is not cordoned.
    takes_workloads: bool  # Whether new pods without tolerations can run on this node.
    obstacles: list[str]  # Why new pods cannot run on this node, such as a taint. Empty if they can.
    pods: int  # The number of its pods that have not finished.
    applications: int  # The number of applications with a pod on the node. DaemonSets count, static pods do not.
    empty: str | None  # Why the node has only static and DaemonSet pods. Null if it has others.
    placements: list[PlacementShape]  # On a control plane node: why its pods run there.
    reboot: RebootShape | None  # Whether the host needs a reboot. Null without `--hosts`.


class ApplicationShape(Shape):
    """An application.

    A Deployment with all its ReplicaSets is one application, and so is a pod without a controller. Static pods and
    finished pods do not belong to any application.
    """

    namespace: str  # The namespace.
    kind: str  # The kind of the topmost controller, such as `Deployment`. `Pod` if there is none.
    name: str  # The name.
    pods: int  # The number of its pods that have not finished.
    ready: int  # The number of its pods that are ready.
    wanted: int | None  # The desired number of replicas. Null if its kind has no such number.
    nodes: dict[str, int]  # Node to number of pods there. Pods without a node are not counted.


class BudgetShape(Shape):
    """A PodDisruptionBudget (PDB) that currently allows no eviction."""

    namespace: str  # The namespace.
    name: str  # The name.
    rule: str  # Such as `minAvailable: 1` or `maxUnavailable: 10%`.
    needed: int  # The number of pods that have to be healthy.
    healthy: int  # The number of pods that are healthy.
    expected: int  # The number of pods that the PDB counts.
    never: bool  # Whether the PDB allows no eviction even if all its pods are healthy.
    why: str  # Why it allows no eviction.
    unready_pods: list[str]  # Its pods that are not ready.
    on_demand: bool  # An operator opens it during a drain, so it needs no attention.


class OverlapShape(Shape):
    """Pods that several PDBs cover. The API server refuses to evict them."""

    namespace: str  # The namespace of the PDBs and the pods.
    budgets: list[str]  # The names of the PDBs.
    pods: list[str]  # The pods that all these PDBs cover.


class UnreadyShape(Shape):
    """A pod that is not ready."""

    pod: str  # The pod.
    node: str | None  # The node. Null if the pod has none yet.
    phase: str  # `Pending`, `Running` or `Unknown`.
    since: str | None  # When the pod became unready, or when it was created if it was never ready.
    why: str  # The reason from the kubelet or the scheduler, or `terminating`. May be empty.
    message: str  # The whole message of the condition or, for the first pods, of the newest event. May be empty.


class MissingShape(Shape):
    """An application with fewer pods than desired."""

    namespace: str  # The namespace of the application.
    kind: str  # `Deployment`, `StatefulSet`, `DaemonSet`, `ReplicaSet` or `ReplicationController`.
    name: str  # The name of the application.
    wanted: int  # The desired number of pods.
    missing: int  # The number of pods that do not exist.
    why: str  # The API server's reason why they cannot be created. May be empty.


class MemberShape(Shape):
    """An etcd member."""

    pod: str  # Its static pod. Empty on k3s, which embeds etcd.
    node: str  # Its node.
    ready: bool  # Whether it is ready, as last reported by its kubelet, k3s or RKE2.


class EtcdShape(Shape):
    """The state of etcd according to the API server and the static pods. Only `--hosts` queries the members."""

    #: `healthy`; `degraded`: a member is not ready or missing; `failing`: the API server's check fails; `answers`: the
    #: check passes, but no etcd static pods are visible; `unknown`: the check cannot be read.
    health: str
    api_server_check: bool | None  # The API server's own check of its etcd. Null if it cannot be read.
    members: list[MemberShape]  # The members that the API shows.
    control_planes_without: list[str]  # Control plane nodes without an etcd pod, if others have one.
    strays: list[str] = []  # Nodes that serve a different etcd cluster. Only found with `--hosts`.


class CredentialsShape(Shape):
    """The credentials of the user."""

    kind: str  # `client certificate`, `token`, `password` or `none`.
    ends: str | None  # When they expire.
    renews: bool  # Whether they are renewed automatically.


class CertificatesShape(Shape):
    """When certificates expire."""

    #: When the API server's certificate expires. Behind a load balancer, this is the server that responded.
    api_server_ends: str | None
    credentials: CredentialsShape  # The credentials of the kubeconfig.


class BackupShape(Shape):
    """The last verified backup."""

    #: When this cluster's newest complete snapshot in your state directory was taken. Null if there is none.
    #: `etcd list --from` shows other destinations.
    last_verified: str | None
    name: str  # The name of this snapshot. Empty without one.


class UnfinishedShape(Shape):
    """An [unfinished state](states.md) of the cluster."""

    state: str  # `stopped`, `restoring`, `stray-manifest`, `replacing-ca`, `partly-stopped` or `trial`.
    text: str  # A description.
    nodes: list[str]  # Where it was seen. Empty if that is not known.
    remedies: list[str]  # Commands that resolve the state, or check whether it still applies.


class HealthCheckShape(Shape):
    """A [health check](../how-to/health-checks.md)."""

    name: str  # The name.
    passed: bool  # Whether it could be run, and found no problem.
    problems: list[str]  # The objects, alerts or commands that fail.
    error: str  # Why it could not be run; otherwise empty.


class HoldShape(Shape):
    """A hold that `orchestrator hold` has placed."""

    by: str  # Who placed it.
    since: str  # When.
    reason: str  # May be empty.


class RolloutShape(Shape):
    """A rollout that includes this cluster, as of its last call."""

    name: str  # For `hold`, `unhold` and `abandon`.
    rollout_state: str  # The `state` of `RolloutResult`, or `running`.
    state: str  # The state of this cluster in the rollout.
    why: str  # Why this cluster failed, or what it waits for. May be empty.
    approved_by: str  # Who approved this cluster's stage. May be empty.
    updated: str  # When the rollout last recorded something about this cluster.
    hold: HoldShape | None  # Null unless the rollout is on hold.


class LockHolderShape(Shape):
    """The run that holds the cluster's lock."""

    id: str  # The ID of the run, on the machine that started it.
    title: str  # What the run does. Empty for runs of older versions.
    owner: str  # Who started the run.
    progress: str  # Such as `node 7 of 12`. May be empty.
    active: bool  # False if the lock has expired, because the run's process was killed or lost its connection.


class ClusterStatus(Document):
    """The result of `status`."""

    read_at: str  # When the cluster was read.
    server: ServerShape  # The API server that answered.
    summary: Summary  # The number of nodes, applications and pods.
    nodes: list[NodeShape]  # All nodes, by name.
    applications: list[ApplicationShape]  # All applications, by namespace, kind and name.
    budgets: list[BudgetShape]  # The PDBs that currently allow no eviction. Others are not listed.
    overlapping_budgets: list[OverlapShape]  # PDBs that cover the same pods.
    unready_pods: list[UnreadyShape]  # Pods that have not finished and are not ready.
    missing_pods: list[MissingShape]  # Applications with fewer pods than desired.
    etcd: EtcdShape  # The state of etcd according to the API.
    certificates: CertificatesShape  # When certificates expire.
    backup: BackupShape  # The last verified backup.
    #: The unfinished states, in the order in which they have to be resolved. Some are only found with `--hosts`.
    unfinished: list[UnfinishedShape]
    health_checks: list[HealthCheckShape]  # Your health checks, and the built-in ones that apply to this cluster.
    trial: TrialShape | None = None  # The trial of `upgrade apply --trial`. Null without one.
    run: LockHolderShape | None = None  # Null if no run holds the lock, or you may not read it.
    hold: HoldShape | None = None  # The hold on the cluster's maintenance. Null without one, or if you may not read it.
    rollouts: list[RolloutShape] = []  # The rollouts that are neither finished nor abandoned.
    #: Nodes whose API server is ready, but is not an endpoint of the `kubernetes` Service.
    detached_api_servers: list[str] = []
    outdated_kube_proxy: str | None = None  # The version of kube-proxy, if it is older than the control plane.
    outdated_core_dns: str | None = None  # The version of CoreDNS, if kubeadm would deploy a newer one.
    empty: bool = False  # The API server that answered has no workloads and no control plane nodes, as on a new etcd.
    probes: list[ProbeShape] = []  # Only with `--probe`.


class ProbeShape(Shape):
    """What a new pod could do on one node."""

    node: str  # The name of the node.
    passed: list[str]  # The checks that passed, such as `pod start` or `DNS`.
    problem: str  # The first failure. Empty without one.
    not_checked: str  # Why other checks could not run. Empty if all ran.


class FleetStatusRow(FleetRow):
    """The status of one cluster of a fleet."""

    version: str = ""  # The version of the API server.
    summary: Summary | None = None  # Null if the cluster could not be read.
    attention: str = ""  # What needs attention, in one line.
    run: LockHolderShape | None = None  # The run that holds the lock.
    hold: HoldShape | None = None  # The hold on the cluster's maintenance. Null without one, or if you may not read it.
    rollouts: list[RolloutShape] = []  # The rollouts that are neither finished nor abandoned.


class FleetStatus(Document):
    """The result of `status --fleet` and `status --contexts`."""

    clusters: list[FleetStatusRow]  # In the order in which they were given.
