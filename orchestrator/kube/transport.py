"""Configure the official client for one cluster and one user, so that it connects as client-go does."""

from __future__ import annotations

import ssl
import tempfile

import urllib3
from kubernetes.client import ApiClient, ApiException, Configuration
from urllib3.util import create_urllib3_context, make_headers, parse_url

from orchestrator.kube.identity import UserIdentity
from orchestrator.kube.kubeconfig_file import Cluster

#: The number of idle connections that stay open: enough for the default number of parallel requests, and watches.
POOL_SIZE = 24
#: The client's errors without a response. Source: `kubernetes/client/rest.py`: ApiException wraps urllib3's SSLError.
FAILURES = (ApiException, urllib3.exceptions.HTTPError, OSError)


def client(cluster: Cluster, proxy: str, identity: UserIdentity, ca: bytes) -> ApiClient:
    """Return a client that presents the user's certificate. Each request sets its own Authorization header.

    Raise OSError or ValueError if a certificate, the key or the proxy URL is invalid. Without a `ca`, the system's
    trust store is used.

    `Configuration` does not accept a TLS context, so it is set on the client's pool. Otherwise keys in a kubeconfig
    would have to stay in files, and Python would reject the certificates of older clusters.
    Source: https://github.com/kubernetes-client/python/issues/2394
    """
    verify = cluster.server.startswith("https://") and not cluster.insecure_skip_tls_verify
    if not verify:
        urllib3.disable_warnings(urllib3.exceptions.InsecureRequestWarning)  # `session.connect` warns once
    settings = Configuration(
        host=cluster.server,
        tls_server_name=cluster.tls_server_name,
        verify_ssl=verify,
        proxy=proxy,
        no_proxy="",
        connection_pool_maxsize=POOL_SIZE,
        retries=False,
    )
    settings.keep_alive = True
    proxy_url = parse_url(proxy)
    if proxy_url.scheme in ("socks5", "socks5h"):
        settings.proxy = proxy_url._replace(scheme="socks5h").url  # as in Go, the proxy resolves names
    elif proxy:
        login = proxy_url.auth_decoded_joined
        settings.proxy_headers = make_headers(proxy_basic_auth=login, proxy_basic_auth_encoding="utf-8")
    if proxy_url.scheme == "https":
        settings.proxy_ssl_context = _tls_context(UserIdentity(), ca)
        settings.proxy_ssl_context.load_default_certs()
    configured = ApiClient(settings)
    configured.rest_client.pool_manager.connection_pool_kw["ssl_context"] = _tls_context(identity, ca, verify=verify)
    return configured


def _tls_context(identity: UserIdentity, ca: bytes, *, verify: bool = True) -> ssl.SSLContext:
    """Source: client-go `transport/transport.go`, TLSConfigFor; Go accepts any given certificate as a CA."""
    required = ssl.CERT_REQUIRED if verify else ssl.CERT_NONE
    context = create_urllib3_context(cert_reqs=required, verify_flags=ssl.VERIFY_X509_PARTIAL_CHAIN)
    if ca:
        context.load_verify_locations(cadata=ca.decode("ascii", errors="ignore"))
    elif verify:
        context.load_default_certs()
    if b"ENCRYPTED" in identity.key:
        raise ValueError("the key is encrypted, which Kubernetes clients do not support")
    if identity.certificate:
        with tempfile.NamedTemporaryFile() as file:  # OpenSSL reads keys only from files
            file.write(identity.certificate + b"\n" + identity.key)
            file.flush()
            context.load_cert_chain(file.name)
    return context
