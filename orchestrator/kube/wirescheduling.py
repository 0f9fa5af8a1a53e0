"""Decode what determines where pods can run: their constraints, their volumes, and admission webhooks.

A method named `fact` converts an API object to this program's own type, the model.
"""

from __future__ import annotations

from functools import lru_cache

import msgspec

from orchestrator.formats.decoding import decoder
from orchestrator.kube.model import Claim, PersistentVolume, Webhook
from orchestrator.kube.scheduling import DEFAULT_SCHEDULER, NODE_NAME, HostPort, PodTerm, Scheduling, Spread
from orchestrator.kube.selectors import Requirement, Selector
from orchestrator.kube.wire import ObjectMeta, SelectorObject, Wire, is_shared
from orchestrator.kube.wirevolumes import InTreeSources

NULL = b"null"
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
#: A PV's zone or region label, current or deprecated -> the node label that must match.
#: Source: kube-scheduler, `plugins/volumezone`. A PV's label may have several values, separated by `__`.
_TOPOLOGY_LABELS = {
    f"{domain}/{level}": f"topology.kubernetes.io/{level}"
    for domain in ("topology.kubernetes.io", "failure-domain.beta.kubernetes.io")
    for level in ("zone", "region")
}


class NodeRequirement(Wire):
    key: str
    operator: str
    values: list[str] | None = None


class NodeTerm(Wire):
    match_expressions: list[NodeRequirement] | None = None
    match_fields: list[NodeRequirement] | None = None

    def requirements(self) -> tuple[Requirement, ...]:
        """Return the requirements on a node's labels, and on its name, which is treated as the label `NODE_NAME`."""
        on_labels = [Requirement(r.key, r.operator, tuple(r.values or ())) for r in self.match_expressions or ()]
        on_name = [Requirement(NODE_NAME, r.operator, tuple(r.values or ())) for r in self.match_fields or ()]
        return (*on_labels, *on_name)


class NodeSelectorObject(Wire):
    node_selector_terms: list[NodeTerm] | None = None

    def fact(self) -> tuple[Selector, ...]:
        """Convert to the model."""
        # Source: k8s.io/component-helpers, `nodeaffinity`: an empty term matches no node; the only field is the name.
        terms = (term.requirements() for term in self.node_selector_terms or ())
        return tuple(Selector(expressions=term) for term in terms if term)


class NodeAffinity(Wire):
    required: NodeSelectorObject | None = msgspec.field(name=_REQUIRED, default=None)


class PodTermObject(Wire):
    """A term. Source: `pkg/registry/core/pod/strategy.go`: the API server adds `matchLabelKeys` to the selector."""

    topology_key: str
    label_selector: SelectorObject | None = None
    namespaces: list[str] | None = None
    namespace_selector: SelectorObject | None = None

    def fact(self) -> PodTerm:
        """Convert to the model."""
        namespaces = tuple(self.namespaces or ())
        return PodTerm(
            self.topology_key, _selector(self.label_selector), namespaces, _selector(self.namespace_selector)
        )


class WeightedPodTerm(Wire):
    pod_affinity_term: PodTermObject


class PodAffinity(Wire):
    required: list[PodTermObject] | None = msgspec.field(name=_REQUIRED, default=None)
    preferred: list[WeightedPodTerm] | None = msgspec.field(name=_PREFERRED, default=None)

    def fact(self) -> tuple[PodTerm, ...]:
        """Convert the required terms to the model."""
        return tuple(term.fact() for term in self.required or ())


class Affinity(Wire):
    node_affinity: NodeAffinity | None = None
    pod_affinity: PodAffinity | None = None
    pod_anti_affinity: PodAffinity | None = None


class SpreadObject(Wire):
    topology_key: str
    max_skew: int = 1
    when_unsatisfiable: str = ""
    label_selector: SelectorObject | None = None
    match_label_keys: list[str] | None = None
    min_domains: int | None = None
    node_affinity_policy: str | None = None
    node_taints_policy: str | None = None

    def term(self) -> PodTerm:
        """Return the pods that the constraint counts. They need each label of `matchLabelKeys`."""
        selector = _selector(self.label_selector)
        if selector is None:
            return PodTerm(self.topology_key, None)  # no selector: it counts no pods
        keys = (Requirement(key, "Exists") for key in self.match_label_keys or ())
        return PodTerm(self.topology_key, Selector(selector.labels, (*selector.expressions, *keys)))

    def fact(self) -> Spread:
        """Convert to the model."""
        return Spread(
            topology_key=self.topology_key,
            max_skew=self.max_skew,
            selector=_selector(self.label_selector),
            label_keys=tuple(self.match_label_keys or ()),
            min_domains=self.min_domains or 1,
            honors_affinity=self.node_affinity_policy != "Ignore",
            honors_taints=self.node_taints_policy == "Honor",
        )


