"""One row of the tables in this directory."""

from collections.abc import Callable
from dataclasses import dataclass, field

OLD, NEW = "1.36.3", "1.37.2"
ONE, THREE = {"workers": 1}, {"planes": 3, "workers": 1}


@dataclass(frozen=True)
class Operation:
    """A command line, what happens before it, and what must hold afterwards besides a healthy cluster."""

    line: str  # `{run}` stands for the last run before it
    holds: Callable  # gets the cluster
    before: Callable = lambda _: None  # gets the `Simulation`
    version: str | None = OLD  # of every package and component; None if they differ
    site: dict = field(default_factory=lambda: {"workers": 2})  # for `kubeadm_cluster`
    cordoned: tuple[str, ...] = ()
    healthy: bool = True  # False if the cluster, or a part of it, is meant to be down afterwards
    is_past_resuming: Callable = lambda _: False  # gets the cluster after a kill


def runs(*lines):
    """Return a `before` that runs these command lines."""

    def before(simulation):
        for line in lines:
            simulation.run(line)

    return before


def killed(line, *, after, first=lambda _: None):
    """Return a `before` that kills a command line after an effect. `first` prepares the cluster for that command."""

    def before(simulation):
        first(simulation)
        simulation.kill(line, after=after)
        simulation.site.pass_time(60)

    return before
