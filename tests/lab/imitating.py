"""Clusters that imitate kind, minikube or Kubespray, and the command as their users run it."""

from contextlib import contextmanager
from pathlib import Path

from lab import as_kind, cluster, docker, programs, state
from lab.like import kind
from lab.state import Shape
from tests.api.command import PROGRAM, Command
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
def machine_with_kind(home, *, name="rehearsal", versions=(OLD,)):
    """A command without a kubeconfig, on a machine that has `kind`, kubectl and imitations of `kindest/node`.

    The cluster `name` is removed at the end.
    """
    home.mkdir(exist_ok=True)
    command, daemon = Command(home / "no-kubeconfig", home), docker.ensure()
    directories = [as_kind.program(home), Path(PROGRAM).parent, programs.control_plane(OLD), command.environ["PATH"]]
    command.extra |= {"PATH": ":".join(map(str, directories)), **docker_host(daemon)}
    published = {f"docker.io/kindest/node:v{version}": version for version in versions}
    for image, version in published.items():
        assert daemon.socket or not daemon.succeeds("image", "inspect", image), f"the test would replace {image}"
        daemon.run("tag", daemon.load(kind.node_image(version)), image)
    try:
        yield command
    finally:
        docker.ensure().run("rmi", *published)
        if state.load(name):
            cluster.down(name)
