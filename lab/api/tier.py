"""One control plane: etcd, kube-apiserver, kube-controller-manager, kube-scheduler, and simulated kubelets."""

from __future__ import annotations

import json
import random
import secrets
import shutil
import socket
import sys
from contextlib import contextmanager
from dataclasses import asdict, dataclass, replace
from functools import partial
from typing import TYPE_CHECKING

import urllib3
import yaml

from lab import programs, versions
from lab.api import keys
from lab.errors import LabError
from lab.processes import TIED_TO_US, Daemon, wait_for

if TYPE_CHECKING:
    from collections.abc import Iterator, Mapping, Sequence
    from pathlib import Path

ADDRESS = "127.0.0.1"
CONTEXT = "lab-api"
SERVICES = "198.19.128.0/20"
READY_S = 300
PORTS_S = 5
#: The command that lists listening processes.
LISTENERS = "ss -ltnp" if sys.platform == "linux" else "lsof -nP -iTCP -sTCP:LISTEN"
#: etcd sets 128 MB aside. Its data and the logs grow.
_NEEDED_MB = 256
#: Below the range that the kernel takes the ports of outgoing connections from, which would be in the way.
_PORTS = range(20000, 32000, 10)

#: The API server's users. Each has its own token, so the audit log can distinguish them.
ADMINS = ("operator", "load", "controllers", "scheduler", "kubelets", "other")
#: Whose requests are in the audit log.
AUDITED = ("operator",)


@dataclass(frozen=True, slots=True)
class Ports:
    """Where they listen."""

    api: int
    etcd: int
    etcd_peer: int
    controllers: int
    scheduler: int

    @classmethod
    def free(cls) -> Ports:
        """Five that nobody listens on."""
        for base in random.sample(_PORTS, len(_PORTS)):
            chosen = range(base, base + 5)
            if all(_is_free(port) for port in chosen):
                return cls(*chosen)
        raise LabError("no port is free on loopback", remedy=f"stop some of the listening processes: {LISTENERS}")


