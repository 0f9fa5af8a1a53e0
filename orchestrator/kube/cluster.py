"""Read and change a cluster through its API server. `kube.protocols` documents the methods.

Responses are decoded into `wire` types, whose `fact()` returns the matching type of `kube.model`.

A drain can move a pod: it removes labels to detach the running pod from its ReplicaSet, so that a replacement starts
first. `relabel` does that, and stores the removed labels on the pod in a `MoveRecord`.
"""

from __future__ import annotations

import contextlib
import copy
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, NamedTuple, Self
from urllib.parse import quote

import msgspec

from orchestrator.engine import retry
from orchestrator.engine.events import Sink
from orchestrator.errors import ApiConflict, ApiError, ApiForbidden, ApiNotFound
from orchestrator.formats.decoding import decoder
from orchestrator.kube import (
    cilium,
    discovery,
    evictions,
    longhorn,
    resources,
    watch,
    wire,
    wireevictions,
    wirescheduling,
)
from orchestrator.kube.admission import NewPod, Refusal, RefusedBy, read_refusal
from orchestrator.kube.indexes import by_namespace
from orchestrator.kube.model import (
    AUTOSCALER_STATUS,
    CORDON_ANNOTATION,
    EXCLUDE_FROM_BALANCERS,
    EXCLUSION_ANNOTATION,
    MOVE_ANNOTATION,
    REPLACES_ANNOTATION,
    BalancerExclusion,
    Budget,
    Claim,
    CordonRecord,
    Deployment,
    EvictionRequest,
    MoveRecord,
    Node,
    NodeCondition,
    PersistentVolume,
    Pod,
    PodChange,
    PodList,
    PolicySelector,
    Service,
    Taint,
    Webhook,
    Workload,
)
from orchestrator.kube.policy_engines import CILIUM, CILIUM_SOCKET_LB, MESHES, identity_engine, is_unevaluated_policy
from orchestrator.kube.protocols import Denied, EvictionAnswer, TryLater
from orchestrator.kube.read_cache import ReadCache
from orchestrator.kube.recent import RecentReads
from orchestrator.kube.requester import REQUEST_TIMEOUT_S, ApiRequester
from orchestrator.kube.resources import Resource
from orchestrator.kube.selectors import Selector
from orchestrator.kube.startup import STARTING
from orchestrator.kube.view import ClusterView, WatchThresholds
from orchestrator.kube.wirepods import PodObject, read_new_pod

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Response, Session


#: kubectl's `--chunk-size`.
CHUNK_SIZE = 500

MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_MERGE_PATCH = "application/strategic-merge-patch+json"
#: Unprocessable Content.
INVALID = 422
_UNAVAILABLE = 503
#: The statuses with which RBAC and admission refuse a request.
_REFUSED = (400, 403, INVALID)
#: The timeout of a dry run. A webhook that does not respond would delay the response by up to 30 s.
CHECK_TIMEOUT_S = 3.0

_ALL_NAMESPACES = ""
#: Service meshes and network plugins with which relabeling is safe for some pods. Any other rules it out for all pods.
_ENGINES_THAT_ALLOW_RELABELING = MESHES | {CILIUM_SOCKET_LB}

_NODE = decoder(wire.NodeObject)
_POD = decoder(PodObject)


