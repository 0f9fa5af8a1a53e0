"""Runs on a node: `probe.py DNS_SERVER NAME=ADDRESS:PORT …`. Prints one line for each lookup or request that fails.

It does not wait for anything to recover. A node's Python has little more than sockets.
"""

import socket
import struct
import sys

TIMEOUT_S = 5


def resolves(server, name, address):
    """Source: RFC 1035, 4.1: a header with one question, its labels, type A, class IN."""
    labels = b"".join(bytes([len(label)]) + label.encode() for label in name.split("."))
    query = struct.pack("!6H", 1, 0x0100, 1, 0, 0, 0) + labels + struct.pack("!B2H", 0, 1, 1)
    with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as udp:
        udp.settimeout(TIMEOUT_S)
        udp.connect((server, 53))
        udp.send(query)
        return socket.inet_aton(address) in udp.recv(512)[len(query) :]


def serves(address, port):
    with socket.create_connection((address, port), TIMEOUT_S) as connection:
        connection.sendall(b"GET / HTTP/1.0\r\n\r\n")
        return b" 200 " in connection.recv(64)


def report(what, works, *arguments):
    try:
        problem = "" if works(*arguments) else "wrong answer"
    except OSError as error:
        problem = str(error)
    if problem:
        sys.stdout.write(f"{what}: {problem}\n")


if __name__ == "__main__":
    for service in sys.argv[2:]:
        service_name, endpoint = service.split("=")
        cluster_ip, service_port = endpoint.split(":")
        report(f"Service {service_name}", serves, cluster_ip, int(service_port))
        report(f"DNS for {service_name}", resolves, sys.argv[1], service_name, cluster_ip)
