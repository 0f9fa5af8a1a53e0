"""Whole upgrades on a cluster with hosts in memory, undisturbed and killed anywhere."""

import os
import tempfile
from collections import Counter
from contextlib import suppress
from pathlib import Path

import pytest

from orchestrator.engine import journal
from orchestrator.engine.plan import Blocked
from orchestrator.errors import CommandFailed, Paused
from orchestrator.maintenance.hook_steps import HookCommand, NodeHooks
from tests.fakes.crash import Crash, Life
from tests.fakes.matrix import WHOLE
from tests.fakes.site_machines import LIST
from tests.fakes.site_world import At, SiteWorld

pytestmark = pytest.mark.slow

TO = "1.37.2"


@pytest.fixture
def root(tmp_path):
    """In memory where the system has such a place: hundreds of runs, each with its journal."""
    memory = Path("/dev/shm")
    if not os.access(memory, os.W_OK):
        yield tmp_path
        return
    with tempfile.TemporaryDirectory(dir=memory) as place:
        yield Path(place)


# ---- whole runs -------------------------------------------------------------------------------------------------


def test_whole_upgrade_changes_only_the_version(root):
    world = SiteWorld(root)

    world.start(world.upgrade(TO))

    assert world.shortcomings(TO) == []
    assert world.order("cordon") == ["cp-1", "node-1", "node-2"]
    steps = ["packages.prefetch", "packages.install", "kubeadm.upgrade", "kubelet.upgrade"]
    assert {name: world.started(name) for name in world.site.machines} == dict.fromkeys(world.site.machines, steps)


@pytest.mark.parametrize("asks_itself", [True, False])
def test_etcd_leader_is_upgraded_last(root, asks_itself):
    world = SiteWorld(root, planes=3, workers=1)
    for machine in world.site.planes():
        machine.asks_itself = asks_itself

    world.start(world.upgrade(TO))

    assert world.shortcomings(TO) == []
    assert world.order("cordon") == ["cp-2", "cp-3", "cp-1", "node-1"]


@pytest.mark.lab_full
def test_control_plane_kubelets_that_may_use_any_api_server_wait_for_all_of_them(root):
    world = SiteWorld(root, planes=3, workers=1)
    for machine in world.site.planes():
        machine.asks_itself = False

    world.start(world.upgrade(TO))

    steps = [of[2].rpartition("/")[2] for of in world.effects if of[0] == "start" and of[1].startswith("cp-")]
    assert steps[steps.index("kubelet.upgrade") :] == ["kubelet.upgrade"] * 3


def test_two_minors_are_taken_one_after_the_other_on_every_node(root):
    world = SiteWorld(root)

    world.start(world.upgrade("1.37.2", "1.38.1"))

    assert world.shortcomings("1.38.1") == []
    sources = {path for path in world.machine("node-1").files if path.startswith("/etc/apt/")}
    assert sources == {LIST, f"{LIST}.v1.36.bak", f"{LIST}.v1.37.bak"}
    hops = ["packages.install", "kubeadm.upgrade", "kubelet.upgrade"]
    assert [step for step in world.started("node-1") if step != "packages.prefetch"] == hops * 2


def test_workers_that_come_last_skip_the_minor_between(root):
    world = SiteWorld(root)

    world.start(world.upgrade("1.37.2", "1.38.1", workers=False))

    assert world.shortcomings("1.38.1") == []
    assert world.started("node-1").count("kubelet.upgrade") == 1
    assert world.started("cp-1").count("kubelet.upgrade") == 2


def test_no_more_workers_than_allowed_are_out_of_service_at_once(root):
    """The fake site enforces the limit."""
    world = SiteWorld(root, workers=5, max_unavailable=2)

    world.start(world.upgrade(TO))

    assert world.shortcomings(TO) == []


def test_new_run_completes_a_half_finished_upgrade(root):
    world = SiteWorld(root)
    world.machine("node-2").faults["kubeadm"] = "refuses"
    with pytest.raises(CommandFailed):
        world.start(world.upgrade(TO))
    world.machine("node-2").faults.clear()

    world.start(world.upgrade(TO, name="upgrade-2"), run="run-2")

    for name in ("node-1", "node-2"):  # node-1 may have been stopped before its cordon
        world.machine(name).left.discard("upgrade-1")
    assert world.shortcomings(TO) == []
    assert world.effects.count(("cordon", "node-1")) == 1


def test_cordoned_node_stays_cordoned(root):
    world = SiteWorld(root)
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.pass_time(1)

    world.start(world.upgrade(TO))

    assert world.shortcomings(TO, cordoned={"node-2"}) == []


def test_a_cordon_that_somebody_takes_over_in_the_middle_stays(root):
    world = SiteWorld(root)
    life = At(("start", "node-1", "3/node-1/kubelet.upgrade"), lambda: world.hand_over("node-1"))

    world.start(world.upgrade(TO), life=life)

    assert world.shortcomings(TO, cordoned={"node-1"}) == []