class ApiReader(ApiRequester):
    """Reads a cluster. It has no way to change anything.

    It reuses results for a short time. During a run, it also reads a large cluster's lists from a `ClusterView`, which
    watches keep up to date.
    """

    def __init__(
        self,
        session: Session,
        clock: Clock,
        sink: Sink,
        *,
        retry_timeout_s: float = retry.API_READ.give_up_s,  # how long temporary failures are retried
        chunk_size: int = CHUNK_SIZE,  # objects in a page of a list; 0 for all at once
    ) -> None:
        super().__init__(session, clock, sink, retry_timeout_s=retry_timeout_s, chunk_size=chunk_size)
        self._cache = ReadCache(clock)
        self._run_view: ClusterView | None = None
        self._largest_list_size = 0
        #: In a batch reader (see `as_of_now`), the view's logical time when the batch began. Otherwise None.
        self._as_of_tick: int | None = None

    @contextlib.contextmanager
    def viewing(self, thresholds: WatchThresholds) -> Iterator[None]:
        """Keep a view of the cluster in this block, so that repeated reads of a large one transfer only changes."""
        view = self._run_view = ClusterView(self._session, self._clock, self, thresholds)
        self._cache.drop_expired_recent_reads()  # frees the preview's copy of the cluster
        try:
            yield
        finally:
            self._run_view = None
            view.close()

    @property
    def _view_if_large(self) -> ClusterView | None:
        """The run's view, once a list has shown that the cluster is large."""
        view = self._run_view
        return view if view and view.thresholds.is_large_cluster(self._largest_list_size) else None

    @property
    def _is_batch_reader(self) -> bool:
        """A batch reader must see every change from before its batch, so it skips cached cluster-wide lists."""
        return self._as_of_tick is not None

    def as_of_now(self) -> Self:
        """Return a reader for one batch of reads. In a large cluster, sync the view once for the whole batch."""
        view = self._view_if_large
        if view is None:
            self._cache.drop_budgets()  # they may be seconds old, while other lists expire after `read_cache.FRESH_S`
            return self
        # Return a copy, because later reads through `self` have to sync again. It shares the session and the view.
        batch_reader = copy.copy(self)
        # The shallow copy shares the cached entries, but stores its own PDBs: they may be as old as the batch.
        batch_reader._cache = copy.copy(self._cache)  # noqa: SLF001  of this class
        batch_reader._as_of_tick = view.catch_up()  # noqa: SLF001  of this class
        return batch_reader

    def list_resource[T](self, resource: Resource[Any], convert: Callable[[Any], T]) -> tuple[list[T], str]:
        """Return all objects, converted, and the list's resource version."""
        return self._list_converted(convert, resource.path, resource.wire_type, {}, f"list {resource.plural}")

    def current_version(self, resource: Resource[Any]) -> str:
        """Return the resource version that a list would have now. A failure is not retried."""
        # Source: API concepts, "Semantics for get and list": without a resource version, a list is "Most Recent".
        what = f"list {resource.plural}"
        answer = self._attempt("GET", resource.path, what, query={"limit": "1"})
        return self._parse(decoder(wire.ListObject[wirescheduling.NamedObject]), answer, what).metadata.resource_version

    def _read_all[T](self, *wanted: Resource[T]) -> tuple[T, ...]:
        """Read resources in all namespaces, through the view if there is one."""
        objects, _ = self._read_all_with_version(*wanted)
        return objects

    def _read_all_with_version[T](self, *wanted: Resource[T]) -> tuple[tuple[T, ...], str]:
        """Like `_read_all`, but also return the resource version of the last list."""
        if view := self._view_if_large:
            return view.read(wanted, self._as_of_tick)
        objects: list[T] = []
        last_version = ""
        for resource in wanted:
            facts, last_version = self.list_resource(resource, resource.convert)
            self._largest_list_size = max(self._largest_list_size, len(facts))
            objects += (fact for fact in facts if fact is not None)
        return tuple(objects), last_version

    def _read_all_cached[T](self, resource: Resource[T]) -> tuple[T, ...]:
        """Like `_read_all`, but reuse a result for `read_cache.FRESH_S`."""
        if self._is_batch_reader:
            return self._read_all(resource)
        fresh = self._cache.get(resource.plural, tuple)
        return self._cache.put(resource.plural, self._read_all(resource)) if fresh is None else fresh

    def node(self, name: str) -> Node:
        if fresh := self._cache.get(f"node/{name}", Node):
            return fresh
        what = f"read node {name}"
        answer = self._get(f"/api/v1/nodes/{quote(name)}", {}, what)
        return self._cache.put(f"node/{name}", self._parse(_NODE, answer, what).fact())

    def nodes(self, selector: str = "") -> tuple[Node, ...]:
        if self._view_if_large and not selector:
            return self._read_all(resources.NODES)
        query = _label_query(selector)
        nodes, _ = self._list_converted(wire.NodeObject.fact, "/api/v1/nodes", wire.NodeObject, query, "list nodes")
        return tuple(sorted(nodes, key=lambda n: n.name))

    def schedulable_nodes(self, limit: int) -> tuple[Node, ...]:
        # Source: `pkg/registry/core/node/strategy.go`: the field selector `spec.unschedulable`.
        what = "list schedulable nodes"
        query = {"fieldSelector": "spec.unschedulable=false", "limit": str(limit)}
        page = self._parse(decoder(wire.ListObject[wire.NodeObject]), self._get("/api/v1/nodes", query, what), what)
        return tuple(n.fact() for n in page.items or ())

    def pods_on(self, node: str, selector: str = "") -> PodList:
        # Source: the API server has an index for `spec.nodeName`: 10 ms with 30,000 pods.
        key = f"pods/{node}/{selector}"
        if fresh := self._cache.get(key, PodList):
            return fresh
        items, version = self._list("/api/v1/pods", PodObject, _node_query(node, selector), f"list the pods of {node}")
        return self._cache.put(key, PodList(tuple(p.fact() for p in items), version))

    def pods(self) -> tuple[Pod, ...]:
        return self._read_all(resources.PODS)

    def loose_pods(self) -> tuple[Pod, ...]:
        query = _label_query("!pod-template-hash,!controller-revision-hash,!job-name")
        # The server scans all pods for this, which takes seconds in a large cluster. A run asks between its preview
        # and its first step, which would otherwise read the whole cluster again.
        with self.recent_reads().reading():
            pods, _ = self._list_converted(PodObject.fact, "/api/v1/pods", PodObject, query, "list pods")
        return tuple(pods)

    def budgets(self) -> tuple[Budget, ...]:
        if not self._is_batch_reader and (fresh := self._cache.get_budgets()) is not None:
            return fresh
        return self._cache.put_budgets(self._read_all(resources.BUDGETS))

    def workloads(self) -> tuple[Workload, ...]:
        return self._read_all(*resources.WORKLOADS)

    def deployments(self, namespace: str) -> tuple[Deployment, ...]:
        if not namespace:
            return self._read_all_cached(resources.DEPLOYMENTS)
        return tuple(
            d.fact() for d in self._list_cached(namespace, "/apis/apps/v1", "deployments", wire.DeploymentObject)
        )

    def services(self, namespace: str) -> tuple[Service, ...]:
        if not namespace:
            return self._read_all_cached(resources.SERVICES)
        services = (
            service.fact() for service in self._list_cached(namespace, "/api/v1", "services", wire.ServiceObject)
        )
        return tuple(service for service in services if service.selector)

    def policies(self) -> tuple[PolicySelector, ...]:
        standard = tuple(selector for policy in self._read_all_cached(resources.POLICIES) for selector in policy)
        return standard + (self._cilium_selectors() or ())

    def _cilium_selectors(self) -> tuple[PolicySelector, ...] | None:
        """Return the selectors of Cilium's policies; None if relabeling may be unsafe even when none matches."""
        try:
            config = self.document(cilium.CONFIG_PATH, decoder(cilium.ConfigObject), accept="application/json")
            if not config.allows_relabeling:
                return None
            policies = [
                each
                for plural in cilium.POLICIES
                for each in self._list_cached(_ALL_NAMESPACES, cilium.API, plural, cilium.CiliumPolicy)
            ]
        except ApiForbidden, ApiNotFound:
            return None
        return cilium.selectors(policies)

    def policy_engines(self) -> tuple[str, ...]:
        """List what may make relabeling a pod unsafe: meshes and network plugins, then kinds of policies in use."""
        served = discovery.discover(self, roots=("/apis",)).types
        engines = self._identity_engines(served)
        if not _ENGINES_THAT_ALLOW_RELABELING.issuperset(engines):
            return tuple(engines)  # policies would make no difference
        return (*engines, *self._unevaluated_policy_kinds(served))

    def _identity_engines(self, served: Iterable[discovery.ResourceType]) -> list[str]:
        """Return the installed meshes and network plugins that derive a pod's identity from its labels."""
        engines = sorted({identity_engine(resource.group) for resource in served} - {""})
        cilium_allows_relabeling = CILIUM in engines and self._cilium_selectors() is not None
        if cilium_allows_relabeling:
            return [CILIUM_SOCKET_LB if engine == CILIUM else engine for engine in engines]
        return engines

    def _unevaluated_policy_kinds(self, served: Iterable[discovery.ResourceType]) -> list[str]:
        policies = (resource for resource in served if is_unevaluated_policy(resource.group, resource.name))
        return [resource.full_name for resource in policies if self._may_exist(resource)]

    def _may_exist(self, resource: discovery.ResourceType) -> bool:
        """Return False only if the cluster is known to have no object of this resource."""
        what = f"list {resource.full_name}"
        try:
            answer = self._attempt("GET", resource.path(), what, query={"limit": "1"}, timeout_s=CHECK_TIMEOUT_S)
        except ApiError:
            return True
        return bool(self._parse(decoder(wire.ListObject[wirescheduling.NamedObject]), answer, what).items)

    def ready_endpoint_pod_uids(self, namespace: str) -> frozenset[str]:
        path = f"/apis/discovery.k8s.io/v1/namespaces/{quote(namespace)}/endpointslices"
        slices, _ = self._list(path, wire.EndpointSliceObject, {}, f"list endpointslices in {namespace}")
        return frozenset(
            endpoint.target_ref.uid
            for each in slices
            for endpoint in each.endpoints or ()
            if endpoint.target_ref and endpoint.conditions.ready is not False  # unset means ready
        )

    def api_server_addresses(self) -> tuple[str, ...]:
        # Source: each API server keeps its `--advertise-address` in the EndpointSlice default/kubernetes while it runs.
        path = "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices"
        query = "kubernetes.io/service-name=kubernetes"
        slices, _ = self._list(path, wire.EndpointSliceObject, {"labelSelector": query}, "list the API servers")
        endpoints = [endpoint for each in slices for endpoint in each.endpoints or ()]
        return tuple(sorted({address for endpoint in endpoints for address in endpoint.addresses or ()}))

    def volumes(self) -> tuple[PersistentVolume, ...]:
        return self._read_all_cached(resources.VOLUMES)

    def claims(self) -> tuple[Claim, ...]:
        return self._read_all_cached(resources.CLAIMS)

    def last_replicas(self) -> Mapping[str, tuple[str, ...]]:
        try:
            return longhorn.last_replicas(
                self._list_cached(_ALL_NAMESPACES, longhorn.API, "settings", longhorn.SettingObject),
                self._list_cached(_ALL_NAMESPACES, longhorn.API, "replicas", longhorn.ReplicaObject),
            )
        except ApiNotFound:
            return {}

    def webhooks(self) -> tuple[Webhook, ...]:
        return tuple(hook for configuration in self._webhook_configurations() for hook in configuration.facts())

    def webhook_services(self) -> frozenset[tuple[str, str]]:
        return frozenset(service for each in self._webhook_configurations() for service in each.services())

    def _webhook_configurations(self) -> Iterator[wirescheduling.WebhooksObject]:
        api = "/apis/admissionregistration.k8s.io/v1"
        for which in ("mutating", "validating"):
            yield from self._list_cached(
                _ALL_NAMESPACES, api, f"{which}webhookconfigurations", wirescheduling.WebhooksObject
            )

    def namespaces(self) -> Mapping[str, Mapping[str, str]]:
        return dict(self._read_all_cached(resources.NAMESPACES))

    def has_cluster_autoscaler(self) -> bool:
        path = f"/api/v1/namespaces/kube-system/configmaps/{AUTOSCALER_STATUS}"
        return self._get(path, {}, f"read the ConfigMap {AUTOSCALER_STATUS}", allow_status=404).status != 404

    def check_relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord) -> Refusal | None:
        body = {"metadata": _relabel_patch(pod, labels, record)}
        _, refusal = self._dry_run("PATCH", evictions.pod_path(pod), body, STRATEGIC_MERGE_PATCH)
        return refusal

    def check_new_pod(self, namespace: str, controller: str, kind: str = "ReplicaSet") -> NewPod:
        if (owner := self._controller(namespace, controller, kind)) is None:
            return NewPod()
        pod = owner.new_pod(kind, resources.WORKLOAD_VERSIONS[kind])
        result, refusal = self._dry_run("POST", f"/api/v1/namespaces/{quote(namespace)}/pods", pod, "application/json")
        return read_new_pod(owner, result or msgspec.json.encode(pod), refusal, admitted=bool(result))

    def creation_failure(self, namespace: str, replica_set: str) -> Refusal | None:
        owner = self._controller(namespace, replica_set, "ReplicaSet")
        return read_refusal(owner.status.failure) if owner and owner.status.failure else None

    def _controller(self, namespace: str, name: str, kind: str) -> wire.ControllerObject | None:
        """Read a controller with the verb `list`, because the generated roles do not grant `get`."""
        query = {"fieldSelector": f"metadata.name={name}"}
        what = f"read {kind.lower()} {namespace}/{name}"
        try:
            matches, _ = self._list(resources.workloads_path(kind, namespace), wire.ControllerObject, query, what)
        except ApiForbidden:
            return None
        return matches[0] if matches else None

    def _dry_run(self, method: str, path: str, body: object, content_type: str) -> tuple[bytes, Refusal | None]:
        """Send a change once, with `dryRun=All`: the API server runs admission, and stores nothing.

        Return the object that it would store, or else the refusal. If the result is inconclusive, both are empty.
        """
        try:
            answer = self._session.send(
                method, path, query={"dryRun": "All"}, body=body, content_type=content_type, timeout_s=CHECK_TIMEOUT_S
            )
        except ApiError:
            return b"", None
        return (b"", _refusal_in(answer)) if answer.status >= 400 else (answer.body, None)

    def recent_reads(self) -> RecentReads:
        return self._cache.recent_reads()

    def document[T](self, path: str, body_decoder: msgspec.json.Decoder[T], *, accept: str) -> T:
        """Read a document that is not an API object, such as the list of API groups."""
        what = f"read {path}"
        return self._parse(body_decoder, self._get(path, {}, what, accept=accept), what)

    def document_if_available[T](self, path: str, body_decoder: msgspec.json.Decoder[T]) -> T | None:
        """Like `document`, but return None at once if the server behind this path is unavailable."""
        # Source: kube-aggregator, `handler_proxy.go`: 503 for an APIService that is not available.
        what = f"read {path}"
        try:
            answer = self._retried_unless(
                lambda err: err.status == _UNAVAILABLE, retry.API_READ, lambda: self._attempt("GET", path, what)
            )
        except ApiError as err:
            if err.status in (403, 404, _UNAVAILABLE):
                return None
            raise
        return self._parse(body_decoder, answer, what)

    def _list_cached[T](self, namespace: str, api: str, plural: str, wire_type: type[T]) -> list[T]:
        """List the objects of a namespace; "" for all."""
        path = f"{api}/namespaces/{quote(namespace)}/{plural}" if namespace else f"{api}/{plural}"
        if (fresh := self._cache.get(path, list)) is not None:
            return fresh
        what = f"list {plural} in {namespace}" if namespace else f"list {plural}"
        items, _ = self._list(path, wire_type, {}, what)
        return self._cache.put(path, items)

    def newest_warning(self, namespace: str, uid: str) -> str:
        # Source: `pkg/registry/core/event/strategy.go`: the field selector `involvedObject.uid`.
        path = f"/api/v1/namespaces/{quote(namespace)}/events"
        query = {"fieldSelector": f"involvedObject.uid={uid}"}
        events, _ = self._list(path, wire.EventObject, query, f"list events in {namespace}")
        # Source: kubelet 1.33, `SyncPod`: this normal event follows each failure to create a sandbox that is left over.
        causes = (event for event in events if event.reason != "SandboxChanged")
        newest = max(causes, key=lambda event: event.order, default=None)
        return newest.message if newest and newest.type == "Warning" else ""

    def why_daemon_set_missing(self, namespace: str, name: str) -> str:
        path = f"/apis/apps/v1/namespaces/{quote(namespace)}/daemonsets/{quote(name)}"
        try:
            self._get(path, {}, f"read daemonset {namespace}/{name}")
        except ApiNotFound as err:
            _, _, server_message = str(err).partition(": ")
            return server_message or str(err)
        return ""

    def pods_covered_by(self, budget: Budget) -> tuple[Pod, ...]:
        if budget.selector is None:
            return ()
        if self._covers_many_watched_pods(budget):
            return _pods_covered_by(budget, self.pods())
        path = f"/api/v1/namespaces/{quote(budget.namespace)}/pods"
        query = _label_query(str(budget.selector))
        pods, _ = self._list(path, PodObject, query, f"list the pods of PDB {budget.key}")
        return tuple(pod.fact() for pod in pods)

    def _covers_many_watched_pods(self, budget: Budget) -> bool:
        """Return whether the PDB has so many pods that the view is faster than a list."""
        view = self._view_if_large
        if view is None or not view.is_watched(resources.PODS):
            return False
        covered = _pods_covered_by(budget, view.last_read((resources.PODS,)))
        return view.thresholds.is_large_pod_list(len(covered))

    def eviction_requests(self, node: str) -> tuple[EvictionRequest, ...] | None:
        api = wireevictions.API
        wire_type = wireevictions.EvictionObject
        only_ours = _label_query(wireevictions.REQUESTER)
        try:
            requests, _ = self._list(f"{api}/evictionrequests", wire_type, only_ours, "list eviction requests")
        except ApiNotFound:
            return None
        evicting, _ = self._list(f"{api}/evictions", wire_type, only_ours, "list evictions")
        return tuple(wireevictions.facts(requests, evicting, node))

    def watch_pods(self, node: str, since: PodList, selector: str = "") -> AbstractContextManager[Iterator[PodChange]]:
        query = _node_query(node, selector) if node else _label_query(selector)
        what = f"list the pods of {node or 'all nodes'}"
        return watch.pods(self._session, since, query, lambda: self._list("/api/v1/pods", PodObject, query, what))

    def watch_budgets(self) -> AbstractContextManager[Iterator[Budget]]:
        return watch.budgets(self._session, lambda: self._read_all_with_version(resources.BUDGETS))

    def watch_objects[T: watch.Object](
        self, path: str, wire_type: type[T], selector: str = ""
    ) -> AbstractContextManager[Iterator[watch.Change[T]]]:
        """List and watch all objects of a kind. Unlike the other watches, this one reports its gaps."""
        query = _label_query(selector)
        what = f"list {path.rpartition('/')[2]}"
        return watch.objects(self._session, path, query, wire_type, lambda: self._list(path, wire_type, query, what))


