"""The certificates of the simulated cluster, and what `certificates renew` and `replace-ca` do on its hosts.

`tests/scenario/commands/certificates/test_certificate_scripts.py` checks this against the real scripts.
"""

import base64
import hashlib
import re
from datetime import UTC, datetime

from cryptography.hazmat.primitives import serialization

from orchestrator.cluster.facts.kubeadm import STATIC_PODS
from orchestrator.commands.certificates import queries
from orchestrator.commands.certificates.facts import ADMIN_CONF, CONTROLLER_MANAGER, STAGE_DIRECTORY, parse_certificates
from tests.fakes import scripts
from tests.fakes.pki import CLIENT, KUBELET, MANIFESTS, PKI, Pair, embedded, kubeconfig_text
from tests.fakes.services import section
from tests.fakes.site_parts import HostPart
from tests.fakes.static_pods import static_pod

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


def timestamp(seconds):
    return f"{datetime.fromtimestamp(seconds, UTC):%FT%TZ}"


class ClusterPki:
    """The CAs. Hosts have no certificates until `create` is called, because most tests need none.

    Attributes:
        directory: Where hosts have the certificates. Their manifests name them through `link`, if there is one.
        published: The CAs in the ConfigMap `cluster-info`.
        token_key: The signing key in the annotation of the Secret `shop/ci`, which has a token.
        copies: `NAMESPACE/KIND/NAME` of a Secret or ConfigMap -> its certificates.
        admin_forbidden: admin.conf has lost its permissions.
    """

    def __init__(self, site):
        self._site = site
        self.directory, self.link = PKI, ""
        self.ca = None
        self.published, self.token_key, self.copies = b"", "", {}
        self.admin_forbidden = False

    def create(self, *, days=(-165, 200), ca_days=(-3000, 650), directory=PKI, link=""):
        """Create the CAs, and the certificates of all hosts. They are valid between these days, counted from today."""
        self.directory, self.link, self._days = directory, link, days
        self.ca, self._etcd, self._proxy = (Pair(name, days=ca_days) for name in ("kubernetes", "etcd", "proxy"))
        self._admin, self._accounts = Pair("kubernetes-admin", self.ca, days=days), Pair("sa")
        self.published = self.ca.pem
        self._site.ca_sha256 = hashlib.sha256(self.ca.pem).hexdigest()
        for machine in self._site.machines.values():
            self.issue(machine, plane=machine.plane)

    def issue(self, machine, *, plane):
        """Give a host its files, if the cluster has CAs."""
        if self.ca is None:
            return
        kubelet = Pair(f"system:node:{machine.name}", self.ca, days=self._days)
        machine.files |= {
            f"{self.directory}/ca.crt": self.ca.pem,
            CLIENT: kubelet.pem + kubelet.key,
            "/etc/kubernetes/kubelet.conf": kubeconfig_text(self.ca.pem),
            **_self_signed(machine, self._days),
        }
        if plane:
            machine.files |= self._control_plane_files(machine)
        machine.pki.load()

    def _control_plane_files(self, machine):
        pki, days = self.directory, self._days
        files = {
            ADMIN_CONF: kubeconfig_text(self.ca.pem, self._admin),
            f"{pki}/sa.key": self._accounts.key,
            f"{pki}/sa.pub": self._accounts.public_key,
        }
        pairs = {
            "ca": self.ca,
            "etcd/ca": self._etcd,
            "front-proxy-ca": self._proxy,
            "apiserver": Pair("kube-apiserver", self.ca, days=days, server=True, address=machine.address),
            "etcd/server": Pair(machine.name, self._etcd, days=days, server=True, address=machine.address),
            "front-proxy-client": Pair("front-proxy-client", self._proxy, days=days),
        }
        for name, pair in pairs.items():
            files |= pair.files(f"{pki}/{name}")
        for component, flags in _FLAGS.items():
            lines = [f"--{flag}={self.link or pki}/{file}" for flag, file in flags.items()]
            if component == "kube-apiserver":
                lines.append(f"--advertise-address={machine.address}")
            files[f"{MANIFESTS}/{component}.yaml"] = static_pod(component, *lines).encode()
        return files

    def resolve(self, path):
        return path.replace(self.link, self.directory, 1) if self.link else path

    def broken_links(self):
        """Return which certificates would be rejected now, by running components or after a restart of any host."""
        states = [(m.name, files) for m in self._site.machines.values() for files in (m.files, m.pki.loaded)]
        return {*self._rejected(states), *self._cannot_sign(states)}

    def _rejected(self, states):
        pki = self.directory
        for ca, paths in {"ca": (CLIENT, f"{pki}/apiserver.crt"), "etcd/ca": (f"{pki}/etcd/server.crt",)}.items():
            bundles = {(name, files[f"{pki}/{ca}.crt"]) for name, files in states if f"{pki}/{ca}.crt" in files}
            trusts = [(name, parse_certificates(bundle.decode())) for name, bundle in bundles]
            leaves = {(name, path, files[path]) for name, files in states for path in paths if path in files}
            for name, path, leaf in leaves:
                certificate = parse_certificates(leaf.decode())[0]
                for other, trusted in trusts:
                    if not any(map(certificate.is_issued_by, trusted)):
                        yield f"{other} refuses {path} of {name}"

    def _cannot_sign(self, states):
        for name, files in states:
            for signer in re.findall(r"signing-cert-file=(\S+)", files.get(CONTROLLER_MANAGER, b"").decode()):
                key = serialization.load_pem_private_key(files[f"{self.directory}/ca.key"], None).public_key()
                certificates = parse_certificates(files[self.resolve(signer)].decode())
                if [certificate.parsed.public_key() for certificate in certificates] != [key]:
                    yield f"the controller manager of {name} cannot sign"


