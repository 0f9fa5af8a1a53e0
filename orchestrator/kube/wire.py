"""Decode the API's objects, with the fields that are needed, and convert them to the types of `kube.model`.

msgspec decodes the bytes directly: the typed models of the client library need 18 times the CPU
(`docs/dev/decisions/0001-decode-from-bytes.md`).

A method named `fact` does the conversion. A `Budget` is a PodDisruptionBudget. The records of cordons, load balancer
exclusions and pod moves are JSON annotations that this program writes.
"""

from __future__ import annotations

import json
import math
import re
from collections.abc import Iterator, Mapping
from datetime import UTC, datetime
from functools import lru_cache
from typing import Any

import msgspec

from orchestrator.errors import ApiUnreachable, FactUnreadable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.model import (
    CORDON_ANNOTATION,
    EXCLUSION_ANNOTATION,
    KURED_LOCK,
    REVISION_LABEL,
    BalancerExclusion,
    Budget,
    CordonRecord,
    Deployment,
    FieldManager,
    JobRules,
    MoveRecord,
    Node,
    NodeAddress,
    NodeCondition,
    OwnerRef,
    PolicySelector,
    Service,
    Taint,
    Workload,
)
from orchestrator.kube.selectors import Requirement, Selector

ROLE_PREFIX = "node-role.kubernetes.io/"
_ANY_NAMESPACE = ""
#: The exit codes of a container that SIGTERM or SIGKILL has ended.
_SIGNAL_EXIT_CODES = (143, 137)


class Wire(msgspec.Struct, rename="camel"):
    """Base of all API objects. Unknown fields are skipped."""


class OwnerObject(Wire):
    kind: str
    name: str
    api_version: str = ""
    uid: str = ""
    controller: bool | None = None


class Managed(Wire):
    """An entry of `metadata.managedFields`."""

    manager: str = ""
    operation: str = ""
    time: datetime | None = None
    fields_v1: dict[str, Any] = msgspec.field(name="fieldsV1", default_factory=dict)


class ObjectMeta(Wire):
    name: str = ""
    namespace: str = ""
    uid: str = ""
    resource_version: str = ""
    labels: dict[str, str] | None = None
    annotations: dict[str, str] | None = None
    creation_timestamp: datetime | None = None
    deletion_timestamp: datetime | None = None
    deletion_grace_period_seconds: int | None = None
    owner_references: list[OwnerObject] | None = None
    finalizers: list[str] | None = None

    def controller(self) -> OwnerRef | None:
        """Return the owner with `controller: true`."""
        for owner in self.owner_references or ():
            if owner.controller:
                return OwnerRef(owner.kind, owner.name, owner.api_version, owner.uid)
        return None


class ManagedMeta(ObjectMeta):
    """Metadata with managedFields, which are long and only needed for nodes."""

    managed_fields: list[Managed] | None = None


class Condition(Wire):
    type: str
    status: str
    reason: str = ""
    message: str = ""
    last_transition_time: datetime | None = None


class TaintObject(Wire):
    key: str
    effect: str
    value: str = ""
    time_added: datetime | None = None


class NodeSpec(Wire):
    unschedulable: bool = False
    taints: list[TaintObject] | None = None
    provider_id: str = msgspec.field(name="providerID", default="")


class Address(Wire):
    type: str
    address: str


class NodeFacts(Wire):
    """`status.nodeInfo`."""

    kubelet_version: str = ""
    os_image: str = ""
    kernel_version: str = ""
    container_runtime_version: str = ""
    boot_id: str = msgspec.field(name="bootID", default="")


class AttachedVolume(Wire):
    name: str


class NodeStatus(Wire):
    conditions: list[Condition] | None = None
    addresses: list[Address] | None = None
    node_info: NodeFacts = msgspec.field(default_factory=NodeFacts)
    allocatable: dict[str, str | float] | None = None
    volumes_attached: list[AttachedVolume] | None = None


