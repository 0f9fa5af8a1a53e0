"""The clusters that the demo can run on: simulated nodes, real nodes for an upgrade, or a cluster of yours."""

from __future__ import annotations

import os
import platform
import re
import shutil
from dataclasses import dataclass, field
from pathlib import Path
from typing import TYPE_CHECKING

from lab import cluster, host, images, nodeimage, programs, progress, state, versions
from lab.api import cli as api
from lab.api import kubelets, tier
from lab.demo import consent, published
from lab.errors import LabError
from lab.request import Request
from lab.state import Shape

if TYPE_CHECKING:
    from collections.abc import Mapping

NAME = "demo"
#: For clusters that the lab did not create: a small public image with an HTTP server.
PUBLIC_IMAGE = "docker.io/library/busybox:stable"
RECOGNISED = ("kind-", "minikube")
#: Where real nodes can run, in order of preference.
REAL = ("docker", "lab")
_CAP_SYS_ADMIN = 21
_SERVE = ("/bin/busybox", "httpd", "-f", "-p", "8080", "-h", "/")


@dataclass(frozen=True, slots=True)
class NewerImage:
    """The node image that the demo upgrades to."""

    name: str
    version: str

    @classmethod
    def parse(cls, name: str) -> NewerImage:
        """Take the version from the tag of an image."""
        if not (tagged := re.search(r":v?(\d+\.\d+\.\d+)(@sha256:\w+)?$", name)):
            raise LabError(
                f"the tag of {name} is not a version", remedy=f"make demo-upgrade TO={published.NEWER_IMAGE}"
            )
        return cls(name, tagged[1])


@dataclass(frozen=True, slots=True)
class Place:
    """The cluster to show it on.

    Attributes:
        kubeconfig: The path of the kubeconfig.
        context: The context in it.
        kubectl: A kubectl for it.
        image: The image of the deployed pods.
        serve: The pods' command, a server on port 8080; empty for the image's default.
        annotations: The pods' annotations.
        docker: The daemon that has the nodes, where it is not the usual one, as DOCKER_HOST.
        stop: The command that removes the cluster; "" for the user's own cluster.
        next: Commands that work on it, to try after the demo. NODE stands for the worker that was drained, OTHER for
            one that has taken its pods.
        upgrade: The upgrade target; None for no upgrade.
        scratch: Where commands keep their runs and caches; "" for the user's own directories.
    """

    kubeconfig: str
    context: str
    kubectl: tuple[str, ...]
    image: str
    serve: tuple[str, ...] = _SERVE
    annotations: Mapping[str, str] = field(default_factory=dict)
    docker: str = ""
    stop: str = ""
    next: tuple[str, ...] = ()
    upgrade: NewerImage | None = None
    scratch: str = ""


_FORECAST = "orchestrator forecast OTHER --lost"
_DRAIN = "orchestrator drain NODE --ignore-daemonsets --force --dry-run=server"
_RESOURCES = ("orchestrator resources export ./demo-export", "orchestrator resources diff ./demo-export --live")
_ETCD = ("orchestrator etcd backup", "orchestrator etcd drill last")


def existing(context: str) -> Place:
    """Return a kind or minikube cluster of the user's."""
    kubectl = shutil.which("kubectl")
    if kubectl is None:
        raise LabError("kubectl is not on PATH", remedy="install it, or run `make demo` without CONTEXT")
    if not context.startswith(RECOGNISED):
        raise LabError(
            f"{context} is not a kind or minikube cluster, and the demo would drain one of its nodes",
            remedy="name a context that begins with kind- or minikube, or leave CONTEXT out",
        )
    kubeconfig = os.environ.get("KUBECONFIG") or str(Path.home() / ".kube" / "config")
    return Place(kubeconfig, context, (kubectl, "--context", context), PUBLIC_IMAGE, next=(_FORECAST, _DRAIN, *_ETCD))


