"""Read what upgrades need from the API: Leases, kubeadm's configuration, metrics, field managers."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from datetime import datetime
from email.utils import parsedate_to_datetime
from typing import NamedTuple
from urllib.parse import quote

import msgspec
from urllib3.exceptions import ReadTimeoutError

from orchestrator.engine import retry
from orchestrator.errors import ApiForbidden, ApiNotFound, ApiUnreachable
from orchestrator.formats.decoding import decoder
from orchestrator.kube import metrics
from orchestrator.kube.cluster import ApiReader
from orchestrator.kube.model import Answer, FieldManagerUse, LeaseRenewal
from orchestrator.kube.server_info import ServerInfo
from orchestrator.kube.versions import parse
from orchestrator.kube.wire import ListObject, Wire, read_status

#: The timeout of the request that checks whether the API server is up.
PING_TIMEOUT_S = 5.0
#: The timeout of a request to a kubelet. The API server itself waits 30 s for a connection.
KUBELET_S = 10.0
#: Errors that mean that no machine responds. Any other, such as a refused connection, comes from a running machine.
_UNREACHABLE_ERRORS = ("i/o timeout", "no route to host", "host is down", "network is unreachable", "did not respond")
#: The error of a proxy through which API servers reach kubelets. It gives no reason, so it is not a sign of life.
#: Source: k3s, `pkg/daemons/control/tunnel.go`: 502 if the agent has no tunnel to this server; RKE2 has the same.
NO_TUNNEL = "proxy error from "
_KUBE_SYSTEM = "/api/v1/namespaces/kube-system"
#: Component -> the ConfigMap with its configuration, and the key in it.
_CONFIG_MAP_BY_COMPONENT = {"kubelet": ("kubelet-config", "kubelet"), "kube-proxy": ("kube-proxy", "config.conf")}


class _LeaseSpec(Wire):
    renew_time: datetime | None = None


class _Lease(Wire):
    spec: _LeaseSpec = msgspec.field(default_factory=_LeaseSpec)


class _ConfigMap(Wire):
    data: dict[str, str] = msgspec.field(default_factory=dict)


class _PreferredVersion(Wire):
    group_version: str = ""


class _ApiGroup(Wire):
    preferred_version: _PreferredVersion = msgspec.field(default_factory=_PreferredVersion)


class _ApiResource(Wire):
    name: str
    verbs: list[str] = msgspec.field(default_factory=list)


class _ApiResources(Wire):
    resources: list[_ApiResource] = msgspec.field(default_factory=list)


class _ManagedFieldsEntry(Wire):
    manager: str = ""
    api_version: str = ""


class _Meta(Wire):
    name: str = ""
    namespace: str = ""
    managed_fields: list[_ManagedFieldsEntry] | None = None


class _Object(Wire):
    metadata: _Meta


class _ApiClient(NamedTuple):
    """A field manager, such as `helm`, and the API that it has used."""

    api: str  # `GROUP/VERSION/RESOURCE`
    manager: str


#: Source: API concepts, "Metadata-only fetches": the same type for all kinds of objects.
_ACCEPT_METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
_GROUP = decoder(_ApiGroup)
_RESOURCES = decoder(_ApiResources)
_LEASE = decoder(_Lease)
_CONFIG_MAP = decoder(_ConfigMap)
_RUNNING_PODS = decoder(ListObject[_Object])


class KubeMaintenance(ApiReader):
    """An `ApiReader` that also reads Leases, kubeadm's configuration, metrics and field managers."""

    def kubelet_lease(self, node: str) -> LeaseRenewal | None:
        # Source: kubelets renew a Lease of the node's name in `kube-node-lease` every 10 s.
        return self._lease_renewal("kube-node-lease", node)

    def ask_kubelet(self, node: str) -> Answer:
        """Return whether the node's machine shows a sign of life when the API server connects to its kubelet."""
        failure = self._retried(retry.API_READ, lambda: self.kubelet_failure(node))
        is_silent = any(text in failure for text in (*_UNREACHABLE_ERRORS, NO_TUNNEL))
        return Answer(alive=not is_silent, text=failure or "its kubelet responds to the API server")

    def kubelet_failure(self, node: str, *, timeout_s: float = KUBELET_S) -> str:
        """Return why the API server cannot reach the kubelet; "" if it responds.

        Raise ApiUnreachable if the API server itself does not respond, which says nothing about the kubelet.
        """
        # Source: API server, `nodes/proxy`: 503 with the network error if the connection fails. A kubelet that rejects
        # the request responds without a Status.
        path = f"/api/v1/nodes/{quote(node)}/proxy/healthz"
        try:
            answer = self._session.send("GET", path, timeout_s=timeout_s)
        except ApiUnreachable as unreachable:
            if not isinstance(unreachable.__cause__, ReadTimeoutError):
                raise
            self.ping_api()  # raises if it is the API server that hangs
            return f"its kubelet did not respond to the API server within {timeout_s:g}s"
        api_server_error = read_status(answer.body)
        if api_server_error is None:  # the response is from the kubelet itself
            return ""
        if is_tls_error(api_server_error.message):
            return api_server_error.message
        # `failure` classifies the 503 for an unreachable kubelet as ApiUnreachable, although the API server responded.
        # It does the same with a 403 while the API server is starting.
        err = self._startup.failure(answer, f"reach the kubelet of {node}")
        could_not_connect = isinstance(err, ApiUnreachable)
        if could_not_connect:
            return str(err)
        raise err  # such as a missing permission, which says nothing about the kubelet

    def running_pods(self, node: str) -> tuple[str, ...]:
        # Source: `pkg/kubelet/server/server.go`: `/runningpods/` lists what the container runtime has.
        what = f"list the running pods of the kubelet on {node}"
        answer = self._get(f"/api/v1/nodes/{quote(node)}/proxy/runningpods/", {}, what)
        items = self._parse(_RUNNING_PODS, answer, what).items or ()
        return tuple(f"{item.metadata.namespace}/{item.metadata.name}" for item in items)

    def leader_lease(self, component: str) -> LeaseRenewal | None:
        # Source: leader election of kube-controller-manager and kube-scheduler: a Lease of their name in kube-system,
        # renewed every 2 s; another one takes over after 15 s.
        return self._lease_renewal("kube-system", component)

    def _lease_renewal(self, namespace: str, name: str) -> LeaseRenewal | None:
        what = f"read the lease {namespace}/{name}"
        path = f"/apis/coordination.k8s.io/v1/namespaces/{namespace}/leases/{quote(name)}"
        try:
            answer = self._get(path, {}, what)
        except ApiNotFound:
            return None
        at = self._parse(_LEASE, answer, what).spec.renew_time
        return LeaseRenewal(at.timestamp(), server_time(answer.headers, self._clock.wall())) if at else None

    def ping_api(self) -> None:
        """Make one authenticated request, without waiting for the API to come back.

        Try twice, because a pooled connection may have been closed long ago.
        """

        def ask() -> None:
            self._attempt("GET", "/api/v1/nodes", "list nodes", query={"limit": "1"}, timeout_s=PING_TIMEOUT_S)

        try:
            ask()
        except ApiUnreachable:
            ask()

    def kubeadm_configuration(self) -> str:
        # Source: kubeadm keeps it in the ConfigMap kube-system/kubeadm-config.
        return self._config_map_value("kubeadm-config", "ClusterConfiguration")

    def component_configuration(self, component: str) -> str | None:
        # Source: kubeadm keeps them in kube-system/kubelet-config and kube-system/kube-proxy. Before 1.24, the
        # name of the former ends with the minor version (KEP-2915).
        name, key = _CONFIG_MAP_BY_COMPONENT[component]
        try:
            text = self._config_map_value(name, key)
            if text or component != "kubelet":
                return text
            version = parse(ServerInfo(self._session, self._clock, retry_timeout_s=self._retry_timeout_s).version())
            # In an upgrade, the API server is one version ahead until kubeadm has written the new ConfigMap.
            minors = [minor for minor in (version.minor, version.minor - 1) if minor < 24] if version else []
            return next(filter(None, (self._config_map_value(f"{name}-1.{minor}", key) for minor in minors)), "")
        except ApiForbidden:
            return None

    def _config_map_value(self, name: str, key: str) -> str:
        what = f"read the ConfigMap {name}"
        try:
            answer = self._get(f"{_KUBE_SYSTEM}/configmaps/{name}", {}, what)
        except ApiNotFound:
            return ""
        return self._parse(_CONFIG_MAP, answer, what).data.get(key, "")

    def object_counts(self) -> Mapping[str, int] | None:
        text = self._metrics()
        return None if text is None else metrics.object_counts(text)

    def deprecated_apis_in_use(self) -> tuple[str, ...] | None:
        # Source: the API server's metric `apiserver_requested_deprecated_apis` is 1 for each API that was requested
        # since the server started. Reading metrics needs its own permission.
        text = self._metrics()
        return None if text is None else metrics.requested_deprecated_apis(text)

    def _metrics(self) -> str | None:
        try:
            return self._get("/metrics", {}, "read the API server's metrics").body.decode(errors="replace")
        except ApiForbidden:
            return None

    def field_manager_uses(self, versions: Iterable[str]) -> tuple[FieldManagerUse, ...] | None:
        """Read who set fields through these API versions, `GROUP/VERSION` or `GROUP/VERSION/RESOURCE`.

        Objects are listed in the preferred version of their group, since a request in an old version would count as a
        use.
        Source: server-side field management: each entry of managedFields names the API version of the request.
        """
        apis_by_group: dict[str, list[str]] = {}
        for api in versions:
            group, _, _ = api.partition("/")
            apis_by_group.setdefault(group, []).append(api)
        objects_by_client: dict[_ApiClient, list[str]] = {}
        try:
            for group, apis in apis_by_group.items():
                for client, object_key in self._managed_field_entries(group, apis):
                    objects_by_client.setdefault(client, []).append(object_key)
        except ApiForbidden:
            return None
        return tuple(
            FieldManagerUse(client.api, client.manager, count=len(objects), example=objects[0])
            for client, objects in sorted(objects_by_client.items())
        )

    def _listable_resources(self, group: str) -> dict[str, str]:
        """Return resource name -> its path in the group's preferred version. Empty if the group is not served."""
        what = f"read the resources of {group}"
        try:
            answer = self._get(f"/apis/{quote(group)}", {}, what)
        except ApiNotFound:
            return {}
        preferred = self._parse(_GROUP, answer, what).preferred_version.group_version
        answer = self._get(f"/apis/{preferred}", {}, what)
        paths = {}
        for resource in self._parse(_RESOURCES, answer, what).resources:
            is_subresource = "/" in resource.name
            if "list" in resource.verbs and not is_subresource:
                paths[resource.name] = f"/apis/{preferred}/{resource.name}"
        return paths

    def _managed_field_entries(self, group: str, apis: list[str]) -> Iterator[tuple[_ApiClient, str]]:
        """Yield the client and the object's `namespace/name` for each managedFields entry of these APIs."""
        for resource, path in self._listable_resources(group).items():
            wanted_versions = set(_api_versions_for(resource, apis))
            if not wanted_versions:
                continue
            items, _ = self._list(path, _Object, {}, f"list {resource}.{group}", accept=_ACCEPT_METADATA_ONLY)
            for item in items:
                meta = item.metadata
                key = f"{meta.namespace}/{meta.name}" if meta.namespace else meta.name
                for entry in meta.managed_fields or ():
                    if entry.api_version in wanted_versions:
                        yield _ApiClient(f"{entry.api_version}/{resource}", entry.manager), key


def _api_versions_for(resource: str, apis: Iterable[str]) -> Iterator[str]:
    """Yield `GROUP/VERSION` of each `GROUP/VERSION[/RESOURCE]` that applies to the resource."""
    for api in apis:
        group, version, *limited_to = api.split("/")
        if not limited_to or limited_to == [resource]:
            yield f"{group}/{version}"


def is_tls_error(failure: str) -> bool:
    """Return whether a kubelet accepted the connection, but has no serving certificate that the API server trusts."""
    # Source: Go, `crypto/tls` and `crypto/x509`: the prefixes of their errors.
    return "tls: " in failure or "x509: " in failure


def server_time(headers: Mapping[str, str], otherwise: float) -> float:
    """Return when a server responded, by its own clock, to the second; `otherwise` if unknown."""
    # Source: RFC 9110, `Date`; every API server response has one.
    try:
        return parsedate_to_datetime(headers.get("Date", "")).timestamp()
    except ValueError:
        return otherwise