class NodeObject(Wire):
    metadata: ManagedMeta
    spec: NodeSpec = msgspec.field(default_factory=NodeSpec)
    status: NodeStatus = msgspec.field(default_factory=NodeStatus)

    def fact(self) -> Node:
        """Convert to the model."""
        meta, spec, status = self.metadata, self.spec, self.status
        ready = next((c for c in status.conditions or () if c.type == "Ready"), None)
        labels = meta.labels or {}
        is_cordoned_again = spec.unschedulable and _has_stale_record(meta.managed_fields or [])
        return Node(
            name=meta.name,
            uid=meta.uid,
            resource_version=meta.resource_version,
            unschedulable=spec.unschedulable,
            ready=ready is not None and ready.status == "True",
            ready_reason=(ready.reason or ready.status) if ready else "no Ready condition",
            ready_since=epoch(ready.last_transition_time) if ready else None,
            cordon=None if is_cordoned_again else read_cordon((meta.annotations or {}).get(CORDON_ANNOTATION)),
            cordoned_by=_cordoned_by(meta.managed_fields or []) if spec.unschedulable else None,
            taints=tuple(Taint(t.key, t.value, t.effect, epoch(t.time_added)) for t in spec.taints or ()),
            roles=tuple(sorted(k.removeprefix(ROLE_PREFIX) for k in labels if k.startswith(ROLE_PREFIX))),
            kubelet_version=status.node_info.kubelet_version,
            os_image=status.node_info.os_image,
            kernel_version=status.node_info.kernel_version,
            container_runtime=status.node_info.container_runtime_version,
            addresses=tuple(NodeAddress(a.type, a.address) for a in status.addresses or ()),
            boot_id=status.node_info.boot_id,
            provider_id=spec.provider_id,
            labels=labels,
            allocatable={k: quantity(str(v)) for k, v in (status.allocatable or {}).items()},
            created=epoch(meta.creation_timestamp) or 0.0,
            attached_volumes=tuple(volume.name for volume in status.volumes_attached or ()),
            conditions={c.type: NodeCondition(c.status, c.reason, c.message) for c in status.conditions or ()},
            exclusion=_read_exclusion((meta.annotations or {}).get(EXCLUSION_ANNOTATION)),
        )


class SelectorObject(Wire):
    match_labels: dict[str, str] | None = None
    match_expressions: list[dict[str, Any]] | None = None

    def fact(self) -> Selector:
        """Convert to the model."""
        return Selector(
            self.match_labels or {},
            tuple(
                Requirement(e["key"], e["operator"], tuple(e.get("values") or ())) for e in self.match_expressions or ()
            ),
        )


class BudgetSpec(Wire):
    selector: SelectorObject | None = None
    min_available: int | str | None = None
    max_unavailable: int | str | None = None
    unhealthy_pod_eviction_policy: str = ""


class BudgetStatus(Wire):
    disruptions_allowed: int = 0
    current_healthy: int = 0
    desired_healthy: int = 0
    expected_pods: int = 0
    observed_generation: int = 0
    disrupted_pods: dict[str, Any] | None = None
    conditions: list[Condition] | None = None

    @property
    def failed(self) -> str:
        """Why the controller cannot compute the PDB, or ""."""
        # Source: disruption controller, failSafe: `observedGeneration` does not change.
        for condition in self.conditions or ():
            if (condition.type, condition.status, condition.reason) == ("DisruptionAllowed", "False", "SyncFailed"):
                return condition.message or condition.reason
        return ""


class GenerationMeta(ObjectMeta):
    generation: int = 0


