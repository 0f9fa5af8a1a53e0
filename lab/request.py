"""The settings of a requested cluster, and which of them can be combined."""

from __future__ import annotations

from dataclasses import dataclass, replace

from lab import state, versions
from lab.errors import LabError
from lab.state import Cluster, Shape

_MAX_ETCD_HOSTS = 7


@dataclass(frozen=True, slots=True)
class Request:
    """The requested cluster settings."""

    name: str
    shape: Shape
    version: str
    offered: tuple[str, ...]
    image: str = ""
    packages: str = "apt"
    scratch: str = ""
    own_etcd_hosts: int = 0
    like: str = ""
    ordinary: bool = False
    own_kernel: bool = False

    @classmethod
    def imitating(cls, like: str, name: str, shape: Shape, version: str = versions.DEFAULT) -> Request:
        """Return the request for an imitation of kind, minikube or Kubespray."""
        return cls(name, shape, version, versions.USUAL, packages="none", like=like)

    @classmethod
    def from_scratch(cls, name: str, shape: Shape, form: str = "services", *, own_etcd_hosts: int = 0) -> Request:
        """Return the request for a cluster from scratch with the usual versions."""
        return cls(name, shape, versions.DEFAULT, versions.USUAL, "", "none", form, own_etcd_hosts)

    def __post_init__(self) -> None:
        state.check_name(self.name)
        self._check_imitation()
        self._check_form()
        self._check_ordinary()
        if self.image and self.packages == "dnf":
            raise LabError("published node images have no dnf", remedy="leave out --image or --packages")
        for version in (self.version, *self.offered):
            if not self.image and version not in versions.KUBERNETES:
                known = ", ".join(versions.KUBERNETES)
                raise LabError(f"the lab cannot build Kubernetes {version}", remedy=f"choose one of {known}")

    def _check_ordinary(self) -> None:
        if not self.ordinary and not self.own_kernel:
            return
        if self.image or self.scratch or self.like or self.packages != "apt":
            flag = "--ordinary" if self.ordinary else "--own-kernel"
            remedy = f"combine {flag} only with --name, --shape, --version and --offer"
            raise LabError(f"{flag} needs the lab's own nodes, with kubeadm and apt", remedy=remedy)
        if self.own_kernel and self.shape.control_planes > 1:
            remedy = f"--shape 1+{self.shape.workers}"
            raise LabError("--own-kernel supports only one control plane node", remedy=remedy)

    def _check_imitation(self) -> None:
        if not self.like:
            return
        if self.like not in state.IMITATIONS:
            raise LabError(f"the lab cannot imitate {self.like}", remedy=f"choose one of {', '.join(state.IMITATIONS)}")
        if self.image or self.scratch or self.own_etcd_hosts or self.packages != "none":
            raise LabError(
                f"--like {self.like} decides how the nodes are installed",
                remedy="leave out --image, --packages, --from-scratch and --etcd-hosts",
            )
        if self.like != "kind" and self.shape.control_planes > 1:
            raise LabError(
                f"--like {self.like} supports only one control plane node", remedy=f"--shape 1+{self.shape.workers}"
            )

    def _check_form(self) -> None:
        if self.own_etcd_hosts and not self.scratch:
            raise LabError(
                "kind runs etcd on the control plane nodes", remedy="add --from-scratch, or omit --etcd-hosts"
            )
        if not 0 <= self.own_etcd_hosts <= _MAX_ETCD_HOSTS:
            raise LabError(f"invalid --etcd-hosts {self.own_etcd_hosts}", remedy=f"give 0 to {_MAX_ETCD_HOSTS}")
        if self.scratch and self.image:
            raise LabError("a cluster from scratch has no published image", remedy="leave out --image")
        if self.scratch not in ("", "mixed") and self.packages != "none":
            raise LabError("a cluster from scratch has no packages", remedy="leave out --packages")
        if self.scratch == "hard-way" and not self.shape.workers:
            remedy = f"--shape {self.shape.control_planes}+1"
            raise LabError("control plane hosts without a kubelet need a worker for DNS", remedy=remedy)

    def cluster(self, *, slot: int) -> Cluster:
        """Return the record to begin with."""
        if self.image:
            return Cluster(self.name, str(self.shape), "", (), self.image, slot)
        offered = tuple(sorted({self.version, *self.offered}))
        draft = Cluster(self.name, str(self.shape), self.version, offered, "", slot, packages=self.packages)
        draft = replace(draft, ordinary=self.ordinary or self.own_kernel, own_kernel=self.own_kernel)
        return replace(draft, scratch=self.scratch, own_etcd_hosts=self.own_etcd_hosts, like=self.like)