def _self_signed(machine, days):
    now = machine.site.wall()
    issuer = Pair(f"{machine.name}-ca@1", now=now)
    return Pair(f"{machine.name}@1", issuer, days=days, server=True, now=now).files(f"{KUBELET}/kubelet")


def _certificates_in(content):
    return "\n".join(
        re.findall(r"-----BEGIN CERTIFICATE-----.*?-----END CERTIFICATE-----", content.decode(), re.DOTALL)
    )


class PkiOnHost(HostPart):
    """The certificates of a host are in its files.

    Attributes:
        loaded: Its files when its components last started.
        pending: Files have changed since then.
        detour: Where clients were sent during the last restart.
        rancher: `k3s` or `rke2`, if the host has their certificates.
    """

    def __init__(self, machine):
        super().__init__(machine)
        self.loaded, self._served = {}, ()
        self.pending, self.detour, self.rancher = False, "", ""

    def answers(self):
        return {
            queries.CERTIFICATES: self.describe,
            queries.STAGE: self.describe_stage,
            queries.PENDING: lambda: section("pending") if self.pending else "",
            queries.MEMBERS: self._list_members,
            queries.HOST_CHECK: self._check,
        }

    def commands(self):
        handlers = (self.install_files, self.create_stage, self.remove_stage, self.note_peer)
        return {scripts.whole(f"commands/certificates/{each.__name__}.sh"): each for each in handlers}

    def jobs(self):
        return {scripts.whole("commands/certificates/restart.sh"): self._restart}

    def load(self):
        """Read the files, as components do when they start."""
        self.loaded = dict(self.machine.files)
        self._served = parse_certificates(self.loaded.get(f"{self.site.pki.directory}/apiserver.crt", b"").decode())

    def is_trusted(self):
        """Return whether clients accept the API server's certificate."""
        return not self._served or self._served[0].is_valid(self.site.wall())

    def certificates(self, path):
        content = self.machine.files[path]
        return parse_certificates((embedded(content, "client-certificate") or content).decode())

    # ---- queries ----------------------------------------------------------------------------------------------------

    def describe_stage(self):
        parts = []
        for path, content in sorted(self.machine.files.items()):
            directory, _, name = path.rpartition("/")
            if directory != STAGE_DIRECTORY:
                continue
            if name.endswith(".key"):
                parts.append(section("staged-key", name, hashlib.sha256(content).hexdigest()))
            elif name.startswith("began-"):
                parts.append(section("began", name.removeprefix("began-"), content.decode()))
            else:
                parts.append(section("staged", name, text=content.decode()))
        return "".join(parts)

    def describe(self, *_uses):
        pki, files = self.site.pki, self.machine.files
        parts = [self.describe_stage(), section("clock", f"{self.site.wall() + self.machine.ahead_s:.0f}")]
        parts.append(section("pki", pki.directory))
        for path in filter(None, (pki.directory, pki.link)):
            parts.append(section("directory", path, pki.directory))
            if f"{pki.directory}/etcd/ca.crt" in files:
                parts.append(section("directory", f"{path}/etcd", f"{pki.directory}/etcd"))
        if self.rancher:
            parts.append(section("rancher", self.rancher))
        for path in sorted(files):
            if path.startswith((pki.directory, KUBELET, "/etc/kubernetes")) and not path.startswith(STAGE_DIRECTORY):
                parts += self._describe_file(path, files[path])
        return "".join(parts)

    def _describe_file(self, path, content):
        stem, _, kind = path.rpartition(".")
        if path.startswith(KUBELET) or path.endswith("/kubelet.conf"):
            yield section("uses", "kubelet", path)
        if kind == "pem":
            yield section("file", path, path, path, text=_certificates_in(content))
        elif kind == "crt":
            key = f"{stem}.key" if f"{stem}.key" in self.machine.files else ""
            yield section("file", path, path, key, text=_certificates_in(content))
        elif kind == "conf":
            for field in ("certificate-authority", "client-certificate"):
                yield section("embedded", path, path, text=embedded(content, field).decode())
        elif kind == "yaml" and path.startswith(MANIFESTS):
            name, flags = stem.rpartition("/")[2], re.findall("- --(.*)", content.decode())
            yield section("manifest", name, text=static_pod(name, *(f"--{flag}" for flag in flags)))
            for flag in flags:
                yield section("uses", name, self.site.pki.resolve(flag.partition("=")[2]))
        elif path.endswith(("ca.key", "sa.key")):
            yield section("key", path, hashlib.sha256(content).hexdigest())
        elif kind == "pub":
            yield section("public", text=content.decode())

    def _list_members(self, _data_dir):
        return section("members", text="\n".join(f"{each.peer} {each.name}" for each in self.site.members.values()))

    def _check(self, *binaries):
        missing = [section("missing", name) for name in binaries if name in self.machine.missing_binaries]
        return "".join([*missing, section("kubelet", text="loaded")])

    # ---- scripts ----------------------------------------------------------------------------------------------------

    def install_files(self, stdin, **_):
        self.pending = True
        for mode, path, *content in map(str.split, stdin.decode().splitlines()):
            if mode == "remove":
                self.machine.files.pop(path, None)
            else:
                self.machine.files[path] = base64.b64decode(content[0])

    def create_stage(self, phase, stdin):
        files = self.machine.files
        if not self.describe_stage():
            for name, content in map(str.split, stdin.decode().splitlines()):
                files[f"{STAGE_DIRECTORY}/{name}"] = base64.b64decode(content)
        files.setdefault(f"{STAGE_DIRECTORY}/began-{phase}", timestamp(self.site.wall()).encode())

    def remove_stage(self, **_):
        staged = (STAGE_DIRECTORY, f"{self.site.pki.directory}/ca-signer")
        self.machine.files = {path: text for path, text in self.machine.files.items() if not path.startswith(staged)}

    def note_peer(self, peer, **_):
        self.detour = peer

    def _restart(self, steady_s, spare_etcd="", **_):
        machine = self.machine
        if not self.pending:
            return
        restarting = [
            name for name in STATIC_PODS if name in machine.components and not (name == "etcd" and spare_etcd)
        ]
        # Of two members, neither can restart without a loss of quorum, and their certificates expire all the same.
        if "etcd" in restarting and machine.serves() and len(self.site.members) != 2:
            self.site.rules.etcd_stops(machine)
        if f"{KUBELET}/kubelet.crt" not in machine.files:
            machine.files |= _self_signed(machine, (0, 365))
        down_s = max((machine.start_delay_s.get(name, 1.0) for name in restarting), default=1.0)
        machine.gone(restarting, 0.0, down_s)
        self.load()
        yield down_s + float(steady_s)
        self.pending = False
