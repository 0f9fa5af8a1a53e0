"""Choose the proxy for a request from the environment, as Go does. Pure."""

from __future__ import annotations

import ipaddress
from collections.abc import Mapping
from urllib.parse import urlsplit

from orchestrator.formats.addresses import is_loopback, parse_ip

_PORTS = {"http": 80, "https": 443}


def of_environment(url: str, environ: Mapping[str, str]) -> str:
    """Return the proxy that the environment sets for a URL; "" for none."""
    # Source: golang.org/x/net/http/httpproxy: loopback addresses have no proxy; `ALL_PROXY` is ignored.
    parts = urlsplit(url)
    name = f"{parts.scheme}_proxy"
    proxy = environ.get(name.upper()) or environ.get(name) or ""
    host = (parts.hostname or "").rstrip()
    port = parts.port or _PORTS.get(parts.scheme, 0)
    if not proxy or is_loopback(host):
        return ""
    rules = (environ.get("NO_PROXY") or environ.get("no_proxy") or "").lower().split(",")
    if any(_bypasses_proxy(rule.strip(), host, port) for rule in rules if rule.strip()):
        return ""
    proxy = proxy if "://" in proxy else f"http://{proxy}"
    return proxy if is_url(proxy) else ""


def is_url(text: str) -> bool:
    """Return whether `text` is a valid URL of a server or a proxy."""
    try:
        parts = urlsplit(text)
        return parts.scheme in ("http", "https", "socks5", "socks5h") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        return False


def shown(url: str) -> str:
    """Return a proxy's URL without user and password."""
    scheme, _, rest = url.partition("://")
    return f"{scheme}://{rest.rpartition('@')[2]}"


def _bypasses_proxy(rule: str, host: str, port: int) -> bool:
    """Return whether an entry of `NO_PROXY` matches: `*`, a network, an address or a domain, with or without port."""
    if rule == "*":
        return True
    address = parse_ip(host)
    if "/" in rule:
        try:
            return bool(address) and address in ipaddress.ip_network(rule, strict=False)
        except ValueError:
            return False
    name, rule_port = _split_port(rule)
    if rule_port not in ("", str(port)):
        return False
    rule_address = parse_ip(name.strip("[]"))
    if address or rule_address:
        return address == rule_address
    return _is_in_domain(host, name.removeprefix("*"))


def _split_port(rule: str) -> tuple[str, str]:
    if ":" not in rule or parse_ip(rule):  # an IPv6 address has colons of its own
        return rule, ""
    name, _, port = rule.rpartition(":")
    return name, port


def _is_in_domain(host: str, domain: str) -> bool:
    subdomain_suffix = "." + domain.removeprefix(".")
    return host == domain or host.endswith(subdomain_suffix)