class _ChangeRequests(ApiReader):
    """The requests of `ApiWriter` and `ApiDryRun`."""

    def _remove_pod(
        self, pod: Pod, *, grace_s: int | None, timeout_s: float, evict: bool, dry_run: bool
    ) -> EvictionAnswer:
        if dry_run:  # no pod changes, so the expensive recent reads stay valid
            self._cache.drop_entries()
        else:
            self._cache.on_pod_change()
        method, path, body = evictions.request(pod, grace_s=grace_s, evict=evict, dry_run=dry_run)
        try:
            answer = self._session.send(method, path, body=body, timeout_s=min(timeout_s, REQUEST_TIMEOUT_S))
        except ApiError as err:
            return TryLater(str(err)) if err.retryable else Denied(str(err), err.remedy)
        result = evictions.read(answer.status, answer.headers, answer.body, pod)
        if answer.status == 403 and isinstance(result, Denied) and self._startup.poll_is_starting():
            return TryLater(STARTING)
        return result

    def would_evict(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=True, dry_run=True)

    def _patch_cordon(self, node: Node, *, cordon: bool, record: str | None, dry_run: bool) -> Response:
        """Cordon or uncordon a node, unless it has changed since it was read.

        Raise ApiConflict if it has: the caller has to read it again.
        """
        metadata = {"resourceVersion": node.resource_version, "annotations": {CORDON_ANNOTATION: record}}
        spec = {"unschedulable": True if cordon else None}  # None removes the field
        request: dict[str, Any] = {"body": {"metadata": metadata, "spec": spec}, "content_type": MERGE_PATCH}
        if dry_run:
            request["query"] = {"dryRun": "All"}
        path = f"/api/v1/nodes/{quote(node.name)}"
        verb = "cordon" if cordon else "uncordon"
        return self._retried_unless(
            lambda err: isinstance(err, ApiConflict),  # the same outdated patch would conflict again
            retry.API_WRITE,
            lambda: self._attempt("PATCH", path, f"{verb} node {node.name}", **request),
        )