class BudgetObject(Wire):
    metadata: GenerationMeta
    spec: BudgetSpec = msgspec.field(default_factory=BudgetSpec)
    status: BudgetStatus = msgspec.field(default_factory=BudgetStatus)

    def fact(self) -> Budget:
        """Convert to the model."""
        spec, status = self.spec, self.status
        if spec.min_available is not None:
            rule = f"minAvailable: {spec.min_available}"
        else:
            rule = f"maxUnavailable: {spec.max_unavailable}"
        return Budget(
            namespace=self.metadata.namespace,
            name=self.metadata.name,
            selector=spec.selector.fact() if spec.selector else None,
            allowed=status.disruptions_allowed,
            healthy=status.current_healthy,
            needed=status.desired_healthy,
            expected=status.expected_pods,
            observed=status.observed_generation >= self.metadata.generation,
            rule=rule,
            always_allow_unhealthy=spec.unhealthy_pod_eviction_policy == "AlwaysAllow",
            disrupted=frozenset(status.disrupted_pods or ()),
            failed=status.failed,
            created=epoch(self.metadata.creation_timestamp) or 0.0,
            owner=next((OwnerRef(o.kind, o.name, o.api_version) for o in self.metadata.owner_references or ()), None),
        )


class TemplateSpec(Wire):
    node_name: str = ""


class Template(Wire):
    spec: TemplateSpec = msgspec.field(default_factory=TemplateSpec)


class ConditionPattern(Wire):
    type: str = ""
    status: str = "True"


class ExitCodePattern(Wire):
    operator: str = ""
    values: list[int] | None = None


class FailureRule(Wire):
    action: str = ""
    on_pod_conditions: list[ConditionPattern] | None = None
    on_exit_codes: ExitCodePattern | None = None

    def matches(self, exit_code: int | None, *, disrupted: bool) -> bool:
        """Return whether the rule applies to a pod. `disrupted`: the pod has the condition DisruptionTarget."""
        if codes := self.on_exit_codes:
            is_listed = exit_code in (codes.values or ())
            return exit_code is not None and is_listed == (codes.operator == "In")
        return disrupted and ConditionPattern(type="DisruptionTarget") in (self.on_pod_conditions or ())


class FailurePolicy(Wire):
    rules: list[FailureRule] | None = None

    def action(self, exit_code: int | None, *, disrupted: bool) -> str:
        """Return the action of the first rule that matches a failed pod."""
        return next((rule.action for rule in self.rules or () if rule.matches(exit_code, disrupted=disrupted)), "Count")


class PartitionedUpdate(Wire):
    partition: int = 0


class UpdateStrategy(Wire):
    rolling_update: PartitionedUpdate | None = None


class WorkloadSpec(Wire):
    update_strategy: UpdateStrategy | None = None
    replicas: int | None = None
    template: Template | None = None
    parallelism: int | None = None
    backoff_limit: int = 6
    backoff_limit_per_index: int | None = None
    pod_failure_policy: FailurePolicy | None = None
    pod_replacement_policy: str = ""
    pod_management_policy: str = "OrderedReady"
    selector: dict[str, Any] | None = None

    def pod_selector(self, kind: str) -> Selector | None:
        """Return which pods the controller adopts. That of a ReplicationController is a plain map of labels."""
        if not self.selector:
            return None
        if kind == "ReplicationController":
            return Selector(self.selector)
        return SelectorObject(self.selector.get("matchLabels"), self.selector.get("matchExpressions")).fact()

    def job_rules(self, failed: int) -> JobRules:
        """Return the rules of a Job that has `failed` failed pods."""
        # Source: `pkg/controller/job/job_controller.go`: a deleted pod counts as failed, and the Job fails when more
        # pods have failed than `backoffLimit`. `pod_failure_policy.go`: the first rule that matches decides.
        policy = self.pod_failure_policy or FailurePolicy()
        fails_index = self.backoff_limit_per_index == 0
        return JobRules(
            retries_left=0 if fails_index else self.backoff_limit - failed,
            limit_description="backoffLimitPerIndex: 0" if fails_index else f"backoffLimit: {self.backoff_limit}",
            on_node_loss=policy.action(None, disrupted=True),
            replaces_early=self.pod_replacement_policy != "Failed" and self.pod_failure_policy is None,
            on_eviction=tuple(policy.action(code, disrupted=True) for code in _SIGNAL_EXIT_CODES),
            on_deletion=tuple(policy.action(code, disrupted=False) for code in _SIGNAL_EXIT_CODES),
        )


