"""Decode pods, and convert them to `kube.model.Pod`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import datetime
from functools import lru_cache
from typing import Any

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.kube.admission import NewPod, Refusal
from orchestrator.kube.empty_dirs import content_of
from orchestrator.kube.model import (
    CRASH_LOOP_S,
    MOVE_ANNOTATION,
    EmptyDirMount,
    MoveRecord,
    Pod,
    PodStorage,
    Toleration,
)
from orchestrator.kube.policy_engines import meshes_of
from orchestrator.kube.products import manual_step, read_trait_overrides
from orchestrator.kube.scheduling import HostPort, Scheduling
from orchestrator.kube.wire import Condition, ControllerObject, ObjectMeta, Wire, epoch, quantity, read_move
from orchestrator.kube.wirescheduling import NULL, read_scheduling
from orchestrator.kube.wirevolumes import Volume, VolumeMount

#: JSON's `null`: the default of `Raw` fields, which stay undecoded until they are needed.
_NULL = msgspec.Raw(NULL)
_ALL_ADDRESSES = ""
_DEFAULT_GRACE_S = 30.0


class TolerationObject(msgspec.Struct, rename="camel", frozen=True):  # hashable, for the cache of `_tolerations`
    key: str = ""
    operator: str = ""
    value: str = ""
    effect: str = ""
    toleration_seconds: int | None = None


class Resources(Wire):
    """The requests of a container, or of a pod as a whole."""

    requests: dict[str, str | float] | None = None
    limits: dict[str, str | float] | None = None


class ContainerPort(Wire):
    name: str = ""
    container_port: int = 0
    host_port: int = 0
    host_ip: str = msgspec.field(name="hostIP", default="")
    protocol: str = ""


class ProbeAction(Wire):
    """An HTTP, TCP or gRPC probe. A port may be the name of a declared one."""

    port: int | str = ""


class Probe(Wire):
    http_get: ProbeAction | None = None
    tcp_socket: ProbeAction | None = None
    grpc: ProbeAction | None = None


class Lifecycle(Wire):
    pre_stop: dict[str, Any] | None = None


class EnvVar(Wire):
    """An environment variable, without its value, which may be a secret."""

    name: str = ""


class Container(Wire):
    """A container. Its mounts are decoded only for the few pods with volumes that hold data."""

    resources: Resources | None = None
    restart_policy: str = ""
    ports: list[ContainerPort] | None = None
    readiness_probe: Probe | None = None
    lifecycle: Lifecycle | None = None
    volume_mounts: msgspec.Raw = _NULL
    name: str = ""
    env: msgspec.Raw = _NULL

    @property
    def is_sidecar(self) -> bool:
        """Whether this init container keeps running next to the containers."""
        return self.restart_policy == "Always"

    @property
    def has_pre_stop(self) -> bool:
        """Whether it has a preStop hook."""
        return bool(self.lifecycle and self.lifecycle.pre_stop)

    @property
    def mounts(self) -> list[VolumeMount]:
        """The volumes that it mounts."""
        return decoder(list[VolumeMount]).decode(self.volume_mounts) if bytes(self.volume_mounts) != NULL else []

    @property
    def tcp_ports(self) -> tuple[int, ...]:
        """The port of its readiness probe, followed by its declared ports."""
        probe = self.readiness_probe or Probe()
        probed = (action.port for action in (probe.http_get, probe.tcp_socket, probe.grpc) if action)
        declared = (port.container_port for port in self.ports or () if port.protocol in ("", "TCP"))
        return (*(port for port in probed if isinstance(port, int)), *declared)

    @property
    def requests(self) -> dict[str, float]:
        """The requests by resource, in base units such as cores and bytes."""
        if self.resources is None:
            return {}
        # Source: `pkg/apis/core/v1/defaults.go`: a request defaults to the limit in a pod, but not in a template.
        return _amounts({**(self.resources.limits or {}), **(self.resources.requests or {})})


class EvictionResponder(Wire):
    name: str


class SchedulingGate(Wire):
    name: str = ""


class PodSpec(Wire):
    node_name: str = ""
    node_selector: dict[str, str] | None = None
    containers: list[Container] | None = None
    init_containers: list[Container] | None = None
    resources: Resources | None = None
    overhead: dict[str, str | float] | None = None
    volumes: list[Volume] | None = None
    tolerations: tuple[TolerationObject, ...] | None = None
    termination_grace_period_seconds: int | None = None
    host_network: bool = False
    affinity: msgspec.Raw = _NULL
    topology_spread_constraints: msgspec.Raw = _NULL
    scheduler_name: str = ""
    priority: int | None = None
    preemption_policy: str | None = None
    resource_claims: list[dict[str, Any]] | None = None
    eviction_responders: list[EvictionResponder] | None = None
    restart_policy: str = "Always"
    scheduling_gates: list[SchedulingGate] | None = None

    @property
    def all_containers(self) -> tuple[Container, ...]:
        """Its init containers and its containers."""
        return (*(self.init_containers or ()), *(self.containers or ()))

    @property
    def containers_and_sidecars(self) -> tuple[Container, ...]:
        """The containers that keep running after the pod has started."""
        return (*(self.containers or ()), *(c for c in self.init_containers or () if c.is_sidecar))

    def default_container(self, annotations: Mapping[str, str]) -> Container:
        """Return the container that kubectl selects, which is most likely the application."""
        containers = self.containers or [Container()]
        name = annotations.get("kubectl.kubernetes.io/default-container")
        return next((container for container in containers if container.name == name), containers[0])

    def pre_stop_by_port(self) -> tuple[tuple[int | str, bool], ...]:
        """Return for the number and the name of each port whether a hook keeps it open; nothing if all are alike."""
        containers = self.containers_and_sidecars
        if len({container.has_pre_stop for container in containers}) < 2:
            return ()
        # Source: "Pod Lifecycle", "Pod shutdown and sidecar containers": a hook delays SIGTERM for its own container,
        # and a sidecar gets the signal after the last main container has exited.
        delays_sidecars = any(container.has_pre_stop for container in self.containers or ())
        ports: list[tuple[int | str, bool]] = []
        for container in containers:
            is_delayed = container.has_pre_stop or (container.is_sidecar and delays_sidecars)
            for port in container.ports or ():
                ports += [(port.container_port, is_delayed), (port.name, is_delayed)]
        return tuple(ports)

    def container_and_variable_names(self) -> Iterator[str]:
        """Yield the names of its containers and of their environment variables, which are decoded only on demand."""
        for container in self.all_containers:
            yield container.name
            if bytes(container.env) != NULL:
                yield from (variable.name for variable in decoder(list[EnvVar]).decode(container.env))

    def storage(self) -> tuple[PodStorage, ...]:
        """Return the volumes that the pod can write to."""
        volumes = [(volume.name, storage) for volume in self.volumes or () if (storage := volume.storage())]
        if not volumes:
            return ()
        mounts = [mount for container in self.all_containers for mount in container.mounts]
        written = {mount.name for mount in mounts if not mount.read_only}
        read_only = {mount.name for mount in mounts} - written
        # A volume without any mount counts as writable: it may be a raw block device.
        return tuple(storage for name, storage in volumes if name not in read_only)

    def volumes_shared_by_containers(self) -> set[str]:
        """Return the names of the volumes that several containers mount."""
        seen: set[str] = set()
        shared: set[str] = set()
        for container in self.all_containers:
            mounted = {mount.name for mount in container.mounts}
            shared |= mounted & seen
            seen |= mounted
        return shared

    def scheduling(self) -> Scheduling:
        """Return the pod's scheduling constraints."""
        # Source: kube-scheduler, `util/utils.go`, GetHostPorts: those of containers and sidecars.
        ports = tuple(
            HostPort(port.host_port, port.protocol or "TCP", _host_address(port))
            for container in self.containers_and_sidecars
            for port in container.ports or ()
            if port.host_port
        )
        return read_scheduling(
            bytes(self.affinity),
            bytes(self.topology_spread_constraints),
            ports,
            self.scheduler_name,
            self.priority or 0,
            preempts=self.preemption_policy != "Never",
            devices=bool(self.resource_claims),
            shares_devices=any(claim.get("resourceClaimName") for claim in self.resource_claims or ()),
        )


