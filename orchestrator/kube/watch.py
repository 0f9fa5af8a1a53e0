"""Watch objects: reopen lost connections, and list again after 410.

A `relist` argument lists the objects, and returns them with the list's resource version. `obj.fact()` converts an API
object to its type in `kube.model`, where a `Budget` is a PodDisruptionBudget.
"""

from __future__ import annotations

import threading
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from types import TracebackType
from typing import TYPE_CHECKING, Any, Protocol

import msgspec
from urllib3.exceptions import ReadTimeoutError

from orchestrator.errors import ApiError, ApiUnreachable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.model import Budget, Pod, PodChange, PodList
from orchestrator.kube.wire import BudgetObject, ObjectMeta, Status, WatchEvent, decode_answer
from orchestrator.kube.wirepods import PodObject

if TYPE_CHECKING:
    from orchestrator.kube.session import Session, WatchStream


class Object(Protocol):
    """An object of the API."""

    @property
    def metadata(self) -> ObjectMeta:
        """Its metadata."""


#: The duration of one watch request, so that silently dropped connections are noticed.
WATCH_S = 60
#: How long after that time silence counts as a broken connection.
SILENCE_S = 15.0
#: The pauses before a watch is reopened. The last one repeats.
REOPEN_S = (0.1, 0.25, 0.5, 1.0, 2.0, 5.0)
#: This many rejections in a row (19 to 40 s) are retried, because the server may still be loading RBAC objects.
MAX_REJECTIONS = 8

GONE = 410
BUDGETS = "/apis/policy/v1/poddisruptionbudgets"

_EVENT = decoder(WatchEvent)
_STATUS = decoder(Status)


class Expired(Exception):
    """The requested resource version has expired."""


