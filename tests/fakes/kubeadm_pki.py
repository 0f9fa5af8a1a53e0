"""The certificates of a kubeadm cluster, on hosts in memory, and an application that works on them.

`tests/scenario/commands/certificates/test_certificate_scripts.py` checks `PkiHost` against the real scripts.
"""

import base64
import hashlib
import ipaddress
import json
import re
import time
from contextlib import nullcontext
from dataclasses import replace
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec

from orchestrator.cluster.facts.layout import HostLayout
from orchestrator.cluster.facts.queries import CLOCK, LOOK
from orchestrator.cluster.inventory import node_at, save_nodes
from orchestrator.cluster.protocols import JobStatus
from orchestrator.cluster.unfinished.facts import STATES
from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.facts import CONTROLLER_MANAGER, STAGE_DIRECTORY, parse_certificates
from orchestrator.commands.certificates.issuing import private_pem
from orchestrator.engine.host import Completed
from orchestrator.errors import ApiUnauthorized, HostUnreachable
from orchestrator.kube import model
from orchestrator.maintenance.etcd.queries import ETCD
from orchestrator.maintenance.rolling.steps import CLEAR
from orchestrator.operations import App
from orchestrator.shell import script
from tests.fakes.crash import Crash
from tests.fakes.lease import FakeLeases
from tests.fakes.pki_workloads import Workload, list_objects, listed_rows
from tests.fakes.scripts import unchained
from tests.fakes.time import FakeClock
from tests.fakes.unfinished import states_answer

DAY_S = 86400
PKI = "/etc/kubernetes/pki"
MANIFESTS = "/etc/kubernetes/manifests"
KUBELET = "/var/lib/kubelet/pki"
CLIENT = f"{KUBELET}/kubelet-client-current.pem"
_PEM = serialization.Encoding.PEM
_FLAGS = {
    "etcd": {"cert-file": "etcd/server.crt", "trusted-ca-file": "etcd/ca.crt"},
    "kube-apiserver": {
        "client-ca-file": "ca.crt",
        "etcd-cafile": "etcd/ca.crt",
        "proxy-client-cert-file": "front-proxy-client.crt",
        "requestheader-client-ca-file": "front-proxy-ca.crt",
        "service-account-key-file": "sa.pub",
        "service-account-signing-key-file": "sa.key",
        "tls-cert-file": "apiserver.crt",
    },
    "kube-controller-manager": {"cluster-signing-cert-file": "ca.crt", "root-ca-file": "ca.crt"},
}


class Pair:
    """A key with its certificate. Without an issuer, it is a CA. `days` are from today."""

    def __init__(self, name, issuer=None, *, days=(-165, 200), server=False, ca=None, key=None, address=""):
        self.private = key or ec.generate_private_key(ec.SECP256R1())
        self.subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
        signer = issuer or self
        valid_from, expires = (datetime.fromtimestamp(time.time() + day * DAY_S, UTC) for day in days)
        builder = x509.CertificateBuilder(
            signer.subject, self.subject, self.private.public_key(), 1, valid_from, expires
        )
        is_ca = issuer is None if ca is None else ca
        builder = builder.add_extension(x509.BasicConstraints(is_ca, None), critical=True)
        if server:
            names = [x509.DNSName("api.example"), x509.IPAddress(ipaddress.ip_address(address or "198.18.0.9"))]
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
            builder = builder.add_extension(x509.ExtendedKeyUsage([x509.OID_SERVER_AUTH]), critical=False)
        self.pem = builder.sign(signer.private, hashes.SHA256()).public_bytes(_PEM)
        self.key = private_pem(self.private)

    def files(self, stem):
        return {f"{stem}.crt": self.pem, f"{stem}.key": self.key}


def encoded(content):
    return base64.b64encode(content).decode()


def kubeconfig_text(ca, user=None):
    login = f"client-certificate: {CLIENT}\n    client-key: {CLIENT}"
    if user:
        login = f"client-certificate-data: {encoded(user.pem)}\n    client-key-data: {encoded(user.key)}"
    return (
        "# prod\ncurrent-context: prod\ncontexts:\n- name: prod\n  context: {cluster: prod, user: me}\n"
        f"clusters:\n- name: prod\n  cluster:\n    certificate-authority-data: {encoded(ca)}\n"
        f"    server: https://127.0.0.1:1\nusers:\n- name: me\n  user:\n    {login}\n"
    ).encode()


def embedded(text, field):
    return b"".join(map(base64.b64decode, re.findall(rf"{field}-data: (\S+)".encode(), text)))


