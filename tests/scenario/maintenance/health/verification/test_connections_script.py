"""The probe's requests, made by a real shell to servers on loopback."""

import socket
import subprocess
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest

from orchestrator.cluster import facts

LIBRARY = Path(facts.__file__).with_name("connections.sh")
#: Drops the `timeout 1` before a request, which a busy machine could exceed.
WITHOUT_TIMEOUT = ("sh", "-c", 'shift 2; exec "$@"', "sh")


def call(function, server, last, *prefix):
    address, port = server.getsockname()
    argv = ["sh", "-c", '. "$0"; "$@"', LIBRARY, function, address, str(port), last, *prefix]
    return subprocess.run(argv, capture_output=True, text=True, check=True).stdout.strip()


@pytest.mark.parametrize(("listens", "error"), [(True, ""), (False, "Connection refused")])
def test_tcp(listens, error):
    with socket.socket() as server:
        server.bind(("127.0.0.1", 0))
        if listens:
            server.listen()

        assert call("tcp_error", server, "30") == error


@pytest.mark.parametrize(("code", "error"), [(0, ""), (2, "SERVFAIL"), (3, "NXDOMAIN"), (5, "response code 5")])
def test_dns_query_is_one_datagram_even_if_a_label_has_ten_letters(code, error):
    with socket.socket(type=socket.SOCK_DGRAM) as server, ThreadPoolExecutor() as pool:
        server.bind(("127.0.0.1", 0))
        server.settimeout(30)
        result = pool.submit(call, "dns_error", server, "kubernetes.default", *WITHOUT_TIMEOUT)
        query, client = server.recvfrom(512)
        server.sendto(query[:2] + bytes([0x81, 0x80 + code]) + query[4:], client)

        assert query[12:] == b"\x0akubernetes\x07default\0\0\x01\0\x01"
        assert result.result() == error


def test_large_packet_is_a_dns_query_that_fills_the_mtu():
    with socket.socket(type=socket.SOCK_DGRAM) as server, ThreadPoolExecutor() as pool:
        server.bind(("127.0.0.1", 0))
        server.settimeout(30)
        result = pool.submit(call, "large_packet_error", server, "1450", *WITHOUT_TIMEOUT)
        query, client = server.recvfrom(9000)
        server.sendto(query[:12], client)

        assert query == bytes(1450 - 28)
        assert result.result() == ""


#: Fails a request whose last argument, the size, is large.
LOSES_LARGE = ("sh", "-c", 'shift 2; for last; do :; done; [ "$last" -lt 1000 ] && exec "$@"', "sh")


@pytest.mark.parametrize(
    ("network", "error"),
    [(WITHOUT_TIMEOUT, ""), (LOSES_LARGE, "no response to a packet of 1500 bytes"), (("false",), "unreachable")],
)
def test_size_is_only_blamed_if_a_small_packet_arrives(network, error):
    with socket.socket(type=socket.SOCK_DGRAM) as server:
        server.bind(("127.0.0.1", 0))
        server.connect(server.getsockname())  # so the kernel refuses packets from any other port

        assert call("large_packet_error", server, "1500", *network) == error
