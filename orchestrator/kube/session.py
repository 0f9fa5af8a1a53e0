"""Send requests to one API server.

A request is repeated only if the server refused credentials that have been renewed. `kube.cluster` retries failures.
"""

from __future__ import annotations

import contextlib
import hashlib
import math
import os
import re
import sys
import threading
import time
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from urllib.parse import quote, urlencode, urlsplit

import msgspec
import urllib3
from kubernetes.client import ApiClient, ApiException
from kubernetes.client.rest import RESTResponse

from orchestrator.errors import ApiError, ApiUnauthorized, ApiUnreachable, BadUsage, OrchestratorError
from orchestrator.kube import expiry, failures, kubeconfig, proxies, transport
from orchestrator.kube.identity import Identities, UserIdentity

CONNECT_TIMEOUT_S = 5.0
#: Characters that are valid in the name of a header. Source: client-go `headerKeyEscape`, which also escapes `%`.
_ESCAPED_NOT = "!#$&'*+-.^_`|~"
#: What to strip from error texts: urllib3's object; OpenSSL's code, and its line in Python.
_AROUND = re.compile(r"^(SOCKS)?HTTPS?Connection\([^)]*\): |\[SSL[^]]*\] | \(_ssl\.c:\d+\)")
#: OpenSSL's texts for an answer that is not TLS, and for an invalid certificate or key, in plain words.
_PLAIN = {"wrong version number": "the server does not use TLS", "PEM lib": "one of them is not in PEM"}


@dataclass(frozen=True, slots=True)
class Response:
    """A response with any status."""

    status: int
    headers: Mapping[str, str]
    body: bytes


class WatchStream:
    """A response that continues: the lines of a watch."""

    def __init__(self, response: urllib3.BaseHTTPResponse) -> None:
        self._response = response

    def lines(self) -> Iterator[bytes]:
        """Yield each line as it arrives, until the server or `close` ends the stream.

        Raise ApiUnreachable if the connection breaks, or if no data come within the read timeout.
        """
        rest = b""
        try:
            for chunk in self._response.stream(65536, decode_content=True):
                *whole, rest = (rest + chunk).split(b"\n")
                yield from whole
        except (urllib3.exceptions.HTTPError, OSError, ValueError) as err:
            raise ApiUnreachable(f"the watch broke: {_short(err)}", remedy="it is opened again") from err

    def close(self) -> None:
        """End the stream, from any thread."""
        with contextlib.suppress(Exception):  # a stream that is ending already has nothing left to shut down
            self._response.shutdown()


