"""A server on 127.0.0.1 that records each client's identity, and proxies that forward every address to it.

This lets a kubeconfig use any host name without any traffic leaving this machine.
"""

import socket
import ssl
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from socketserver import StreamRequestHandler, ThreadingTCPServer

#: The headers that identify a client, and whom it impersonates.
TELLING = ("authorization", "impersonate-")


class Front:
    """Runs as a context manager.

    Args:
        certificates: A `tests.fakes.certificates.Certificates`; None for plain http.

    Attributes:
        seen: For each request, the identity headers with all their values, and `certificate`, the name in
            the client's certificate, if there is one.
        refused: Values of `Authorization`, or names in certificates, that are answered with 401.
        port: Where it listens.
    """

    def __init__(self, certificates=None):
        self.seen = []
        self.refused = set()
        self._server = _Server(("127.0.0.1", 0), _Front)
        self._server.front = self
        self._server.tls = None
        if certificates:
            self._server.tls = certificates.context()
            self._server.tls.load_verify_locations(certificates.ca_file)
            self._server.tls.verify_mode = ssl.CERT_OPTIONAL
        self.port = self._server.server_address[1]

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()


class _Server(ThreadingHTTPServer):
    daemon_threads = True

    def handle_error(self, request, client_address):
        """Ignore a client that disconnects during the handshake."""


class _Front(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True

    def setup(self):
        if self.server.tls:
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def do_GET(self):
        found = defaultdict(list)
        for name, value in self.headers.items():
            if name.lower().startswith(TELLING):
                found[name.lower()].append(value)
        shown = self.request.getpeercert() if self.server.tls else None
        if shown:
            found["certificate"] = [shown["subject"][0][0][1]]
        self.server.front.seen.append({name: sorted(values) for name, values in found.items()})
        refused = any(value in self.server.front.refused for values in found.values() for value in values)
        body = b'{"kind": "Status", "message": "who?", "code": 401}' if refused else b'{"gitVersion": "v1.36.3"}'
        self.send_response(401 if refused else 200)
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def finish(self):
        super().finish()
        self.request.close()

    def log_message(self, *_):
        """Requests are recorded in `seen`."""


class Proxy:
    """A SOCKS5 and HTTP CONNECT proxy that forwards to one port of 127.0.0.1. Runs as a context manager.

    Args:
        port: The port that it forwards to.
        certificates: A `tests.fakes.certificates.Certificates`, for clients that connect with TLS.

    Attributes:
        asked: The requests, such as `CONNECT api:6443`, each followed by its credentials, if any.
    """

    def __init__(self, port, certificates=None):
        self.asked = []
        self._server = ThreadingTCPServer(("127.0.0.1", 0), _Proxy)
        self._server.daemon_threads = True
        self._server.proxy = self
        self._server.leads_to = port
        self._server.tls = certificates and certificates.context()
        self.port = self._server.server_address[1]

    def __enter__(self):
        threading.Thread(target=self._server.serve_forever, args=(0.01,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self._server.shutdown()
        self._server.server_close()


class _Proxy(StreamRequestHandler):
    rbufsize = 0

    def setup(self):
        if self.server.tls and self.request.recv(1, socket.MSG_PEEK) == b"\x16":  # a ClientHello
            self.request = self.server.tls.wrap_socket(self.request, server_side=True)
        super().setup()

    def handle(self):
        first = self.rfile.read(1)
        asked = self.socks() if first == b"\x05" else self.connect(first)
        self.server.proxy.asked.append(asked)
        with socket.create_connection(("127.0.0.1", self.server.leads_to)) as target:
            threading.Thread(target=copy, args=(target, self.request), daemon=True).start()
            copy(self.request, target)

    def finish(self):
        super().finish()
        self.request.close()

    def connect(self, first):
        line, *headers = iter(lambda: self.rfile.readline().strip().decode(), "")
        said = [h.partition(": ")[2] for h in headers if h.lower().startswith("proxy-authorization")]
        self.wfile.write(b"HTTP/1.1 200 OK\r\n\r\n")
        return " ".join([first.decode() + line.rpartition(" ")[0], *said])

    def socks(self):
        """Source: RFC 1928 and 1929."""
        methods, said = self.rfile.read(self.rfile.read(1)[0]), []
        self.wfile.write(b"\x05\x02" if b"\x02" in methods else b"\x05\x00")
        if b"\x02" in methods:
            self.rfile.read(1)
            said = [":".join(self.rfile.read(self.rfile.read(1)[0]).decode() for _ in range(2))]
            self.wfile.write(b"\x01\x00")
        kind = self.rfile.read(4)[3]
        host = self.rfile.read(self.rfile.read(1)[0]).decode() if kind == 3 else socket.inet_ntoa(self.rfile.read(4))
        port = int.from_bytes(self.rfile.read(2))
        self.wfile.write(b"\x05\x00\x00\x01" + bytes(6))
        return " ".join([f"SOCKS5 {host}:{port}", *said])


def copy(source, target):
    """Copy bytes from one socket to another until either closes."""
    try:
        while chunk := source.recv(65536):
            target.sendall(chunk)
        target.shutdown(socket.SHUT_WR)
    except OSError:
        return
