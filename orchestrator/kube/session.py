"""Send requests to one API server.

`Session.send` repeats a request only with refreshed credentials, a reloaded CA, or the beta API of an old server.
`with_retries` retries failures.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import sys
import threading
import time
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import quote, urlencode

import msgspec
import urllib3
from kubernetes.client import ApiClient
from kubernetes.client.rest import RESTResponse

from orchestrator.engine import retry
from orchestrator.engine.clock import Clock, SystemClock
from orchestrator.errors import ApiError, ApiUnauthorized, ApiUnreachable, OrchestratorError
from orchestrator.kube import beta_apis, expiry, failures, kubeconfig, proxies, transport
from orchestrator.kube.connection_errors import CLOSED_BY_SERVER, root_cause
from orchestrator.kube.context_validation import validate_context
from orchestrator.kube.identity import Identities, UserIdentity
from orchestrator.kube.kubeconfig_file import User
from orchestrator.kube.wire import read_status

CONNECT_TIMEOUT_S = 5.0
#: How long a server that has never responded is retried, over all requests. It is probably down or the wrong one, and
#: someone is waiting. A server that has responded may just be restarting, and gets the caller's full retry period.
FIRST_CONTACT_S = 10.0
#: One request gets this share of that time, so that another API server can be tried, but at least the minimum.
_ATTEMPT_SHARE = 0.8
_MIN_ATTEMPT_S = 2.0
#: What a load balancer responds if no API server is behind it.
_GATEWAY_ERRORS = (502, 503, 504)
#: Characters that are valid in the name of a header. Source: client-go `headerKeyEscape`, which also escapes `%`.
_HEADER_NAME_SAFE = "!#$&'*+-.^_`|~"


@dataclass(frozen=True, slots=True)
class Response:
    """A response with any status."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class WatchStream:
    """A streaming response: the lines of a watch."""

    def __init__(self, response: urllib3.BaseHTTPResponse, beta: beta_apis.BetaRequest | None = None) -> None:
        self._response = response
        self._beta = beta

    def lines(self) -> Iterator[bytes]:
        """Yield each line as it arrives, until the server or `close` ends the stream.

        Raise ApiUnreachable if the connection breaks, or if no data arrives within the read timeout.
        """
        rest = b""
        try:
            for chunk in self._response.stream(65536, decode_content=True):
                *complete_lines, rest = (rest + chunk).split(b"\n")
                yield from map(self._beta.convert, complete_lines) if self._beta else complete_lines
        except (urllib3.exceptions.HTTPError, OSError, ValueError) as err:
            raise ApiUnreachable(f"the watch was interrupted: {root_cause(err)}", remedy="it will be reopened") from err

    def close(self) -> None:
        """End the stream, from any thread."""
        with contextlib.suppress(Exception):  # a stream that is already closing has nothing to shut down
            self._response.shutdown()


class _FirstContact:
    """Limits the wait for a server that has never responded to `FIRST_CONTACT_S`, counted from the first request."""

    def __init__(self, clock: Clock) -> None:
        self.has_response = False  # an API server has sent a response, with any status
        self.expects_api = False  # the server should be up or come back, so it is worth waiting for
        self._clock = clock
        self._deadline: float | None = None

    @property
    def limits_wait(self) -> bool:
        """Whether the wait is still limited."""
        return not (self.has_response or self.expects_api)

    def note_request(self) -> None:
        """Start the countdown, unless it is already running."""
        if self._deadline is None:
            self._deadline = self._clock.now() + FIRST_CONTACT_S

    def cap(self, timeout_s: float) -> float:
        """Shorten the timeout of a request to its share of the remaining time."""
        if not self.limits_wait or self._deadline is None:
            return timeout_s
        share_s = _ATTEMPT_SHARE * (self._deadline - self._clock.now())
        return min(timeout_s, max(share_s, _MIN_ATTEMPT_S))

    def allows_retry_after(self, pause_s: float) -> bool:
        """Return whether any time is left after this pause."""
        if not self.limits_wait or self._deadline is None:
            return True
        return pause_s < self._deadline - self._clock.now()