class WorkloadStatus(Wire):
    """The counts of a workload. Each kind has its own fields."""

    replicas: int = 0
    current_number_scheduled: int = 0
    ready_replicas: int = 0
    number_ready: int = 0
    desired_number_scheduled: int | None = None
    ready: int = 0
    failed: int = 0
    update_revision: str = ""
    conditions: list[Condition] | None = None

    @property
    def failure(self) -> str:
        """Why pods cannot be created or deleted, or ""."""
        # Source: apps/v1 `ReplicaFailure`: a ReplicaSet has this condition while it fails, and its Deployment copies
        # it. StatefulSets and DaemonSets have only events.
        failures = (c for c in self.conditions or () if (c.type, c.status) == ("ReplicaFailure", "True"))
        return next((c.message or c.reason for c in failures), "")


class WorkloadObject(Wire):
    """A Deployment, StatefulSet, DaemonSet, ReplicaSet, Job or ReplicationController."""

    metadata: ObjectMeta
    spec: WorkloadSpec = msgspec.field(default_factory=WorkloadSpec)
    status: WorkloadStatus = msgspec.field(default_factory=WorkloadStatus)

    def fact(self, kind: str) -> Workload:
        """Convert to the model. Items of a list have no kind, so `kind` comes from the list."""
        meta, spec, status = self.metadata, self.spec, self.status
        match kind:
            case "DaemonSet":
                wanted, ready = status.desired_number_scheduled, status.number_ready
            case "Job":
                wanted, ready = spec.parallelism, status.ready
            case _:
                wanted, ready = spec.replicas, status.ready_replicas
        annotations = meta.annotations or {}
        created = epoch(meta.creation_timestamp) or 0.0
        lock = annotations.get(KURED_LOCK, "")
        pods = status.replicas or status.current_number_scheduled  # a DaemonSet has only the latter
        rolling = spec.update_strategy.rolling_update if spec.update_strategy else None
        return Workload(
            kind=kind,
            namespace=meta.namespace,
            name=meta.name,
            uid=meta.uid,
            controller=meta.controller(),
            wanted=wanted,
            ready=ready,
            kured_lock=lock,
            failure=status.failure,
            created=created,
            pods=pods,
            node=spec.template.spec.node_name if spec.template else "",
            job=spec.job_rules(status.failed) if kind == "Job" else None,
            selector=spec.pod_selector(kind),
            ordered=kind == "StatefulSet" and spec.pod_management_policy == "OrderedReady",
            # Source: apps/v1, `DeprecatedTemplateGeneration`: the API server counts a DaemonSet's templates there.
            revision=status.update_revision or annotations.get("deprecated.daemonset.template.generation", ""),
            partition=rolling.partition if rolling else 0,
        )


class RollingUpdate(Wire):
    """Source: `pkg/apis/apps/v1/defaults.go`."""

    max_surge: int | str = "25%"
    max_unavailable: int | str = "25%"


class DeploymentStrategy(Wire):
    type: str = "RollingUpdate"
    rolling_update: RollingUpdate | None = None