class Watch[T]:
    """A context manager around a blocking iterator. Leaving the context, from any thread, ends the iterator.

    `follow(watch)` creates that iterator, and opens its connections with `watch.events`, so that they can be closed:

        with Watch(lambda watch: watch.events(path, query), session) as events:
            for event in events: ...
    """

    def __init__(self, follow: Callable[[Watch[T]], Iterator[T]], session: Session) -> None:
        self._follow = follow
        self._session = session
        self._closed = threading.Event()
        self._stream: WatchStream | None = None
        self._lock = threading.Lock()

    def __enter__(self) -> Iterator[T]:
        return self._follow(self)

    def __exit__(
        self, kind: type[BaseException] | None, err: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._closed.set()
        with self._lock:
            if self._stream:
                self._stream.close()

    @property
    def closed(self) -> bool:
        """Whether the context was left."""
        return self._closed.is_set()

    def events(
        self, path: str, query: Mapping[str, str], *, timeout_s: int = WATCH_S, silence_s: float = SILENCE_S
    ) -> Iterator[WatchEvent]:
        """Yield the events of one connection. Raise Expired if the response or an event has the status 410."""
        watch_query = {**query, "watch": "1", "allowWatchBookmarks": "true", "timeoutSeconds": str(timeout_s)}
        try:
            stream = self._session.stream(path, query=watch_query, read_timeout_s=timeout_s + silence_s)
        except ApiError as err:
            if err.status == GONE:
                raise Expired from err
            raise
        with self._lock:
            self._stream = stream
            if self.closed:
                stream.close()
        for line in stream.lines():
            if line.strip():
                yield self._decode_event(line)

    def decode[D](self, body_decoder: msgspec.json.Decoder[D], sent: bytes | msgspec.Raw) -> D:
        """Decode what the server sent. Raise FactUnreadable if it is not from an API server."""
        return decode_answer(body_decoder, sent, "follow a watch", self._session.server)

    def _decode_event(self, line: bytes) -> WatchEvent:
        """Decode one line of the stream. Raise an ERROR event as an exception."""
        event = self.decode(_EVENT, line)
        if event.type != "ERROR":
            return event
        status = self.decode(_STATUS, event.object)
        if status.code == GONE:
            raise Expired
        message = f"the watch failed: {status.message[:256]}"
        raise ApiUnreachable(message, remedy="it will be reopened", status=status.code)

    def back_off(self, failures: int) -> None:
        """Wait before reopening, longer after more consecutive failures. Leaving the context ends the wait."""
        self._closed.wait(REOPEN_S[min(failures, len(REOPEN_S) - 1)])


@dataclass(frozen=True, slots=True)
class Listed[T]:
    """All objects, after a list."""

    objects: tuple[T, ...]


@dataclass(frozen=True, slots=True)
class Changed[T]:
    """An object was created, changed or deleted."""

    object: T
    deleted: bool


@dataclass(frozen=True, slots=True)
class Gap:
    """The connection was lost."""

    why: str
    silent_s: float  # how long the server had been silent before that was noticed
    api_down: bool = False  # the API server is unreachable


type Change[T] = Listed[T] | Changed[T] | Gap


def objects[W: Object](
    session: Session, path: str, query: Mapping[str, str], wire_type: type[W], relist: Callable[[], tuple[list[W], str]]
) -> Watch[Change[W]]:
    """List and watch the objects that `query` selects. After each gap, list them again."""
    return Watch(lambda watch: _list_and_watch(watch, path, query, wire_type, relist), session)


def pods(
    session: Session, since: PodList, query: Mapping[str, str], relist: Callable[[], tuple[list[PodObject], str]]
) -> Watch[PodChange]:
    """Watch the pods that `query` selects, after the list `since`."""

    def follow(watch: Watch[PodChange]) -> Iterator[PodChange]:
        known = {pod.uid: pod for pod in since.pods}
        version = since.resource_version
        changes = _list_and_watch(
            watch, "/api/v1/pods", query, PodObject, relist, start_version=version, resume_after_gap=bool(version)
        )
        for change in changes:
            match change:
                case Listed(items):
                    current = {pod.uid: pod for pod in map(PodObject.fact, items)}
                    yield from _differences(known, current)
                    known = current
                case Changed(obj, deleted):
                    pod = obj.fact()
                    known.pop(pod.uid, None)
                    if not deleted:
                        known[pod.uid] = pod
                    yield PodChange(pod, gone=deleted)
                case Gap():
                    pass

    return Watch(follow, session)


def _differences(known: dict[str, Pod], current: dict[str, Pod]) -> Iterator[PodChange]:
    """Yield what has changed since `known`. Both are by UID."""
    for uid in known.keys() - current.keys():
        yield PodChange(known[uid], gone=True)
    for uid, pod in current.items():
        if known.get(uid) != pod:
            yield PodChange(pod, gone=False)


def budgets(session: Session, relist: Callable[[], tuple[Sequence[Budget], str]]) -> Watch[Budget]:
    """Watch all PDBs, beginning with their current state. A deleted PDB has no selector, so it covers no pod."""

    def follow(watch: Watch[Budget]) -> Iterator[Budget]:
        known: dict[str, Budget] = {}
        for change in _list_and_watch(watch, BUDGETS, {}, BudgetObject, relist):
            match change:
                case Listed(items):  # already converted by `relist`
                    current = {budget.key: budget for budget in items}
                    yield from (replace(known[key], selector=None) for key in known.keys() - current.keys())
                    yield from current.values()
                    known = current
                case Changed(obj, deleted):
                    budget = replace(obj.fact(), selector=None) if deleted else obj.fact()
                    known[budget.key] = budget
                    yield budget
                case Gap():
                    pass

    return Watch(follow, session)


def _list_and_watch[W: Object, T](
    watch: Watch[Any],
    path: str,
    query: Mapping[str, str],
    wire_type: type[W],
    relist: Callable[[], tuple[Sequence[T], str]],
    *,
    start_version: str = "",
    resume_after_gap: bool = False,
) -> Iterator[Listed[T] | Changed[W] | Gap]:
    """Yield all changes until the context is left.

    Begin with a list, unless there is a `start_version`. List again after a lost connection, unless `resume_after_gap`
    is set. `Listed` contains whatever `relist` returns, while `Changed` always contains a `wire_type`.
    """
    # Source: API concepts, "Efficient detection of changes": after 410, list again; bookmarks update the version.
    object_decoder = decoder(wire_type)
    version = start_version  # empty when a list is due
    failures = 0  # since the last event; they lengthen the pause
    rejections = 0  # consecutive errors that are not retryable
    while not watch.closed:
        try:
            if not version:
                items, version = relist()
                yield Listed(tuple(items))
            for event in watch.events(path, {**query, "resourceVersion": version}):
                failures = 0
                rejections = 0
                obj = watch.decode(object_decoder, event.object)
                version = obj.metadata.resource_version or version
                if event.type != "BOOKMARK":
                    yield Changed(obj, deleted=event.type == "DELETED")
        except Expired:
            rejections = 0
            version = ""
            yield Gap("the watch has expired", silent_s=0.0)
            watch.back_off(failures)
            failures += 1
        except ApiError as err:
            if not resume_after_gap:
                version = ""
            timed_out = isinstance(err.__cause__, ReadTimeoutError)
            yield Gap(
                str(err), silent_s=WATCH_S + SILENCE_S if timed_out else 0.0, api_down=isinstance(err, ApiUnreachable)
            )
            rejections = 0 if err.retryable else rejections + 1
            if rejections > MAX_REJECTIONS:
                raise
            watch.back_off(failures)
            failures += 1
        else:  # the request has ended normally, so the shortest pause is enough
            rejections = 0
            watch.back_off(failures=0)
