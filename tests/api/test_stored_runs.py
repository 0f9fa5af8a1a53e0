"""What killed runs leave on a real control plane, while others continue with kubectl."""

import pytest

pytestmark = pytest.mark.api


def test_undo_of_an_old_cordon_leaves_a_later_one_of_another_tool(world, orchestrator):
    orchestrator("cordon", "n1")
    for unschedulable in (None, True):  # like kubectl, this leaves the annotation
        world.client.patch("/api/v1/nodes/n1", {"spec": {"unschedulable": unschedulable}})

    orchestrator("undo", "last")

    assert world.cordoned("n1")
