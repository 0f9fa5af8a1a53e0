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
from orchestrator.messages.text import names

ISTIO = "Istio"
_LINKERD = "Linkerd"
_KUMA = "Kuma"
_CONSUL = "Consul"
_APP_MESH = "App Mesh"
_SMI_MESH = "a service mesh"  # one of those that implement the Service Mesh Interface
CILIUM = "Cilium"
CILIUM_SOCKET_LB = "Cilium with socket load balancing"
#: Cilium resources, besides network policies, that select pods or override settings. They matter only if in use.
CILIUM_OVERRIDES = ("ciliumegressgatewaypolicies", "ciliumlocalredirectpolicies", "ciliumnodeconfigs")
#: API groups of software that derives the identity of its pods from their labels, with or without a policy.
#: Source: Cilium, `pkg/labelsfilter`; Istio, `PodCache.labelFilter`; the CRDs of the other meshes.
_IDENTITY_GROUPS = {
    "cilium.io": CILIUM,
    "istio.io": ISTIO,
    "linkerd.io": _LINKERD,
    "kuma.io": _KUMA,
    "consul.hashicorp.com": _CONSUL,
    "appmesh.k8s.aws": _APP_MESH,
    "smi-spec.io": _SMI_MESH,
}
#: The keys of labels and annotations that show that a pod has a mesh's proxy, or is one of its gateways.
_MESH_BY_KEY = {
    # Source: Istio, "Resource Annotations": the injector sets the first. The others are labels of gateways, which are
    # not always injected.
    "sidecar.istio.io/status": ISTIO,
    "istio": ISTIO,
    "service.istio.io/canonical-name": ISTIO,
    # Source: linkerd2, `pkg/k8s/labels.go`: `IsMeshed` reads the first, and the injector sets both.
    "linkerd.io/control-plane-ns": _LINKERD,
    "linkerd.io/proxy-version": _LINKERD,
    # Source: Kuma, `pkg/plugins/runtime/k8s/metadata/annotations.go`.
    "kuma.io/sidecar-injected": _KUMA,
    "kuma.io/gateway": _KUMA,
    # Source: consul-k8s, `connect-inject/constants`: the injector sets one of the first two. Gateways are not injected.
    "consul.hashicorp.com/connect-inject-status": _CONSUL,
    "consul.hashicorp.com/mesh-inject-status": _CONSUL,
    "consul.hashicorp.com/gateway-kind": _CONSUL,
    # Source: Open Service Mesh and its fork, Flomesh: `pkg/constants`.
    "osm-proxy-uuid": _SMI_MESH,
    "fsm-proxy-uuid": _SMI_MESH,
}
#: The sidecars of meshes that can only be recognized by them.
#: Source: aws-app-mesh-controller-for-k8s, `pkg/inject`; NGINX Service Mesh, "Sidecar Proxy Injection".
_MESH_BY_CONTAINER = {"envoy": _APP_MESH, "nginx-mesh-sidecar": _SMI_MESH}
#: The engines that only handle the pods that `meshes_of` recognizes.
MESHES = frozenset({*_MESH_BY_KEY.values(), *_MESH_BY_CONTAINER.values()})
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
    applicable = [name for name in other_engines if name not in MESHES or name in pod.meshes]
    return f"{names(applicable, max_names=2)} may depend on its labels" if applicable else ""


def _cilium_may_break_connections(engines: Collection[str], services: Iterable[Service]) -> bool:
    if CILIUM in engines:
        return True
    # Source: Cilium, "Kubernetes Without kube-proxy": traffic from outside is always balanced per packet, and UDP
    # sockets are closed with their backend.
    return CILIUM_SOCKET_LB in engines and not all(service.internal_tcp for service in services)


def meshes_of(labels: Mapping[str, str], annotations: Mapping[str, str], containers: Iterable[str]) -> tuple[str, ...]:
    """Return the meshes whose marks a pod has. A mark only counts in a cluster that has the mesh."""
    meshes = {mesh for key, mesh in _MESH_BY_KEY.items() if key in labels or key in annotations}
    meshes.update(_MESH_BY_CONTAINER[name] for name in containers if name in _MESH_BY_CONTAINER)
    # Source: Istio, "Resource Annotations": the CNI plugin sets it in ambient mode.
    if annotations.get("ambient.istio.io/redirection") == "enabled":
        meshes.add(ISTIO)
    return tuple(sorted(meshes))
