"""Three control plane nodes lose their disks, and are rebuilt from the recovery set of one. An upgrade follows."""

from functools import partial

import pytest

from lab.state import Shape
from lab.upgrades.askers import EtcdWatch
from tests.journeys import outcome, stages
from tests.journeys.interruptions import (
    disturb,
    kubeadm_replaces,
)
from tests.journeys.journey import Setup
from tests.journeys.rebuilding import lose_the_control_plane, rebuild, unencrypted_files
from tests.lab.upgrading import NEW, OLD

pytestmark = [pytest.mark.lab, pytest.mark.lab_full]
SETUP = Setup(Shape(3, 1), customized=True)


def rebuild_all_three(journey):
    stages.back_up_with_a_new_key(journey)
    lose_the_control_plane(journey)

    journey.restore(rebuild(*journey.control_plane_nodes))

    assert unencrypted_files(journey) == []


def rebuild_two_and_add_the_third(journey):
    *some, third = journey.control_plane_nodes
    stages.back_up_with_a_new_key(journey)
    lose_the_control_plane(journey)

    screen = journey.restore(rebuild(*some))
    journey.site.real.kubectl("delete", "node", third)
    journey.run(f"orchestrator node add {third} --role control-plane {stages.CGROUP_V1}")
    outcome.wait_for_hosts(journey)  # `node add` does not wait for the pods that were lost with the old node

    assert f"delete node {third}" in screen.unwrapped


def roll_back_the_first_node_of_a_failed_upgrade(journey):
    host = journey.site.plane
    moment, fault = kubeadm_replaces(journey, "kube-apiserver"), partial(journey.ssh, script="pkill -KILL -x kubeadm")

    disturb(journey, f"orchestrator upgrade apply {host} --no-try-data --keep-edits", moment, fault, codes=(11,))
    journey.run(f"orchestrator upgrade rollback {host}")

    stages.assert_version(journey, OLD)


def upgrade_and_keep_the_edits(journey):
    with EtcdWatch(journey.site.access) as members:
        journey.run("orchestrator upgrade apply --keep-edits")
        assert members.stop().without_quorum == ()

    stages.assert_version(journey, NEW)


STAGES = (
    rebuild_all_three,
    rebuild_two_and_add_the_third,
    roll_back_the_first_node_of_a_failed_upgrade,
    upgrade_and_keep_the_edits,
)


def test_stage(travel, stage):
    travel(stage)
