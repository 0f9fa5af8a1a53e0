"""Take URLs and network addresses apart. Pure."""

from __future__ import annotations

import ipaddress
import re

#: `[SCHEME://][USER@]HOST[:PORT][/]`, where HOST may be an IPv6 address in brackets.
_URL = re.compile(r"(?:\w+://)?(?:[^/@]*@)?(?:\[(?P<v6>[^]]+)\]|(?P<host>[^:/]+))(?::(?P<port>\d+))?/?")


def split_url(url: str) -> tuple[str, str]:
    """Return the host and the port of `[SCHEME://]HOST[:PORT]`; "" for a part that is missing."""
    match = _URL.fullmatch(url)
    return (match["v6"] or match["host"], match["port"] or "") if match else ("", "")


def parse_ip(text: str) -> ipaddress.IPv4Address | ipaddress.IPv6Address | None:
    """Return the IP address, or None if the text is a name or anything else."""
    try:
        return ipaddress.ip_address(text)
    except ValueError:
        return None


def is_loopback(host: str) -> bool:
    """Return whether a name or an IP address refers to the host that uses it."""
    address = parse_ip(host)
    return address.is_loopback if address else host == "localhost"


def is_loopback_url(url: str) -> bool:
    """Return whether a URL points to the host that uses it."""
    return is_loopback(split_url(url)[0])


def join_host_port(host: str, port: int | str) -> str:
    """Return `HOST:PORT`, with an IPv6 address in brackets."""
    return f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
