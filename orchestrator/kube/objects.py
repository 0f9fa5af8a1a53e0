"""Read and write untyped objects of any kind. Code that makes decisions uses the typed readers in `cluster`."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Any

from orchestrator.engine import retry
from orchestrator.errors import ApiConflict, ApiError, ApiNotFound, ApiThrottled, ApiUnauthorized
from orchestrator.formats.decoding import decoder
from orchestrator.kube.cluster import CHUNK_SIZE, MERGE_PATCH, ApiReader
from orchestrator.kube.watch import GONE
from orchestrator.kube.wire import ListObject

if TYPE_CHECKING:
    from orchestrator.kube.session import Response


_JsonObject = dict[str, Any]
_OBJECT_DECODER = decoder(_JsonObject)
_PAGE_DECODER = decoder(ListObject[_JsonObject])
#: The limit of the first page, when object sizes are still unknown. One object can exceed 1 MB.
_FIRST_PAGE_ITEMS = 20
#: The size of the other pages. Decoded, a page takes up to ten times as much memory.
_PAGE_BYTES = 1 << 20
#: The reason of a 409 for a name that is taken. Other 409s, such as one about the namespace's quota, are temporary.
_ALREADY_EXISTS = "AlreadyExists"


class ApiObjects(ApiReader):
    """Reads and writes objects by the paths of the API."""

    def list_objects(self, path: str, selector: str = "") -> list[_JsonObject]:
        """List objects, page by page. Items of a list have no `kind`."""
        query = {"labelSelector": selector} if selector else {}
        items, _ = self._list(path, _JsonObject, query, f"list {path.rpartition('/')[2]}")
        return items

    def pages(self, path: str, query: Mapping[str, str]) -> Iterator[list[_JsonObject]]:
        """List objects and yield them page by page, for lists that do not fit in memory."""
        # Source: API concepts, "Retrieving large results sets in chunks": if the list expires in between, the response
        # is 410 with a token for the remaining objects in their current state.
        what = f"list {path.rpartition('/')[2]}"
        limit = _FIRST_PAGE_ITEMS
        token = ""
        while True:
            paging = {"limit": str(limit)}
            if token:
                paging["continue"] = token
            answer = self._get(path, {**query, **paging}, what, allow_status=GONE if token else None)
            page = self._parse(_PAGE_DECODER, answer, what)  # the Status of a 410 decodes as an empty page with a token
            items = page.items or []
            next_token = page.metadata.continue_
            can_continue = next_token not in ("", token)
            if answer.status == GONE and not can_continue:
                raise self._session.failure(answer, what)
            yield items
            token = next_token
            if not token:
                return
            if items:
                limit = _next_page_limit(item_count=len(items), size_bytes=len(answer.body))

    def get_or_none(self, path: str) -> _JsonObject | None:
        """Read one object. Return None if it does not exist."""
        try:
            return self._json("GET", path)
        except ApiNotFound:
            return None

    def text(self, path: str, query: Mapping[str, str]) -> str:
        """Read plain text, such as the log of a pod, without retries."""
        return self._attempt("GET", path, f"read {path}", query=query, accept="*/*").body.decode(errors="replace")

    def create_if_missing(self, path: str, body: _JsonObject) -> bool:
        """Create an object. Return False if one of that name exists."""
        post = partial(self._attempt, "POST", path, f"write {path}", body=body)
        return self._retried(retry.API_WRITE, lambda: _try_create(post))

    def identity(self) -> str:
        """Return the UID of kube-system, which distinguishes clusters of the same name; "" if there is none."""
        namespace = self.get_or_none("/api/v1/namespaces/kube-system")
        return str(namespace["metadata"]["uid"]) if namespace else ""

    def merge(self, path: str, body: _JsonObject) -> None:
        """Change fields of an object. Source: RFC 7386, JSON Merge Patch: a list replaces the whole list."""
        self._json("PATCH", path, body=body, content_type=MERGE_PATCH)

    def write(
        self, path: str, manifest: Mapping[str, Any], *, manager: str, skip_create: bool = False, dry_run: bool = False
    ) -> None:
        """Create an object, or patch it if it exists. A patch replaces whole lists, and leaves finalizers unchanged.

        With `skip_create`, it is only patched; `manifest` then needs only the fields to set. A rejection is
        raised immediately, even a temporary one, because the caller may have other objects to write first.
        """
        # Server-Side Apply would reject what the API server itself stores, such as a duplicate port or variable in a
        # container, and would parse strings as YAML, which changes some. Source: apimachinery,
        # `managedfields/internal/structuredmerge.go`, Apply: "Don't allow duplicates in the applied object".
        query = {"fieldManager": manager, "fieldValidation": "Strict"}
        if dry_run:
            query["dryRun"] = "All"
        what = f"write {path}"
        if not skip_create:
            collection_path, _, _ = path.rpartition("/")
            post = partial(self._send_until_answered, "POST", collection_path, what, query=query, body=manifest)
            created = _try_create(post)
            if created:
                return
        metadata = {key: value for key, value in manifest["metadata"].items() if key != "finalizers"}
        changes = {**manifest, "metadata": metadata}
        self._send_until_answered("PATCH", path, what, query=query, body=changes, content_type=MERGE_PATCH)

    def remove(self, path: str, uid: str) -> None:
        """Delete the object with this UID. Do nothing if it is gone, or if another object has taken its name."""
        # Source: Kubernetes, `DefaultGarbageCollectionPolicy` of Jobs: without a policy, their pods would stay.
        body = {"preconditions": {"uid": uid}, "propagationPolicy": "Background"}
        with suppress(ApiNotFound, ApiConflict):
            self._send_until_answered("DELETE", path, f"delete {path}", body=body)

    def _send_until_answered(self, method: str, path: str, what: str, **request: Any) -> Response:
        """Retry a request until the server responds without throttling it. Raise any other error immediately."""
        return self._retried_unless(_is_answered, retry.API_WRITE, lambda: self._attempt(method, path, what, **request))

    def _json(self, method: str, path: str, **request: Any) -> _JsonObject:
        what = f"{'read' if method == 'GET' else 'write'} {path}"
        answer = self._retried(retry.API_READ, lambda: self._attempt(method, path, what, **request))
        return self._parse(_OBJECT_DECODER, answer, what)


def _next_page_limit(*, item_count: int, size_bytes: int) -> int:
    """Return how many objects fit in a page, if they are as large as those of the last one."""
    items_that_fit = _PAGE_BYTES * item_count // size_bytes
    return max(1, min(CHUNK_SIZE, items_that_fit))


def _try_create(post: Callable[[], Response]) -> bool:
    """Send a request that creates an object. Return False if its name is taken."""
    try:
        post()
    except ApiConflict as err:
        if err.reason == _ALREADY_EXISTS:
            return False
        raise
    return True


def _is_answered(err: ApiError) -> bool:
    return err.status is not None and not isinstance(err, ApiThrottled)


def is_refusal(err: ApiError) -> bool:
    """Whether the error concerns one object or kind: the API server responded, and authenticated this user."""
    return err.status is not None and not isinstance(err, ApiUnauthorized)
