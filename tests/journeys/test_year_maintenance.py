"""The second half of a year on a customized cluster: certificates, hosts, members and power."""

import pytest

from lab import systempackages
from lab.state import Shape
from tests.journeys import customized, stages
from tests.journeys.journey import Setup
from tests.lab.real import lab

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1), customized=True, form={"ordinary": True})
SPARE = "journey-spare"


def update_two_hosts(journey):
    hosts = [journey.site.workers[0], journey.site.planes[1]]
    for host in hosts:
        lab("packages", host, "older")

    screen = journey.run(f"orchestrator os-upgrade {' '.join(hosts)}")

    assert f"moves away from {hosts[1]}" in screen.confirmation, "the virtual IP was not found"
    for host in hosts:
        assert journey.site.access.ssh(host, "dpkg-query -W -f '${Version}' lab-plain") == systempackages.NEWER


def resume_a_script_that_failed(journey):
    worker = journey.site.workers[0]
    journey.site.access.ssh(worker, "rm -f /root/repaired /root/done")
    script = "test -e /root/repaired && echo once >> /root/done"

    failed = journey.run(f"orchestrator node run {worker} --command '{script}'", codes=(11,))
    journey.site.access.ssh(worker, "touch /root/repaired")
    journey.run(failed.command_after("To continue:"))

    assert journey.site.access.ssh(worker, "cat /root/done") == "once\n"


def add_a_control_plane_node(journey):
    journey.add_machine(SPARE)

    journey.run(f"orchestrator node add {SPARE} --role control-plane {stages.CGROUP_V1}")
    journey.state.control_plane_nodes.append(SPARE)


def remove_that_node(journey):
    journey.run(f"orchestrator node remove {SPARE}")
    journey.state.control_plane_nodes.remove(SPARE)

    left = journey.site.access.ssh(SPARE, f"ls {customized.ENCRYPTION} 2> /dev/null || true")
    assert not left, "the removed host still has the encryption key"


STAGES = (
    stages.renew_the_certificates,
    update_two_hosts,
    resume_a_script_that_failed,
    stages.take_an_encrypted_backup,
    stages.restore_the_backup,
    stages.delete_the_old_data,
    stages.replace_a_member_that_lost_its_disk,
    add_a_control_plane_node,
    remove_that_node,
    stages.power_the_cluster_off_and_on,
)


def test_stage(travel, stage):
    travel(stage)
