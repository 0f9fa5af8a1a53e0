"""What has happened to the stored state of other tools."""

import re

import pytest

from orchestrator.errors import Paused, Refused
from tests.fakes.stored_runs import boots, newest, reinstall

pytestmark = pytest.mark.slow
PAUSED_UPGRADE = "upgrade apply --to 1.37 --yes --pause-after control-planes"


def test_status_says_how_to_uncordon_a_node_whose_reboot_was_killed_and_repeated(simulate):
    """See kubereboot/kured#63 and rancher/system-upgrade-controller#71."""
    run = simulate(workers=2)
    run.kill("reboot node-1 --yes", after="cordon")
    run("reboot node-1 --yes")

    hint = re.search(r"its run is superseded or abandoned:\s+`orchestrator ([^`]+)`", run("status").out)
    run(hint[1])

    assert not run.site.nodes["node-1"].unschedulable


def test_killed_reboot_of_a_node_that_is_gone_blocks_nothing(simulate):
    """See kubereboot/kured#137 and #847."""
    run = simulate(workers=3)
    run.kill("reboot node-1 --yes", after="cordon")
    killed = newest()
    run.site.remove_node("node-1")
    run.site.pass_days(2)

    run("reboot node-2 --yes")
    run("undo", killed)

    assert boots(run.site)["node-2"] == 2
    assert "undone" in run("runs").out


def test_name_that_is_reused_within_seconds_is_noticed(simulate):
    """See kubernetes/kubernetes#39893 and openshift/library-go#2178."""
    run = simulate(workers=2)
    run.kill("drain node-1 --ignore-daemonsets --yes", after="cordon")
    reinstall(run.site, "node-1")

    run("resume last", code=Refused.exit_code)

    assert not run.site.nodes["node-1"].unschedulable


def test_paused_upgrade_continues_after_a_worker_has_joined(simulate):
    """See rancher/rancher#25878."""
    run = simulate()
    run(PAUSED_UPGRADE, code=Paused.exit_code)
    run.site.register(run.site.add_spare("new-1", "1.37.2"), plane=False)
    run.site.pass_days(2)

    run("resume last")

    assert {host.running for host in run.site.machines.values()} == {"1.37.2"}
