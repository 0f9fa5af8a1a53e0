"""Turn failed responses into errors with a hint.

Messages are shortened. A body that is not a Status is never shown, because a proxy's page may contain secrets.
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
from orchestrator.messages import suggest

MESSAGE_LIMIT = 256
#: Source: etcd, `rpctypes.ErrGRPCNoSpace`. API servers pass it on with status 500. It does not clear by itself.
_ETCD_FULL = "mvcc: database space exceeded"
#: The response of a TLS server to plain HTTP. Source: Go, `net/http`.
_HTTP_TO_HTTPS = b"Client sent an HTTP request to an HTTPS server"
#: From a gateway, or from a server that is starting or stopping, or whose etcd or webhook does not respond.
_UNAVAILABLE = (500, 502, 503, 504)
_ERRORS_BY_STATUS: Mapping[int, tuple[type[ApiError], str]] = {
    401: (ApiUnauthorized, "they are invalid, revoked or expired: log in again, or get a new kubeconfig"),
    404: (ApiNotFound, "check the name and the context"),
    409: (ApiConflict, "another client changed the object at the same time; run the command again"),
    429: (ApiThrottled, "the API server is overloaded; try again later"),
}


#: The fix for expired kubeadm certificates. They all expire on the same day, so an API server with only a new serving
#: certificate could no longer connect to etcd.
RENEWAL = suggest.orchestrator("certificates renew")
#: Source: "Certificate Management" in the documentation of k3s and of RKE2.
RENEWAL_BY_RESTART = "k3s and RKE2 renew them when their service restarts"


def from_response(status: int, headers: Mapping[str, str], body: bytes, what: str, choice: Choice) -> ApiError:
    """Return the error for a failed response. `what` is the request in words, such as `read node n1`.

    `choice` is the kubeconfig context in use.
    """
    status_object = read_status(body)
    error_type, remedy = _classify(status)
    if status_object and _ETCD_FULL in status_object.message:
        error_type = ApiError
        remedy = f"free up space in etcd, then run: {suggest.orchestrator('etcd disarm')}"
    text = f"cannot {what}: {message(status_object, status)}"
    if status == 400 and _HTTP_TO_HTTPS in body:
        remedy = f"in the kubeconfig, put https:// in front of the server of cluster {choice.cluster}"
    if status == 401:
        text = f"the cluster rejected the credentials of context {choice.context or 'in-cluster'}"
    return error_type(
        text,
        remedy=remedy,
        status=status,
        reason=status_object.reason if status_object else "",
        retry_after_s=retry_after(headers, status_object) if error_type.retryable else None,
    )


def _classify(status: int) -> tuple[type[ApiError], str]:
    """Return the error class and the hint for an HTTP status."""
    if status == 403:
        return ApiForbidden, missing_permission_remedy()
    if status in _UNAVAILABLE:
        return ApiUnreachable, outage_remedy()
    return _ERRORS_BY_STATUS.get(status, (ApiError, "see the API server's message above"))


def missing_permission_remedy() -> str:
    """Return the hint for a 403."""
    return f"ask for the permission; to see what each command needs: {suggest.orchestrator('help rbac')}"


def outage_remedy() -> str:
    """Return the hint for an API server that is down."""
    return f"to check the control plane without the API: {suggest.orchestrator('etcd status')}"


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
    """Return the hint for a server certificate that cannot be verified. `why` is OpenSSL's reason."""
    if "has expired" in why or "not yet valid" in why:
        return f"check this machine's clock; if it is correct, run: {RENEWAL}\n{RENEWAL_BY_RESTART}"
    if "mismatch" in why:
        return "in the kubeconfig, use a server name that the certificate lists, or set tls-server-name"
    return "the CA in the kubeconfig did not issue this certificate; get a new kubeconfig"
