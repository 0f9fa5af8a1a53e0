"""Reboots of whole clusters in memory, undisturbed, with nodes that do not come back, and killed anywhere."""

from contextlib import suppress
from types import SimpleNamespace

import pytest

from orchestrator.engine.actions import Tools
from orchestrator.engine.plan import Blocked, Done, History
from orchestrator.engine.stopping import Stop
from orchestrator.errors import GoalNotReached, Interrupted, Refused
from orchestrator.maintenance.nodes.updates.options import SystemOptions
from orchestrator.maintenance.nodes.updates.plan import HostTask, build_plan
from orchestrator.maintenance.nodes.updates.reboot_steps import Reboot
from tests.fakes.crash import Crash, Life
from tests.fakes.site_world import SiteWorld
from tests.fakes.steps import step, stored
from tests.fakes.time import FakeClock
from tests.fakes.world import FLAGS

VERSION = "1.36.3"


def reboots(world, *names, reboot=True, canary=0, soak_s=0.0):
    """The plan of `orchestrator reboot`; of all nodes without names."""
    site = world.site
    rules, first = site.rules, {"canary": canary, "soak_s": soak_s}
    request = SystemOptions("reboot-1", rules.owner, FLAGS, 600.0, rules.max_unavailable, kind="reboot", **first)
    targets = [
        HostTask(name, reboot=reboot, control_plane=site.machines[name].plane, etcd_leader=name == site.leader)
        for name in names or site.machines
    ]
    planes = [machine.name for machine in site.planes()]
    return build_plan(targets, planes, request)


def boots(world):
    return {name: machine.boots for name, machine in world.site.machines.items()}


def test_each_node_boots_once_and_is_back_in_service(tmp_path):
    world = SiteWorld(tmp_path)

    world.start(reboots(world))

    assert boots(world) == {"cp-1": 2, "node-1": 2, "node-2": 2}
    assert world.shortcomings(VERSION) == []
    assert world.order("cordon") == ["node-1", "node-2", "cp-1"]


def test_leader_is_the_last_of_three_control_plane_nodes_and_etcd_keeps_its_quorum(tmp_path):
    """The fake site's rules check this."""
    world = SiteWorld(tmp_path, planes=3, workers=1)

    world.start(reboots(world))

    assert world.order("cordon") == ["node-1", "cp-2", "cp-3", "cp-1"]
    assert world.shortcomings(VERSION) == []


def test_no_more_workers_than_allowed_are_out_of_service_at_once(tmp_path):
    """The fake site's rules check this."""
    world = SiteWorld(tmp_path, workers=5, max_unavailable=2)

    world.start(reboots(world))

    assert world.shortcomings(VERSION) == []


def test_a_node_that_does_not_come_back_stops_the_run_with_what_was_last_seen_of_it(tmp_path):
    world = SiteWorld(tmp_path)
    world.machine("node-1").down_s = None

    with pytest.raises(GoalNotReached, match=r"node-1.*\d\d:\d\d:\d\d UTC") as caught:
        world.start(reboots(world, "node-1", "node-2"))

    assert caught.value.exit_code == 30
    assert boots(world) == {"cp-1": 1, "node-1": 1, "node-2": 1}


def test_a_node_that_is_repaired_later_is_not_rebooted_again(tmp_path):
    world = SiteWorld(tmp_path)
    world.machine("node-1").down_s = None
    with pytest.raises(GoalNotReached):
        world.start(reboots(world, "node-1", "node-2"))
    world.machine("node-1").power_on()
    world.cluster.pass_time(60)

    world.resume()

    assert boots(world) == {"cp-1": 1, "node-1": 2, "node-2": 2}
    assert world.shortcomings(VERSION) == []


def test_a_container_runtime_that_does_not_start_again_is_reported(tmp_path):
    world = SiteWorld(tmp_path)
    machine = world.machine("node-1")
    world.cluster.after(30.0, lambda: machine.faults.update(units={"containerd": "failed"}))

    with pytest.raises(GoalNotReached, match=r"node-1.*containerd.*failed"):
        world.start(reboots(world, "node-1"))


def test_a_node_is_back_in_service_when_its_own_pods_run_again(tmp_path):
    """Its kubelet says Ready first, and the API server has the pods as they were before the boot."""
    world = SiteWorld(tmp_path)
    (proxy,) = (pod for pod in world.cluster.reader().pods_on("node-1").pods if pod.name.startswith("proxy"))
    world.cluster.change_pod(proxy.key, containers=("old",))
    out_of_service = []

    def start():
        out_of_service.append(world.cluster.reader().node("node-1").unschedulable)
        world.cluster.change_pod(proxy.key, containers=("new",))

    world.cluster.after(300.0, start)
    world.start(reboots(world, "node-1"))

    assert out_of_service == [True]


def test_unreachable_host_is_not_rebooted(tmp_path):
    world = SiteWorld(tmp_path)
    world.machine("node-1").cut = True

    found = world.preview(reboots(world, "node-1"))

    assert [p.step.action for p in found if isinstance(p.decision, Blocked)] == ["system.reboot"]


LOCKED = "@@lock /var/lib/dpkg/lock 812\n apt-get upgrade\n"


def test_reboot_waits_for_a_package_manager_that_starts_during_the_drain(tmp_path):
    world = SiteWorld(tmp_path)
    machine = world.machine("node-1")
    until = world.clock.wall() + 200
    machine.readiness = (LOCKED, until)
    asked_to_reboot = []
    machine.reboot = lambda reboot=machine.reboot: (asked_to_reboot.append(world.clock.wall()), reboot())

    world.start(reboots(world, "node-1"))

    assert asked_to_reboot[0] >= until


