"""Workers are replaced by new machines: in an upgrade that is killed again and again, and to update their systems."""

from contextlib import ExitStack

import pytest

from lab import systempackages
from lab.state import Shape
from lab.upgrades import application
from tests.lab.real import lab
from tests.lab.upgrading import (
    APPLY,
    NEW,
    OLD,
    RESUME,
    RETRY_TIMEOUT_S,
    ended,
    machine,
    own_cluster,
    unharmed,
    until_reported,
    watched,
)

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
#: The steps in which the program is killed: on the control plane, on the new machine, and on the old worker.
KILLED_IN = ("kubeadm.upgrade", "machine.prepare", "machine.join", "node.drain", "remove.reset")


def test_an_upgrade_that_replaces_a_worker_continues_after_each_kill(tmp_path):
    with (
        own_cluster("replacing", tmp_path, shape=Shape(1, 1)) as site,
        machine("replacing-new", site.real.cluster, site.command) as new,
    ):
        site.app = application.deploy(site.access, anywhere=True)
        words = (*APPLY, "--strategy", "replace", "--machines", new)
        with watched(site) as (client, watch):
            for action in KILLED_IN:
                process = site.command.start(*words)
                until_reported(site.command, process, action, timeout_s=RETRY_TIMEOUT_S)
                process.kill()
                process.wait()
                words = RESUME
            ended(site.command, site.command.start(*RESUME))

            assert site.kubelets() == {site.plane: (f"v{NEW}", False), new: (f"v{NEW}", False)}
            unharmed(client, watch)


def test_workers_with_updates_are_replaced_by_machines_that_are_up_to_date(tmp_path):
    with ExitStack() as stack:
        site = stack.enter_context(own_cluster("outdated", tmp_path))
        new = [
            stack.enter_context(machine(f"outdated-new-{number}", site.real.cluster, site.command)) for number in (1, 2)
        ]
        for host in (*site.nodes, *new):
            lab("packages", host, "older")
        site.app = application.deploy(site.access)
        client, watch = stack.enter_context(watched(site))

        replace = ("--all", "--strategy", "replace", "--machines", ",".join(new))
        ended(site.command, site.command.start("os-upgrade", *replace, "--yes", "--ssh", "--log-format", "json"))

        assert site.kubelets() == dict.fromkeys((site.plane, *new), (f"v{OLD}", False))
        versions = {
            host: site.access.ssh(host, "dpkg-query -W -f '${Version} ' lab-kernel lab-plain lab-security").split()
            for host in (site.plane, *new)
        }
        assert versions == dict.fromkeys((site.plane, *new), [systempackages.NEWER] * 3)
        held = watch.stop()
        away = [
            cordon for cordon in held.cordons if cordon.node == site.plane
        ]  # who asks has no network while it boots
        noticed = [a for a in client.stop().failures if not any(c.since <= a.asked_at <= c.until for c in away)]
        assert (noticed, held.shortages) == ([], ())