@dataclass(frozen=True)
class ControlPlane:
    """A control plane that runs, or ran.

    Attributes:
        directory: Everything of it: data, keys, logs.
        ports: Where it listens.
        version: The Kubernetes version.
        tied: Whether it exits with the process that started it.
        ready_made: Whether it uses an older, prebuilt etcd.
        gates: Feature gates that are on, of the API server and the controllers.
        apis: Versions of APIs that are off by default, and served, such as `lifecycle.k8s.io/v1alpha1`.
    """

    directory: Path
    ports: Ports
    version: str
    tied: bool
    ready_made: bool = False
    gates: Sequence[str] = ()
    apis: Sequence[str] = ()

    @property
    def server(self) -> str:
        """The API server's URL."""
        return f"https://{ADDRESS}:{self.ports.api}"

    @property
    def binaries(self) -> Path:
        """The Kubernetes binaries, including kubectl."""
        return programs.control_plane(self.version)

    @property
    def kubectl(self) -> Path:
        """A kubectl of its version."""
        return self.binaries / "kubectl"

    @property
    def etcd_binaries(self) -> Path:
        """The directory with its etcd and etcdctl."""
        return programs.etcd(self.version, ready_made=self.ready_made)

    @property
    def kubeconfig(self) -> Path:
        """The kubeconfig of the user `operator`, who has full access."""
        return self.kubeconfig_of("operator")

    def kubeconfig_of(self, user: str) -> Path:
        """For one of ADMINS, or for a user that was added."""
        return self.directory / f"{user}.kubeconfig"

    @property
    def audit_log(self) -> Path:
        """The audit log: one JSON line for each completed request by an AUDITED user."""
        return self.directory / "audit.log"

    @property
    def certificate_authority(self) -> Path:
        """The certificate that signs the server's."""
        return self.directory / "ca.crt"

    @property
    def clients(self) -> keys.CertificateAuthority:
        """Signs certificates of users."""
        return keys.CertificateAuthority(self.directory / "clients")

    @property
    def daemons(self) -> tuple[Daemon, ...]:
        """In the order in which they start."""
        names = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler", "kubelets")
        return tuple(Daemon(name, self.directory / f"{name}.pid", self.directory / f"{name}.log") for name in names)

    def daemon(self, name: str) -> Daemon:
        """One of them."""
        return next(each for each in self.daemons if each.name == name)

    def token(self, user: str) -> str:
        """Return the token of one of ADMINS."""
        return (self.directory / f"{user}.token").read_text()

    def start(self, *names: str) -> None:
        """Start the daemons that do not run, or those of them that are named, and wait until they answer.

        The API server comes first. Source: the controller manager ends when that is not well within 10 s
        (`cmd/kube-controller-manager/app`, WaitForAPIServer), which a busy machine's is not.
        """
        chosen = [each for each in self.daemons if each.name in names or not names]
        for daemon in chosen:
            if daemon.pid() is None:
                self._wait_for_ports(daemon)
        first = [each for each in chosen if each.name in ("etcd", "kube-apiserver")]
        for some in (first, [each for each in chosen if each not in first]):
            self._start(some)

    def _start(self, chosen: Sequence[Daemon]) -> None:
        for daemon in chosen:
            argv = self._argv(daemon.name)
            daemon.start([*TIED_TO_US, *argv] if self.tied else argv)
        for daemon in chosen:
            self._wait(daemon)

    def _wait_for_ports(self, daemon: Daemon) -> None:
        """Wait a moment: the last threads of a killed process keep its ports longer than the process is there."""
        ports = {
            "etcd": (self.ports.etcd, self.ports.etcd_peer),
            "kube-apiserver": (self.ports.api,),
            "kube-controller-manager": (self.ports.controllers,),
            "kube-scheduler": (self.ports.scheduler,),
        }
        for port in ports.get(daemon.name, ()):
            wait_for(
                f"port {port} to be free for {daemon.name}",
                partial(_is_free, port, again=True),
                timeout_s=PORTS_S,
                pause_s=0.05,
                remedy=f"find and stop the process that uses the port: {LISTENERS}",
            )

    def stop(self, *names: str) -> None:
        """End the daemons that run, or those of them that are named, those first that need the others."""
        for daemon in reversed(self.daemons):
            if daemon.name in names or not names:
                daemon.stop()

    def _wait(self, daemon: Daemon) -> None:
        urls = {
            "etcd": f"http://{ADDRESS}:{self.ports.etcd}/health",
            "kube-apiserver": f"{self.server}/readyz",
            "kube-controller-manager": f"https://{ADDRESS}:{self.ports.controllers}/healthz",
            "kube-scheduler": f"https://{ADDRESS}:{self.ports.scheduler}/healthz",
        }
        if daemon.name not in urls:
            return  # the kubelets are there when their nodes are Ready

        def answers() -> bool:
            if daemon.pid() is None:
                raise LabError(f"{daemon.name} ended:\n{daemon.last_words()}", remedy="see the end of its log above")
            return self._answers(urls[daemon.name])

        wait_for(
            f"{daemon.name} to answer", answers, timeout_s=READY_S, pause_s=0.05,
            remedy="try again; the machine may be overloaded",
        )  # fmt: skip

    def _answers(self, url: str) -> bool:
        headers = {"Authorization": f"Bearer {self.token('load')}"}
        with urllib3.PoolManager(ca_certs=str(self.certificate_authority), retries=False, timeout=2.0) as pool:
            try:
                return pool.request("GET", url, headers=headers).status == 200
            except urllib3.exceptions.HTTPError:
                return False

    def _argv(self, name: str) -> Sequence[str]:
        programs = {
            "etcd": self._etcd,
            "kube-apiserver": self._api_server,
            "kube-controller-manager": self._controllers,
            "kube-scheduler": self._scheduler,
            "kubelets": self._kubelets,
        }
        return programs[name]()

    def _etcd(self) -> list[str]:
        client = f"http://{ADDRESS}:{self.ports.etcd}"
        peer = f"http://{ADDRESS}:{self.ports.etcd_peer}"
        flags = {
            "name": "lab",
            "data-dir": self.directory / "etcd",
            "listen-client-urls": client,
            "advertise-client-urls": client,
            "listen-peer-urls": peer,
            "initial-advertise-peer-urls": peer,
            "initial-cluster": f"lab={peer}",
            "unsafe-no-fsync": "true",
            "quota-backend-bytes": 8 * 2**30,
            "snapshot-count": 10000,
        }
        return [str(self.etcd_binaries / "etcd"), *_flags(flags)]

    def _api_server(self) -> list[str]:
        flags = {
            "etcd-servers": f"http://{ADDRESS}:{self.ports.etcd}",
            "bind-address": ADDRESS,
            "advertise-address": ADDRESS,
            "secure-port": self.ports.api,
            "tls-cert-file": self.directory / "server.crt",
            "tls-private-key-file": self.directory / "server.key",
            "client-ca-file": self.directory / "clients" / "ca.crt",
            "service-account-issuer": "https://kubernetes.default.svc",
            "service-account-key-file": self.directory / "service-accounts.pub",
            "service-account-signing-key-file": self.directory / "service-accounts.key",
            "service-cluster-ip-range": SERVICES,
            "authorization-mode": "RBAC",
            "allow-privileged": "true",  # as with kubeadm; network and storage plugins need it
            "token-auth-file": self.directory / "tokens.csv",
            "endpoint-reconciler-type": "none",
            "profiling": "false",
            "audit-policy-file": self.directory / "audit-policy.yaml",
            "audit-log-path": self.audit_log,
            "audit-log-maxsize": 500,
        }
        if self.ready_made and not versions.before(self.version, 31):
            # Its cache waits for news of etcd's revision, which this etcd cannot be asked for.
            # Source: k8s.io/apiserver, `pkg/storage/feature/feature_support_checker.go`, RequestWatchProgress.
            flags["watch-cache"] = "false"
        return [
            str(self.binaries / "kube-apiserver"),
            *_flags(flags),
            *_on("feature-gates", self.gates),
            *_on("runtime-config", self.apis),
        ]

    def _controllers(self) -> list[str]:
        flags = {
            "kubeconfig": self.kubeconfig_of("controllers"),
            "service-account-private-key-file": self.directory / "service-accounts.key",
            "root-ca-file": self.certificate_authority,
            "tls-cert-file": self.directory / "server.crt",
            "tls-private-key-file": self.directory / "server.key",
            "leader-elect": "false",
            "use-service-account-credentials": "false",
            "bind-address": ADDRESS,
            "secure-port": self.ports.controllers,
            "node-monitor-grace-period": "87600h",  # the simulated kubelets send no heartbeats
            "kube-api-qps": 500,
            "kube-api-burst": 1000,
            "concurrent-deployment-syncs": 10,
            "concurrent-replicaset-syncs": 20,
            **self._no_insecure_port,
        }
        return [str(self.binaries / "kube-controller-manager"), *_flags(flags), *_on("feature-gates", self.gates)]

    def _scheduler(self) -> list[str]:
        flags = {
            "kubeconfig": self.kubeconfig_of("scheduler"),
            "tls-cert-file": self.directory / "server.crt",
            "tls-private-key-file": self.directory / "server.key",
            "leader-elect": "false",
            "bind-address": ADDRESS,
            "secure-port": self.ports.scheduler,
            "kube-api-qps": 500,
            "kube-api-burst": 1000,
            **self._no_insecure_port,
        }
        return [str(self.binaries / "kube-scheduler"), *_flags(flags)]

    @property
    def _no_insecure_port(self) -> dict[str, int]:
        """Source: `--help` of the scheduler and the controller manager: by default, old ones also serve plain HTTP."""
        return {"port": 0} if versions.before(self.version, 23) else {}

    def _kubelets(self) -> list[str]:
        where = (self.server, self.certificate_authority, self.directory / "kubelets.token")
        return [sys.executable, "-m", "lab.api.kubelets", *map(str, where)]


