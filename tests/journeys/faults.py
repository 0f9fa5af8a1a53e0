"""What goes wrong during a command of the random journey.

Each fault is a context manager around the command. It yields a function that causes the fault on a host, and has
repaired the fault when it ends.
"""

from contextlib import contextmanager
from functools import partial

from lab.processes import run
from tests.journeys.interruptions import cut_the_network, cut_the_power
from tests.lab import disks

_WORK_DIRECTORY = "/var/lib/orchestrator"


@contextmanager
def kill(journey):
    yield lambda _host: journey.terminal.kill()


@contextmanager
def power_cut(journey):
    yield partial(cut_the_power, journey)


@contextmanager
def network_cut(journey):
    yield partial(cut_the_network, journey)


@contextmanager
def full_host_disk(journey):
    """The directory in which the program keeps its jobs, locks and files on a host."""
    ssh = journey.site.access.ssh
    for host in journey.hosts:
        ssh(host, disks.move_to_a_small_disk(_WORK_DIRECTORY))
    try:
        yield lambda host: ssh(host, disks.fill(_WORK_DIRECTORY))
    finally:
        for host in journey.hosts:
            ssh(host, disks.move_back(_WORK_DIRECTORY))


@contextmanager
def full_local_disk(journey):
    """The operator's state directory, with the journal."""
    directory = journey.home / "state"
    run(["sh", "-ec", disks.move_to_a_small_disk(directory)])
    try:
        yield lambda _host: run(["sh", "-ec", disks.fill(directory)])
    finally:
        run(["sh", "-ec", disks.move_back(directory)])
