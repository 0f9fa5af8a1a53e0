"""A small API client for populating and inspecting a lab control plane as one of its users."""

from __future__ import annotations

import json
import re
import time
from concurrent.futures import ThreadPoolExecutor
from typing import TYPE_CHECKING, Any, Self

import urllib3

from lab import versions
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Callable, Iterable
    from types import TracebackType

    from lab.api.tier import ControlPlane

_TOGETHER = 16
_TIMEOUT_S = 30.0
MERGE = "application/merge-patch+json"


class Client:
    """Requests as one user. A context manager."""

    def __init__(self, plane: ControlPlane, user: str = "load") -> None:
        self._server = plane.server
        self._version = plane.version
        self._token = plane.token(user)
        self._pool = urllib3.PoolManager(
            maxsize=_TOGETHER, ca_certs=str(plane.certificate_authority), timeout=_TIMEOUT_S, retries=False
        )

    def __enter__(self) -> Self:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, err: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._pool.clear()

    def ask(self, method: str, path: str, body: object = None, *, content_type: str = "application/json") -> Any:
        """Send a request, and return the answer's JSON.

        Raises:
            LabError: The request failed.
        """
        status, answer = self.attempt(method, path, body, content_type=content_type)
        if status >= 300:
            raise LabError(f"{method} {path}: {status} {answer.get('message', '')}", remedy="see the API server's log")
        return answer

    def attempt(
        self, method: str, path: str, body: object = None, *, content_type: str = "application/json"
    ) -> tuple[int, Any]:
        """Send a request, and return the status and the JSON of the answer. An old server gets the beta API."""
        path, body = _for_version(self._version, path, body)
        headers = {"Authorization": f"Bearer {self._token}", "Content-Type": content_type}
        payload = None if body is None else json.dumps(body).encode()
        answer = self._pool.request(method, f"{self._server}{path}", body=payload, headers=headers)
        return answer.status, json.loads(answer.data) if answer.data[:1] in (b"{", b"[") else {}

    def get(self, path: str) -> Any:
        """Return what is there."""
        return self.ask("GET", path)

    def create(self, *objects: dict[str, Any]) -> list[Any]:
        """Create objects, many at once, and give them as stored, in order."""
        if len(objects) == 1:
            return [self.ask("POST", collection(objects[0]), objects[0])]
        with ThreadPoolExecutor(_TOGETHER) as pool:
            return list(pool.map(lambda each: self.ask("POST", collection(each), each), objects))

    def patch(self, path: str, change: object) -> Any:
        """Merge `change` into an object."""
        return self.ask("PATCH", path, change, content_type=MERGE)

    def delete(self, paths: Iterable[str], *, now: bool = False) -> None:
        """Delete objects, many at once; those that are gone already are fine."""
        query = "?gracePeriodSeconds=0" if now else ""
        with ThreadPoolExecutor(_TOGETHER) as pool:
            for path, (status, _) in pool.map(lambda p: (p, self.attempt("DELETE", p + query)), paths):
                if status >= 300 and status != 404:
                    raise LabError(f"DELETE {path}: {status}", remedy="see the API server's log")

    def wait(self, what: str, ready: Callable[[], bool], *, timeout_s: float = 120, pause_s: float = 0.05) -> None:
        """Wait until `ready` returns true.

        Raises:
            LabError: The wait timed out.
        """
        deadline = time.monotonic() + timeout_s
        while not ready():
            if time.monotonic() > deadline:
                raise LabError(f"waited {timeout_s:.0f} s for {what}", remedy="see the control plane logs")
            time.sleep(pause_s)


#: Resource -> the first minor version in which it is stable. Source: Kubernetes, "Deprecated API Migration Guide".
_STABLE_SINCE = {"poddisruptionbudgets": 21, "endpointslices": 21, "cronjobs": 21, "eviction": 22}


def _for_version(version: str, path: str, body: object) -> tuple[str, object]:
    """Return the path and the body of a request in the beta API, if this version lacks the stable one."""
    segments = path.partition("?")[0].split("/")
    if not any(versions.before(version, _STABLE_SINCE.get(segment, 0)) for segment in segments):
        return path, body
    if isinstance(body, dict) and "apiVersion" in body:
        body = {**body, "apiVersion": re.sub("/v1$", "/v1beta1", body["apiVersion"])}
    return re.sub("^(/apis/[^/]+)/v1/", r"\1/v1beta1/", path), body


_PLURALS = {"NetworkPolicy": "networkpolicies"}


def collection(described: dict[str, Any]) -> str:
    """Return the path under which an object is created.

    Source: API concepts, "Resource URIs"; plurals of the kinds used here are regular.
    """
    version, kind, metadata = described["apiVersion"], described["kind"], described["metadata"]
    root = "/api/v1" if version == "v1" else f"/apis/{version}"
    where = f"/namespaces/{metadata['namespace']}" if "namespace" in metadata else ""
    plural = _PLURALS.get(kind, f"{kind.lower()}s")
    return f"{root}{where}/{plural}"