def real(chosen: str | None, image: str, to: str, *, yes: bool) -> Place:
    """Start a cluster with real nodes, or use the one of an earlier demo. Say first what that will install.

    Args:
        chosen: One of REAL; None for the best that works here.
        image: A published node image, which needs Docker; "" for the usual one.
        to: The published node image to upgrade to; "" for the usual one.
        yes: Do not ask for confirmation.
    """
    if chosen == "lab" or (chosen is None and not image and not to and state.load(NAME)):
        host.check_machine()
        return _lab(yes=yes)
    try:
        return _docker(image, to, yes=yes)
    except published.Unavailable as why:
        if chosen or image or to:
            raise LabError(str(why), remedy="check `docker info` and `docker pull IMAGE`") from why
        if missing := _missing_for_nodes():
            raise LabError(
                f"an upgrade needs real nodes, and this machine cannot start any\n"
                f"  kind: {why}\n  the lab's own nodes: {missing}",
                remedy="install and start Docker, or run `sudo make demo-upgrade` on Debian",
            ) from why
        progress.say(f"cannot use kind: {why}")
    return _lab(yes=yes)


def _missing_for_nodes() -> str:
    """Return why the lab's own nodes cannot run here. Empty if they can."""
    if (platform.system(), platform.machine()) != ("Linux", "x86_64") or not Path("/etc/debian_version").exists():
        return "they need Debian on amd64"
    if os.geteuid() != 0 or _CAP_SYS_ADMIN not in host.capabilities():
        return "they need root"
    return ""


def _docker(image: str, to: str, *, yes: bool) -> Place:
    if image and not to:
        raise LabError(
            f"{image} was given without an image to upgrade to",
            remedy=f"make demo-upgrade IMAGE={image} TO={published.NEWER_IMAGE}",
        )
    image = image or published.IMAGE
    upgrade = NewerImage.parse(to or published.NEWER_IMAGE)
    published.check_docker()
    consent.for_kind(image, upgrade.name, yes=yes)
    made = published.up(NAME, image)
    progress.say("the demo runs on kind in Docker: 1 control plane node, 2 workers")
    kubectl = ("docker", "exec", "-i", made.nodes[0], "kubectl", "--kubeconfig=/etc/kubernetes/admin.conf")
    stop = f"docker rm -f {' '.join(made.nodes)}"
    return Place(
        str(made.kubeconfig),
        f"kind-{NAME}",
        kubectl,
        made.pause,
        serve=(),
        stop=stop,
        next=(_FORECAST, _DRAIN, *_ETCD, *_RESOURCES),
        upgrade=upgrade,
        scratch=str(made.kubeconfig.parent),
    )


def _lab(*, yes: bool) -> Place:
    consent.for_lab(yes=yes)
    progress.say("the demo runs on real nodes: Debian, kubelets and containerd, in containers on this machine")
    made = cluster.up(Request(NAME, Shape(1, 2), versions.DEFAULT, (), packages="none"))
    kubectl = (str(programs.kubectl(made.version)), "--context", made.context)
    runs_on = cluster.daemon()
    socket = f"unix://{runs_on.socket}" if runs_on.socket else ""
    return Place(
        str(made.kubeconfig),
        made.context,
        kubectl,
        images.TEST_IMAGE,
        docker=socket,
        stop="make lab-down",
        next=(_FORECAST, _DRAIN, *_ETCD, *_RESOURCES),
        upgrade=NewerImage(runs_on.load(nodeimage.plain(versions.DEMO)), versions.DEMO),
        scratch=str(made.directory),
    )


def simulated() -> Place:
    """Start a control plane with simulated nodes, or use the one of an earlier demo."""
    progress.say("the demo runs on a real API server, etcd, controllers and scheduler; its 3 nodes are simulated")
    made = api.up(NAME, version=versions.DEMO, nodes=3, ready_made=True)
    kubectl = (str(made.kubectl), "--context", tier.CONTEXT)
    return Place(
        str(made.kubeconfig),
        tier.CONTEXT,
        kubectl,
        images.TEST_IMAGE,
        annotations={kubelets.GOES_AFTER: "2s", kubelets.READY_AFTER: "2s"},
        stop="make lab-down",
        next=(_FORECAST, _DRAIN, *_RESOURCES),
        scratch=str(made.directory),
    )