@lru_cache(maxsize=4096)
def read_scheduling(
    affinity_json: bytes,
    spread_json: bytes,
    ports: tuple[HostPort, ...],
    scheduler: str,
    priority: int,
    *,
    preempts: bool,
    devices: bool,
    shares_devices: bool,
) -> Scheduling:
    """Return a pod's constraints. Cached, since a workload's pods share them.

    `devices` is whether the pod claims devices by dynamic resource allocation.
    """
    affinity = decoder(Affinity).decode(affinity_json) if affinity_json != NULL else Affinity()
    constraints = decoder(list[SpreadObject]).decode(spread_json) if spread_json != NULL else []
    required_node_affinity = affinity.node_affinity.required if affinity.node_affinity else None
    preferred_anti_affinity = affinity.pod_anti_affinity.preferred if affinity.pod_anti_affinity else None
    return Scheduling(
        node_terms=required_node_affinity.fact() if required_node_affinity else None,
        affinity=affinity.pod_affinity.fact() if affinity.pod_affinity else (),
        anti_affinity=affinity.pod_anti_affinity.fact() if affinity.pod_anti_affinity else (),
        spread=tuple(each.fact() for each in constraints if each.when_unsatisfiable == "DoNotSchedule"),
        ports=ports,
        scheduler=scheduler or DEFAULT_SCHEDULER,
        priority=priority,
        preempts=preempts,
        devices=devices,
        shares_devices=shares_devices,
        # Every spread constraint counts here, whether it is DoNotSchedule or ScheduleAnyway.
        avoided_pods=(
            *(each.term() for each in constraints),
            *(each.pod_affinity_term.fact() for each in preferred_anti_affinity or ()),
        ),
    )


class Reference(Wire):
    namespace: str = ""
    name: str = ""


class VolumeAffinity(Wire):
    required: NodeSelectorObject | None = None


class VolumePath(Wire):
    path: str = ""


class CsiSource(Wire):
    driver: str = ""
    volume_handle: str = ""


class VolumeSpec(InTreeSources):
    access_modes: list[str] | None = None
    claim_ref: Reference | None = None
    node_affinity: VolumeAffinity | None = None
    local: VolumePath | None = None
    host_path: VolumePath | None = None
    csi: CsiSource | None = None


class VolumeStatus(Wire):
    phase: str = ""


class VolumeObject(Wire):
    metadata: ObjectMeta
    spec: VolumeSpec = msgspec.field(default_factory=VolumeSpec)
    status: VolumeStatus = msgspec.field(default_factory=VolumeStatus)

    def fact(self) -> PersistentVolume:
        """Convert to the model."""
        spec = self.spec
        labels = self.metadata.labels or {}
        nodes = spec.node_affinity.required if spec.node_affinity else None
        claim = spec.claim_ref if self.status.phase != "Released" else None  # a released PV refers to a deleted PVC
        topology = (
            Requirement(_TOPOLOGY_LABELS[key], "In", tuple(labels[key].split("__")))
            for key in labels
            if key in _TOPOLOGY_LABELS
        )
        return PersistentVolume(
            name=self.metadata.name,
            claim=f"{claim.namespace}/{claim.name}" if claim else "",
            node_terms=nodes.fact() if nodes else None,
            topology=tuple(topology),
            shared=is_shared(spec.access_modes),
            directory=bool(spec.local or spec.host_path),
            # Source: `pkg/volume/csi`, GetVolumeName, and GetUniqueVolumeName in `pkg/volume/util`.
            attached_as=f"kubernetes.io/csi/{spec.csi.driver}^{spec.csi.volume_handle}" if spec.csi else "",
            terminating=self.metadata.deletion_timestamp is not None,
            in_tree_plugin=spec.in_tree_plugin(),
        )


class ClaimObject(Wire):
    metadata: ObjectMeta
    status: VolumeStatus = msgspec.field(default_factory=VolumeStatus)

    def fact(self) -> Claim:
        """Convert to the model."""
        meta = self.metadata
        return Claim(
            f"{meta.namespace}/{meta.name}",
            terminating=meta.deletion_timestamp is not None,
            lost=self.status.phase == "Lost",
        )


class AdmissionRule(Wire):
    operations: list[str] | None = None
    api_groups: list[str] | None = None
    resources: list[str] | None = None
    scope: str = "*"

    @property
    def admits_pods(self) -> bool:
        """Whether the rule matches the creation of pods."""
        # Source: k8s.io/apiserver, `admission/plugin/webhook/predicates/rules`.
        return (
            self.scope != "Cluster"
            and any(operation in ("CREATE", "*") for operation in self.operations or ())
            and any(group in ("", "*") for group in self.api_groups or ())
            and any(resource in ("pods", "pods/*", "*", "*/*") for resource in self.resources or ())
        )


class WebhookClient(Wire):
    service: Reference | None = None


class MatchCondition(Wire):
    """A CEL expression. It is not evaluated here: only its presence matters."""


class WebhookObject(Wire):
    name: str = ""
    client_config: WebhookClient = msgspec.field(default_factory=WebhookClient)
    failure_policy: str = "Fail"
    rules: list[AdmissionRule] | None = None
    namespace_selector: SelectorObject | None = None
    object_selector: SelectorObject | None = None
    match_conditions: list[MatchCondition] | None = None


class WebhooksObject(Wire):
    """A MutatingWebhookConfiguration or ValidatingWebhookConfiguration."""

    webhooks: list[WebhookObject] | None = None

    def services(self) -> list[tuple[str, str]]:
        """Return the namespace and the name of each Service behind one of the webhooks."""
        services = (hook.client_config.service for hook in self.webhooks or ())
        return [(service.namespace, service.name) for service in services if service]

    def facts(self) -> list[Webhook]:
        """Return the webhooks in the cluster that admit new pods."""
        return [
            Webhook(
                name=hook.name,
                namespace=service.namespace,
                service=service.name,
                namespaces=_selector(hook.namespace_selector) or Selector(),
                pods=_selector(hook.object_selector) or Selector(),
                conditional=bool(hook.match_conditions),
                fails_closed=hook.failure_policy == "Fail",
            )
            for hook in self.webhooks or ()
            if (service := hook.client_config.service)
            if any(rule.admits_pods for rule in hook.rules or ())
        ]


class NamedObject(Wire):
    metadata: ObjectMeta


def _selector(selector: SelectorObject | None) -> Selector | None:
    return selector.fact() if selector else None