def create(directory: Path, *, version: str = versions.API_TIER, tied: bool, ready_made: bool = False) -> ControlPlane:
    """Create a control plane in a new directory: all its files, nothing started.

    Args:
        directory: Where everything of it will be.
        version: The Kubernetes version.
        tied: End it with this process.
        ready_made: Use an older, prebuilt etcd. With `versions.DEMO`, all other binaries are prebuilt too.
    """
    directory.parent.mkdir(parents=True, exist_ok=True)
    free_mb = shutil.disk_usage(directory.parent).free // 10**6
    if free_mb < _NEEDED_MB:
        raise LabError(
            f"{directory.parent} has {free_mb} MB free, a control plane needs {_NEEDED_MB}",
            remedy="free some space, or choose another disk with XDG_CACHE_HOME",
        )
    directory.mkdir(mode=0o700)
    made = ControlPlane(directory, Ports.free(), version, tied, ready_made)
    authority = keys.CertificateAuthority(directory)
    authority.server("server", (ADDRESS,))
    (directory / "clients").mkdir()
    keys.CertificateAuthority(directory / "clients")
    keys.service_account_keys(directory)
    tokens = {user: secrets.token_hex(16) for user in ADMINS}
    _write_private(directory / "tokens.csv", "".join(f'{t},{u},{u},"system:masters"\n' for u, t in tokens.items()))
    for user, token in tokens.items():
        _write_private(directory / f"{user}.token", token)
        write_kubeconfig(made, user, {"token": token})
    (directory / "audit-policy.yaml").write_text(yaml.safe_dump(_audit_policy()))
    (directory / "state.json").write_text(
        json.dumps({"ports": asdict(made.ports), "version": version, "ready_made": ready_made})
    )
    return made


