"""Decide from Cilium's settings and policies whether a pod can leave its Services without breaking connections.

A drain can take a running pod out of its Services by removing labels from it. Cilium derives a pod's identity from its
labels, so the pod gets a new one. That is harmless if the policies treat both identities alike.
Source: Cilium, `pkg/endpoint/endpoint.go`: it uses the new identity only after the other nodes had time to learn it.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from dataclasses import replace
from typing import Any

from orchestrator.kube.model import PolicySelector
from orchestrator.kube.selectors import Selector
from orchestrator.kube.wire import ObjectMeta, SelectorObject, Wire

API = "/apis/cilium.io/v2"
CONFIG_PATH = "/api/v1/namespaces/kube-system/configmaps/cilium-config"
POLICIES = ("ciliumnetworkpolicies", "ciliumclusterwidenetworkpolicies")
#: Settings with which some TCP connections to a ClusterIP are still balanced per packet, or closed with their backend.
_BREAK_CONNECTIONS = ("bpf-lb-sock-hostns-only", "bpf-lb-external-clusterip", "lb-sock-terminate-all-protos")
#: Rules that depend on labels without listing them: `toServices` depends on a Service's selector, and
#: `authentication` on the pod's whole identity.
_OPAQUE_RULES = frozenset({"toServices", "authentication"})


class ConfigObject(Wire):
    """The ConfigMap with the agents' settings."""

    data: dict[str, str] | None = None

    @property
    def allows_relabeling(self) -> bool:
        """Whether TCP connections to a ClusterIP outlive their endpoint, and all policies are in this cluster."""
        settings = self.data or {}
        enabled = {key for key, value in settings.items() if value.lower() in ("true", "strict", "1")}
        # Source: Cilium, `bpf/lib/lb.h`: with per-packet balancing, the default, removing a backend resets its open
        # connections. Socket load balancing picks a backend only in connect().
        balances_sockets = "kube-proxy-replacement" in enabled or "bpf-lb-sock" in enabled
        # Source: Cilium docs, "Cluster Mesh", "Network Policy": other clusters' policies can select this one's pods.
        may_be_in_mesh = settings.get("cluster-id", "") not in ("", "0")
        return balances_sockets and enabled.isdisjoint(_BREAK_CONNECTIONS) and not may_be_in_mesh


class CiliumPolicy(Wire):
    """A CiliumNetworkPolicy or a CiliumClusterwideNetworkPolicy."""

    metadata: ObjectMeta
    spec: dict[str, Any] | None = None
    specs: list[dict[str, Any]] | None = None


def selectors(policies: Iterable[CiliumPolicy]) -> tuple[PolicySelector, ...] | None:
    """Return the policies' conditions on labels, for all namespaces; None if a policy may depend on any label."""
    conditions: list[PolicySelector] = []
    for policy in policies:
        name = f"{policy.metadata.namespace}/{policy.metadata.name}".removeprefix("/")
        for part in _mappings([policy.spec, policy.specs]):
            if any(rule in part for rule in _OPAQUE_RULES):
                return None
            # A mapping that is not a selector has neither key, and so adds no conditions.
            selector: Selector = SelectorObject(part.get("matchLabels"), part.get("matchExpressions")).fact()
            conditions += (
                PolicySelector(name, namespace="", selector=each, kind="Cilium's policy")
                for each in _conditions(selector)
            )
    return tuple(conditions)


def _mappings(value: object) -> Iterator[dict[str, Any]]:
    """Yield the mappings at any depth, so that the selectors of new kinds of rules are found too."""
    if isinstance(value, dict):
        yield value
        yield from _mappings(list(value.values()))
    elif isinstance(value, list):
        for each in value:
            yield from _mappings(each)


def _conditions(selector: Selector) -> Iterator[Selector]:
    """Yield one selector for each requirement.

    The whole selector may require labels that only Cilium adds, and would then never match a pod's own labels.
    """
    for key, value in selector.labels.items():
        yield Selector({without_source(key): value})
    for each in selector.expressions:
        yield Selector(expressions=(replace(each, key=without_source(each.key)),))


def without_source(label_key: str) -> str:
    """Remove Cilium's source prefix: `k8s:app` becomes `app`."""
    return label_key.rpartition(":")[2]
