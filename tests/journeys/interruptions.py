"""Disturb a command at a chosen moment. A moment is a function that returns something true once it has come."""

import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager

from lab import cluster
from tests.journeys import journals
from tests.journeys.terminal import KILLED

RESUME = "orchestrator resume last"
#: How long a host is without power or network, unless the command gives up earlier. The cluster's lock expires, and
#: etcd and keepalived elect another host.
OUTAGE_S = 30
_POLL_S = 0.05


def in_step(journey, action, *, on=(), kind="started"):
    """The moment at which the next step with this action starts, on one of these hosts or any. It returns the host.

    A resumed step does not start again.
    """
    since = time.time()

    def host():
        for step in journals.steps_since(journey, since, kind):
            _wave, name, own_action = step.split("/", 2)
            if own_action.startswith(action) and (name in on or not on):
                return name
        return None

    return host


def shows(journey, text):
    return lambda: any(text in line for line in journey.terminal.lines)


def kubeadm_replaces(journey, component, *, on=()):
    """The moment at which kubeadm has written a new manifest. It returns the host."""

    def host():
        hosts = [row.split()[0] for row in journey.terminal.lines if f"replacing {component}" in row]
        return next((name for name in hosts if name in on or not on), None)

    return host


def disturb(journey, command, moment, act, *, codes=(0,)):
    """Run a command, and call `act` with the result of the moment. Return the screen."""
    with _at(moment, act) as has_acted:
        screen = journey.run(command, codes=codes)
    assert has_acted.result(), f"the command ended before the fault:\n{screen.text}"
    return screen


def kill(journey, command, moment):
    return disturb(journey, command, moment, lambda _: journey.terminal.kill(), codes=(KILLED,))


def kill_in_each_step(journey, command):
    """Kill a command whenever a step starts for the first time, and resume it. Return the last screen."""
    since, seen = time.time(), set()

    def new_steps():
        return set(journals.steps_since(journey, since)) - seen

    while True:
        with _at(new_steps, lambda _: journey.terminal.kill()):
            screen = journey.run(command, codes=(0, KILLED))
        if screen.code == 0:
            assert seen, "the command was never killed"
            return screen
        seen.update(new_steps())
        command = RESUME


def cut_the_power(journey, host):
    lab_cluster, node = cluster.find_node(host)
    journey.expect_downtime()
    cluster.power(node, lab_cluster, "off")
    journey.terminal.idle.wait(OUTAGE_S)
    cluster.power(node, lab_cluster, "on")


def cut_the_network(journey, host):
    lab_cluster, node = cluster.find_node(host)
    journey.expect_downtime()
    cluster.cut(node, lab_cluster, heal=False)
    journey.terminal.idle.wait(OUTAGE_S)
    cluster.cut(node, lab_cluster, heal=True)


@contextmanager
def _at(moment, act):
    """Act in a thread. The block ends once `act` has returned. Yields a future of whether the moment came."""
    block_ended = threading.Event()

    def watch():
        while not block_ended.wait(_POLL_S):
            if result := moment():
                act(result)
                return True
        return False

    with ThreadPoolExecutor(1) as pool:
        try:
            yield pool.submit(watch)
        finally:
            block_ended.set()
