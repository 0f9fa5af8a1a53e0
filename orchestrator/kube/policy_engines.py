"""Recognize software other than NetworkPolicies that identifies pods by their labels. Pure.

A drain can take a running pod out of its Services by removing labels from it. That is unsafe if a service mesh, a
network plugin or a kind of policy also depends on those labels. Each of these is an "engine", represented by its
display name.

Cilium is listed under one of two names, depending on its settings and policies:

- `CILIUM_SOCKET_LB` if `kube.cilium` can evaluate them. A pod may be relabeled if it only has internal TCP Services.
- `CILIUM` otherwise. No pod may be relabeled.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Mapping

from orchestrator.kube.model import Pod, Service
from orchestrator.text import names

ISTIO = "Istio"
CILIUM = "Cilium"
CILIUM_SOCKET_LB = "Cilium with socket load balancing"
#: Cilium resources, besides network policies, that select pods or override settings. They matter only if in use.
CILIUM_OVERRIDES = ("ciliumegressgatewaypolicies", "ciliumlocalredirectpolicies", "ciliumnodeconfigs")
#: API groups of software that derives the identity of every pod from its labels, with or without a policy.
#: Source: Cilium, `pkg/labelsfilter`; Istio, `PodCache.labelFilter`; the CRDs of the other meshes.
_IDENTITY_GROUPS = {
    "cilium.io": CILIUM,
    "istio.io": ISTIO,
    "linkerd.io": "Linkerd",
    "kuma.io": "Kuma",
    "consul.hashicorp.com": "Consul",
    "appmesh.k8s.aws": "App Mesh",
    "smi-spec.io": "a service mesh",
}
#: Kinds of policies that select pods: those of Calico, Antrea, OVN, Multus and the cloud providers, and the
#: AdminNetworkPolicies of Kubernetes. They matter only if there is an object of the kind.
_POLICY_RESOURCES = re.compile(r"network-?policies$|securitygrouppolicies$|^egress(es|ips|firewalls)$")


def identity_engine(group: str) -> str:
    """Return the name of the mesh or network plugin that serves this API group; "" for other groups."""
    return next((name for domain, name in _IDENTITY_GROUPS.items() if f".{group}".endswith(f".{domain}")), "")


def is_unevaluated_policy(group: str, resource: str) -> bool:
    """Return whether the resource may select pods by label in a way that orchestrator cannot evaluate."""
    if group == "cilium.io":  # `kube.cilium` evaluates its network policies, but not these kinds
        return resource in CILIUM_OVERRIDES
    return group != "networking.k8s.io" and bool(_POLICY_RESOURCES.search(resource))


def why_unsafe_to_relabel(engines: Collection[str], pod: Pod, services: Iterable[Service]) -> str:
    """Return why these engines make it unsafe to remove a pod's Service labels; "" if they do not."""
    if _cilium_may_break_connections(engines, services):
        return "Cilium may break its connections if its labels change"
    other_engines = [name for name in engines if name not in (CILIUM, CILIUM_SOCKET_LB)]
    applicable = [name for name in other_engines if _applies_to(name, pod)]
    return f"{names(applicable, max_names=2)} may depend on its labels" if applicable else ""


def _applies_to(engine: str, pod: Pod) -> bool:
    """Return whether an engine may handle the pod. Only Istio's pods can be recognized."""
    return pod.in_istio if engine == ISTIO else True


def _cilium_may_break_connections(engines: Collection[str], services: Iterable[Service]) -> bool:
    if CILIUM in engines:
        return True
    # Source: Cilium, "Kubernetes Without kube-proxy": traffic from outside is always balanced per packet, and UDP
    # sockets are closed with their backend.
    return CILIUM_SOCKET_LB in engines and not all(service.internal_tcp for service in services)


def is_in_istio(labels: Mapping[str, str], annotations: Mapping[str, str]) -> bool:
    """Return whether a pod has a proxy that Istio configures by the pod's labels."""
    # Source: Istio, "Resource Annotations": the injector sets the first, and the CNI plugin the second. The labels are
    # those of gateways, which are not always injected.
    is_proxied = (
        "sidecar.istio.io/status" in annotations or annotations.get("ambient.istio.io/redirection") == "enabled"
    )
    return is_proxied or "istio" in labels or "service.istio.io/canonical-name" in labels
