"""`--evict-last`: groups of pods go one after another."""

import re

import pytest

from orchestrator.errors import GoalNotReached, Refused
from orchestrator.kube.model import PodChange
from orchestrator.kube.protocols import Denied
from tests.fakes.crash import Crash, Death, Life
from tests.fakes.world import drain

ORDER = ("app=cache", "app=db")


@pytest.fixture(autouse=True)
def _shop(cluster):
    cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",))
    cluster.add_controller("ReplicaSet", "shop", "cache", 1, on=("node-1",), stops_after_s=5.0)
    cluster.add_controller("ReplicaSet", "shop", "web", 2, on=("node-1",), stops_after_s=10.0)


def ends(cluster):
    """When each pod of node-1 began to terminate and was gone, in order."""
    changes = (c for _, c in cluster.log if isinstance(c, PodChange) and c.pod.node == "node-1")
    return [f"{c.pod.name} {'gone' if c.gone else 'ends'}" for c in changes if c.pod.deleting_since is not None]


def test_each_group_goes_when_the_one_before_is_gone(world, cluster):
    world.start(drain("node-1", evict_last=ORDER))

    assert ends(cluster) == [
        "web-1 ends", "web-2 ends", "web-1 gone", "web-2 gone", "cache-1 ends", "cache-1 gone", "db-0 ends", "db-0 gone"
    ]  # fmt: skip
    assert [(e.fields["selector"], e.fields["pods"]) for e in world.sink.named("drain.group")] == [
        ("app=cache", 1),
        ("app=db", 1),
    ]


def test_the_plan_says_the_order_and_shows_a_selector_that_matches_nothing(world):
    _, planned = world.preview(drain("node-1", evict_last=("app=cach", "app=db")))

    assert re.search("4 pods.*0 pods with app=cach.*1 pod with app=db", planned.decision.why)


def test_a_pdb_that_holds_an_earlier_pod_keeps_the_later_groups_running(world, cluster):
    cluster.add_budget("shop", "web", min_available=2, app="web")

    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", evict_last=ORDER, timeout_s=60.0))

    assert ends(cluster) == []
    assert any("--evict-last: shop/cache-1, shop/db-0" in note for note in raised.value.__notes__)


def test_a_pod_whose_eviction_is_denied_keeps_the_later_groups_running(world, cluster):
    cluster.answers["shop/cache-1"] = [Denied("no", "ask")]

    with pytest.raises(Refused):
        world.start(drain("node-1", evict_last=ORDER))

    assert "db-0 ends" not in ends(cluster)


def test_pdbs_count_within_a_later_group(world, cluster):
    cluster.add_budget("shop", "web", max_unavailable=1, app="web")

    world.start(drain("node-1", evict_last=("app=web",)))

    first, second = (cluster.log.index(next(e for e in cluster.log if ended(e[1], n))) for n in ("web-1", "web-2"))
    assert any(isinstance(c, PodChange) and c.pod.name == "web-3" and c.pod.ready for _, c in cluster.log[first:second])


def ended(change, name):
    return isinstance(change, PodChange) and change.pod.name == name and change.pod.deleting_since is not None


def test_a_pod_of_a_later_group_moves_when_its_turn_has_come(world, cluster):
    cluster.add_deployment("shop", "api", 1, on=("node-1",))

    world.start(drain("node-1", evict_last=("app=api",), move_first="auto", replacement_timeout_s=300.0))

    assert world.effects[-2:] == [("relabel", "shop/api-5d9c-1"), ("evict", "shop/api-5d9c-1")]


def test_a_resumed_drain_waits_for_the_pods_that_still_terminate(world, cluster):
    with pytest.raises(Crash):
        world.start(drain("node-1", evict_last=ORDER), life=Life(Death("effect", 3, "after")))

    world.resume()

    assert ends(cluster)[2:] == ["web-1 gone", "web-2 gone", "cache-1 ends", "cache-1 gone", "db-0 ends", "db-0 gone"]


def test_the_node_counts_as_drained_only_after_the_last_group(world):
    world.start(drain("node-1", evict_last=ORDER, node_conditions=True))

    assert [verb for verb, _ in world.effects] == ["cordon", "set_conditions", *["evict"] * 4, "set_conditions"]