def section(heading, text=""):
    text = text.decode() if isinstance(text, bytes) else text
    return f"@@{heading}\n" + "".join(f" {line}\n" for line in text.splitlines())


def _public(content):
    return b"\n".join(re.findall(rb"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", content, re.DOTALL))


class PkiHost:
    """A host: its files, and what its components read when they last started."""

    def __init__(self, cluster, name, files):
        self.cluster, self.name, self.files = cluster, name, files
        self.loaded = dict(files)
        self.pending, self.peer, self.off, self.rancher, self.ahead_s = False, "", False, "", 0
        self.stopped, self.kubectl, self.lacks = False, "/usr/bin/kubectl", ()  # `lacks` has binaries

    def certificates(self, path):
        content = self.files[path]
        return parse_certificates((embedded(content, "client-certificate") or content).decode())

    def describe_stage(self):
        answer = ""
        for path, content in sorted(self.files.items()):
            directory, _, name = path.rpartition("/")
            if directory != STAGE_DIRECTORY:
                continue
            if name.endswith(".key"):
                answer += section(f"staged-key {name} {hashlib.sha256(content).hexdigest()}")
            elif name.startswith("began-"):
                answer += section(f"began {name.removeprefix('began-')} {content.decode()}")
            else:
                answer += section(f"staged {name}", content)
        return answer

    def describe_directories(self):
        pki = self.cluster.pki
        answer = section(f"pki {pki}")
        for path in self.cluster.pki_paths:
            answer += section(f"directory {path} {pki}")
            if f"{pki}/etcd/ca.crt" in self.files:
                answer += section(f"directory {path}/etcd {pki}/etcd")
        return answer

    def describe(self):
        answer = self.describe_stage() + section(f"clock {self.cluster.clock.wall() + self.ahead_s:.0f}")
        answer += self.describe_directories()
        answer += section(f"rancher {self.rancher}") if self.rancher else ""
        for path, content in sorted(self.files.items()):
            stem, _, kind = path.rpartition(".")
            if path.startswith(STAGE_DIRECTORY):
                continue
            if path.startswith(KUBELET) or path.endswith("/kubelet.conf"):
                answer += section(f"uses kubelet {path}")
            if kind in ("crt", "pem"):
                key = path if kind == "pem" else f"{stem}.key" * (f"{stem}.key" in self.files)
                answer += section(f"file {path} {path} {key}", _public(content))
            elif kind == "conf":
                for field in ("certificate-authority", "client-certificate"):
                    answer += section(f"embedded {path} {path}", embedded(content, field))
            elif kind == "yaml":
                name, flags = stem.rpartition("/")[2], re.findall("- --(.*)", content.decode())
                answer += section(f"manifest {name}", "\n".join(flags))
                answer += "".join(
                    section(f"uses {name} {self.cluster.resolve(flag.partition('=')[2])}") for flag in flags
                )
            elif path.endswith(("ca.key", "sa.key")):
                answer += section(f"key {path} {hashlib.sha256(content).hexdigest()}")
            elif kind == "pub":
                answer += section("public", content)
        return answer

    def read(self, path, *, timeout_s):
        return self.files[path]

    def run(self, argv, *, stdin=b"", **options):
        argv = unchained(argv)
        if argv[2] == CLEAR:
            self.cluster.left.discard((self.name, argv[4].rpartition("/")[2]))
            return Completed(tuple(argv), 0, b"", b"", 0.0)
        lines, words = [line.split() for line in stdin.decode().splitlines()], argv[4:]
        known = ("install_files", "create_stage", "remove_stage", "note_peer", "publish", "patch")
        [name] = [name for name in known if script(queries.__file__, f"{name}.sh") == argv[2]]
        self.cluster.arguments += words
        getattr(self, name)(lines, *words)
        self.cluster.changed(self.name, name)
        return Completed(tuple(argv), 0, b"", b"", 0.0)

    def install_files(self, lines, plan):
        self.pending = True
        for mode, path, *content in lines:
            if mode == "remove":
                del self.files[path]
            else:
                self.files[path] = base64.b64decode(content[0])

    def create_stage(self, lines, phase):
        if not self.describe_stage():
            self.files |= {f"{STAGE_DIRECTORY}/{name}": base64.b64decode(content) for name, content in lines}
        self.files.setdefault(f"{STAGE_DIRECTORY}/began-{phase}", self.cluster.time().encode())

    def remove_stage(self, lines):
        staged = (STAGE_DIRECTORY, f"{self.cluster.pki}/ca-signer")
        self.files = {path: content for path, content in self.files.items() if not path.startswith(staged)}

    def note_peer(self, lines, peer):
        self.peer = peer

    def publish(self, lines):
        self.cluster.published = self.files[f"{self.cluster.pki}/ca.crt"]

    def patch(self, lines, namespace, name, patch):
        if name.startswith("secret/"):
            [self.cluster.token_key] = json.loads(patch)["metadata"]["annotations"].values()
        elif not self.cluster.stuck:
            self.cluster.workloads[f"{namespace}/{name}"].started = self.cluster.time()
            self.cluster.rollouts.append(f"{namespace}/{name}")

    def restart(self):
        if f"{KUBELET}/kubelet.crt" not in self.files:
            self.files |= self_signed(self.name, (0, 365))
        self.pending, self.loaded = False, dict(self.files)

    def serves(self):
        server = parse_certificates(self.loaded.get(f"{self.cluster.pki}/apiserver.crt", b"").decode())
        return bool(server) and server[0].is_valid(self.cluster.clock.wall())


