"""What surrounds a cluster during a roll: a storage controller, a load balancer, monitoring, and a database client."""

import http.client
import json
import os
import subprocess
import threading
import time
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import count

from lab import debianprograms, images, loopback, ssh
from orchestrator.kube.model import EXCLUDE_FROM_BALANCERS

#: Where Debian's programs are on a node and in pods.
UNPACKED = "/opt/debian"
POSTGRES = "usr/lib/postgresql/15/bin"


@contextmanager
def repeated(turn, pause_s):
    """Call `turn` again and again in a thread. Its failure fails the test."""
    over, errors = threading.Event(), []

    def loop():
        try:
            while not over.wait(pause_s):
                turn()
        except Exception as err:  # noqa: BLE001  reported below
            errors.append(err)

    thread = threading.Thread(target=loop)
    thread.start()
    try:
        yield
    finally:
        over.set()
        thread.join()
    assert errors == []


def address_of(node):
    return next(each["address"] for each in node["status"]["addresses"] if each["type"] == "InternalIP")


class ReplicatedVolume:
    """Imitates Longhorn: each node has a replica, which is lost with a drain, and slowly rebuilt after the reboot."""

    def __init__(self, place, rebuild_s):
        self._place, self._rebuild_s = place, rebuild_s
        self._in_sync_at = {}
        self._robustness = ""
        self.fewest = 3

    def reconcile(self):
        nodes, now = self._place.real.read("nodes")["items"], time.monotonic()
        for node in nodes:
            if node["spec"].get("unschedulable"):
                self._in_sync_at[node["metadata"]["name"]] = now + self._rebuild_s
        copies = len(nodes) - sum(at > now for at in self._in_sync_at.values())
        self.fewest = min(self.fewest, copies)
        robustness = "healthy" if copies == len(nodes) else "degraded"
        if robustness != self._robustness:
            self._robustness, status = robustness, {"state": "attached", "robustness": robustness}
            volume = {"apiVersion": "longhorn.io/v1", "kind": "Volume", "metadata": {"name": "data"}, "status": status}
            self._place.create(volume)


class Balancer:
    """Sends requests to a node port of each node without the label. It notices changes only after a while."""

    def __init__(self, real, port, lag_s):
        self._real, self._port, self._lag_s = real, port, lag_s
        self._seen = [(0.0, self._serving())]
        self._turns = count()
        self.answered, self.failed = 0, 0

    def _serving(self):
        nodes = self._real.read("nodes")["items"]
        return [address_of(node) for node in nodes if EXCLUDE_FROM_BALANCERS not in node["metadata"]["labels"]]

    def watch(self):
        self._seen.append((time.monotonic(), self._serving()))

    def request(self):
        backends = next(found for at, found in reversed(self._seen) if at < time.monotonic() - self._lag_s)
        connection = http.client.HTTPConnection(backends[next(self._turns) % len(backends)], self._port, timeout=3)
        try:
            connection.request("GET", "/")
            connection.getresponse().read()
        except OSError, http.client.HTTPException:
            self.failed += 1
        else:
            self.answered += 1
        finally:
            connection.close()


def copy_to_node(real, node, root):
    """Put unpacked packages on a node."""
    with subprocess.Popen(["tar", "-C", root, "-c", "."], stdout=subprocess.PIPE) as tar:
        unpack = ssh.command(real.cluster, node, (f"mkdir -p {UNPACKED} && tar -C {UNPACKED} -x",))
        subprocess.run(unpack, stdin=tar.stdout, check=True, timeout=300)


def debian_pod(script, port, **more):
    """A pod spec that runs unpacked programs with the libraries of its node."""
    paths = {UNPACKED: UNPACKED, "/lib": "/usr/lib", "/lib64": "/usr/lib64", "/etc/passwd": "/etc/passwd"}
    container = {
        "name": "main",
        "image": images.TEST_IMAGE,
        "command": ["/bin/sh", "-ec", script],
        "env": [{"name": "LD_LIBRARY_PATH", "value": f"{UNPACKED}/{debianprograms.LIBRARIES}"}],
        "volumeMounts": [{"name": f"v{n}", "mountPath": path, "readOnly": True} for n, path in enumerate(paths)],
        "readinessProbe": {"tcpSocket": {"port": port}, "periodSeconds": 1},
    }
    volumes = [{"name": f"v{n}", "hostPath": {"path": path}} for n, path in enumerate(paths.values())]
    return {"containers": [container], "volumes": volumes, **more}


@contextmanager
def prometheus(directory, alertmanager, is_broken):
    """Debian's Prometheus. Its alert `Broken` fires while `is_broken` returns true, and `Watchdog` always does."""

    class Exporter(BaseHTTPRequestHandler):
        def do_GET(self):
            with suppress(OSError):
                self.send_response(200)
                self.end_headers()
                self.wfile.write(b"broken %d\n" % is_broken())

        def log_message(self, *_):
            pass

    rules = [
        {"alert": "Broken", "expr": "broken == 1", "labels": {"severity": "critical"}},
        {"alert": "Watchdog", "expr": "vector(1)", "labels": {"severity": "none"}},
    ]
    (directory / "rules.yaml").write_text(json.dumps({"groups": [{"name": "test", "rules": rules}]}))
    with ThreadingHTTPServer(("127.0.0.1", 0), Exporter) as exporter:
        threading.Thread(target=exporter.serve_forever, daemon=True).start()
        target = f"127.0.0.1:{exporter.server_port}"
        settings = {
            "global": {"scrape_interval": "1s", "evaluation_interval": "1s"},
            "rule_files": ["rules.yaml"],
            "alerting": {"alertmanagers": [{"static_configs": [{"targets": [alertmanager]}]}]},
            "scrape_configs": [{"job_name": "test", "static_configs": [{"targets": [target]}]}],
        }
        (directory / "prometheus.yaml").write_text(json.dumps(settings))
        argv = [
            debianprograms.unpacked(debianprograms.MONITORING) / "usr/bin/prometheus",
            f"--config.file={directory}/prometheus.yaml",
            f"--storage.tsdb.path={directory}/data",
            f"--web.listen-address=127.0.0.1:{loopback.free_port()}",
            "--rules.alert.resend-delay=2s",
        ]
        with (directory / "prometheus.log").open("w") as log, subprocess.Popen(argv, stderr=log) as server:
            try:
                yield
            finally:
                server.kill()
                exporter.shutdown()


class Writer:
    """Inserts one number after another with psql, and remembers those that PostgreSQL confirmed."""

    def __init__(self, address, port):
        root = debianprograms.unpacked(debianprograms.POSTGRES)
        self._argv = [root / POSTGRES / "psql", "-XAt", f"host={address} port={port} user=nobody dbname=postgres"]
        self._environment = {
            **os.environ,
            "LD_LIBRARY_PATH": str(root / debianprograms.LIBRARIES),
            "PGCONNECT_TIMEOUT": "2",
        }
        self._numbers = count()
        self.confirmed, self.failed = set(), 0

    def sql(self, statement):
        argv = [*self._argv, "-c", statement]
        return subprocess.run(argv, env=self._environment, capture_output=True, text=True, timeout=300, check=False)

    def write(self):
        number = next(self._numbers)
        if self.sql(f"insert into numbers values ({number})").returncode == 0:
            self.confirmed.add(number)
        else:
            self.failed += 1