class DeploymentSpec(Wire):
    replicas: int = 1
    min_ready_seconds: int = 0
    strategy: DeploymentStrategy = msgspec.field(default_factory=DeploymentStrategy)

    @property
    def max_surge(self) -> int:
        """The number of pods beyond `replicas`."""
        # Source: `pkg/controller/deployment/util/deployment_util.go`, ResolveFenceposts: a percentage is rounded up.
        if self.strategy.type != "RollingUpdate":
            return 0
        surge = (self.strategy.rolling_update or RollingUpdate()).max_surge
        return surge if isinstance(surge, int) else math.ceil(self._share(surge))

    @property
    def max_unavailable(self) -> int:
        """The number of old pods that a rollout stops before a new one is ready. A percentage is rounded down."""
        if self.strategy.type != "RollingUpdate":
            return self.replicas
        unavailable = (self.strategy.rolling_update or RollingUpdate()).max_unavailable
        count = unavailable if isinstance(unavailable, int) else math.floor(self._share(unavailable))
        # Source: ResolveFenceposts: if both values resolve to 0, one pod may stop, so that the rollout can proceed.
        if count == 0 and self.max_surge == 0:
            return min(1, self.replicas)
        return count

    def _share(self, percentage: str) -> float:
        return self.replicas * int(percentage.rstrip("%")) / 100


class DeploymentStatus(Wire):
    replicas: int = 0


class DeploymentObject(Wire):
    metadata: ObjectMeta
    spec: DeploymentSpec = msgspec.field(default_factory=DeploymentSpec)
    status: DeploymentStatus = msgspec.field(default_factory=DeploymentStatus)

    def fact(self) -> Deployment:
        """Convert to the model."""
        meta, spec = self.metadata, self.spec
        return Deployment(
            namespace=meta.namespace,
            name=meta.name,
            replicas=spec.replicas,
            pods=self.status.replicas,
            strategy=spec.strategy.type,
            max_surge=spec.max_surge,
            min_ready_s=float(spec.min_ready_seconds),
            max_unavailable=spec.max_unavailable,
        )


class ServicePort(Wire):
    name: str = ""
    protocol: str = "TCP"
    node_port: int = 0
    port: int = 0
    target_port: int | str = 0


class ServiceSpec(Wire):
    selector: dict[str, str] | None = None
    cluster_ip: str = msgspec.field(name="clusterIP", default="")
    type: str = ""
    load_balancer_class: str = ""
    external_traffic_policy: str = ""
    internal_traffic_policy: str = ""
    external_ips: list[str] | None = msgspec.field(name="externalIPs", default=None)
    ports: list[ServicePort] | None = None

    @property
    def is_internal_tcp(self) -> bool:
        """Whether it has only TCP ports, and no node port or external address."""
        is_internal = self.type in ("", "ClusterIP") and not self.external_ips
        return is_internal and all(port.protocol == "TCP" for port in self.ports or ())


class ServiceObject(Wire):
    metadata: ObjectMeta = msgspec.field(default_factory=ObjectMeta)
    spec: ServiceSpec = msgspec.field(default_factory=ServiceSpec)

    def fact(self) -> Service:
        """Convert to the model."""
        meta, spec = self.metadata, self.spec
        local = "Local" in (spec.external_traffic_policy, spec.internal_traffic_policy)
        return Service(
            selector=spec.selector or {},
            local=local,
            headless=spec.cluster_ip == "None",
            namespace=meta.namespace,
            name=meta.name,
            internal_tcp=spec.is_internal_tcp,
            node_ports={p.node_port: p.name for p in spec.ports or () if p.node_port and p.protocol == "TCP"},
            target_ports=tuple(port.target_port or port.port for port in spec.ports or ()),
        )


class PolicyPeer(Wire):
    """A peer that a NetworkPolicy rule allows."""

    pod_selector: SelectorObject | None = None
    namespace_selector: SelectorObject | None = None


class PolicyRule(Wire):
    """A rule of a NetworkPolicy: for connections to the pods (`from`), or of the pods (`to`)."""

    sources: list[PolicyPeer] | None = msgspec.field(name="from", default=None)
    to: list[PolicyPeer] | None = None


class PolicySpec(Wire):
    pod_selector: SelectorObject = msgspec.field(default_factory=SelectorObject)
    ingress: list[PolicyRule] | None = None
    egress: list[PolicyRule] | None = None


