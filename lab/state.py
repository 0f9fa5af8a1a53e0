"""The stored state of the lab's clusters: one directory each, with a file that is replaced atomically."""

from __future__ import annotations

import fcntl
import json
import re
import shutil
from contextlib import contextmanager
from dataclasses import asdict, dataclass, field, fields, replace
from typing import IO, TYPE_CHECKING, Literal

from lab import cache, progress
from lab.errors import LabError

if TYPE_CHECKING:
    from collections.abc import Iterator, Sequence
    from pathlib import Path

#: Forms from scratch: control plane hosts are nodes; they have no kubelet; etcd is a service, kubeadm does the rest.
FORMS = ("services", "hard-way", "mixed")
#: The installers that `up --like` imitates.
IMITATIONS = ("kind", "minikube", "kubespray")
FIRST_NODE = 11
LOAD_BALANCER = 10
_MACHINES = range(64, 127)  # last octet of the addresses of bare machines
_SLOTS = range(1, 127)  # third octet of the addresses of a cluster's nodes


@dataclass(frozen=True, slots=True)
class Shape:
    """The number of control plane nodes and workers."""

    control_planes: int
    workers: int

    @classmethod
    def parse(cls, text: str) -> Shape:
        """`1+2` as one control plane and two workers."""
        match = re.fullmatch(r"([1-9])\+(\d{1,2})", text)
        if not match:
            raise LabError(f"`{text}` is no shape", remedy="use control plane nodes + workers, such as --shape 1+2")
        return cls(int(match[1]), int(match[2]))

    def __str__(self) -> str:
        return f"{self.control_planes}+{self.workers}"

    @property
    def total(self) -> int:
        """All nodes."""
        return self.control_planes + self.workers


@dataclass(frozen=True, slots=True)
class Node:
    """A cluster node, or a bare machine that can join the cluster."""

    name: str
    role: Literal["control-plane", "worker", "etcd", "load-balancer", "machine"]
    address: str


@dataclass(frozen=True, slots=True)
class Cluster:
    """A cluster as it was asked for, and as far as it came."""

    name: str
    shape: str
    version: str
    offered: tuple[str, ...]
    image: str
    slot: int
    status: Literal["creating", "up"] = "creating"
    containers: dict[str, str] = field(default_factory=dict)
    api_server: str = ""
    packages: str = "apt"
    #: One of `FORMS`; empty if kind makes the cluster.
    scratch: str = ""
    #: The number of dedicated etcd hosts. With 0, etcd runs on the control plane hosts.
    own_etcd_hosts: int = 0
    #: One of `IMITATIONS`; empty if the cluster imitates no installer.
    like: str = ""
    #: Whether the nodes pull their images from the lab's registry, and Flannel connects the pods.
    ordinary: bool = False
    #: Whether the control plane node is a virtual machine. Such a cluster is ordinary too.
    own_kernel: bool = False
    #: Node -> its address, for nodes that no longer have their first one.
    addresses: dict[str, str] = field(default_factory=dict)

    @property
    def directory(self) -> Path:
        """Where everything of this cluster lies."""
        return _directory() / self.name

    @property
    def kubeconfig(self) -> Path:
        """The file for kubectl; the user's own is never touched."""
        return self.directory / "kubeconfig"

    @property
    def context(self) -> str:
        """The name of the context in it."""
        return f"kind-{self.name}" if self.by_kind else self.name

    @property
    def by_kind(self) -> bool:
        """Whether kind starts the nodes."""
        return not self.scratch and not self.own_kernel and self.like in ("", "kind")

    @property
    def by_kubeadm(self) -> bool:
        """Whether kubeadm makes the control plane."""
        return self.scratch in ("", "mixed")

    @property
    def admin_kubeconfig(self) -> str:
        """The path of the administrator's kubeconfig on a control plane."""
        return "/etc/kubernetes/admin.conf" if self.by_kubeadm else "/root/.kube/config"

    @property
    def binaries(self) -> str:
        """The directory of kubectl and the kubelet on a control plane node."""
        if self.like == "minikube":  # Source: minikube, `binRoot` in pkg/minikube/bootstrapper/bsutil/binaries.go
            return f"/var/lib/minikube/binaries/v{self.version}"
        if self.like == "kubespray" or not self.by_kubeadm:  # Source: Kubespray, `bin_dir`
            return "/usr/local/bin"
        return "/usr/bin"

    @property
    def api_port(self) -> int:
        """The port of the API server. Source: minikube, `APIServerPort` in pkg/minikube/constants."""
        return 8443 if self.like == "minikube" else 6443

    @property
    def endpoint(self) -> str:
        """The address of the API: of the load balancer, or of the only control plane."""
        nodes = self.nodes()
        return (nodes[-1] if nodes[-1].role == "load-balancer" else nodes[0]).address

    @property
    def published(self) -> bool:
        """Whether the nodes run an image that someone else built."""
        return not self.version

    def nodes(self) -> tuple[Node, ...]:
        """Return the nodes in kind's order and with kind's names, the load balancer last.

        Source: kind 0.33 `MakeNodeNamer`: the first of a role has no number, the second has 2.
        """
        shape = Shape.parse(self.shape)
        roles: list[Literal["control-plane", "worker", "etcd"]] = ["control-plane"] * shape.control_planes
        roles += ["worker"] * shape.workers
        roles += ["etcd"] * self.own_etcd_hosts
        found: list[Node] = []
        for place, role in enumerate(roles):
            count = roles[: place + 1].count(role)
            name = f"{self.name}-{role}{count if count > 1 else ''}"
            first_address = f"198.18.{self.slot}.{FIRST_NODE + place}"
            found.append(Node(name, role, self.addresses.get(name, first_address)))
        if shape.control_planes > 1:
            balancer = f"198.18.{self.slot}.{LOAD_BALANCER}"
            found.append(Node(f"{self.name}-external-load-balancer", "load-balancer", balancer))
        return tuple(found)

    def kubelets(self) -> tuple[Node, ...]:
        """Return the nodes that the API knows."""
        roles = ("worker",) if self.scratch == "hard-way" else ("control-plane", "worker")
        return tuple(node for node in self.nodes() if node.role in roles)

    def etcd_hosts(self) -> tuple[Node, ...]:
        """Return the hosts that run etcd."""
        return tuple(node for node in self.nodes() if node.role == ("etcd" if self.own_etcd_hosts else "control-plane"))

    def machines(self) -> tuple[Node, ...]:
        """Return the cluster's bare machines, in the order in which they were added."""
        if not self._machines.exists():
            return ()
        return tuple(Node(name, "machine", address) for name, address in json.loads(self._machines.read_text()).items())

    def hosts(self) -> tuple[Node, ...]:
        """Return the nodes and the bare machines."""
        return (*self.nodes(), *self.machines())

    def free_address(self) -> str:
        """Return an address that a new machine can have."""
        taken = {host.address for host in self.hosts()}
        addresses = (f"198.18.{self.slot}.{place}" for place in _MACHINES)
        return next(address for address in addresses if address not in taken)

    def save_machines(self, machines: Sequence[Node]) -> None:
        """Write down which bare machines there are."""
        _replace(self._machines, json.dumps({machine.name: machine.address for machine in machines}, indent=1))

    @property
    def _machines(self) -> Path:
        return self.directory / "machines.json"

    @property
    def form(self) -> str:
        """The options of `up` that choose the form; empty for kind's."""
        if self.like:
            return f"--like {self.like}"
        if self.ordinary:
            return "--own-kernel" if self.own_kernel else "--ordinary"
        etcd = f" --etcd-hosts {self.own_etcd_hosts}" if self.own_etcd_hosts else ""
        return f"--from-scratch {self.scratch}{etcd}" if self.scratch else ""

    def asked(self) -> tuple[object, ...]:
        """Return what a person chose; the rest follows from it."""
        return self.name, self.shape, self.version, self.offered, self.packages, self.form, self.image

    def save(self) -> Cluster:
        """Write it down, as a whole or not at all."""
        self.directory.mkdir(parents=True, exist_ok=True, mode=0o700)
        _replace(self.directory / "state.json", json.dumps(asdict(self), indent=1))
        return self

    def forget(self) -> None:
        """Delete the cluster's stored state."""
        (self.directory / "state.json").unlink(missing_ok=True)
        shutil.rmtree(self.directory, ignore_errors=True)


