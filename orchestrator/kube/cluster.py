"""Read and change a cluster through its API server. `kube.protocols` documents the methods.

- Responses are decoded into `wire` types, whose `fact()` returns the matching type of `kube.model`.
- `what` is a request in words, for errors: "cannot {what}".
- The "view" answers a run's reads of a large cluster from watches instead of lists.
"""

from __future__ import annotations

import contextlib
import copy
import threading
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager
from typing import TYPE_CHECKING, Any, Self, TypeVar
from urllib.parse import quote

import msgspec

from orchestrator.decoding import decoder
from orchestrator.engine import retry
from orchestrator.engine.events import Sink, report_retries
from orchestrator.errors import ApiConflict, ApiError, ApiForbidden, ApiNotFound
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
from orchestrator.kube.admission import Refusal, RefusedBy, read_refusal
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
from orchestrator.kube.policy_engines import CILIUM, CILIUM_SOCKET_LB, ISTIO, identity_engine, is_foreign_policy
from orchestrator.kube.protocols import Denied, EvictionAnswer, TryLater
from orchestrator.kube.recent import NODES, RecentReads
from orchestrator.kube.resources import Resource
from orchestrator.kube.selectors import Selector
from orchestrator.kube.startup import STARTING, StartupDetector
from orchestrator.kube.view import ClusterView, ViewLimits
from orchestrator.kube.wirepods import PodObject

if TYPE_CHECKING:
    from orchestrator.engine.clock import Clock
    from orchestrator.kube.session import Response, Session

T = TypeVar("T")
F = TypeVar("F")

#: The timeout of one request. An eviction can take 11 s when many pods share a PDB.
REQUEST_TIMEOUT_S = 30.0
#: The largest share of the retry period that one attempt may take.
_ATTEMPT_SHARE = 0.8
#: Results are reused for this long, unless this process has changed something since.
FRESH_S = 1.0
#: The same for PDBs, which this process never changes. Where their numbers matter, they come from a watch.
FRESH_BUDGETS_S = 5.0
#: kubectl's `--chunk-size`.
CHUNK_SIZE = 500

MERGE_PATCH = "application/merge-patch+json"
STRATEGIC_MERGE_PATCH = "application/strategic-merge-patch+json"
#: Unprocessable Content.
INVALID = 422
#: The statuses with which RBAC and admission refuse a request.
_REFUSED = (400, 403, INVALID)
#: The timeout of a dry run. A webhook that does not respond would delay the response by up to 30 s.
CHECK_TIMEOUT_S = 3.0

_ALL_NAMESPACES = ""
_NOT_CACHED = (0.0, None)

_NODE = decoder(wire.NodeObject)
_POD = decoder(PodObject)