class PolicyObject(Wire):
    metadata: ObjectMeta = msgspec.field(default_factory=ObjectMeta)
    spec: PolicySpec = msgspec.field(default_factory=PolicySpec)

    def selectors(self) -> Iterator[PolicySelector]:
        """Yield the selectors of its pods, and of those that its rules allow."""
        namespace = self.metadata.namespace
        name = f"{namespace}/{self.metadata.name}"
        yield PolicySelector(name, namespace, self.spec.pod_selector.fact())
        for rule in (*(self.spec.ingress or ()), *(self.spec.egress or ())):
            for peer in (*(rule.sources or ()), *(rule.to or ())):
                if peer.pod_selector:
                    where = namespace if peer.namespace_selector is None else _ANY_NAMESPACE
                    yield PolicySelector(name, where, peer.pod_selector.fact())


class ClaimTemplate(Wire):
    metadata: ObjectMeta


class ControllerSpec(Wire):
    template: dict[str, Any] = msgspec.field(default_factory=dict)
    volume_claim_templates: list[ClaimTemplate] | None = None


class ControllerObject(Wire):
    """A ReplicaSet, StatefulSet, DaemonSet or ReplicationController, with its whole pod template."""

    metadata: ObjectMeta
    spec: ControllerSpec = msgspec.field(default_factory=ControllerSpec)
    status: WorkloadStatus = msgspec.field(default_factory=WorkloadStatus)

    @property
    def claim_templates(self) -> tuple[str, ...]:
        """The names of a StatefulSet's `volumeClaimTemplates`."""
        return tuple(template.metadata.name for template in self.spec.volume_claim_templates or ())

    def new_pod(self, kind: str, api_version: str) -> dict[str, Any]:
        """Return the pod that it would create. Source: `pkg/controller/controller_utils.go`, GetPodFromTemplate."""
        meta = self.metadata
        owner = {"apiVersion": api_version, "kind": kind, "name": meta.name, "uid": meta.uid, "controller": True}
        template_metadata = self.spec.template.get("metadata", {})
        copied = {
            field: template_metadata[field]
            for field in ("labels", "annotations", "finalizers")
            if field in template_metadata
        }
        if self.status.update_revision:  # only a StatefulSet has one. `matchLabelKeys` may refer to the label
            copied["labels"] = {**copied.get("labels", {}), REVISION_LABEL: self.status.update_revision}
        metadata = {**copied, "generateName": f"{meta.name}-", "ownerReferences": [owner]}
        return {"apiVersion": "v1", "kind": "Pod", "metadata": metadata, "spec": self._pod_spec()}

    def _pod_spec(self) -> dict[str, Any]:
        # Source: `pkg/controller/statefulset/stateful_set_utils.go`, updateStorage: each claim template becomes a
        # volume, which replaces a volume of the same name. The PVC names are those of the pod with ordinal 0.
        spec: dict[str, Any] = self.spec.template.get("spec", {})
        claims = self.claim_templates
        if not claims:
            return spec
        claimed = [
            {"name": name, "persistentVolumeClaim": {"claimName": f"{name}-{self.metadata.name}-0"}} for name in claims
        ]
        others = [volume for volume in spec.get("volumes") or () if volume.get("name") not in claims]
        return {**spec, "volumes": [*claimed, *others]}


class EndpointConditions(Wire):
    """What an EndpointSlice says about an endpoint. Source: discovery.k8s.io/v1: `ready` is true unless it is false."""

    ready: bool | None = None


class EndpointTarget(Wire):
    uid: str = ""


class Endpoint(Wire):
    addresses: list[str] | None = None
    conditions: EndpointConditions = msgspec.field(default_factory=EndpointConditions)
    target_ref: EndpointTarget | None = None
    node_name: str = ""


class EndpointPort(Wire):
    name: str = ""
    port: int | None = None


class EndpointSliceObject(Wire):
    endpoints: list[Endpoint] | None = None
    ports: list[EndpointPort] | None = None


class EventSeries(Wire):
    last_observed_time: datetime | None = None


