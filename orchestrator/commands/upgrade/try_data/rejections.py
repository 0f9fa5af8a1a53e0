"""Parse why an API server rejected an object during the data check. Pure."""

from __future__ import annotations

import re
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from orchestrator.cluster.facts.sections import Section
from orchestrator.formats.decoding import decoder

#: Errors caused by the copy, not by the object. Source: k8s.io/apiextensions-apiserver 1.36; etcd's and gRPC's clients.
_CAUSED_BY_COPY = re.compile(r"conversion webhook for |etcdserver: |rpc error: |context (deadline|canceled)|Timeout: ")


class RejectionCause(NamedTuple):
    """One reason why a server did not accept an object."""

    field: str  # "" if the reason concerns the whole object
    message: str


@dataclass(frozen=True, slots=True)
class Rejection:
    """Why an API server did not accept an object."""

    request: str  # `update` or `create`; "" if none was sent
    status: int  # of HTTP
    causes: tuple[RejectionCause, ...]
    is_unserved: bool  # the server does not serve the object's kind, so no request was sent

    @property
    def failed_validation(self) -> bool:
        """Whether the server could read the object, but did not accept its contents."""
        return self.status in (400, 403, 422)

    @property
    def unreadable(self) -> bool:
        """Whether the server cannot decrypt or decode the object."""
        is_server_error = self.request == "update" and self.status == 500
        caused_by_copy = _CAUSED_BY_COPY.search(self.causes[0].message) is not None
        return is_server_error and not caused_by_copy

    @property
    def is_conclusive(self) -> bool:
        """Whether the response is about the object, and not about the state of the server."""
        return self.failed_validation or self.unreadable or self.is_unserved


class _StatusCause(msgspec.Struct):
    field: str = ""
    message: str = ""


class _StatusDetails(msgspec.Struct):
    causes: list[_StatusCause] = []


class _FailureStatus(msgspec.Struct):
    message: str = ""
    details: _StatusDetails | None = None


def parse_rejection(section: Section) -> tuple[str, Rejection]:
    """Return the object's etcd key and its rejection, from one section of the output of `try_data.sh`."""
    key, _, text = section.text.partition("\n")
    request, code = section.fields
    try:
        status = decoder(_FailureStatus).decode(text.encode())
    except msgspec.DecodeError:  # none, or cut off
        status = _FailureStatus()
    listed = status.details.causes if status.details else []
    causes = tuple(dict.fromkeys(RejectionCause(cause.field, cause.message) for cause in listed if cause.field))
    general_cause = RejectionCause("", status.message or f"the server returned HTTP {code}")
    is_unserved = request == "unserved"
    return key, Rejection(
        request="" if is_unserved else request,
        status=int(code),
        causes=causes or (general_cause,),
        is_unserved=is_unserved,
    )