def load(directory: Path) -> ControlPlane | None:
    """Return the control plane in a directory, or None."""
    try:
        known = json.loads((directory / "state.json").read_text())
    except FileNotFoundError:
        return None
    return ControlPlane(directory, Ports(**known.pop("ports")), tied=False, **known)


@contextmanager
def running(
    directory: Path,
    *,
    version: str = versions.API_TIER,
    ready_made: bool = False,
    gates: Sequence[str] = (),
    apis: Sequence[str] = (),
) -> Iterator[ControlPlane]:
    """Run a fresh control plane for the duration of the context. It never outlives this process."""
    made = replace(create(directory, version=version, tied=True, ready_made=ready_made), gates=gates, apis=apis)
    try:
        made.start()
        yield made
    finally:
        made.stop()


def write_kubeconfig(plane: ControlPlane, user: str, credentials: Mapping[str, str], *, name: str = "") -> Path:
    """Write a kubeconfig with these credentials of `user`; gives its path."""
    cluster = {"server": plane.server, "certificate-authority": str(plane.certificate_authority)}
    config = {
        "apiVersion": "v1",
        "kind": "Config",
        "clusters": [{"name": CONTEXT, "cluster": cluster}],
        "users": [{"name": user, "user": dict(credentials)}],
        "contexts": [{"name": CONTEXT, "context": {"cluster": CONTEXT, "user": user}}],
        "current-context": CONTEXT,
    }
    path = plane.kubeconfig_of(name or user)
    _write_private(path, yaml.safe_dump(config))
    return path


def _audit_policy() -> dict[str, object]:
    return {
        "apiVersion": "audit.k8s.io/v1",
        "kind": "Policy",
        "omitStages": ["RequestReceived", "ResponseStarted"],
        "rules": [{"level": "Metadata", "users": list(AUDITED)}, {"level": "None"}],
    }


def _flags(flags: Mapping[str, object]) -> list[str]:
    return [f"--{name}={value}" for name, value in flags.items()]


def _on(flag: str, names: Sequence[str]) -> list[str]:
    return [f"--{flag}={name}=true" for name in names]


def _write_private(path: Path, text: str) -> None:
    path.touch(mode=0o600)
    path.write_text(text)


def _is_free(port: int, *, again: bool = False) -> bool:
    """Whether nobody listens there; `again`: connections that were there a moment ago do not count."""
    with socket.socket() as probe:
        if again:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            probe.bind((ADDRESS, port))
        except OSError:
            return False
    return True
