"""What goes wrong during a command of the random journey.

Each fault is a context manager around the command. It yields a function that causes the fault on a host, and has
repaired the fault when it ends.
"""

import shlex
from contextlib import contextmanager
from functools import partial

from lab.processes import run
from tests.journeys.interruptions import cut_the_network, cut_the_power

#: The nodes share this machine's disk, so a directory can only fill up if it has a file system of its own.
_MOUNT = "mount -t tmpfs -o size=512m,mode=700 small"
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
        ssh(host, _move_to_a_small_disk(_WORK_DIRECTORY))
    try:
        yield lambda host: ssh(host, _fill(_WORK_DIRECTORY))
    finally:
        for host in journey.hosts:
            ssh(host, _move_back(_WORK_DIRECTORY))


@contextmanager
def full_local_disk(journey):
    """The operator's state directory, with the journal."""
    directory = journey.home / "state"
    run(["sh", "-ec", _move_to_a_small_disk(directory)])
    try:
        yield lambda _host: run(["sh", "-ec", _fill(directory)])
    finally:
        run(["sh", "-ec", _move_back(directory)])


def _move_to_a_small_disk(directory):
    path = shlex.quote(str(directory))
    return f"""
        mkdir -p {path}; mv {path} {path}.large; mkdir {path}
        {_MOUNT} {path}
        cp -a {path}.large/. {path}; rm -r {path}.large
    """


def _fill(directory):
    path = shlex.quote(str(directory))
    return f"mountpoint -q {path}; ! cat /dev/zero > {path}/filler"


def _move_back(directory):
    path = shlex.quote(str(directory))
    return f"rm -f {path}/filler; cp -a {path} {path}.large; umount --lazy {path}; mv -T {path}.large {path}"
