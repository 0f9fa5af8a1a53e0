"""An installed copy of the program, and a home directory with servers on loopback for it to work on."""

import json
import shlex
import shutil
import subprocess
import threading
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from urllib.parse import urlsplit

import paramiko

from tests.fakes import wire
from tests.fakes.api import Api
from tests.fakes.certificates import Certificates
from tests.fakes.resources import CONFIG_MAPS, NAMESPACES, SECRETS, item
from tests.fakes.server import ok, said
from tests.fakes.sshd import FakeSshd

RELEASED = Path(__file__).parents[1] / "released/43f5680/data"
#: A drain in the released data that was killed, and the record that it left on its node.
STOPPED_RUN = "drain-20261218-0200-a2b7"
_CORDON = json.dumps({"owner": "root@vm", "reason": "a drain that is killed", "run": STOPPED_RUN, "at": 1797559244.6})
#: What the SSH server answers to every command. It must not run them: they would change this machine.
SSH_ANSWER = "this account runs nothing"
#: All that is on the PATH, so that no command finds this machine's docker, kind, systemctl or crontab.
_TOOLS = ("sh", "awk", "cat", "env", "ps", "sed", "sleep", "sort")


@dataclass(frozen=True, slots=True)
class Result:
    code: int
    stdout: str
    stderr: str

    @property
    def output(self):
        return self.stdout + self.stderr


@dataclass(frozen=True, slots=True)
class Home:
    """A user's home directory, which is also the working directory of the commands."""

    path: Path
    environment: dict[str, str]
    certificates: Certificates
    api: Api
    sshd: FakeSshd


class Installation:
    """Runs the programs of a virtual environment. Use it as a context manager."""

    def __init__(self, binaries):
        self.binaries = binaries

    def __enter__(self):
        # -I: neither the checkout nor the user's site-packages are on the module search path.
        argv = [self.binaries / "python", "-I", Path(__file__).with_name("forkserver.py")]
        self._server = subprocess.Popen(
            argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, cwd=self.binaries, env={}
        )
        return self

    def __exit__(self, *_):
        self._server.communicate()

    def run(self, line, home, *, terminal=None):
        """Run `orchestrator LINE` in a forked process. With `terminal`, stderr goes to that device."""
        stdout, stderr = home.path / "stdout", home.path / "stderr"
        stdout.write_text("")
        stderr.write_text("")
        request = {
            "argv": [str(self.binaries / "orchestrator"), *shlex.split(line)],
            "directory": str(home.path),
            "environment": home.environment,
            "stdout": str(stdout),
            "stderr": terminal or str(stderr),
        }
        print(json.dumps(request), file=self._server.stdin, flush=True)
        code = self._server.stdout.readline()
        assert code, "the installed modules cannot be imported; see the captured stderr"
        return Result(int(code), stdout.read_text(), stderr.read_text())

    def execute(self, program, *arguments, home):
        """Start one of the installed programs from scratch."""
        argv = [self.binaries / program, *arguments]
        done = subprocess.run(argv, capture_output=True, text=True, check=False, cwd=home.path, env=home.environment)
        return Result(done.returncode, done.stdout, done.stderr)


@contextmanager
def home_with_cluster(path):
    """The runs and snapshots of the first release, a cluster of three nodes, and SSH access to them."""
    shutil.copytree(RELEASED, path, dirs_exist_ok=True)
    (path / "key.txt").chmod(0o600)
    certificates = Certificates(path)
    with ExitStack() as stack:
        api = stack.enter_context(_cluster(certificates))
        sshd = stack.enter_context(FakeSshd(forwards=False))
        # Waiting for the end of stdin keeps the channel open until the client has seen its request accepted.
        sshd.shell = ("sh", "-c", f"cat > /dev/null; echo {SSH_ANSWER} >&2; exit 1")
        _configure_ssh(path / ".ssh", sshd)
        journal = path / "state" / "orchestrator" / "runs" / STOPPED_RUN / "journal.jsonl"
        journal.write_text(journal.read_text().replace("https://127.0.0.1:43905", api.url))
        environment = {
            "HOME": str(path),
            "PATH": str(_link_tools(path / "bin")),
            "XDG_STATE_HOME": str(path / "state"),
            "KUBECONFIG": str(api.kubeconfig(path)),
            # With credentials, botocore does not ask a cloud's metadata service for them.
            "AWS_ACCESS_KEY_ID": "key",
            "AWS_SECRET_ACCESS_KEY": "secret",
        }
        yield Home(path, environment, certificates, api, sshd)


