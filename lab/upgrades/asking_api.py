"""Asks the API from a pod, as client-go does: it reads ca.crt once, and its token again after a minute.

It runs beside `asking.py` with the Python of a node, and takes the path of its log.
"""

from __future__ import annotations

import os
import signal
import ssl
import sys
import threading
import time
from functools import lru_cache, partial

import asking  # type: ignore[import-not-found]  # on the node, it is in the same directory

_ACCOUNT = "/var/run/secrets/kubernetes.io/serviceaccount"


@lru_cache(1)
def _token(minute: float) -> str:  # noqa: ARG001  the key of the cache
    with open(f"{_ACCOUNT}/token", encoding="ascii") as file:  # noqa: PTH123 - no pathlib on nodes
        return file.read()


def main(path: str) -> None:
    """Ask ten times a second until SIGTERM."""
    host, port = os.environ["KUBERNETES_SERVICE_HOST"], int(os.environ["KUBERNETES_SERVICE_PORT"])
    wrap = partial(ssl.create_default_context(cafile=f"{_ACCOUNT}/ca.crt").wrap_socket, server_hostname=host)
    over = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: over.set())

    def fetch() -> object:
        header = f"Authorization: Bearer {_token(time.monotonic() // 60)}\r\n"
        return asking.fetch(host, port, "/api/v1/namespaces/default", timeout_s=10.0, wrap=wrap, headers=header)

    ask = partial(asking.verdict, fetch, lambda body: b'"uid"' in body)
    asking.keep_asking(ask, partial(asking.Log(path).add, "api"), over, every_s=0.1)


if __name__ == "__main__":
    main(sys.argv[1])