class Session:
    """Sends requests to one API server as one user. Thread-safe."""

    def __init__(self, choice: kubeconfig.Choice, clock: Clock | None = None) -> None:
        self.identities = Identities(choice)
        cluster = self.identities.cluster
        self.server = cluster.server.rstrip("/")
        self.proxy = cluster.proxy_url or proxies.of_environment(self.server, os.environ)
        self.choice = choice
        self.request_options = kubeconfig.RequestOptions()
        self.offline_error: OrchestratorError | None = None  # set by `unconnected`; every request then raises it
        self._first_contact = _FirstContact(clock or SystemClock())
        self._lock = threading.Lock()
        self._tls_material: tuple[bytes, ...] = ()
        self._client: ApiClient | None = None

    @property
    def expects_api(self) -> bool:
        """Whether the server should be up or come back, which lifts the `FIRST_CONTACT_S` limit.

        `StartupDetector` sets this once a request is granted. Runs, and commands that wait for the API, set it too.
        """
        return self._first_contact.expects_api

    @expects_api.setter
    def expects_api(self, expected: bool) -> None:
        self._first_contact.expects_api = expected

    @property
    def ca_sha256(self) -> str:
        """The SHA-256 of the server's CA certificates, in hex; "" without any."""
        # Source: kubeadm writes the bytes of `/etc/kubernetes/pki/ca.crt` into its kubeconfigs.
        try:
            certificates = self.identities.ca_pem
        except ApiUnauthorized:
            return ""
        return hashlib.sha256(certificates).hexdigest() if certificates else ""

    def reload_credentials(self) -> None:
        """Read the kubeconfig again, after a run has given it a new certificate or CA. The server stays the same."""
        if self.offline_error or not self.choice.files:
            return
        path = str(self.choice.files[0]) if len(self.choice.files) == 1 else None  # several come from $KUBECONFIG
        choice = kubeconfig.choose(path, self.choice.context)
        if choice != self.choice and choice.cluster_entry and choice.cluster_entry.server.rstrip("/") == self.server:
            self.choice = choice
            self.identities = Identities(choice)

    def close(self) -> None:
        """Close the idle connections. A later request opens new ones."""
        with self._lock:
            if self._client:
                self._client.close()
            self._client = None

    def unverified_certificate(self, timeout_s: float) -> bytes:
        """Return the server's certificate in DER, without verification; b"" without one. No credentials are sent."""
        if not self.server.startswith("https://"):
            return b""
        unverified = msgspec.structs.replace(self.identities.cluster, insecure_skip_tls_verify=True)
        with (
            contextlib.suppress(*transport.FAILURES),
            transport.client(unverified, self.proxy, UserIdentity(), ca=b"") as client,
            client.call_api("GET", f"{self.server}/version", _request_timeout=timeout_s).response as answer,
        ):
            tls_socket = answer.connection.sock
            return tls_socket.getpeercert(binary_form=True) if tls_socket else b""
        return b""

    def send(
        self,
        method: str,
        path: str,
        *,
        query: Mapping[str, str] | None = None,
        body: object = None,
        content_type: str = "application/json",
        accept: str = "application/json",
        timeout_s: float,
    ) -> Response:
        """Send a request, and return the response with any status.

        Raise ApiUnreachable if there is no response in time, and ApiUnauthorized if the TLS handshake fails on a
        certificate.
        """
        headers = {"Accept": accept} | ({} if body is None else {"Content-Type": content_type})
        timeout_s = self.request_options.timeout_s or timeout_s
        answer, beta = self._request_with_fallback(method, path, query, headers, body, timeout_s=timeout_s)
        response = Response(answer.status, answer.headers, beta.convert(answer.read()) if beta else answer.read())
        from_load_balancer = response.status in _GATEWAY_ERRORS and read_status(response.body) is None
        if not from_load_balancer:
            self._first_contact.has_response = True
        return response

    def with_retries[T](
        self,
        policy: retry.Policy,
        attempt: Callable[[], T],
        *,
        clock: Clock,
        retry_timeout_s: float,
        on_retry: Callable[[OrchestratorError, float], None] | None = None,
    ) -> T:
        """Retry temporary failures of `attempt` for `retry_timeout_s`, or less if the server has never responded.

        `on_retry(error, pause_s)` is called before each retry.
        """

        def before_pause(err: OrchestratorError, pause_s: float) -> None:
            if not self._first_contact.allows_retry_after(pause_s):
                raise err
            if on_retry:
                on_retry(err, pause_s)

        return retry.call(policy, attempt, clock=clock, deadline=clock.now() + retry_timeout_s, on_retry=before_pause)

    def stream(self, path: str, *, query: Mapping[str, str], read_timeout_s: float) -> WatchStream:
        """Send a GET, and return the response as a stream."""
        answer, beta = self._request_with_fallback("GET", path, query, {}, timeout_s=read_timeout_s, read_body=False)
        if answer.status != 200:
            raise self.failure(Response(answer.status, answer.headers, answer.read()), f"watch {path}")
        self._first_contact.has_response = True
        return WatchStream(answer.response, beta)

    def failure(self, answer: Response, what: str) -> ApiError:
        """Return the error for a failed response. `what` is the request in words."""
        err = failures.from_response(answer.status, answer.headers, answer.body, what, self.choice)
        if isinstance(err, ApiUnauthorized):
            sent = self.identities.current()
            certificate_expires_at = expiry.of_certificate(sent.certificate)
            expiries = {"client certificate": certificate_expires_at, "token": expiry.of_token(sent.token)}
            for name, expires in expiries.items():
                if expires:
                    verb = "expired on" if expires <= time.time() else "is valid until"
                    err.add_note(f"the {name} {verb} {datetime.fromtimestamp(expires, UTC):%Y-%m-%d %H:%M} UTC")
            if certificate_expires_at and certificate_expires_at <= time.time():
                err.remedy += f"\nif this is a copy of kubeadm's admin.conf, run: {failures.RENEWAL}"
        return err

    def _request_with_fallback(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        headers: Mapping[str, str],
        body: object = None,
        *,
        timeout_s: float,
        read_body: bool = True,
    ) -> tuple[RESTResponse, beta_apis.BetaRequest | None]:
        """Send a request, and repeat it with a beta API if necessary. Also return that request, if there was one."""
        answer = self._request(method, path, query, headers, body, timeout_s=timeout_s, read_body=read_body)
        beta = beta_apis.fallback(method, path, body, answer.read()) if answer.status in beta_apis.REJECTIONS else None
        if beta:
            answer = self._request(
                method, beta.path, query, headers, beta.body, timeout_s=timeout_s, read_body=read_body
            )
        return answer, beta

    def _request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        headers: Mapping[str, str],
        body: object = None,
        *,
        timeout_s: float,
        read_body: bool = True,
    ) -> RESTResponse:
        """Send a request. Without `read_body`, the caller streams the response."""
        self._first_contact.note_request()
        timeout_s = self._first_contact.cap(timeout_s)
        if self.offline_error:
            raise self.offline_error
        url = f"{self.server}{path}" + (f"?{urlencode(query)}" if query else "")
        timeouts = min(CONNECT_TIMEOUT_S, timeout_s), timeout_s

        def attempt(identity: UserIdentity) -> RESTResponse:
            client = self._client_for(identity)
            sent = self._headers(headers, identity)
            try:
                answer = client.call_api(method, url, sent, body, _request_timeout=timeouts)
                if read_body:
                    answer.read()
            except transport.FAILURES as err:
                raise self._connection_error(err, method, path, timeout_s) from err
            except ValueError as err:  # do not show its message, which contains the token
                raise ApiUnauthorized(
                    f"context {self.choice.context}: the credentials contain characters that are invalid in a header",
                    remedy=f"get a new token for user {self.choice.user}, or fix it in the kubeconfig",
                ) from err
            return answer

        identity = self.identities.current()
        try:
            answer = attempt(identity)
        except ApiUnauthorized:  # a TLS failure, not a 401: the server may have a certificate from a new CA
            if not self.identities.reload_ca():
                raise
            answer = attempt(identity)
        if answer.status == 401 and self.identities.try_refresh(identity):
            answer.response.drain_conn()
            answer = attempt(self.identities.current())
        return answer

    def _headers(self, headers: Mapping[str, str], identity: UserIdentity) -> urllib3.HTTPHeaderDict:
        """Add the credentials, and the user to impersonate."""
        # Source: client-go `transport/round_trippers.go`: one header for each group and each extra value.
        defaults = {"User-Agent": "orchestrator", "Accept": "application/json"}
        user = self.identities.user
        if (flags := self.request_options).as_user:
            user = User(as_user=flags.as_user, as_uid=flags.as_uid, as_groups=list(flags.as_groups))
        result = urllib3.HTTPHeaderDict({**defaults, **headers})
        if identity.authorization:
            result["Authorization"] = identity.authorization
        if user.as_user:
            impersonation = [("User", user.as_user), ("Uid", user.as_uid)]
            impersonation += [("Group", group) for group in user.as_groups]
            for key, values in user.as_user_extra.items():
                impersonation += [(f"Extra-{quote(key, safe=_HEADER_NAME_SAFE)}", value) for value in values]
            for name, value in impersonation:
                if value:
                    result.add(f"Impersonate-{name}", value.encode().decode("latin-1"))  # Go sends UTF-8 as it is
        return result

    def _client_for(self, identity: UserIdentity) -> ApiClient:
        """Return the client for these credentials. Create a new one if a certificate has changed."""
        with self._lock:
            ca_pem = self.identities.ca_pem
            tls_material = (identity.certificate, identity.key, ca_pem)
            if self._client is None or tls_material != self._tls_material:
                try:
                    client = transport.client(self.identities.cluster, self.proxy, identity, ca_pem)
                except (OSError, ValueError) as err:
                    if self._client:  # the files are being rewritten; the old ones remain valid for a while
                        return self._client
                    raise ApiUnauthorized(
                        f"context {self.choice.context}: cannot load the certificates or the key: {root_cause(err)}",
                        remedy="fix certificate-authority, client-certificate and client-key in the kubeconfig, or get"
                        " a new kubeconfig",
                    ) from err
                if self._client:
                    self._client.close()
                self._client = client
                self._tls_material = tls_material
            return self._client

    def _connection_error(self, err: Exception, method: str, path: str, timeout_s: float) -> ApiError:
        text = root_cause(err)
        if "certificate verify failed" in text:
            why = text.partition("certificate verify failed: ")[2] or text
            return ApiUnauthorized(
                f"the certificate of {self.server} cannot be trusted: {why}", remedy=failures.distrust_remedy(why)
            )
        timed_out = isinstance(err, urllib3.exceptions.ReadTimeoutError)
        if timed_out:
            text = "no response"
            # Only mention the timeout if it was not shortened for the first contact.
            if not self._first_contact.limits_wait:
                text += f" to {method} {path} within {round(timeout_s, 1):g}s"
        context = self.choice.context or "in-cluster"
        hints = [f"check that {context} is the right context, and your network or VPN", failures.outage_remedy()]
        if self.proxy:
            text = (
                f"through the proxy {proxies.shown(self.proxy)}: {text.replace(CLOSED_BY_SERVER, 'connection closed')}"
            )
            hints.insert(0, "check the proxy: proxy-url in the kubeconfig, or HTTPS_PROXY and NO_PROXY")
        return ApiUnreachable(
            f"cannot reach the API at {self.server}: {text}", remedy="\n".join(hints), timed_out=timed_out
        )