def _cluster(certificates):
    nodes = [
        wire.node("cp-1", labels={"node-role.kubernetes.io/control-plane": ""}),
        wire.node("n1", labels={"pool": "web"}),
        wire.node("e1-worker", unschedulable=True, cordon=_CORDON),
    ]
    for node in nodes:
        node["status"]["addresses"] = [{"type": "InternalIP", "address": "127.0.0.1"}]
        node["status"]["nodeInfo"]["containerRuntimeVersion"] = "containerd://2.1.4"
    api = Api(nodes=nodes, pods=[wire.pod("web-1", on="n1")], tls=certificates)
    api.on("GET", "/*", said(404, "not found"))
    api.on("GET", "/apis/discovery.k8s.io/v1/namespaces/default/endpointslices", ok(wire.listed()))
    _serve_resources(api)
    return api


def _serve_resources(api):
    """Add what `orchestrator resources` needs: discovery, one ConfigMap, and dry runs of its restore."""
    version = {"version": "v1", "resources": [CONFIG_MAPS, NAMESPACES, SECRETS], "freshness": "Current"}
    api.on("GET", "/api", ok({"kind": "APIGroupDiscoveryList", "items": [{"metadata": {}, "versions": [version]}]}))
    api.on("GET", "/apis", ok({"kind": "APIGroupDiscoveryList", "items": []}))
    api.on("GET", "/api/v1/configmaps", ok(wire.listed(item("settings", "shop", data={"color": "blue"}))))
    api.on("GET", "/api/v1/secrets", ok(wire.listed()))
    api.on("GET", "/api/v1/namespaces/kube-system", ok(item("kube-system")))
    for namespace in ("default", "shop"):
        api.on("GET", f"/api/v1/namespaces/{namespace}/configmaps", ok(wire.listed()))
        api.on("POST", f"/api/v1/namespaces/{namespace}/configmaps", lambda request: ok(request.body))
    api.on("POST", "/api/v1/namespaces", lambda request: ok(request.body))


def _configure_ssh(directory, sshd):
    directory.mkdir(mode=0o700)
    paramiko.ECDSAKey.generate().write_private_key_file(str(directory / "id_ecdsa"))
    (directory / "known_hosts").write_text(sshd.known)
    (directory / "config").write_text(f"Host *\n  HostName 127.0.0.1\n  Port {sshd.port}\n  User root\n")


def _link_tools(directory):
    directory.mkdir()
    for tool in _TOOLS:
        if found := shutil.which(tool):
            (directory / tool).symlink_to(found)
    return directory


@contextmanager
def s3_bucket(certificates, objects):
    """Serve a dictionary of objects as an S3 bucket over HTTPS, and yield its URL."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _S3Handler) as server:
        server.objects = objects
        server.socket = certificates.context().wrap_socket(server.socket, server_side=True)
        threading.Thread(target=server.serve_forever, args=(0.01,), daemon=True).start()
        try:
            yield f"s3://backups?endpoint=https://127.0.0.1:{server.server_port}&ca={certificates.ca_file}"
        finally:
            server.shutdown()


class _S3Handler(BaseHTTPRequestHandler):
    """Source: Amazon S3 API Reference: ListObjectsV2, HeadObject, GetObject, PutObject."""

    @property
    def key(self):
        return urlsplit(self.path).path.removeprefix("/backups").lstrip("/")

    def do_GET(self):
        if not self.key:
            self.reply(200, self.listing())
        elif self.key not in self.server.objects:
            self.reply(404)
        elif "Range" in self.headers:
            content = self.server.objects[self.key]
            first, last = map(int, self.headers["Range"].removeprefix("bytes=").split("-"))
            self.reply(206, content[first : last + 1], content_range=f"bytes {first}-{last}/{len(content)}")
        else:
            self.reply(200, self.server.objects[self.key])

    do_HEAD = do_GET  # noqa: N815  the name that http.server looks for

    def do_PUT(self):
        self.server.objects[self.key] = self.rfile.read(int(self.headers["Content-Length"]))
        self.reply(200)

    def listing(self):
        entries = "".join(
            f"<Contents><Key>{key}</Key><Size>{len(content)}</Size>"
            "<LastModified>2026-12-18T02:00:00Z</LastModified></Contents>"
            for key, content in self.server.objects.items()
        )
        return f"<ListBucketResult>{entries}</ListBucketResult>".encode()

    def reply(self, status, body=b"", *, content_range=""):
        self.send_response(status)
        self.send_header("ETag", '"1"')
        self.send_header("Last-Modified", "Fri, 18 Dec 2026 02:00:00 GMT")
        self.send_header("Content-Length", str(len(body)))
        if content_range:
            self.send_header("Content-Range", content_range)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(body)

    def log_message(self, *_):
        pass