class ApiReader:
    """Reads a cluster. It has no way to change anything."""

    def __init__(
        self,
        session: Session,
        clock: Clock,
        sink: Sink,
        *,
        retry_timeout_s: float = retry.API_READ.give_up_s,  # how long temporary failures are retried
        chunk_size: int = CHUNK_SIZE,  # objects in a page of a list; 0 for all at once
    ) -> None:
        self._session = session
        self._clock = clock
        self._sink = sink
        self._retry_timeout_s = retry_timeout_s
        self._chunk_size = chunk_size
        self._cache: dict[str, tuple[float, Any]] = {}  # key -> when it was read, and the result
        self._cached_budgets: tuple[float, tuple[Budget, ...] | None] = _NOT_CACHED
        self._recent_reads = RecentReads(clock.now)  # results that the callers store for each other
        self._recent_reads_lock = threading.Lock()
        self._startup = StartupDetector(session, clock)
        self._run_view: ClusterView | None = None
        self._longest_list = 0
        #: Set on the copy that `as_of_now` returns. Its reads must contain every change from before this moment of the
        #: view, so they skip cached lists, which may be older.
        self._view_moment: int | None = None

    @contextlib.contextmanager
    def viewing(self, limits: ViewLimits) -> Iterator[None]:
        """Keep a view of the cluster in this block, so that repeated reads of a large one transfer only changes."""
        view = self._run_view = ClusterView(self._session, self._clock, self, limits)
        self.recent_reads()  # frees the preview's copy of the cluster if it has expired
        try:
            yield
        finally:
            self._run_view = None
            view.close()

    @property
    def _view(self) -> ClusterView | None:
        """The run's view, once a list has shown that the cluster is large."""
        view = self._run_view
        return view if view and self._longest_list >= view.limits.cluster else None

    def as_of_now(self) -> Self:
        view = self._view
        if view is None:
            self._cached_budgets = _NOT_CACHED
            return self
        reader = copy.copy(self)
        reader._view_moment = view.catch_up()  # noqa: SLF001  of this class
        return reader

    def list_resource(self, resource: Resource[Any], convert: Callable[[Any], T]) -> tuple[list[T], str]:
        """Return all objects, converted, and the list's resource version."""
        return self._list_as(convert, resource.path, resource.wire_type, {}, f"list {resource.plural}")

    def current_version(self, resource: Resource[Any]) -> str:
        """Return the resource version that a list would have now. A failure is not retried."""
        # Source: API concepts, "Semantics for get and list": without a resource version, a list is "Most Recent".
        what = f"list {resource.plural}"
        answer = self._attempt("GET", resource.path, what, query={"limit": "1"})
        return self._parse(decoder(wire.ListObject[wirescheduling.NamedObject]), answer, what).metadata.resource_version

    def _read_all(self, *kinds: Resource[T]) -> tuple[T, ...]:
        objects, _ = self._read_all_with_version(*kinds)
        return objects

    def _read_all_with_version(self, *kinds: Resource[T]) -> tuple[tuple[T, ...], str]:
        """Read resources in all namespaces, through the view if there is one."""
        if view := self._view:
            return view.read(kinds, self._view_moment)
        objects: list[T] = []
        for kind in kinds:
            facts, version = self.list_resource(kind, kind.convert)
            self._longest_list = max(self._longest_list, len(facts))
            objects += (fact for fact in facts if fact is not None)
        return tuple(objects), version

    def _read_all_cached(self, kind: Resource[T]) -> tuple[T, ...]:
        """Like `_read_all`, but reuse a result for `FRESH_S`."""
        if self._view_moment is not None:
            return self._read_all(kind)
        fresh = self._cached(kind.plural, tuple)
        return self._remember(kind.plural, self._read_all(kind)) if fresh is None else fresh

    def node(self, name: str) -> Node:
        if fresh := self._cached(f"node/{name}", Node):
            return fresh
        what = f"read node {name}"
        answer = self._get(f"/api/v1/nodes/{quote(name)}", {}, what)
        return self._remember(f"node/{name}", self._parse(_NODE, answer, what).fact())

    def nodes(self, selector: str = "") -> tuple[Node, ...]:
        if self._view and not selector:
            return self._read_all(resources.NODES)
        kind = wire.NodeObject
        nodes, _ = self._list_as(kind.fact, "/api/v1/nodes", kind, _label_query(selector), "list nodes")
        return tuple(sorted(nodes, key=lambda n: n.name))

    def schedulable(self, most: int) -> tuple[Node, ...]:
        # Source: `pkg/registry/core/node/strategy.go`: the field selector `spec.unschedulable`.
        what = "list schedulable nodes"
        query = {"fieldSelector": "spec.unschedulable=false", "limit": str(most)}
        page = self._parse(decoder(wire.ListObject[wire.NodeObject]), self._get("/api/v1/nodes", query, what), what)
        return tuple(n.fact() for n in page.items or ())

    def pods_on(self, node: str, selector: str = "") -> PodList:
        # Source: the API server has an index for `spec.nodeName`: 10 ms with 30,000 pods.
        key = f"pods/{node}/{selector}"
        if fresh := self._cached(key, PodList):
            return fresh
        items, version = self._list("/api/v1/pods", PodObject, _node_query(node, selector), f"list the pods of {node}")
        return self._remember(key, PodList(tuple(p.fact() for p in items), version))

    def pods(self) -> tuple[Pod, ...]:
        return self._read_all(resources.PODS)

    def budgets(self) -> tuple[Budget, ...]:
        read_at, known = self._cached_budgets
        if known is not None and self._view_moment is None and self._clock.now() - read_at < FRESH_BUDGETS_S:
            return known
        budgets = self._read_all(resources.BUDGETS)
        self._cached_budgets = (self._clock.now(), budgets)
        return budgets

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
        """Return the selectors of Cilium's policies; None unless a change of other labels is known to be safe."""
        try:
            config = self.document(cilium.CONFIG_PATH, decoder(cilium.ConfigObject), accept="application/json")
            if not config.allows_relabeling:
                return None
            policies = [
                each
                for kind in cilium.POLICIES
                for each in self._list_cached(_ALL_NAMESPACES, cilium.API, kind, cilium.CiliumPolicy)
            ]
        except (ApiForbidden, ApiNotFound):
            return None
        return cilium.selectors(policies)

    def policy_engines(self) -> tuple[str, ...]:
        served = discovery.discover(self, roots=("/apis",)).types
        engines = sorted({identity_engine(kind.group) for kind in served} - {""})
        # Cilium is listed under another name if its settings allow a decision for each pod.
        if CILIUM in engines and self._cilium_selectors() is not None:
            engines[engines.index(CILIUM)] = CILIUM_SOCKET_LB
        # Any other engine already rules out relabeling every pod, so more kinds of policies would make no difference.
        may_relabel_some_pods = set(engines) <= {ISTIO, CILIUM_SOCKET_LB}
        if may_relabel_some_pods:
            engines += [k.full_name for k in served if is_foreign_policy(k.group, k.name) and self._may_exist(k)]
        return tuple(engines)

    def _may_exist(self, kind: discovery.ResourceType) -> bool:
        """Return False only if the cluster is known to have no object of this kind."""
        what = f"list {kind.full_name}"
        try:
            answer = self._attempt("GET", kind.path(), what, query={"limit": "1"}, timeout_s=CHECK_TIMEOUT_S)
        except ApiError:
            return True
        return bool(self._parse(decoder(wire.ListObject[wirescheduling.NamedObject]), answer, what).items)

    def connected_pods(self, namespace: str) -> frozenset[str]:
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

    def autoscaled(self) -> bool:
        path = f"/api/v1/namespaces/kube-system/configmaps/{AUTOSCALER_STATUS}"
        return self._get(path, {}, f"read the ConfigMap {AUTOSCALER_STATUS}", accepted=404).status != 404

    def check_relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord) -> Refusal | None:
        body = {"metadata": _relabel_patch(pod, labels, record)}
        return self._dry_run("PATCH", evictions.pod_path(pod), body, STRATEGIC_MERGE_PATCH)

    def check_new_pod(self, namespace: str, controller: str, kind: str = "ReplicaSet") -> Refusal | None:
        if (owner := self._controller(namespace, controller, kind)) is None:
            return None
        pod = owner.new_pod(kind, resources.WORKLOAD_VERSIONS[kind])
        return self._dry_run("POST", f"/api/v1/namespaces/{quote(namespace)}/pods", pod, "application/json")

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

    def _dry_run(self, method: str, path: str, body: object, content_type: str) -> Refusal | None:
        """Send a change once, with `dryRun=All`: the API server runs admission, and stores nothing."""
        try:
            answer = self._session.send(
                method, path, query={"dryRun": "All"}, body=body, content_type=content_type, timeout_s=CHECK_TIMEOUT_S
            )
        except ApiError:
            return None
        status = wire.read_status(answer.body) if answer.status >= 400 else None
        if status is None:
            return None
        if "metadata.uid" in status.message:  # another pod has taken its name
            return None
        refusal = read_refusal(status.message)
        is_admission_outage = refusal.by is RefusedBy.OUTAGE  # such as a webhook that does not respond
        return refusal if answer.status in _REFUSED or is_admission_outage else None

    def recent_reads(self) -> RecentReads:
        with self._recent_reads_lock:
            if self._recent_reads.expired:
                self._forget_recent_reads()
            return self._recent_reads

    def _forget_recent_reads(self) -> None:
        self._recent_reads = RecentReads(self._clock.now)

    def document(self, path: str, kind: msgspec.json.Decoder[T], *, accept: str) -> T:
        """Read a document that is not an API object, such as the list of API groups."""
        what = f"read {path}"
        return self._parse(kind, self._get(path, {}, what, accept=accept), what)

    def _list_cached(self, namespace: str, api: str, resource: str, kind: type[T]) -> list[T]:
        """List the objects of a namespace; "" for all."""
        path = f"{api}/namespaces/{quote(namespace)}/{resource}" if namespace else f"{api}/{resource}"
        if (fresh := self._cached(path, list)) is not None:
            return fresh
        what = f"list {resource} in {namespace}" if namespace else f"list {resource}"
        items, _ = self._list(path, kind, {}, what)
        return self._remember(path, items)

    def warning(self, namespace: str, uid: str) -> str:
        # Source: `pkg/registry/core/event/strategy.go`: the field selector `involvedObject.uid`.
        path = f"/api/v1/namespaces/{quote(namespace)}/events"
        query = {"fieldSelector": f"involvedObject.uid={uid}"}
        events, _ = self._list(path, wire.EventObject, query, f"list events in {namespace}")
        newest = max(events, key=lambda event: event.order, default=None)
        return newest.message if newest and newest.type == "Warning" else ""

    def daemon_set_missing(self, namespace: str, name: str) -> str:
        path = f"/apis/apps/v1/namespaces/{quote(namespace)}/daemonsets/{quote(name)}"
        try:
            self._get(path, {}, f"read daemonset {namespace}/{name}")
        except ApiNotFound as err:
            _, _, server_message = str(err).partition(": ")
            return server_message or str(err)
        return ""

    def pods_of(self, budget: Budget) -> tuple[Pod, ...]:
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
        view = self._view
        if view is None or not view.is_watched(resources.PODS):
            return False
        return len(_pods_covered_by(budget, view.last_read((resources.PODS,)))) >= view.limits.namespace

    def eviction_requests(self, node: str) -> tuple[EvictionRequest, ...] | None:
        api = wireevictions.API
        kind = wireevictions.EvictionObject
        only_ours = _label_query(wireevictions.REQUESTER)
        try:
            requests, _ = self._list(f"{api}/evictionrequests", kind, only_ours, "list eviction requests")
        except ApiNotFound:
            return None
        evicting, _ = self._list(f"{api}/evictions", kind, only_ours, "list evictions")
        return tuple(wireevictions.facts(requests, evicting, node))

    def watch_pods(self, node: str, since: PodList, selector: str = "") -> AbstractContextManager[Iterator[PodChange]]:
        query = _node_query(node, selector) if node else _label_query(selector)
        what = f"list the pods of {node or 'all nodes'}"
        return watch.pods(self._session, since, query, lambda: self._list("/api/v1/pods", PodObject, query, what))

    def watch_budgets(self) -> AbstractContextManager[Iterator[Budget]]:
        return watch.budgets(self._session, lambda: self._read_all_with_version(resources.BUDGETS))

    def watch_objects(
        self, path: str, kind: type[watch.O], selector: str = ""
    ) -> AbstractContextManager[Iterator[watch.Change[watch.O]]]:
        """List and watch all objects of a kind. Unlike the other watches, this one reports its gaps."""
        query = _label_query(selector)
        return watch.objects(
            self._session, path, query, kind, lambda: self._list(path, kind, query, f"list {path.rpartition('/')[2]}")
        )

    def _cached(self, key: str, kind: type[T]) -> T | None:
        read_at, value = self._cache.get(key, _NOT_CACHED)
        return value if isinstance(value, kind) and self._clock.now() - read_at < FRESH_S else None

    def _remember(self, key: str, value: T) -> T:
        self._cache[key] = (self._clock.now(), value)
        return value

    def _get(self, path: str, query: dict[str, str], what: str, **request: Any) -> Response:
        return self._retried(retry.API_READ, lambda: self._attempt("GET", path, what, query=query, **request))

    def _list(self, path: str, kind: type[T], query: dict[str, str], what: str, **request: Any) -> tuple[list[T], str]:
        """Return all items, read page by page, and the resource version of the list."""
        return self._list_as(lambda item: item, path, kind, query, what, **request)

    def _list_as(
        self, convert: Callable[[T], F], path: str, kind: type[T], query: dict[str, str], what: str, **request: Any
    ) -> tuple[list[F], str]:
        """Like `_list`, but convert each page before reading the next one, which needs less memory."""
        # Source: API concepts, "Retrieving large results sets in chunks": 410 on a later page means that the list has
        # expired; it then starts again, without pages.
        pages = decoder(wire.ListObject[kind])  # type: ignore[valid-type]
        items: list[F] = []
        paging = {"limit": str(self._chunk_size)} if self._chunk_size else {}
        while True:
            try:
                page = self._parse(pages, self._get(path, {**query, **paging}, what, **request), what)
            except ApiError as err:
                list_expired = err.status == watch.GONE and "continue" in paging
                if not list_expired:
                    raise
                items = []
                paging = {}
                continue
            items += map(convert, page.items or ())
            if not page.metadata.continue_:
                return items, page.metadata.resource_version
            paging["continue"] = page.metadata.continue_

    def _retried(self, policy: retry.Policy, attempt: Callable[[], T]) -> T:
        return self._session.with_retries(
            policy,
            attempt,
            clock=self._clock,
            retry_timeout_s=self._retry_timeout_s,
            scheduled=report_retries(self._sink),
        )

    def _attempt(self, method: str, path: str, what: str, **request: Any) -> Response:
        """Send one request, and raise an error unless it succeeds, or has the status `accepted`."""
        accepted = request.pop("accepted", None)
        # If one of several API servers hangs, this leaves time to try another one.
        timeout_s = min(request.pop("timeout_s", REQUEST_TIMEOUT_S), _ATTEMPT_SHARE * self._retry_timeout_s)
        answer = self._session.send(method, path, timeout_s=timeout_s, **request)
        if answer.status < 300 or answer.status == accepted:
            self._startup.record_success()
            return answer
        raise self._startup.failure(answer, what)

    def _parse(self, kind: msgspec.json.Decoder[T], answer: Response, what: str) -> T:
        return wire.decode_answer(kind, answer.body, what, self._session.server)