class WaitingState(Wire):
    reason: str = ""
    message: str = ""


class Terminated(Wire):
    """How a container terminated."""

    exit_code: int = 0
    reason: str = ""
    started_at: datetime | None = None
    finished_at: datetime | None = None

    @property
    def is_crash(self) -> bool:
        """Whether the container exited soon after its start. One that a reboot has ended has the reason `Unknown`."""
        if self.reason == "Unknown" or self.started_at is None or self.finished_at is None:
            return False
        return (self.finished_at - self.started_at).total_seconds() < CRASH_LOOP_S

    def __str__(self) -> str:
        """Return the exit code, and the reason if it is informative. The termination message may contain secrets."""
        reason = "" if self.reason in ("", "Error", "Completed") else f" ({self.reason})"
        return f"its container exited with code {self.exit_code}{reason}"


class ContainerState(Wire):
    waiting: WaitingState | None = None
    running: dict[str, Any] | None = None
    terminated: Terminated | None = None


class ContainerStatus(Wire):
    state: ContainerState | None = None
    last_state: ContainerState | None = None
    container_id: str = msgspec.field(default="", name="containerID")
    restart_count: int = 0
    name: str = ""

    @property
    def crashed(self) -> bool:
        """Whether the container's previous run was a crash."""
        return bool(self.last_state and self.last_state.terminated and self.last_state.terminated.is_crash)