class _CordonState(NamedTuple):
    """Whether a node is cordoned, and by which run."""

    node_uid: str
    unschedulable: bool
    record: CordonRecord | None

    @classmethod
    def of(cls, node: Node) -> _CordonState:
        return cls(node.uid, node.unschedulable, node.cordon)


class ApiWriter(_ChangeRequests):
    """Reads and changes a cluster."""

    def cordon(self, node: Node, record: CordonRecord) -> Node:
        return self._set_scheduling(node, cordon=True, record=wire.write_cordon(record))

    def uncordon(self, node: Node) -> Node:
        return self._set_scheduling(node, cordon=False, record=None)

    def delete_node(self, node: Node) -> None:
        # Source: API conventions, `DeleteOptions.preconditions`: 409 if the object has another UID.
        path = f"/api/v1/nodes/{quote(node.name)}"
        body = {"preconditions": {"uid": node.uid}}

        def attempt() -> None:
            with contextlib.suppress(ApiNotFound, ApiConflict):
                self._attempt("DELETE", path, f"delete node {node.name}", body=body)

        self._cache.drop_entries()
        self._retried(retry.API_WRITE, attempt)

    def exclude_from_balancers(self, node: Node, exclusion: BalancerExclusion | None) -> None:
        metadata = {
            "uid": node.uid,
            "labels": {EXCLUDE_FROM_BALANCERS: "true" if exclusion else None},
            "annotations": {EXCLUSION_ANNOTATION: msgspec.json.encode(exclusion).decode() if exclusion else None},
        }
        path = f"/api/v1/nodes/{quote(node.name)}"
        what = f"change the labels of node {node.name}"
        body = {"metadata": metadata}
        self._retried(retry.API_WRITE, lambda: self._attempt("PATCH", path, what, body=body, content_type=MERGE_PATCH))
        self._cache.on_node_change(node)

    def add_taint(self, node: Node, taint: Taint) -> None:
        self._replace_taints(node, remove_matching=taint, add=[taint])

    def remove_taint(self, node: Node, taint: Taint) -> None:
        self._replace_taints(node, remove_matching=taint, add=[])

    def _replace_taints(self, node: Node, *, remove_matching: Taint, add: list[Taint]) -> None:
        """Remove the taints with the key and the effect of `remove_matching`, then append `add`."""
        # Source: core/v1 NodeSpec: a patch replaces the whole list, so it has to carry the node's resource version.
        # The node lifecycle controller changes taints, too: after a conflict, read the node and patch it again.
        path = f"/api/v1/nodes/{quote(node.name)}"

        def attempt() -> None:
            self._cache.drop_entries()
            latest = self.node(node.name)
            other_taints = [
                t for t in latest.taints if (t.key, t.effect) != (remove_matching.key, remove_matching.effect)
            ]
            metadata = {"resourceVersion": latest.resource_version, "uid": node.uid}
            body = {"metadata": metadata, "spec": {"taints": [wire.write_taint(t) for t in (*other_taints, *add)]}}
            self._attempt("PATCH", path, f"change the taints of node {node.name}", body=body, content_type=MERGE_PATCH)

        self._retried(retry.API_WRITE, attempt)
        self._cache.drop_entries()

    def set_conditions(self, node: Node, conditions: Mapping[str, NodeCondition]) -> None:
        # Source: core/v1 NodeStatus: a strategic merge patch merges the list by type.
        path = f"/api/v1/nodes/{quote(node.name)}/status"
        body = {"status": {"conditions": wire.write_conditions(node, conditions, self._clock.wall())}}
        what = f"set the conditions of node {node.name}"
        self._retried(
            retry.API_WRITE,
            lambda: self._attempt("PATCH", path, what, body=body, content_type=STRATEGIC_MERGE_PATCH),
        )
        self._cache.on_node_change(node)

    def relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord | None) -> Pod | None:
        return self._patch_pod(pod, _relabel_patch(pod, labels, record))

    def annotate_replacement(self, pod: Pod, old: Pod) -> bool:
        """Record on `pod` that it replaces `old`. Return False if `pod` is gone.

        This forces the status of their PDB to be recalculated. Source: `pkg/controller/disruption/disruption.go`:
        updatePod and deletePod find the PDB by a pod's current labels, so they miss that `old` has lost its labels.
        """
        return self._patch_pod(pod, {"uid": pod.uid, "annotations": {REPLACES_ANNOTATION: old.name}}) is not None

    def _patch_pod(self, pod: Pod, metadata: Mapping[str, Any]) -> Pod | None:
        """Change the metadata of a pod. Return None if it is gone."""
        # Source: API conventions, `metadata.uid`: it never changes, so a patch for another pod of this name is invalid.
        path = evictions.pod_path(pod)
        what = f"change the labels of pod {pod.key}"
        body = {"metadata": metadata}

        def attempt() -> Response | None:
            try:
                return self._attempt("PATCH", path, what, body=body, content_type=STRATEGIC_MERGE_PATCH)
            except ApiNotFound:
                return None
            except ApiError as err:
                if err.status == INVALID and "metadata.uid" in str(err):
                    return None
                raise

        self._cache.on_pod_change()
        answer = self._retried(retry.API_WRITE, attempt)
        return self._parse(_POD, answer, what).fact() if answer else None

    def _set_scheduling(self, node: Node, *, cordon: bool, record: str | None) -> Node:
        """Cordon or uncordon a node. Raise ApiConflict if someone else has done either since `node` was read.

        Other conflicts are retried, because kubelets update their node every few minutes.
        """
        desired = _CordonState(node.uid, cordon, wire.read_cordon(record))
        original = _CordonState.of(node)
        latest = node  # read again after each conflict

        def attempt() -> Node | ApiConflict:
            """Raise a conflict to have it retried. Return one that is final."""
            nonlocal latest
            try:
                answer = self._patch_cordon(latest, cordon=cordon, record=record, dry_run=False)
            except ApiConflict as conflict:
                self._cache.drop_entries()
                latest = self.node(node.name)
                current = _CordonState.of(latest)
                if current == desired:  # an earlier patch succeeded, but its response was lost
                    return latest
                if current != original:  # someone else has cordoned, uncordoned or replaced the node
                    return conflict
                raise
            return self._parse(_NODE, answer, f"patch node {node.name}").fact()

        outcome = self._retried(retry.API_WRITE, attempt)
        if isinstance(outcome, ApiConflict):
            raise outcome
        self._cache.on_cordon_change(outcome)
        return self._cache.put(f"node/{node.name}", outcome)

    def evict(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=True, dry_run=False)

    def delete(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=False, dry_run=False)

    def request_eviction(self, pod: Pod) -> None:
        path = wireevictions.path(pod.namespace)
        body = wireevictions.body(pod)
        what = f"request the eviction of pod {pod.key}"
        self._cache.on_pod_change()
        self._retried(retry.API_WRITE, lambda: self._attempt("POST", path, what, body=body, allow_status=409))

    def withdraw(self, request: EvictionRequest) -> None:
        path = wireevictions.path(request.namespace, request.name)
        what = f"withdraw eviction request {request.namespace}/{request.name}"
        self._cache.drop_entries()
        self._retried(retry.API_WRITE, lambda: self._attempt("DELETE", path, what, allow_status=404))


