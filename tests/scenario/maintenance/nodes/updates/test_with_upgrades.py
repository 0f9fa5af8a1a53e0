"""Upgrades of Kubernetes that update and reboot the hosts in the same drains."""

from contextlib import suppress

import pytest

from orchestrator.maintenance.nodes.updates.plan import HostTask
from tests.fakes.crash import Crash, Life
from tests.fakes.site_world import SiteWorld

TO = "1.37.2"


def world_with_updates(root, **site):
    world = SiteWorld(root, **site)
    for machine in world.site.machines.values():
        machine.system.offered = {"libc6": "2.37"}
    return world


def hosts(world, *, reboot=True):
    return [
        HostTask(name, reboot=reboot, updates=("libc6=2.37",), control_plane=machine.plane)
        for name, machine in world.site.machines.items()
    ]


def drains(world):
    return [of[1] for of in world.effects if of[0] == "cordon"]


def systems(world):
    """The boots of each host, and what it has still to update."""
    return {name: (machine.boots, machine.system.newer()) for name, machine in world.site.machines.items()}


@pytest.mark.parametrize("reboot", [True, None])
def test_each_node_goes_out_of_service_once(tmp_path, reboot):
    world = world_with_updates(tmp_path)

    world.start(world.upgrade(TO, hosts=hosts(world, reboot=reboot)))

    assert world.shortcomings(TO) == []
    assert drains(world) == ["cp-1", "node-1", "node-2"]
    assert systems(world) == dict.fromkeys(world.site.machines, (2, {}))


def test_over_two_minor_versions_a_host_reboots_once(tmp_path):
    world = world_with_updates(tmp_path)

    world.start(world.upgrade("1.37.2", "1.38.1", hosts=hosts(world)))

    assert world.shortcomings("1.38.1") == []
    assert systems(world) == dict.fromkeys(world.site.machines, (2, {}))


def test_hosts_are_updated_even_if_kubernetes_is_up_to_date(tmp_path):
    world = world_with_updates(tmp_path)
    world.start(world.upgrade(TO))

    world.start(world.upgrade(name="upgrade-2", hosts=hosts(world)), run="run-2")

    assert world.shortcomings(TO) == []
    assert systems(world) == dict.fromkeys(world.site.machines, (2, {}))
    assert drains(world)[3:] == ["node-1", "node-2", "cp-1"]


@pytest.mark.matrix
@pytest.mark.lab_full
def test_an_upgrade_with_reboots_killed_at_any_point_resumes_to_its_end(tmp_path):
    reference, life = world_with_updates(tmp_path / "reference"), Life()
    reference.start(reference.upgrade(TO, hosts=hosts(reference)), life=life)

    for number, death in enumerate(life.sampled()):
        world = world_with_updates(tmp_path / str(number))
        plan = world.upgrade(TO, hosts=hosts(world))
        with suppress(Crash):
            world.start(plan, life=Life(death))
        world.cluster.pass_time((0.0, 7.0, 1000.0)[number % 3])
        world.proceed(plan)

        assert world.shortcomings(TO) == [], death
        assert systems(world) == systems(reference), death