class PodAddress(Wire):
    ip: str = ""


class PodStatus(Wire):
    phase: str = ""
    reason: str = ""
    message: str = ""
    conditions: list[Condition] | None = None
    init_container_statuses: list[ContainerStatus] | None = None
    container_statuses: list[ContainerStatus] | None = None
    pod_ips: list[PodAddress] | None = msgspec.field(default=None, name="podIPs")

    @property
    def all_containers(self) -> tuple[ContainerStatus, ...]:
        """The statuses of its init containers and its containers."""
        return (*(self.init_container_statuses or ()), *(self.container_statuses or ()))


class PodMeta(ObjectMeta):
    """Metadata of a pod. Its managedFields are long, and rarely have to be decoded."""

    managed_fields: msgspec.Raw = _NULL
    generation: int = 0

    @property
    def created_with_node_name(self) -> bool:
        """Whether the client that created the pod set `spec.nodeName`."""
        # Source: `pkg/registry/core/pod/storage/storage.go`, BindingREST: a scheduler's binding sets the field without
        # a field manager. So there is no need to read the controller's template.
        fields = bytes(self.managed_fields)
        if b'"f:nodeName"' not in fields:
            return False
        return any("f:nodeName" in entry.get("fieldsV1", {}).get("f:spec", {}) for entry in msgspec.json.decode(fields))


