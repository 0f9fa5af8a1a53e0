"""Read what maintenance has to consider besides pods: load balancers, deschedulers, and objects of any kind."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

import msgspec

from orchestrator.errors import ApiForbidden, ApiNotFound
from orchestrator.formats.decoding import decoder
from orchestrator.kube import discovery, wire
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.maintenance import server_time
from orchestrator.kube.model import LoadBalancer, WebAnswer
from orchestrator.kube.openapi import OpenApiDocument
from orchestrator.kube.wire import Wire

#: The timeout of a request to a Service through the API server.
PROXY_S = 15.0
_ALL_NAMESPACES = ""


class _Named(Wire):
    name: str = ""


class _GroupList(Wire):
    groups: list[_Named] | None = None


class _Container(Wire):
    image: str = ""


class _Spec(Wire):
    """The spec of a Deployment or a CronJob, and the specs that are nested in its templates."""

    replicas: int = 1
    suspend: bool = False
    job_template: _Templated | None = None
    template: _Templated | None = None
    containers: list[_Container] | None = None

    def images(self) -> list[str]:
        inner = self.job_template or self.template
        return inner.spec.images() if inner else [container.image for container in self.containers or ()]


class _Templated(Wire):
    metadata: wire.ObjectMeta = msgspec.field(default_factory=wire.ObjectMeta)
    spec: _Spec = msgspec.field(default_factory=_Spec)


class KubeAddons(ApiReader):
    """An `ApiReader` that also reads add-ons. `cluster.protocols` documents the methods."""

    def api_groups(self) -> frozenset[str]:
        listed = self.document("/apis", decoder(_GroupList), accept="application/json")
        return frozenset(group.name for group in listed.groups or ())

    def resource_types(self) -> tuple[discovery.ResourceType, ...]:
        return discovery.discover(self).types

    def openapi(self, api_version: str) -> OpenApiDocument:
        # Source: Kubernetes documentation, "The Kubernetes API": OpenAPI v3 has a document for each group version.
        path = f"/openapi/v3/{'apis' if '/' in api_version else 'api'}/{api_version}"
        what = f"read the schema of {api_version}"
        return self._parse(decoder(OpenApiDocument), self._attempt("GET", path, what, accept="application/json"), what)

    def manifests(self, path: str, *, selector: str = "", name: str = "") -> list[dict[str, Any]]:
        query = {"labelSelector": selector} if selector else {}
        if name:
            query["fieldSelector"] = f"metadata.name={name}"
        objects, _ = self._list(path, dict[str, Any], query, f"list {path.rpartition('/')[2]}")
        return objects

    def read_service(self, namespace: str, service: str, path: str) -> WebAnswer:
        # Source: Kubernetes documentation, "Access Services Running on Clusters": the apiserver proxy.
        proxy = f"/api/v1/namespaces/{quote(namespace)}/services/{quote(service, safe=':')}/proxy{quote(path)}"
        answer = self._attempt("GET", proxy, f"reach the Service {namespace}/{service}", timeout_s=PROXY_S)
        return WebAnswer(answer.body, server_time(answer.headers, self._clock.wall()))

    def load_balancers(self) -> tuple[LoadBalancer, ...]:
        """List the LoadBalancer Services, except kube-vip's: it ignores the label that excludes a node."""
        balancers = []
        for service in self._list_cached(_ALL_NAMESPACES, "/api/v1", "services", wire.ServiceObject):
            if service.spec.type == "LoadBalancer" and not _is_served_by_kube_vip(service):
                meta = service.metadata
                local = service.spec.external_traffic_policy == "Local"
                nodes = self._endpoint_nodes(meta.namespace, meta.name) if local else None
                balancers.append(LoadBalancer(f"{meta.namespace}/{meta.name}", local, nodes))
        return tuple(balancers)

    def _endpoint_nodes(self, namespace: str, service: str) -> frozenset[str] | None:
        """Return the nodes with a ready endpoint; None without permission. An unset `ready` counts as ready."""
        path = f"/apis/discovery.k8s.io/v1/namespaces/{quote(namespace)}/endpointslices"
        query = {"labelSelector": f"kubernetes.io/service-name={service}"}
        try:
            slices, _ = self._list(path, wire.EndpointSliceObject, query, f"list endpointslices in {namespace}")
        except ApiForbidden:
            return None
        endpoints = (endpoint for each in slices for endpoint in each.endpoints or ())
        return frozenset(endpoint.node_name for endpoint in endpoints if endpoint.conditions.ready is not False)

    def deschedulers(self) -> tuple[str, ...]:
        # Source: descheduler, `charts/descheduler/values.yaml`: a CronJob by default, or a Deployment. The release may
        # have any name, so it is recognized by its image.
        names = []
        for path in ("/apis/apps/v1/deployments", "/apis/batch/v1/cronjobs"):
            try:
                controllers, _ = self._list(path, _Templated, {}, f"list {path.rpartition('/')[2]}")
            except ApiForbidden, ApiNotFound:
                continue
            for each in controllers:
                is_active = each.spec.replicas > 0 and not each.spec.suspend
                if is_active and any("descheduler" in image for image in each.spec.images()):
                    names.append(f"{each.metadata.namespace}/{each.metadata.name}")
        return tuple(names)


def _is_served_by_kube_vip(service: wire.ServiceObject) -> bool:
    # Source: kube-vip sets `VipHost` on the Services that it announces. Its cloud provider assigns addresses that
    # another load balancer may announce, so what the provider sets on a Service proves nothing.
    if service.spec.load_balancer_class == "kube-vip.io/kube-vip-class":
        return True
    return "kube-vip.io/vipHost" in (service.metadata.annotations or {})
