"""Upgrades of a cluster that has an application with one replica: it serves all the time."""

import msgspec
import pytest

from tests.fakes.crash import Crash, Death, Life
from tests.fakes.site_world import SiteWorld
from tests.fakes.world import FLAGS
from tests.scenario.maintenance.drain.test_moves import least_serving

MOVES = msgspec.structs.replace(FLAGS, move_first="auto", replacement_timeout_s=300.0)


def upgraded(root, death=None):
    """A cluster after an upgrade, or after the death of its process."""
    world, life = SiteWorld(root, planes=1, workers=2), Life(death)
    world.site.add_deployment("shop", "solo", 1, on=("node-1",))
    world.site.add_service("shop", app="solo")
    world.site.pass_time(1)
    plan = world.upgrade("1.37.2", drain_params=MOVES)
    if death:
        with pytest.raises(Crash):
            world.start(plan, life=life)
    else:
        world.start(plan, life=life)
    return world, life


@pytest.mark.slow
def test_an_upgrade_does_not_interrupt_an_application_with_one_replica_even_if_it_is_killed(tmp_path):
    world, life = upgraded(tmp_path / "whole")
    moves = [number for number, (verb, *_) in enumerate(life.effects, 1) if verb == "relabel"]

    assert len(moves) >= 4  # off one worker, and off the other
    assert least_serving(world.site, "solo") == 1
    for number in moves[:2]:
        world, _ = upgraded(tmp_path / str(number), Death("effect", number, "after"))
        world.resume()

        assert least_serving(world.site, "solo") == 1
        assert not any(pod.move_record for pod in world.site.pods.values())