class PodObject(Wire):
    metadata: PodMeta
    spec: PodSpec = msgspec.field(default_factory=PodSpec)
    status: PodStatus = msgspec.field(default_factory=PodStatus)

    def fact(self) -> Pod:
        """Convert to the model."""
        meta, status = self.metadata, self.status
        labels = meta.labels or {}
        annotations = meta.annotations or {}
        ready = next((c for c in status.conditions or () if c.type == "Ready"), None)
        deletion_grace_s = float(meta.deletion_grace_period_seconds or 0)
        deleting_since = None
        if meta.deletion_timestamp is not None:  # it is the end of the grace period, not its start
            deleting_since = meta.deletion_timestamp.timestamp() - deletion_grace_s
        spec_grace_s = self.spec.termination_grace_period_seconds
        reason, message = self._why_not_ready()
        return Pod(
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            node=self.spec.node_name,
            phase=status.phase,
            ready=ready is not None and ready.status == "True",
            ready_since=epoch(ready.last_transition_time) if ready else None,
            controller=meta.controller(),
            labels=labels,
            deleting_since=deleting_since,
            deletion_grace_s=deletion_grace_s,
            grace_s=_DEFAULT_GRACE_S if spec_grace_s is None else float(spec_grace_s),
            mirror="kubernetes.io/config.mirror" in annotations,
            empty_dir=any(v.empty_dir is not None for v in self.spec.volumes or ()),
            empty_dir_mounts=self._empty_dir_mounts(),
            meshes=meshes_of(labels, annotations, (container.name for container in self.spec.all_containers)),
            manual_step=manual_step(labels, annotations, self.spec.container_and_variable_names()),
            trait_overrides=read_trait_overrides(annotations) if annotations else (),
            waiting_reason=reason,
            waiting_message=message,
            created=epoch(meta.creation_timestamp) or 0.0,
            tolerations=_tolerations(self.spec.tolerations or ()),
            requests=_requests(self.spec),
            node_selector=self.spec.node_selector or {},
            finalizers=tuple(meta.finalizers or ()),
            containers=tuple(
                c.container_id for c in status.container_statuses or () if c.state and c.state.running is not None
            ),
            endpoints=self._endpoints(),
            scheduling=self.spec.scheduling(),
            claims=tuple(
                v.persistent_volume_claim.claim_name for v in self.spec.volumes or () if v.persistent_volume_claim
            ),
            move_record=self._move(),
            pinned=meta.created_with_node_name,
            responders=tuple(responder.name for responder in self.spec.eviction_responders or ()),
            storage=self.spec.storage(),
            in_tree_plugins=tuple(filter(None, map(Volume.in_tree_plugin, self.spec.volumes or ()))),
            pre_stop=self.spec.default_container(annotations).has_pre_stop,
            pre_stop_by_port=self.spec.pre_stop_by_port(),
            gates=tuple(gate.name for gate in self.spec.scheduling_gates or ()),
            # Source: "Pods", "Pod generation": since 1.33, which also enables resizing, each change of the spec counts.
            spec_changed=meta.generation > 1,
            completes=self.spec.restart_policy in ("Never", "OnFailure"),
            restarts=max((c.restart_count for c in status.all_containers), default=0),
            crashed=self._has_crashed(),
            readiness_probe=any(c.readiness_probe is not None for c in self.spec.all_containers),
        )

    def _has_crashed(self) -> bool:
        """Return whether a container or a sidecar has crashed. Other init containers are meant to exit."""
        sidecar_names = {c.name for c in self.spec.init_containers or () if c.is_sidecar}
        sidecars = (c for c in self.status.init_container_statuses or () if c.name in sidecar_names)
        return any(c.crashed for c in (*(self.status.container_statuses or ()), *sidecars))

    def _empty_dir_mounts(self) -> tuple[EmptyDirMount, ...]:
        """Return the writable emptyDir mounts, each with a guess at what it contains."""
        volumes = {volume.name for volume in self.spec.volumes or () if volume.empty_dir is not None}
        if not volumes:
            return ()
        volume_by_path: dict[str, str] = {}
        for container in self.spec.containers_and_sidecars:
            for mount in container.mounts:
                if mount.name in volumes and not mount.read_only:
                    volume_by_path[mount.mount_path] = mount.name
        labels = self.metadata.labels or {}
        annotations = self.metadata.annotations or {}
        shared_volumes = self.spec.volumes_shared_by_containers()
        return tuple(
            EmptyDirMount(path, content_of(volume, path, labels, annotations, shared=volume in shared_volumes))
            for path, volume in volume_by_path.items()
        )

    def _move(self) -> MoveRecord | None:
        """Return the record of a move, which detaches a pod from its ReplicaSet by removing labels.

        The record is void if the pod has those labels again.
        """
        move = read_move((self.metadata.annotations or {}).get(MOVE_ANNOTATION))
        has_labels_again = move and move.labels.items() <= (self.metadata.labels or {}).items()
        return None if has_labels_again else move

    def _endpoints(self) -> tuple[tuple[str, int], ...]:
        """Return each pair of IP address and TCP port. A pod with `hostNetwork` has no address of its own."""
        if self.spec.host_network:
            return ()
        ports = dict.fromkeys(port for container in self.spec.containers or () for port in container.tcp_ports)
        return tuple((address.ip, port) for port in ports for address in self.status.pod_ips or ())

    def _why_not_ready(self) -> tuple[str, str]:
        """Return why the pod is not ready, as a reason and a message. Both are "" for most ready pods."""
        # Source: kubelet, `pkg/kubelet/status/generate.go`: the messages of `ContainersNotReady` and
        # `ContainersNotInitialized` only list the containers; events say why.
        status = self.status
        if waiting := _why_containers_wait(status):
            return waiting.reason, waiting.message
        for condition in status.conditions or ():
            if condition.type in ("PodScheduled", "Ready") and condition.status == "False" and condition.reason:
                only_lists_containers = condition.reason.startswith("ContainersNot")
                return condition.reason, "" if only_lists_containers else condition.message
        return status.reason, status.message