class EventObject(Wire):
    metadata: ObjectMeta = msgspec.field(default_factory=ObjectMeta)
    type: str = ""
    reason: str = ""
    message: str = ""
    first_timestamp: datetime | None = None
    last_timestamp: datetime | None = None
    event_time: datetime | None = None
    series: EventSeries | None = None

    @property
    def order(self) -> tuple[float, int]:
        """When the event was last seen. Events of the same second are in the order of their resource versions."""
        # Source: core/v1 Event: the scheduler sets `eventTime` and `series`, other components `lastTimestamp`. API
        # concepts, "Resource versions": they can be compared as numbers since Kubernetes 1.35, and were numbers before.
        repeated = self.series.last_observed_time if self.series else None
        times = (epoch(at) for at in (self.first_timestamp, self.last_timestamp, self.event_time, repeated))
        version = self.metadata.resource_version
        last_seen = max((at for at in times if at), default=0.0)
        return last_seen, int(version) if version.isdigit() else 0


class ListMeta(Wire):
    resource_version: str = ""
    continue_: str = msgspec.field(name="continue", default="")


class ListObject[T](Wire):
    """One page of a list."""

    metadata: ListMeta = msgspec.field(default_factory=ListMeta)
    items: list[T] | None = None


class WatchEvent(Wire):
    """One line of a watch. The object is decoded later, by the type of the event."""

    type: str
    object: msgspec.Raw


class StatusCause(Wire):
    reason: str = ""
    message: str = ""


class StatusDetails(Wire):
    name: str = ""
    kind: str = ""
    causes: list[StatusCause] | None = None
    retry_after_seconds: int | None = None


class Status(Wire):
    """The body of a failed response."""

    kind: str = ""
    status: str = ""
    message: str = ""
    reason: str = ""
    code: int | None = None
    details: StatusDetails | None = None


def decode_answer[T](
    kind: msgspec.json.Decoder[T],
    body: bytes | msgspec.Raw,
    what: str,
    server: str,
    error: type[FactUnreadable | ApiUnreachable] = FactUnreadable,
) -> T:
    """Decode an API server's response. `what` is the request in words.

    Raise `error` if something other than an API server responded.
    """
    try:
        return kind.decode(body)
    except msgspec.MsgspecError as err:
        raise error(
            f"cannot {what}: the response is not from an API server ({err})",
            remedy=f"check that {server} is a Kubernetes API server",
        ) from err


def read_status(body: bytes) -> Status | None:
    """Decode a Status; None for other bodies, such as the page of a proxy."""
    try:
        status = decoder(Status).decode(body)
    except msgspec.MsgspecError:
        return None
    return status if status.kind == "Status" else None


def read_cordon(text: str | None) -> CordonRecord | None:
    """Decode the annotation of a cordon. An invalid record still means that the cordon has an owner."""
    if text is None:
        return None
    try:
        raw = json.loads(text)
        return CordonRecord(str(raw["owner"]), str(raw["reason"]), str(raw["run"]), float(raw["at"]))
    except ValueError, KeyError, TypeError:
        return CordonRecord(owner="unknown", reason=f"unreadable record: {text[:80]}", run="", at=0.0)


def write_cordon(record: CordonRecord) -> str:
    """Encode a record for the annotation."""
    return json.dumps({"owner": record.owner, "reason": record.reason, "run": record.run, "at": record.at})


def _read_exclusion(text: str | None) -> BalancerExclusion | None:
    """Decode the annotation of a node that is excluded from load balancers. An invalid one belongs to no run."""
    try:
        return decoder(BalancerExclusion).decode(text) if text else None
    except msgspec.DecodeError:
        return None


def read_move(text: str | None) -> MoveRecord | None:
    """Decode the annotation of a pod that was detached from its ReplicaSet for a move; None if it is invalid."""
    if text is None:
        return None
    try:
        raw = json.loads(text)
        labels = {str(key): str(value) for key, value in raw["labels"].items()}
        return MoveRecord(str(raw["replicaSet"]), labels, int(raw["serving"]), str(raw["run"]), float(raw["at"]))
    except ValueError, KeyError, TypeError, AttributeError:
        return None


