"""Decode what determines where pods can run: their constraints, their volumes, and admission webhooks."""

from __future__ import annotations

from functools import lru_cache

import msgspec

from orchestrator.decoding import decoder
from orchestrator.kube.model import PersistentVolume, Webhook
from orchestrator.kube.scheduling import NO_RULES, NODE_NAME, HostPort, PodTerm, Scheduling, Spread
from orchestrator.kube.selectors import Requirement, Selector
from orchestrator.kube.wire import ObjectMeta, SelectorObject, Wire, is_shared

NULL = b"null"
_REQUIRED = "requiredDuringSchedulingIgnoredDuringExecution"
_PREFERRED = "preferredDuringSchedulingIgnoredDuringExecution"
#: Source: kube-scheduler, `plugins/volumezone`: labels of a volume that its nodes need, with `__` between values.
_PLACES = {
    f"{domain}/{place}": f"topology.kubernetes.io/{place}"
    for domain in ("topology.kubernetes.io", "failure-domain.beta.kubernetes.io")
    for place in ("zone", "region")
}


class NodeRequirement(Wire):
    key: str
    operator: str
    values: list[str] | None = None


class NodeTerm(Wire):
    match_expressions: list[NodeRequirement] | None = None
    match_fields: list[NodeRequirement] | None = None


class NodeSelectorObject(Wire):
    node_selector_terms: list[NodeTerm] | None = None

    def fact(self) -> tuple[Selector, ...]:
        """Convert to the model."""
        # Source: k8s.io/component-helpers, `nodeaffinity`: an empty term matches no node; the only field is the name.
        terms = (
            (
                *(Requirement(r.key, r.operator, tuple(r.values or ())) for r in term.match_expressions or ()),
                *(Requirement(NODE_NAME, r.operator, tuple(r.values or ())) for r in term.match_fields or ()),
            )
            for term in self.node_selector_terms or ()
        )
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
        return PodTerm(self.topology_key, _fact(self.label_selector), namespaces, _fact(self.namespace_selector))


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
        selector = _fact(self.label_selector)
        if selector is None:
            return PodTerm(self.topology_key, None)
        keys = (Requirement(key, "Exists") for key in self.match_label_keys or ())
        return PodTerm(self.topology_key, Selector(selector.labels, (*selector.expressions, *keys)))

    def fact(self) -> Spread:
        """Convert to the model."""
        return Spread(
            self.topology_key,
            self.max_skew,
            _fact(self.label_selector),
            tuple(self.match_label_keys or ()),
            self.min_domains or 1,
            honors_affinity=self.node_affinity_policy != "Ignore",
            honors_taints=self.node_taints_policy == "Honor",
        )


@lru_cache(maxsize=4096)
def read_scheduling(
    affinity: bytes, spread: bytes, ports: tuple[HostPort, ...], scheduler: str, priority: int, *, preempts: bool,
    devices: bool,
) -> Scheduling:  # fmt: skip
    """Return a pod's constraints. The first two arguments are JSON. Cached, since a workload's pods share them."""
    rules = decoder(Affinity).decode(affinity) if affinity != NULL else Affinity()
    constraints = decoder(list[SpreadObject]).decode(spread) if spread != NULL else []
    nodes = rules.node_affinity.required if rules.node_affinity else None
    avoided = rules.pod_anti_affinity.preferred if rules.pod_anti_affinity else None
    return Scheduling(
        nodes.fact() if nodes else None,
        rules.pod_affinity.fact() if rules.pod_affinity else (),
        rules.pod_anti_affinity.fact() if rules.pod_anti_affinity else (),
        tuple(each.fact() for each in constraints if each.when_unsatisfiable == "DoNotSchedule"),
        ports,
        scheduler or NO_RULES.scheduler,
        priority,
        preempts,
        devices,
        (*(each.term() for each in constraints), *(each.pod_affinity_term.fact() for each in avoided or ())),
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


class VolumeSpec(Wire):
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
        spec, labels = self.spec, self.metadata.labels or {}
        nodes = spec.node_affinity.required if spec.node_affinity else None
        claim = spec.claim_ref if self.status.phase != "Released" else None
        places = (Requirement(_PLACES[key], "In", tuple(labels[key].split("__"))) for key in labels if key in _PLACES)
        return PersistentVolume(
            self.metadata.name,
            f"{claim.namespace}/{claim.name}" if claim else "",
            nodes.fact() if nodes else None,
            tuple(places),
            shared=is_shared(spec.access_modes),
            directory=bool(spec.local or spec.host_path),
            # Source: `pkg/volume/csi`, GetVolumeName, and GetUniqueVolumeName in `pkg/volume/util`.
            attached_as=f"kubernetes.io/csi/{spec.csi.driver}^{spec.csi.volume_handle}" if spec.csi else "",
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
        wanted = (
            (self.operations, ("CREATE", "*")),
            (self.api_groups, ("", "*")),
            (self.resources, ("pods", "pods/*", "*", "*/*")),
        )
        return self.scope != "Cluster" and all({*have}.intersection(one or ()) for one, have in wanted)


class WebhookClient(Wire):
    service: Reference | None = None


class WebhookObject(Wire):
    name: str = ""
    client_config: WebhookClient = msgspec.field(default_factory=WebhookClient)
    failure_policy: str = "Fail"
    rules: list[AdmissionRule] | None = None
    namespace_selector: SelectorObject | None = None
    object_selector: SelectorObject | None = None
    match_conditions: list[Reference] | None = None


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
                hook.name,
                service.namespace,
                service.name,
                _fact(hook.namespace_selector) or Selector(),
                _fact(hook.object_selector) or Selector(),
                conditional=bool(hook.match_conditions),
                required=hook.failure_policy == "Fail",
            )
            for hook in self.webhooks or ()
            if (service := hook.client_config.service)
            if any(rule.admits_pods for rule in hook.rules or ())
        ]


class NamedObject(Wire):
    metadata: ObjectMeta


def _fact(selector: SelectorObject | None) -> Selector | None:
    return selector.fact() if selector else None