def test_package_lock_that_is_never_released_blocks_the_reboot(tmp_path):
    world = SiteWorld(tmp_path)
    world.machine("node-1").readiness = (LOCKED, float("inf"))

    with pytest.raises(Refused, match=r"node-1.*812.*apt-get upgrade.*/var/lib/dpkg/lock"):
        world.start(reboots(world, "node-1", "node-2"))

    assert boots(world) == {"cp-1": 1, "node-1": 1, "node-2": 1}


@pytest.mark.parametrize("needed", [True, False])
def test_a_node_is_drained_and_rebooted_only_if_its_host_asks_for_that(tmp_path, needed):
    world = SiteWorld(tmp_path)
    world.machine("node-1").needs_reboot = needed

    world.start(reboots(world, "node-1", reboot=None))

    assert boots(world)["node-1"] == (2 if needed else 1)
    assert ("cordon", "node-1") in world.effects or not needed
    assert world.shortcomings(VERSION) == []


# ---- canary nodes --------------------------------------------------------------------------------------------------


def test_remaining_nodes_follow_after_the_soak_time(tmp_path):
    world = SiteWorld(tmp_path)
    plan = reboots(world, "node-1", "node-2", canary=1, soak_s=900.0)
    began = world.clock.wall()

    world.start(plan)

    assert boots(world) == {"cp-1": 1, "node-1": 2, "node-2": 2}
    assert 900 < world.clock.wall() - began < 1500


@pytest.mark.slow
def test_problem_restarts_the_soak_time(tmp_path):
    world = SiteWorld(tmp_path)
    plan = reboots(world, "node-1", "node-2", canary=1, soak_s=900.0)
    began = world.clock.wall()
    world.cluster.after(600.0, lambda: world.cluster.change_node("node-1", ready=False))
    world.cluster.after(660.0, lambda: world.cluster.change_node("node-1", ready=True))

    world.start(plan)

    assert 660 + 900 < world.clock.wall() - began < 2400


def test_lasting_problem_stops_the_run_before_the_remaining_nodes(tmp_path):
    world = SiteWorld(tmp_path)
    world.cluster.after(600.0, lambda: world.cluster.change_node("node-1", ready=False))

    with pytest.raises(GoalNotReached, match=r"node-1.*Ready"):
        world.start(reboots(world, "node-1", "node-2", canary=1, soak_s=900.0))

    assert boots(world) == {"cp-1": 1, "node-1": 2, "node-2": 1}


def test_a_resumed_run_starts_the_soak_again(tmp_path):
    world = SiteWorld(tmp_path)
    plan = reboots(world, "node-1", "node-2", canary=1, soak_s=900.0)
    stop = Stop()
    world.cluster.after(600.0, stop.request)
    with pytest.raises(Interrupted):
        world.start(plan, stop=stop)
    world.cluster.pass_time(600)
    began = world.clock.wall()

    world.resume()

    assert boots(world)["node-2"] == 2
    assert world.clock.wall() - began > 900


# ---- killed anywhere -----------------------------------------------------------------------------------------------


@pytest.mark.lab_full
@pytest.mark.matrix
def test_reboots_killed_at_any_point_resume_to_their_end_and_no_node_boots_twice(tmp_path):
    reference, life = SiteWorld(tmp_path / "reference"), Life()
    reference.start(reboots(reference), life=life)

    for number, death in enumerate(life.sampled()):
        world = SiteWorld(tmp_path / str(number))
        plan = reboots(world)
        with suppress(Crash):
            world.start(plan, life=Life(death))
        world.cluster.pass_time((0.0, 7.0, 1000.0)[number % 3])
        world.proceed(plan)

        assert world.shortcomings(VERSION) == [], death
        assert boots(world) == boots(reference), death


def test_machine_that_has_not_joined_is_done_once_it_has_booted():
    """The API server is not asked: it does not know the machine."""
    boots = iter(("first", "second"))
    bare = SimpleNamespace(ask=lambda *_: f"@@boot\n {next(boots)}\n")
    action, reboot = Reboot(Tools(FakeClock())), step("system.reboot", "spare", bare=True)

    before = action.probe(bare, reboot)

    assert isinstance(action.decide(action.probe(bare, reboot), reboot, History({reboot.id: stored(before)})), Done)


def unreachable_before_its_reboot(tmp_path):
    """A run that stopped just before it rebooted node-1, whose host is now unreachable for two minutes."""
    world = SiteWorld(tmp_path)
    machine = world.machine("node-1")
    machine.readiness = (LOCKED, float("inf"))
    with pytest.raises(Refused):
        world.start(reboots(world, "node-1"))
    machine.readiness = (LOCKED, 0)
    machine.cut = True
    world.cluster.after(120.0, lambda: setattr(machine, "cut", False))
    return world


def test_resume_reboots_a_host_that_was_only_unreachable(tmp_path):
    world = unreachable_before_its_reboot(tmp_path)

    world.resume()

    assert boots(world)["node-1"] == 2


def test_node_that_was_uncordoned_while_unreachable_is_not_rebooted(tmp_path):
    world = unreachable_before_its_reboot(tmp_path)
    world.cluster.after(100.0, lambda: world.cluster.change_node("node-1", unschedulable=False))

    with pytest.raises(Refused, match="no longer cordoned"):
        world.resume()

    assert boots(world)["node-1"] == 1