def write_move(record: MoveRecord) -> str:
    """Encode a record for the annotation."""
    return json.dumps(
        {
            "replicaSet": record.replica_set,
            "labels": dict(record.labels),
            "serving": record.serving,
            "run": record.run,
            "at": record.at,
        }
    )


def write_taint(taint: Taint) -> dict[str, str]:
    """Encode a taint for a node's spec."""
    written = {"key": taint.key, "value": taint.value, "effect": taint.effect}
    if taint.since is None:
        return written
    return {**written, "timeAdded": _write_time(taint.since)}


def write_conditions(node: Node, conditions: Mapping[str, NodeCondition], now: float) -> list[dict[str, str]]:
    """Encode conditions for a strategic merge patch of `node`. `lastTransitionTime` changes only with the status."""
    at = _write_time(now)
    written = []
    for kind, new in conditions.items():
        old = node.conditions.get(kind)
        since = {} if old and old.status == new.status else {"lastTransitionTime": at}
        texts = {"type": kind, "status": new.status, "reason": new.reason, "message": new.message}
        written.append({**texts, "lastHeartbeatTime": at, **since})
    return written


def _write_time(at: float) -> str:
    return f"{datetime.fromtimestamp(at, UTC):%Y-%m-%dT%H:%M:%SZ}"


_QUANTITY = re.compile(r"^([+-]?(?:[0-9]+(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]+)?)(m|[kKMGTPE]i?|n|u)?$")
_FACTOR: Mapping[str, float] = {
    "": 1.0, "n": 1e-9, "u": 1e-6, "m": 1e-3, "k": 1e3, "M": 1e6, "G": 1e9, "T": 1e12, "P": 1e15, "E": 1e18,
    "Ki": 2.0**10, "Mi": 2.0**20, "Gi": 2.0**30, "Ti": 2.0**40, "Pi": 2.0**50, "Ei": 2.0**60,
}  # fmt: skip


@lru_cache(maxsize=4096)
def quantity(text: str) -> float:
    """Parse a resource quantity; NaN if it is not valid. Cached, since most objects have the same few values."""
    # Source: Kubernetes API reference, `resource.Quantity`: decimal and binary suffixes, or an exponent.
    match = _QUANTITY.match(text)
    if not match:
        return float("nan")
    number, suffix = match.groups(default="")
    return float(number) * _FACTOR[suffix] if suffix in _FACTOR else float("nan")


def is_shared(access_modes: list[str] | None) -> bool:
    """Return whether several nodes can mount a volume with these access modes at once."""
    return any(mode in ("ReadWriteMany", "ReadOnlyMany") for mode in access_modes or ())


def epoch(at: datetime | None) -> float | None:
    """Convert a time to seconds since the epoch."""
    return at.timestamp() if at else None


def _has_stale_record(fields: list[Managed]) -> bool:
    """Return whether another tool has cordoned the node again: `kubectl uncordon` leaves our annotation behind."""
    # A cordon sets both fields in one patch. Source: a field manager is named after the user agent by default.
    ours = (entry.fields_v1.get("f:metadata", {}) for entry in fields if entry.manager == "orchestrator")
    has_our_record = any(f"f:{CORDON_ANNOTATION}" in metadata.get("f:annotations", {}) for metadata in ours)
    manager = _cordoned_by(fields)
    return has_our_record and manager is not None and manager.name != "orchestrator"


def _cordoned_by(fields: list[Managed]) -> FieldManager | None:
    """Return the field manager that owns `spec.unschedulable`."""
    # Source: server-side field management, which also records kubectl's patches. The time is that of the manager's last
    # change to any field.
    for entry in fields:
        if "f:unschedulable" in entry.fields_v1.get("f:spec", {}):
            return FieldManager(entry.manager, epoch(entry.time))
    return None