def load(name: str) -> Cluster | None:
    """Return the cluster of that name."""
    path = _directory() / name / "state.json"
    if not path.exists():
        return None
    names = {each.name for each in fields(Cluster)}  # a newer lab may have written more
    known = {name: value for name, value in json.loads(path.read_text()).items() if name in names}
    return replace(Cluster(**known), offered=tuple(known["offered"]))


def clusters() -> tuple[Cluster, ...]:
    """All clusters, by name."""
    names = sorted(path.parent.name for path in _directory().glob("*/state.json"))
    return tuple(found for found in map(load, names) if found is not None)


def free_slot() -> int:
    """Return a part of the address range that no cluster has."""
    taken = {cluster.slot for cluster in clusters()}
    return next(slot for slot in _SLOTS if slot not in taken)


def check_name(name: str) -> str:
    """Return the name, if it can be one.

    Source: host names of containers are DNS labels, kind warns above 50 characters.
    """
    if not re.fullmatch(r"[a-z0-9]([a-z0-9-]{0,30}[a-z0-9])?", name):
        raise LabError(
            f"`{name}` cannot name a cluster or machine", remedy="use up to 32 small letters, digits and hyphens"
        )
    return name


@contextmanager
def lock(what: str) -> Iterator[None]:
    """Allow one lab command at a time on `what`. The kernel releases the lock however the command exits."""
    run_directory().mkdir(parents=True, exist_ok=True, mode=0o700)
    with (run_directory() / f"{what}.lock").open("w") as handle:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            progress.say(f"another lab command is working on {what}: waiting for it")
            fcntl.flock(handle, fcntl.LOCK_EX)
        yield


@contextmanager
def starting() -> Iterator[None]:
    """Held while a cluster starts and has no record yet: what clusters share stays until it has one."""
    with _starts() as handle:
        fcntl.flock(handle, fcntl.LOCK_SH)
        yield


@contextmanager
def unused() -> Iterator[bool]:
    """Whether nothing uses what clusters share; while it is held, no cluster starts."""
    with _starts() as handle:
        try:
            fcntl.flock(handle, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            yield False
        else:
            yield not clusters()


def _replace(path: Path, text: str) -> None:
    """Replace a file as a whole."""
    draft = path.with_name(f"{path.name}.new")
    draft.write_text(text)
    draft.replace(path)


def _starts() -> IO[str]:
    run_directory().mkdir(parents=True, exist_ok=True, mode=0o700)
    return (run_directory() / "starts.lock").open("w")


def run_directory() -> Path:
    """Where the lab keeps what runs."""
    return cache.root() / "run"


def _directory() -> Path:
    return run_directory() / "clusters"