def self_signed(node, days):
    return Pair(f"{node}@1", Pair(f"{node}-ca@1"), days=days, server=True).files(f"{KUBELET}/kubelet")


def labels_of(node):
    labels = {"kubernetes.io/hostname": node}
    return labels if node == "node-1" else labels | {"node-role.kubernetes.io/control-plane": ""}


class PkiCluster:
    """Control plane nodes `cp-N` and the worker `node-1`, with a Deployment and a Secret that have tokens.

    The certificates are in `pki`. The manifests name them through `link`, if there is one.
    """

    def __init__(self, planes=2, *, days=(-165, 200), ca_days=(-3000, 650), pki=PKI, link=""):
        self.pki, self.pki_paths = pki, [pki, link] if link else [pki]
        self.clock = FakeClock(time.time())
        self.leases = FakeLeases(self.clock)
        self.ca, etcd, proxy = (Pair(name, days=ca_days) for name in ("kubernetes", "etcd", "proxy"))
        self.admin, accounts = Pair("kubernetes-admin", self.ca, days=days), Pair("sa")
        shared = self.ca.files(f"{pki}/ca") | etcd.files(f"{pki}/etcd/ca") | proxy.files(f"{pki}/front-proxy-ca")
        public = accounts.private.public_key().public_bytes(_PEM, serialization.PublicFormat.SubjectPublicKeyInfo)
        shared |= {f"{pki}/sa.key": accounts.key, f"{pki}/sa.pub": public}
        self.hosts = {}
        for number, name in enumerate([*(f"cp-{n + 1}" for n in range(planes)), "node-1"], start=1):
            kubelet = Pair(f"system:node:{name}", self.ca, days=days)
            files = {f"{pki}/ca.crt": self.ca.pem, CLIENT: kubelet.pem + kubelet.key, **self_signed(name, days)}
            files["/etc/kubernetes/kubelet.conf"] = kubeconfig_text(self.ca.pem)
            if name != "node-1":
                files |= shared | {"/etc/kubernetes/admin.conf": kubeconfig_text(self.ca.pem, self.admin)}
                address = f"198.18.0.{number}"
                server = Pair("kube-apiserver", self.ca, days=days, server=True, address=address)
                files |= server.files(f"{pki}/apiserver")
                files |= Pair(name, etcd, days=days, server=True).files(f"{pki}/etcd/server")
                files |= Pair("front-proxy-client", proxy, days=days).files(f"{pki}/front-proxy-client")
                for pod, flags in _FLAGS.items():
                    lines = [f"    - --{flag}={link or pki}/{file}\n" for flag, file in flags.items()]
                    lines += [f"    - --advertise-address={address}\n"] * (pod == "kube-apiserver")
                    files[f"{MANIFESTS}/{pod}.yaml"] = "".join(lines).encode()
            self.hosts[name] = PkiHost(self, name, files)
        self.published, self.token_key, self.stuck = self.ca.pem, "", False
        self.workloads, self.rollouts = {}, []
        self.add_workload("shop/Deployment/web")
        self.configuration = ""  # kubeadm's ClusterConfiguration
        self.scheduler_stopped = ""  # when it last renewed its lease, if it no longer does
        self.dead_members = ()  # of etcd, besides those of the hosts
        self.copies = {}  # `NAMESPACE/KIND/NAME` of a Secret or ConfigMap -> its certificates
        self.alarm, self.forbidden = False, False  # etcd is out of space; admin.conf has lost its permissions
        self.left = set()  # hosts, and the plans whose commands left files there
        self.changes, self.arguments, self.after_change = [], [], lambda: None
        self.clock.sleep(5)

    def add_workload(self, name, **fields):
        self.workloads[name] = Workload(*name.split("/"), self.time(), **fields)

    def resolve(self, path):
        return re.sub(f"^{self.pki_paths[-1]}/", f"{self.pki}/", path)

    def time(self):
        return f"{datetime.fromtimestamp(self.clock.wall(), UTC):%FT%TZ}"

    def changed(self, node, what):
        self.changes.append((node, what))
        self.after_change()

    def kill_after(self, changes):
        def kill():
            if len(self.changes) == changes:
                raise Crash

        self.after_change = kill

    def broken_links(self):
        """Which certificates would be rejected now, by running components or after a restart of any host."""
        states = [(host.name, files) for host in self.hosts.values() for files in (host.files, host.loaded)]
        shown = {"ca": (CLIENT, f"{self.pki}/apiserver.crt"), "etcd/ca": (f"{self.pki}/etcd/server.crt",)}
        broken = set()
        for ca, paths in shown.items():
            trusts = {(name, files.get(f"{self.pki}/{ca}.crt")) for name, files in states}
            leaves = {(name, path, files.get(path)) for name, files in states for path in paths}
            for name, path, leaf in (each for each in leaves if each[2]):
                certificate = parse_certificates(leaf.decode())[0]
                for other, trusted in (each for each in trusts if each[1]):
                    if not any(map(certificate.is_issued_by, parse_certificates(trusted.decode()))):
                        broken.add(f"{other} refuses {path} of {name}")
        for name, files in states:
            for signer in re.findall(rb"signing-cert-file=(\S+)", files.get(CONTROLLER_MANAGER, b"")):
                key = serialization.load_pem_private_key(files[f"{self.pki}/ca.key"], None).public_key()
                if [
                    c.parsed.public_key() for c in parse_certificates(files[self.resolve(signer.decode())].decode())
                ] != [key]:
                    broken.add(f"the controller manager of {name} cannot sign")
        return broken

    def etcd(self):
        """The answer to `ETCD`. It is empty unless there is an alarm or a dead member."""
        if not self.alarm and not self.dead_members:
            return ""
        living = [name for name in self.hosts if name != "node-1"]
        members = [{"ID": n, "name": name} for n, name in enumerate([*living, *self.dead_members], start=1)]
        for member in members:
            member["clientURLs"] = [member["name"]]
        answers = {
            "members": {"members": members},
            "status": [
                {"Endpoint": m["name"], "Status": {"member_id": m["ID"], "version": "3.5.21"}}
                for m in members[: len(living)]
            ],
            "health": [{"endpoint": name, "health": True} for name in living],
            "alarms": {"alarms": [{"memberID": 1, "alarm": 1}] if self.alarm else []},
        }
        return "".join(section(name, json.dumps(answer)) for name, answer in answers.items())

    def nodes(self):
        return [
            {
                "metadata": {"name": name, "labels": labels_of(name)},
                "status": {"conditions": [{"type": "Ready", "status": "True"}]},
            }
            for name in self.hosts
        ]

    def request(self, host, method, url, body):
        """The answer to `REQUEST`."""
        if not host.serves():
            return section("failed", "The connection to the server was refused")
        if method == "POST":
            app = json.loads(body.read_text())["metadata"]["labels"]["app"]
            [refusal] = [each.refusal for each in self.workloads.values() if each.name == app]
            return section("failed", f"Error from server (Forbidden): {refusal}") if refusal else section("body", "{}")
        if url.endswith("/kubeadm-config"):
            return section("body", json.dumps({"metadata": {}, "data": {"ClusterConfiguration": self.configuration}}))
        items = self.nodes() if url.startswith("/api/v1/nodes") else list_objects(self.workloads.values(), url)
        return section("body", json.dumps({"metadata": {}, "items": items}))

    def list_copies(self):
        answer = ""
        held = [(name, each) for name, pem in self.copies.items() for each in parse_certificates(pem.decode())]
        for number, (name, certificate) in enumerate(held):
            answer += section(f"certificate {number} {''.join(certificate.pem.splitlines()[1:-1])}")
            answer += section(f"copy {number} {name}")
        return answer

    def answer(self, host, query):
        """What the API server of a host answers."""
        if not host.serves():
            return section("broken", "connection refused")
        if self.forbidden and query is not queries.SERVES:
            return section("broken", "Error from server (Forbidden): leases is forbidden")
        beat, rows = datetime.fromtimestamp(self.clock.wall(), UTC).isoformat(), listed_rows(self.workloads.values())
        unpublished = "cluster-info" if self.published != host.files[f"{self.pki}/ca.crt"] else ""
        return {
            queries.SERVES: section("serves"),
            queries.NODES: section("nodes", json.dumps({"metadata": {}, "items": self.nodes()})),
            queries.HEARTBEATS: section("kubelets", "\n".join(f"{name} {beat}" for name in self.hosts))
            + section("leaders", f"kube-scheduler {self.scheduler_stopped or beat}")
            + section("ready", "\n".join(f"{name} True" for name in self.hosts)),
            queries.PUBLISHED: section("unpublished", unpublished),
            queries.TOKENS: section("tokens", f"shop/ci filled {self.token_key}"),
            queries.COPIES: self.list_copies(),
            queries.PEOPLE: section("people", "User alice\nGroup system:nodes"),
            queries.PODS: "".join(section(name, "\n".join(lines)) for name, lines in rows.items())
            + section(f"clock {self.time()}"),
        }[query]


