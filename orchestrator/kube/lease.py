"""Keep the run lock in a `coordination.k8s.io` Lease: `kubectl get lease -n kube-system` shows it."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import TYPE_CHECKING, Any

import msgspec

from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.engine.lease import LeaseRecord
from orchestrator.errors import ApiConflict, ApiNotFound, ApiUnreachable
from orchestrator.formats.decoding import decoder
from orchestrator.kube.permissions import KUBE_SYSTEM, RUN_LOCK_NAME
from orchestrator.kube.startup import StartupDetector
from orchestrator.kube.wire import ObjectMeta, WatchEvent, Wire, decode_answer

if TYPE_CHECKING:
    from orchestrator.kube.session import Response, Session


RUN_ANNOTATION = "kube-orchestrator.io/run"
TITLE_ANNOTATION = "kube-orchestrator.io/title"
PROGRESS_ANNOTATION = "kube-orchestrator.io/progress"
#: Much shorter than the lease's duration, so that there is time for a second attempt.
REQUEST_TIMEOUT_S = 4.0

_PATH = f"/apis/coordination.k8s.io/v1/namespaces/{KUBE_SYSTEM}/leases"


class LeaseSpec(Wire):
    """A Lease's spec."""

    holder_identity: str = ""
    acquire_time: datetime | None = None
    renew_time: datetime | None = None
    lease_duration_seconds: int = 0


class LeaseObject(Wire):
    """A Lease."""

    metadata: ObjectMeta
    spec: LeaseSpec = msgspec.field(default_factory=LeaseSpec)

    def fact(self) -> LeaseRecord:
        """Convert to the type of the engine."""
        spec = self.spec
        annotations = self.metadata.annotations or {}
        return LeaseRecord(
            holder=spec.holder_identity,
            run=annotations.get(RUN_ANNOTATION, ""),
            acquired=spec.acquire_time.timestamp() if spec.acquire_time else 0.0,
            renewed=spec.renew_time.timestamp() if spec.renew_time else 0.0,
            duration_s=spec.lease_duration_seconds,
            resource_version=self.metadata.resource_version,
            uid=self.metadata.uid,
            title=annotations.get(TITLE_ANNOTATION, ""),
            progress=annotations.get(PROGRESS_ANNOTATION, ""),
        )


_LEASE = decoder(LeaseObject)
_EVENT = decoder(WatchEvent)


class KubeLeases:
    """The Lease of a cluster; see `engine.lease.LeaseStore`. Requests are not retried here."""

    def __init__(self, session: Session, clock: Clock | None = None) -> None:
        self._session = session
        self._startup = StartupDetector(session, clock or SystemClock())

    def read(self) -> LeaseRecord | None:
        """Read the record; None without one."""
        try:
            return self._lease("GET", f"{_PATH}/{RUN_LOCK_NAME}", body=None, what="read the run lock")
        except ApiNotFound:
            return None

    def create(self, record: LeaseRecord) -> LeaseRecord:
        """Create the record, and return it as stored. Raise ApiConflict if there is one."""
        return self._lease("POST", _PATH, _manifest(record), "take the run lock")

    def replace(self, record: LeaseRecord) -> LeaseRecord:
        """Replace the record if it has not changed, and return it as stored."""
        return self._lease("PUT", f"{_PATH}/{RUN_LOCK_NAME}", _manifest(record), "renew the run lock")

    def delete(self, record: LeaseRecord) -> None:
        """Delete the record if it has not changed."""
        preconditions = {"uid": record.uid, "resourceVersion": record.resource_version}
        body = {"apiVersion": "v1", "kind": "DeleteOptions", "preconditions": preconditions}
        self._send("DELETE", f"{_PATH}/{RUN_LOCK_NAME}", body, "release the run lock")

    def watch(self, since: LeaseRecord, timeout_s: float) -> Iterator[LeaseRecord | None]:
        """Yield changes of the record for `timeout_s`; None if it was deleted.

        Raise ApiError if the watch is refused or breaks, or if the version has expired.
        """
        seconds = max(1, round(timeout_s))
        query = {
            "watch": "1",
            "fieldSelector": f"metadata.name={RUN_LOCK_NAME}",
            "resourceVersion": since.resource_version,
            "timeoutSeconds": str(seconds),
        }
        stream = self._session.stream(_PATH, query=query, read_timeout_s=seconds + REQUEST_TIMEOUT_S)
        what = "watch the run lock"
        try:
            for line in stream.lines():
                event = self._decode(_EVENT, line, what)
                if event.type == "ERROR":
                    raise ApiConflict("the watch on the run lock was closed", remedy="it will be reopened")
                yield None if event.type == "DELETED" else self._decode(_LEASE, event.object, what).fact()
        finally:
            stream.close()

    def _lease(self, method: str, path: str, body: object, what: str) -> LeaseRecord:
        return self._decode(_LEASE, self._send(method, path, body, what).body, what).fact()

    def _send(self, method: str, path: str, body: object, what: str) -> Response:
        answer = self._session.send(method, path, body=body, timeout_s=REQUEST_TIMEOUT_S)
        if answer.status >= 300:
            raise self._startup.failure(answer, what)
        self._startup.record_success()
        return answer

    def _decode[T](self, kind: msgspec.json.Decoder[T], sent: bytes | msgspec.Raw, what: str) -> T:
        """Decode a response. One that is not from an API server counts as no response."""
        return decode_answer(kind, sent, what, self._session.server, ApiUnreachable)


def _manifest(record: LeaseRecord) -> dict[str, Any]:
    """Return the Lease object. Source: `MicroTime` is RFC 3339 with exactly six decimal places."""
    optional = {TITLE_ANNOTATION: record.title, PROGRESS_ANNOTATION: record.progress}
    annotations = {RUN_ANNOTATION: record.run, **{key: text for key, text in optional.items() if text}}
    metadata: dict[str, Any] = {"name": RUN_LOCK_NAME, "namespace": KUBE_SYSTEM, "annotations": annotations}
    if record.resource_version:
        metadata |= {"resourceVersion": record.resource_version, "uid": record.uid}
    return {
        "apiVersion": "coordination.k8s.io/v1",
        "kind": "Lease",
        "metadata": metadata,
        "spec": {
            "holderIdentity": record.holder,
            "acquireTime": _micro_time(record.acquired),
            "renewTime": _micro_time(record.renewed),
            "leaseDurationSeconds": record.duration_s,
        },
    }


def _micro_time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).strftime("%Y-%m-%dT%H:%M:%S.%fZ")