def read_new_pod(controller: ControllerObject, manifest: bytes, refusal: Refusal | None, *, admitted: bool) -> NewPod:
    """Convert the next pod of a controller, given as JSON. One that cannot be decoded is left out."""
    try:
        pod = decoder(PodObject).decode(manifest).fact()
    except msgspec.MsgspecError:
        return NewPod(refusal=refusal)
    return NewPod(pod, refusal, admitted, controller.claim_templates)


def _why_containers_wait(status: PodStatus) -> WaitingState | None:
    """Return the most informative state of a waiting container; None if none is waiting."""
    fallback: WaitingState | None = None
    for container in status.all_containers:
        waiting = container.state.waiting if container.state else None
        if waiting is None or not waiting.reason:
            continue
        if waiting.reason == "CrashLoopBackOff" and container.last_state and container.last_state.terminated:
            return WaitingState(reason=waiting.reason, message=str(container.last_state.terminated))
        # Source: kubelet: while an init container fails, the others wait with the reason `PodInitializing`.
        if waiting.reason != "PodInitializing":
            return waiting
        fallback = fallback or waiting
    return fallback


def _host_address(port: ContainerPort) -> str:
    return _ALL_ADDRESSES if port.host_ip == "0.0.0.0" else port.host_ip  # noqa: S104


def _amounts(texts: Mapping[str, str | float] | None) -> dict[str, float]:
    return {name: quantity(str(text)) for name, text in (texts or {}).items()}


def _requests(spec: PodSpec) -> dict[str, float]:
    """Return the requests that the scheduler counts for a pod."""
    # Source: k8s.io/component-helpers, resource.PodRequests: the sum of containers and sidecars, or the maximum while
    # an init container runs next to the earlier sidecars. Requests of the pod as a whole replace this. The runtime's
    # overhead is added.
    requests = _max_by_resource(_running_requests(spec), _peak_init_requests(spec))
    requests |= _amounts(spec.resources.requests if spec.resources else None)
    _add(requests, _amounts(spec.overhead))
    return requests


def _running_requests(spec: PodSpec) -> dict[str, float]:
    """Return the sum over containers and sidecars."""
    total: dict[str, float] = {}
    for container in spec.containers_and_sidecars:
        _add(total, container.requests)
    return total


def _peak_init_requests(spec: PodSpec) -> dict[str, float]:
    """Return the most that any init container needs, together with the sidecars that started before it."""
    peak: dict[str, float] = {}
    earlier_sidecars: dict[str, float] = {}
    for container in spec.init_containers or ():
        if container.is_sidecar:
            _add(earlier_sidecars, container.requests)
        else:
            needed = dict(earlier_sidecars)
            _add(needed, container.requests)
            peak = _max_by_resource(peak, needed)
    return peak


def _max_by_resource(first: Mapping[str, float], second: Mapping[str, float]) -> dict[str, float]:
    return {name: max(first.get(name, 0.0), second.get(name, 0.0)) for name in (*first, *second)}


def _add(to: dict[str, float], amounts: Mapping[str, float]) -> None:
    for name, amount in amounts.items():
        to[name] = to.get(name, 0.0) + amount


@lru_cache(maxsize=4096)
def _tolerations(tolerations: tuple[TolerationObject, ...]) -> tuple[Toleration, ...]:
    """Convert tolerations. Cached, since most pods have the same few."""
    return tuple(Toleration(t.key, t.operator, t.value, t.effect, t.toleration_seconds) for t in tolerations)