class _ChangeRequests(ApiReader):
    """The requests of `ApiWriter` and `ApiDryRun`."""

    def _remove_pod(
        self, pod: Pod, *, grace_s: int | None, timeout_s: float, evict: bool, dry_run: bool
    ) -> EvictionAnswer:
        self._cache.clear()
        if not dry_run:
            self._forget_recent_reads()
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

    def _patch_node(self, node: Node, *, cordon: bool, record: str | None, dry_run: bool) -> Response:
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

        def attempt() -> Response | ApiConflict:
            try:
                return self._attempt("PATCH", path, f"{verb} node {node.name}", **request)
            except ApiConflict as err:
                return err  # raising it here would retry the same outdated patch

        answer = self._retried(retry.API_WRITE, attempt)
        if isinstance(answer, ApiConflict):
            raise answer
        return answer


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

        self._cache.clear()
        self._retried(retry.API_WRITE, attempt)

    def exclude_from_balancers(self, node: Node, exclusion: BalancerExclusion | None) -> None:
        metadata = {
            "uid": node.uid,
            "labels": {EXCLUDE_FROM_BALANCERS: "true" if exclusion else None},
            "annotations": {EXCLUSION_ANNOTATION: msgspec.json.encode(exclusion).decode() if exclusion else None},
        }
        path = f"/api/v1/nodes/{quote(node.name)}"
        what = f"change the labels of node {node.name}"
        request = {"body": {"metadata": metadata}, "content_type": MERGE_PATCH}
        self._retried(retry.API_WRITE, lambda: self._attempt("PATCH", path, what, **request))
        self._cache.pop(f"node/{node.name}", None)

    def add_taint(self, node: Node, taint: Taint) -> None:
        self._replace_taints(node, old=taint, new=[taint])

    def remove_taint(self, node: Node, taint: Taint) -> None:
        self._replace_taints(node, old=taint, new=[])

    def _replace_taints(self, node: Node, old: Taint, new: list[Taint]) -> None:
        """Replace the taints with the key and the effect of `old`."""
        # Source: core/v1 NodeSpec: a patch replaces the whole list, so it has to carry the node's resource version.
        # The node lifecycle controller changes taints, too: after a conflict, read the node and patch it again.
        path = f"/api/v1/nodes/{quote(node.name)}"

        def attempt() -> None:
            self._cache.clear()
            latest = self.node(node.name)
            other_taints = [t for t in latest.taints if (t.key, t.effect) != (old.key, old.effect)]
            metadata = {"resourceVersion": latest.resource_version, "uid": node.uid}
            body = {"metadata": metadata, "spec": {"taints": [wire.write_taint(t) for t in (*other_taints, *new)]}}
            self._attempt("PATCH", path, f"change the taints of node {node.name}", body=body, content_type=MERGE_PATCH)

        self._retried(retry.API_WRITE, attempt)
        self._cache.clear()

    def set_conditions(self, node: Node, conditions: Mapping[str, NodeCondition]) -> None:
        # Source: core/v1 NodeStatus: a strategic merge patch merges the list by type.
        path = f"/api/v1/nodes/{quote(node.name)}/status"
        body = {"status": {"conditions": wire.write_conditions(node, conditions, self._clock.wall())}}
        what = f"set the conditions of node {node.name}"
        self._retried(
            retry.API_WRITE,
            lambda: self._attempt("PATCH", path, what, body=body, content_type=STRATEGIC_MERGE_PATCH),
        )
        self._cache.pop(f"node/{node.name}", None)

    def relabel(self, pod: Pod, labels: Mapping[str, str | None], record: MoveRecord | None) -> Pod | None:
        return self._patch_pod(pod, _relabel_patch(pod, labels, record))

    def note_replacement(self, pod: Pod, old: Pod) -> bool:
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

        self._cache.clear()
        self._forget_recent_reads()
        answer = self._retried(retry.API_WRITE, attempt)
        return self._parse(_POD, answer, what).fact() if answer else None

    def _set_scheduling(self, node: Node, *, cordon: bool, record: str | None) -> Node:
        """Patch the node, with the resource version that was read.

        Kubelets update their node every few minutes. After a conflict, read the node and patch it again, unless someone
        else has cordoned or uncordoned it. If the node is already in the desired state, an earlier patch succeeded and
        its response was lost.
        """
        latest = node
        original = (node.uid, node.unschedulable, node.cordon)
        desired = (node.uid, cordon, wire.read_cordon(record))

        def attempt() -> Node | ApiConflict:
            nonlocal latest
            try:
                answer = self._patch_node(latest, cordon=cordon, record=record, dry_run=False)
            except ApiConflict as err:
                self._cache.clear()
                current = self.node(node.name)
                actual = (current.uid, current.unschedulable, current.cordon)
                if actual == desired:
                    return current
                if actual != original:
                    return err  # raised below, so that it is not retried
                latest = current
                raise  # retried with the new resource version
            return self._parse(_NODE, answer, f"patch node {node.name}").fact()

        after = self._retried(retry.API_WRITE, attempt)
        if isinstance(after, ApiConflict):
            raise after
        self._forget_scheduling(after)
        return self._remember(f"node/{node.name}", after)

    def _forget_scheduling(self, node: Node) -> None:
        """Drop cached results that the cordon or uncordon of `node` changes. Lists of pods stay valid."""
        self._cache = {key: reading for key, reading in tuple(self._cache.items()) if key.startswith("pods/")}
        if node.unschedulable:
            self._recent_reads.forget(NODES)
        else:  # pending pods may now be scheduled
            self._forget_recent_reads()

    def evict(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=True, dry_run=False)

    def delete(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=False, dry_run=False)

    def request_eviction(self, pod: Pod) -> None:
        path = wireevictions.path(pod.namespace)
        body = wireevictions.body(pod)
        what = f"request the eviction of pod {pod.key}"
        self._cache.clear()
        self._forget_recent_reads()
        self._retried(retry.API_WRITE, lambda: self._attempt("POST", path, what, body=body, accepted=409))

    def withdraw(self, request: EvictionRequest) -> None:
        path = wireevictions.path(request.namespace, request.name)
        what = f"withdraw eviction request {request.namespace}/{request.name}"
        self._cache.clear()
        self._retried(retry.API_WRITE, lambda: self._attempt("DELETE", path, what, accepted=404))


class ApiDryRun(_ChangeRequests):
    """Reads a cluster, and sends changes as server-side dry runs."""

    def would_cordon(self, node: Node) -> None:
        self._patch_node(node, cordon=True, record=None, dry_run=True)

    def would_uncordon(self, node: Node) -> None:
        self._patch_node(node, cordon=False, record=None, dry_run=True)

    def would_delete(self, pod: Pod, *, grace_s: int | None, timeout_s: float) -> EvictionAnswer:
        return self._remove_pod(pod, grace_s=grace_s, timeout_s=timeout_s, evict=False, dry_run=True)


def _relabel_patch(pod: Pod, labels: Mapping[str, str | None], record: MoveRecord | None) -> dict[str, Any]:
    """Return the metadata of a patch that sets or removes labels of `pod`, and records the move.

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