def connect(path: str | None, context: str | None, clock: Clock | None = None) -> Session:
    """Return a session for the context. Run its credential plugin, but send no request."""
    choice = kubeconfig.choose(path, context)
    validate_context(choice)
    session = Session(choice, clock)
    _ = session.identities.ca_pem, session.identities.current()  # fail fast if they are unusable
    if choice.cluster_entry and choice.cluster_entry.insecure_skip_tls_verify:
        sys.stderr.write(f"warning: the certificate of {session.server} is not verified: insecure-skip-tls-verify\n")
    return session


def without_login(path: str | None, context: str | None) -> Session | None:
    """Return a session that is only asked for its URL and CA; None if the kubeconfig does not identify a cluster."""
    try:
        session = Session(kubeconfig.choose(path, context))
    except OrchestratorError, OSError, RuntimeError:  # the kubeconfig or the home directory is unreadable
        return None
    return session if session.server else None


def unconnected(path: str | None, context: str | None, why: OrchestratorError, clock: Clock | None = None) -> Session:
    """Return a session for the context, whose requests all raise `why`. Load no credentials, and run no plugin.

    The server is "" if there is no kubeconfig.
    """
    try:
        session = Session(kubeconfig.choose(path, context), clock)
    except ApiUnreachable as err:
        session = Session(kubeconfig.Choice(files=(), context="", cluster="", user=""), clock)
        why = err
    session.offline_error = why
    return session
