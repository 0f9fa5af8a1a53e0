"""Small records that everyone who works on a cluster can see: the annotations of a Lease in kube-system.

They store `orchestrator hold` requests and the progress of rollouts. The run lock is a different Lease, which is
deleted after each run, while this one stays. A ConfigMap would need another permission, but every role that can take
the run lock may already create Leases.
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any, Protocol

from orchestrator.engine import retry
from orchestrator.kube.objects import ApiObjects
from orchestrator.kube.permissions import KUBE_SYSTEM, RECORDS_NAME

_PREFIX = "kube-orchestrator.io/"
_LEASES = f"/apis/coordination.k8s.io/v1/namespaces/{KUBE_SYSTEM}/leases"
_PATH = f"{_LEASES}/{RECORDS_NAME}"
#: The size that callers should keep all records under.
#: Source: apimachinery, `TotalAnnotationSizeLimitB`: all annotations of an object may have 256 KiB.
CAPACITY_BYTES = 200_000
#: Short, because callers can do without a cluster that is down.
RETRY_TIMEOUT_S = 5.0

#: Name -> JSON. A name has up to 63 letters, digits, dots and dashes.
Records = Mapping[str, str]


class RecordStore(Protocol):
    """The records of one cluster."""

    def read(self) -> Records:
        """Return all records."""

    def update(self, change: Callable[[Records], Records]) -> Records:
        """Store and return `change(records)`. It is called again if somebody else has written in the meantime."""


class LeaseRecords(ApiObjects):
    """See `RecordStore`."""

    def read(self) -> Records:
        """Read the Lease."""
        return _records_of(self.get_or_none(_PATH))

    def update(self, change: Callable[[Records], Records]) -> Records:
        """Write the Lease, unless nothing changes."""

        def attempt() -> Records:
            lease = self.get_or_none(_PATH)
            before = _records_of(lease)
            after = change(before)
            if after != before:
                self._write_lease(lease, after)
            return after

        return self._retried(retry.API_WRITE, attempt)

    def _write_lease(self, existing: Mapping[str, Any] | None, records: Records) -> None:
        what = "store holds and rollouts"
        ours = {_PREFIX + name: text for name, text in records.items()}
        if not existing:
            self._attempt("POST", _LEASES, what, body={"metadata": {"name": RECORDS_NAME, "annotations": ours}})
            return
        # The metadata includes the resource version, so a concurrent write causes a conflict and a retry.
        metadata = existing["metadata"]
        foreign = {key: text for key, text in metadata.get("annotations", {}).items() if not key.startswith(_PREFIX)}
        self._attempt("PUT", _PATH, what, body={"metadata": {**metadata, "annotations": foreign | ours}})


def _records_of(lease: Mapping[str, Any] | None) -> Records:
    annotations = lease["metadata"].get("annotations", {}) if lease else {}
    return {key.removeprefix(_PREFIX): text for key, text in annotations.items() if key.startswith(_PREFIX)}
