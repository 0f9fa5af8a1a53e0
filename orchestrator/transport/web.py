"""Requests to web servers from this machine. Proxies and credentials are configured as for curl."""

from __future__ import annotations

import base64
import os
import shlex
import ssl
from urllib.parse import unquote, urlsplit
lazy import netrc

import urllib3
from urllib3.util import create_urllib3_context
lazy from urllib3.contrib.socks import SOCKSProxyManager

from orchestrator.errors import BadUsage, Refused
from orchestrator.kube import proxies
from orchestrator.kube.maintenance import server_time
from orchestrator.kube.model import WebAnswer

REMEDY = "check that this machine can reach the server; HTTPS_PROXY, SSL_CERT_FILE and ~/.netrc are used"
#: The limits of `read`.
MAX_BYTES = 64 << 20
TIMEOUT_S = 15.0


def read(url: str, now: float) -> WebAnswer:
    """Send one GET request. Raise Refused unless it succeeds; a redirect usually leads to a login page.

    The answer includes the server's time, from its Date header. `now` is the fallback for that.
    """
    try:
        with connections(url) as pool:
            answer = pool.request(
                "GET", url, headers=login(url), timeout=TIMEOUT_S, retries=False, redirect=False, preload_content=False
            )
            if answer.status != 200:
                raise Refused(f"{url}: {answer.status} {answer.reason}", remedy=REMEDY)
            body = answer.read(MAX_BYTES + 1)
    except urllib3.exceptions.HTTPError as err:
        raise Refused(f"cannot reach {url}: {err.__cause__ or err}", remedy=REMEDY) from err
    if len(body) > MAX_BYTES:
        raise Refused(f"the response of {url} is larger than {MAX_BYTES >> 20} MiB", remedy="check the URL")
    return WebAnswer(body, server_time(answer.headers, now))


def header(url: str, name: str) -> str:
    """Return a header of the response to an anonymous HEAD request, whatever its status; "" if there is none."""
    try:
        with connections(url) as pool:
            return pool.request("HEAD", url, timeout=TIMEOUT_S, retries=False, redirect=False).headers.get(name, "")
    except urllib3.exceptions.HTTPError:
        return ""


def connections(url: str) -> urllib3.PoolManager:
    """Return a pool that connects to the server, through the environment's proxy if it has one."""
    proxy = proxies.of_environment(url, os.environ)
    if not proxy:
        return urllib3.PoolManager(ssl_context=_tls_context(url))
    if proxy.startswith("socks"):
        return SOCKSProxyManager(proxy, ssl_context=_tls_context(url))
    parts = urlsplit(proxy)
    auth = _basic_auth(unquote(parts.username), unquote(parts.password or "")) if parts.username else ""
    url_without_credentials = proxies.shown(proxy)
    return urllib3.ProxyManager(
        url_without_credentials,
        proxy_headers={"Proxy-Authorization": auth} if auth else {},
        ssl_context=_tls_context(url),
        proxy_ssl_context=_tls_context(proxy),
    )


def _tls_context(url: str) -> ssl.SSLContext | None:
    """Verify as curl does. Source: `ssl.VERIFY_X509_STRICT`, a default, rejects many certificates of private CAs."""
    if urlsplit(url).scheme != "https":
        return None
    context = create_urllib3_context(verify_flags=ssl.VERIFY_X509_PARTIAL_CHAIN)
    context.load_default_certs()
    return context


def login(url: str) -> dict[str, str]:
    """Return the header with the credentials that `~/.netrc` has for the server, as curl and apt do."""
    try:
        credentials = netrc.netrc(os.environ.get("NETRC")).hosts.get(urlsplit(url).hostname or "")
    except FileNotFoundError:
        return {}
    except OSError, UnicodeDecodeError, netrc.NetrcParseError:  # its message may have a password
        path = shlex.quote(os.environ["NETRC"]) if "NETRC" in os.environ else "~/.netrc"
        raise BadUsage(f"cannot read {path}", remedy=f"check its syntax, and run: chmod 600 {path}") from None
    if not credentials:
        return {}
    user, _account, password = credentials
    return {"Authorization": _basic_auth(user, password or "")}


def _basic_auth(user: str, password: str) -> str:
    return f"Basic {base64.b64encode(f'{user}:{password}'.encode()).decode()}"
