"""Turn failed responses into errors with a remedy.

Messages are shortened. A body that is not a Status is never shown: the page of a proxy may contain secrets.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping

from orchestrator.errors import (
    ApiConflict,
    ApiError,
    ApiForbidden,
    ApiNotFound,
    ApiThrottled,
    ApiUnauthorized,
    ApiUnreachable,
)
from orchestrator.kube.kubeconfig import Choice
from orchestrator.kube.wire import Status, read_status

MESSAGE_LIMIT = 256
#: Source: etcd, `rpctypes.ErrGRPCNoSpace`. API servers pass it on with status 500, and it lasts until somebody acts.
_FULL = "mvcc: database space exceeded"
#: The answer of a TLS server to plain HTTP. Source: Go, `net/http`.
_PLAIN = b"Client sent an HTTP request to an HTTPS server"
_DOWN = (ApiUnreachable, "is the control plane healthy? try again")
_KINDS: Mapping[int, tuple[type[ApiError], str]] = {
    401: (ApiUnauthorized, "they are invalid, revoked or expired: fetch a new kubeconfig or log in again"),
    403: (ApiForbidden, "ask for the permission; `orchestrator help rbac` lists what each command needs"),
    404: (ApiNotFound, "check the name and the context"),
    409: (ApiConflict, "another client changed the object at the same time: repeat the command"),
    429: (ApiThrottled, "the API server is overloaded: try later"),
    # From a gateway, or from a server that is starting or stopping, or whose etcd or webhook does not answer.
    500: _DOWN,
    502: _DOWN,
    503: _DOWN,
    504: _DOWN,
}


#: The remedy for ended certificates of kubeadm. All end on the same day: with a new one for the API server only, that
#: server could not log in to etcd any more.
RENEWAL = "orchestrator certificates renew"
#: Source: "Certificate Management" in the documentation of each.
RENEWAL_BY_RESTART = "k3s and RKE2 renew them when their service restarts"


def from_response(status: int, headers: Mapping[str, str], body: bytes, what: str, choice: Choice) -> ApiError:
    """Return the error for a failed response. `what` is the request in words, such as `read node n1`."""
    status_object = read_status(body)
    kind, remedy = _KINDS.get(status, (ApiError, "see the API server's message"))
    if status_object and _FULL in status_object.message:
        kind, remedy = ApiError, "free space in etcd, then: orchestrator etcd disarm"
    text = f"cannot {what}: {message(status_object, status)}"
    if status == 400 and _PLAIN in body:
        remedy = f"write https:// before the server of cluster {choice.cluster} in the kubeconfig"
    if status == 401:
        text = f"the cluster does not accept the credentials of context {choice.context or 'in-cluster'}"
    return kind(
        text,
        remedy=remedy,
        status=status,
        reason=status_object.reason if status_object else "",
        retry_after_s=retry_after(headers, status_object) if kind.retryable else None,
    )


def message(status_object: Status | None, status: int) -> str:
    """Return the server's message, shortened to a line."""
    text = status_object.message if status_object and status_object.message else f"HTTP {status}"
    return " ".join(text.split())[:MESSAGE_LIMIT]


def retry_after(headers: Mapping[str, str], status_object: Status | None) -> float | None:
    """Return the seconds that the server asked to wait, or None. The header takes precedence over the Status."""
    with contextlib.suppress(ValueError):
        if (value := headers.get("Retry-After")) is not None:
            return max(0.0, float(value))
    if status_object and status_object.details and status_object.details.retry_after_seconds:
        return float(status_object.details.retry_after_seconds)
    return None


def distrust_remedy(why: str) -> str:
    """Return the remedy for a server certificate that cannot be verified. `why` is OpenSSL's reason."""
    if "has expired" in why or "not yet valid" in why:
        return f"look at this machine's clock; if it is right: {RENEWAL}\n{RENEWAL_BY_RESTART}"
    if "mismatch" in why:
        return "the kubeconfig's server is not a name in that certificate: use one that is, or set tls-server-name"
    return "the kubeconfig's certificate-authority is not that server's: fetch a fresh kubeconfig"
