"""Three control plane nodes lose their disks, and are rebuilt from the recovery set of one."""

import pytest

from lab.state import Shape
from tests.journeys import outcome, stages
from tests.journeys.journey import Setup
from tests.journeys.rebuilding import lose_the_control_plane, rebuild, unencrypted_files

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


STAGES = (
    rebuild_all_three,
    rebuild_two_and_add_the_third,
)


def test_stage(travel, stage):
    travel(stage)