class ApiDryRun(_ChangeRequests):
    """Reads a cluster, and sends changes as server-side dry runs."""

    def would_cordon(self, node: Node) -> None:
        self._patch_cordon(node, cordon=True, record=None, dry_run=True)

    def would_uncordon(self, node: Node) -> None:
        self._patch_cordon(node, cordon=False, record=None, dry_run=True)

    def would_delete(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=False, dry_run=True)


def _refusal_in(failure: Response) -> Refusal | None:
    """Return why RBAC or admission has refused a pod; None if the request failed for another reason."""
    status = wire.read_status(failure.body)
    if status is None:
        return None
    if "metadata.uid" in status.message:  # another pod has taken its name
        return None
    refusal = read_refusal(status.message)
    is_admission_outage = refusal.by is RefusedBy.OUTAGE  # such as a webhook that does not respond
    return refusal if failure.status in _REFUSED or is_admission_outage else None


def _relabel_patch(pod: Pod, labels: Mapping[str, str | None], record: MoveRecord | None) -> dict[str, Any]:
    """Return the metadata of a patch that sets or removes labels of `pod`, and its `MoveRecord` annotation.

    A pod that leaves its ReplicaSet keeps it as a non-controlling owner. Otherwise other tools treat it as an orphan
    and delete it. Source: Argo CD, `gitops-engine/pkg/cache/cluster.go`, GetManagedLiveObjs; Kyverno's policy
    `cleanup-bare-pods`.
    """
    metadata: dict[str, Any] = {
        "uid": pod.uid,
        "labels": dict(labels),
        "annotations": {MOVE_ANNOTATION: wire.write_move(record) if record else None},
    }
    if record and (owner := pod.controller):
        names = {"apiVersion": owner.api_version, "kind": owner.kind, "name": owner.name, "uid": owner.uid}
        metadata["ownerReferences"] = [{**names, "controller": False}]
    return metadata


def _pods_covered_by(budget: Budget, pods: tuple[Pod, ...]) -> tuple[Pod, ...]:
    neighbors = by_namespace(pods).get(budget.namespace, ())
    selects_all = budget.selector == Selector()
    return tuple(neighbors if selects_all else filter(budget.covers, neighbors))


def _label_query(selector: str) -> dict[str, str]:
    return {"labelSelector": selector} if selector else {}


def _node_query(node: str, selector: str) -> dict[str, str]:
    return {"fieldSelector": f"spec.nodeName={node}", **_label_query(selector)}
