"""Clusters that imitate kind, minikube or Kubespray, and the command as their users run it."""

from contextlib import contextmanager

from lab import as_kind, cluster, docker
from lab.like import kind
from lab.state import Shape
from tests.api.command import Command
from tests.lab.upgrading import OLD, own_cluster

ONE_AND_ONE = Shape(1, 1)


@contextmanager
def imitation(like, home, *, name="", shape=ONE_AND_ONE):
    """A `Site` that imitates an installer. Users of kind and minikube reach nodes with Docker, and have no SSH key."""
    with own_cluster(name or f"like-{like}", home, shape=shape, packages="none", like=like) as site:
        if like != "kubespray":
            (site.command.home / ".ssh" / "config").unlink()
            site.command.extra |= docker_host(cluster.daemon())
        yield site


def docker_host(daemon):
    """The environment variable that points `docker` at the lab's daemon, if the lab has its own."""
    return {"DOCKER_HOST": f"unix://{daemon.socket}"} if daemon.socket else {}


@contextmanager
def machine_with_kind(home):
    """A command without a kubeconfig, on a machine that has `kind` and an imitation of `kindest/node` for `OLD`."""
    home.mkdir(exist_ok=True)
    command, daemon = Command(home / "no-kubeconfig", home), docker.ensure()
    command.extra |= {"PATH": f"{as_kind.program(home)}:{command.environ['PATH']}", **docker_host(daemon)}
    published = f"docker.io/kindest/node:v{OLD}"
    assert daemon.socket or not daemon.succeeds("image", "inspect", published), f"the test would replace {published}"
    daemon.run("tag", daemon.load(kind.node_image(OLD)), published)
    try:
        yield command
    finally:
        docker.ensure().run("rmi", published)
        cluster.down("rehearsal")