@pytest.mark.lab_full
def test_preview_is_not_blocked_for_any_cluster_shape(root):
    for number, site in enumerate(({}, {"planes": 3}, {"workers": 0}, {"workers": 4, "max_unavailable": 2})):
        world = SiteWorld(root / str(number), **site)
        before = world.site.standing()

        found = world.preview(world.upgrade("1.37.2", "1.38.1"))

        assert [p for p in found if isinstance(p.decision, Blocked)] == []
        assert world.site.standing() == before


def test_a_pause_that_was_asked_for_comes_once(root):
    world = SiteWorld(root)
    plan = world.upgrade(TO, pause_after="first-worker")

    with pytest.raises(Paused, match="first worker") as caught:
        world.start(plan)
    assert caught.value.exit_code == 4
    assert {name: m.running for name, m in world.site.machines.items()} == {
        "cp-1": TO,
        "node-1": TO,
        "node-2": "1.36.3",
    }
    world.resume()

    assert world.shortcomings(TO) == []


# ---- killed anywhere --------------------------------------------------------------------------------------------

#: Each part takes every so many of the points, so that several processes share them.
PARTS = 4
#: A site, what is asked for, and every how many of its journal's writes are points to die at.
KINDS = {
    "1+2": ({}, {}, 1),
    "3+1": (
        {"planes": 3, "workers": 1},
        {"hooks": NodeHooks(HookCommand(("notify",), 30.0), HookCommand(("tell",), 30.0, on_node=True))},
        7,
    ),
    "1+4": ({"workers": 4, "max_unavailable": 2}, {}, 7),
}


def repeated(effects, reference):
    """How many effects there were beyond the reference. Which pods are evicted depends on when: no name comes twice.

    But for those of the stateful set, which come back under their name.
    """
    evictions = Counter(of for of in effects if of[0] == "evict" and "/web-" in of[1])
    others = Counter(of for of in effects if of[0] != "evict") - Counter(reference)
    # A snapshot that is taken again must be deleted from its host again. Together, that is one repetition.
    others -= Counter(("rm", of[1]) for of in others.elements() if of[0] == "save")
    return sum(others.values()) + sum(evictions.values()) - len(evictions)


@pytest.mark.lab_full
def test_snapshot_is_taken_again_after_a_kill_between_its_cleanup_and_its_record(root):
    reference, world = SiteWorld(root / "reference"), SiteWorld(root / "killed")
    reference.start(reference.upgrade(TO))
    with pytest.raises(Crash):
        world.start(world.upgrade(TO), life=At(("rm", "cp-1")))

    world.resume()

    assert world.shortcomings(TO) == []
    assert [verb for verb, *_ in world.effects if verb in ("save", "rm")] == ["save", "rm", "save", "rm"]
    assert repeated(world.effects, reference.effects) == 1


@pytest.mark.matrix
@pytest.mark.parametrize("part", range(PARTS))
@pytest.mark.parametrize("kind", KINDS)
@pytest.mark.lab_full
def test_upgrade_killed_at_any_point_resumes_to_the_same_result(root, kind, part):
    site, request, every = KINDS[kind]
    reference, life = SiteWorld(root / "reference", **site), Life()
    reference.start(reference.upgrade(TO, **request), life=life)
    assert reference.shortcomings(TO) == []
    points = [p for p in life.points() if p.kind != "write" or p.number % every == 0]
    points = life.sampled(points)[part::PARTS]
    died = 0

    for number, death in enumerate(points):
        world = SiteWorld(root / str(number), **site)
        plan = world.upgrade(TO, **request)
        with suppress(Crash):
            world.start(plan, life=(killed := Life(death)))
        died += killed.dead
        world.cluster.pass_time((0.0, 7.0, 1000.0)[number % 3])
        world.proceed(plan)

        assert world.shortcomings(TO) == [], death
        assert world.site.standing() == reference.site.standing(), death
        assert repeated(world.effects, life.effects) <= 1, death
    # Lanes that run at once may be through with a little less: not each of these deaths comes.
    assert died > len(points) * (0.9 if WHOLE else 0.5)


@pytest.mark.lab_full
@pytest.mark.matrix
def test_upgrade_killed_repeatedly_finishes(root):
    reference, life = SiteWorld(root / "reference"), Life()
    reference.start(reference.upgrade(TO), life=life)
    reference.cluster.pass_time(120)
    points = life.points()

    for number in range(0, len(points), 12 if WHOLE else len(points) // 4):
        world = SiteWorld(root / str(number))
        plan = world.upgrade(TO)
        deaths = [points[number], *(p for p in points if p.kind == "effect" and p.number <= 3)]
        with suppress(Crash):
            world.start(plan, life=Life(deaths[0]))
        for death in deaths[1:]:
            with suppress(Crash):
                world.proceed(plan, Life(death))
        world.proceed(plan)

        assert world.shortcomings(TO) == []
        assert world.site.standing() == reference.site.standing(), deaths


def test_what_a_command_changes_is_in_the_journal_on_disk_before_it_starts(root):
    world = SiteWorld(root)
    unrecorded = []

    def look():
        verb, *of = life.effects[-1]
        contents = journal.read(world.place("run-1"))
        if verb == "start" and (of[1] not in contents.history or of[1] in contents.done):
            unrecorded.append(of)

    life = Life(then=dict.fromkeys(range(1, 200), look))
    world.start(world.upgrade(TO), life=life)

    assert unrecorded == []