class Session:
    """Sends requests to one API server as one user. Thread-safe."""

    def __init__(self, choice: kubeconfig.Choice) -> None:
        self.identities = Identities(choice)
        settings = self.identities.server
        self.server = settings.server.rstrip("/")
        self.proxy = settings.proxy_url or proxies.of_environment(self.server, os.environ)
        self.choice = choice
        self.answered = False  # a request was granted, in this process or in an earlier one of the same run
        self.offline: OrchestratorError | None = None  # what all requests raise
        self._lock = threading.Lock()
        self._proven: tuple[bytes, ...] = ()
        self._client: ApiClient | None = None

    @property
    def authority(self) -> str:
        """The SHA-256 of the server's CA certificates, in hex; "" without any."""
        # Source: kubeadm writes the bytes of `/etc/kubernetes/pki/ca.crt` into its kubeconfigs.
        try:
            certificates = self.identities.authority
        except ApiUnauthorized:
            return ""
        return hashlib.sha256(certificates).hexdigest() if certificates else ""

    def shown_certificate(self, timeout_s: float) -> bytes:
        """Return the server's certificate in DER, without verification; b"" without one. No credentials are sent."""
        if not self.server.startswith("https://"):
            return b""
        unverified = msgspec.structs.replace(self.identities.server, insecure_skip_tls_verify=True)
        with (
            contextlib.suppress(*transport.FAILURES),
            transport.client(unverified, self.proxy, UserIdentity(), b"") as client,
            client.call_api("GET", f"{self.server}/version", _request_timeout=timeout_s).response as answer,
        ):
            shown = answer.connection.sock
            return shown.getpeercert(binary_form=True) if shown else b""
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

        Raise ApiUnreachable without an answer in time, and ApiUnauthorized if the TLS handshake fails on a certificate.
        """
        headers = {"Accept": accept} | ({} if body is None else {"Content-Type": content_type})
        answer = self._request(method, path, query, headers, body, timeout_s=timeout_s)
        return Response(answer.status, answer.headers, answer.read())

    def stream(self, path: str, *, query: Mapping[str, str], read_timeout_s: float) -> WatchStream:
        """Send a GET, and return the response as a stream."""
        answer = self._request("GET", path, query, {}, timeout_s=read_timeout_s, whole=False)
        if answer.status != 200:
            raise self.failure(Response(answer.status, answer.headers, answer.read()), f"watch {path}")
        return WatchStream(answer.response)

    def failure(self, answer: Response, what: str) -> ApiError:
        """Return the error for a failed response. `what` is the request in words."""
        err = failures.from_response(answer.status, answer.headers, answer.body, what, self.choice)
        if isinstance(err, ApiUnauthorized):
            sent = self.identities.current()
            ends = {"client certificate": expiry.of_certificate(sent.certificate), "token": expiry.of_token(sent.token)}
            for name, end in ends.items():
                if end:
                    verb = "ended" if end <= time.time() else "is valid until"
                    err.add_note(f"the {name} {verb} {datetime.fromtimestamp(end, UTC):%Y-%m-%d %H:%M} UTC")
            if (ends["client certificate"] or math.inf) <= time.time():
                err.remedy += f"\nfor a copy of kubeadm's admin.conf: {failures.RENEWAL}"
        return err

    def _request(
        self,
        method: str,
        path: str,
        query: Mapping[str, str] | None,
        headers: Mapping[str, str],
        body: object = None,
        *,
        timeout_s: float,
        whole: bool = True,
    ) -> RESTResponse:
        """Send a request. `whole` also reads the body."""
        if self.offline:
            raise self.offline
        url = f"{self.server}{path}" + (f"?{urlencode(query)}" if query else "")
        timeouts = min(CONNECT_TIMEOUT_S, timeout_s), timeout_s

        def attempt(identity: UserIdentity) -> RESTResponse:
            client, sent = self._connected(identity), self._headers(headers, identity)
            try:
                answer = client.call_api(method, url, sent, body, _request_timeout=timeouts)
                if whole:
                    answer.read()
            except transport.FAILURES as err:
                raise self._no_answer(err, method, path, timeout_s) from err
            except ValueError as err:  # its text quotes the header
                raise ApiUnauthorized(
                    f"context {self.choice.context}: its credentials have characters that cannot be sent",
                    remedy=f"fetch a fresh token for user {self.choice.user}, or repair it in the kubeconfig",
                ) from err
            return answer

        identity = self.identities.current()
        try:
            answer = attempt(identity)
        except ApiUnauthorized:  # the request was not sent
            if not self.identities.authority_renewed():
                raise
            answer = attempt(identity)
        if answer.status == 401 and self.identities.renewed(identity):
            answer.response.drain_conn()
            answer = attempt(self.identities.current())
        return answer

    def _headers(self, headers: Mapping[str, str], identity: UserIdentity) -> urllib3.HTTPHeaderDict:
        """Add the credentials, and the user to impersonate."""
        # Source: client-go `transport/round_trippers.go`: one header for each group and each extra value.
        usual = {"User-Agent": "orchestrator", "Accept": "application/json"}
        user, result = self.identities.user, urllib3.HTTPHeaderDict({**usual, **headers})
        if identity.authorization:
            result["Authorization"] = identity.authorization
        if user.as_user:
            groups = [("Group", group) for group in user.as_groups]
            extra = [
                (f"Extra-{quote(k, safe=_ESCAPED_NOT)}", v) for k, values in user.as_user_extra.items() for v in values
            ]
            for name, value in (("User", user.as_user), ("Uid", user.as_uid), *groups, *extra):
                if value:
                    result.add(f"Impersonate-{name}", value.encode().decode("latin-1"))  # Go sends UTF-8 as it is
        return result

    def _connected(self, identity: UserIdentity) -> ApiClient:
        """Return the client for these credentials. Create a new one if a certificate has changed."""
        with self._lock:
            proven = (identity.certificate, identity.key, self.identities.authority)
            if self._client is None or proven != self._proven:
                try:
                    client = transport.client(self.identities.server, self.proxy, identity, proven[2])
                except (OSError, ValueError) as err:
                    if self._client:  # files that are being written: the former ones are good for a while
                        return self._client
                    raise ApiUnauthorized(
                        f"context {self.choice.context}: its certificates or key cannot be used: {_short(err)}",
                        remedy="repair certificate-authority, client-certificate and client-key in the kubeconfig, or"
                        " fetch a fresh one",
                    ) from err
                if self._client:
                    self._client.close()
                self._client, self._proven = client, proven
            return self._client

    def _no_answer(self, err: Exception, method: str, path: str, timeout_s: float) -> ApiError:
        text = _short(err)
        if "certificate verify failed" in text:
            why = text.partition("certificate verify failed: ")[2] or text
            return ApiUnauthorized(
                f"the certificate of {self.server} cannot be trusted: {why}", remedy=failures.distrust_remedy(why)
            )
        if isinstance(err, urllib3.exceptions.ReadTimeoutError):
            text = f"no answer within {timeout_s:.3g} s"
        remedy = f"is it the right cluster (context {self.choice.context or 'in-cluster'})? is its API server up?"
        if self.proxy:
            text = f"through the proxy {proxies.shown(self.proxy)}: {text}"
            remedy = f"is that proxy right for it (proxy-url in the kubeconfig, or HTTPS_PROXY and NO_PROXY)? {remedy}"
        return ApiUnreachable(f"{self.server} does not answer ({method} {path}): {text}", remedy=remedy)


def connect(path: str | None, context: str | None) -> Session:
    """Return a session for the context. Run its credential plugin, but send no request."""
    choice = kubeconfig.choose(path, context)
    for wrong, remedy in _wrong(choice):
        otherwise = f"repair {', '.join(str(p) for p in choice.files)}, or fetch a fresh kubeconfig"
        raise BadUsage(f"context {choice.context}: {wrong}", remedy=remedy or otherwise)
    session = Session(choice)
    _ = session.identities.authority, session.identities.current()  # an error in them ends the command at once
    if choice.server and choice.server.insecure_skip_tls_verify:
        sys.stderr.write(f"warning: the certificate of {session.server} is not verified: insecure-skip-tls-verify\n")
    return session


def _wrong(choice: kubeconfig.Choice) -> Iterator[tuple[str, str]]:
    """Yield what is not valid, with remedies. Source: client-go `tools/clientcmd/validation.go`."""
    cluster, user = choice.server, choice.login
    if not cluster:
        yield f"there is no cluster {choice.cluster or 'named in it'}", ""
    elif urlsplit(cluster.server).scheme not in ("http", "https") or not proxies.is_url(cluster.server):
        fix = f"kubectl config set-cluster {choice.cluster} --server=https://HOST:6443"
        yield f"its cluster {choice.cluster} has an invalid server URL ({cluster.server or 'none'})", fix
    elif cluster.proxy_url and not proxies.is_url(cluster.proxy_url):
        yield "its proxy-url is not a URL with http://, https:// or socks5://", ""
    elif cluster.insecure_skip_tls_verify and (cluster.certificate_authority or cluster.certificate_authority_data):
        yield "its cluster has a certificate-authority and insecure-skip-tls-verify: only one of them is valid", ""
    if choice.user and not user:
        yield f"there is no user {choice.user}, or its `user` entry is empty", ""
    elif user and not user.as_user and (user.as_uid or user.as_groups or user.as_user_extra):
        yield f"its user {choice.user} has as-uid, as-groups or as-user-extra, and no `as`", ""


def unconnected(path: str | None, context: str | None, why: OrchestratorError) -> Session:
    """Return a session for the context, whose requests all raise `why`. Load no credentials, and run no plugin.

    The server is "" if there is no kubeconfig.
    """
    try:
        session = Session(kubeconfig.choose(path, context))
    except ApiUnreachable as err:
        session, why = Session(kubeconfig.Choice((), "", "", "")), err
    session.offline = why
    return session


def _short(err: BaseException) -> str:
    """Return the innermost cause of a connection error, in one line."""
    # Source: urllib3 puts a cause into `reason`, or into `args` after a text. On ApiException see `transport.FAILURES`.
    inner = (isinstance(err, ApiException) and err.__context__) or err
    while causes := [c for c in (getattr(inner, "reason", None), *inner.args) if isinstance(c, BaseException)]:
        inner = causes[0]
    text = _AROUND.sub("", " ".join(str(inner).split()))[:256]
    return _PLAIN.get(text, text) or type(inner).__name__