class PkiWriter:
    """The `ClusterWriter` of a `PkiCluster`, as far as certificates need one."""

    def __init__(self, cluster, app):
        self._cluster, self._app = cluster, app

    def nodes(self):
        if not any(host.serves() for host in self._cluster.hosts.values()):
            raise ApiUnauthorized("certificate has expired", remedy="renew it")
        nodes = [node_at(name, name, control_plane=name != "node-1") for name in self._cluster.hosts]
        save_nodes(self._app.session, nodes)
        return tuple(replace(node, labels=labels_of(node.name)) for node in nodes)

    def workloads(self):
        owner, failure = model.OwnerRef("Deployment", "web", "apps/v1"), "exceeded quota" if self._cluster.stuck else ""
        return (model.Workload("ReplicaSet", "shop", "web-2", "web-2", owner, 1, 0, failure=failure),)

    def api_server_addresses(self):
        raise ApiUnauthorized("no services here", remedy="none")

    def host(self, node):
        host = self._cluster.hosts.get(node.rpartition("@")[2])
        if host is None or host.off:
            raise HostUnreachable(f"{node}: no route to host", remedy="turn it on")
        return host

    def layout(self, node):
        return HostLayout(pki=self._cluster.pki, kubectl=self.host(node).kubectl)

    def ask(self, node, query, *words, stdin=None):
        host = self.host(node)
        planes = [name for name in self._cluster.hosts if name != "node-1"]
        own = {
            queries.CERTIFICATES: host.describe,
            queries.STAGE: host.describe_stage,
            queries.PENDING: lambda: section("pending") * host.pending,
            queries.MEMBERS: lambda: section("members", "\n".join(f"https://{name}:2380 {name}" for name in planes)),
            queries.HOST_CHECK: lambda: (
                "".join(section(f"missing {word}") for word in words if word in host.lacks)
                + section("kubelet", "loaded")
            ),
            queries.REQUEST: lambda: self._cluster.request(host, *words, stdin),
            STATES: lambda: states_answer(
                stopped=host.stopped, replacing_ca=bool(host.describe_stage()), files=host.files
            ),
            ETCD: self._cluster.etcd,
            LOOK: lambda: (
                section("left", "\n".join(plan for at, plan in self._cluster.left if at == host.name))
                + section(f"manifest {MANIFESTS}/etcd.yaml", f"- --name={host.name}")
            ),
            CLOCK: lambda: section("clock", f"{self._cluster.clock.wall() + host.ahead_s}"),
        }
        return own[query]() if query in own else self._cluster.answer(host, query)

    def job_status(self, node, job):
        return JobStatus("absent")

    def run_to_completion(self, node, argv, job, **options):
        self.host(node).restart()
        self._cluster.left.add((self.host(node).name, job.plan))
        self._cluster.changed(node, "restart")
        return Completed(tuple(argv), 0, b"", b"", 0.0)

    def recording(self, *_):
        return nullcontext()


class PkiApp(App):
    """Runs commands on a `PkiCluster`: give `partial(PkiApp, cluster)` to `main` as `make_app`."""

    def __init__(self, cluster, *args, **kwargs):
        super().__init__(*args, **kwargs)
        self.clock, self._leases = cluster.clock, cluster.leases
        self.read_only = self.writer = PkiWriter(cluster, self)
        self.machines = self

    def add_nodes(self, nodes):
        pass

    def places(self):
        return {}

    def _lock(self, plan):
        return self._leases

    def _hold_api_lock_too(self, plan, run):
        return nullcontext()
