"""When the pods of a PDB are looked up to say what it waits for: when it is stuck, not while it lets pods go."""

import re

import pytest

from orchestrator.errors import GoalNotReached
from orchestrator.kube.durations import parse_duration
from tests.fakes.world import drain


def budgeted(world, ready_after_s, replicas=8):
    cluster = world.cluster
    cluster.add_controller("ReplicaSet", "default", "web", replicas, on=("node-1",), ready_after_s=ready_after_s)
    cluster.add_budget("default", "web", max_unavailable=1, app="web")
    cluster.pass_time(1)


def looked_up(world):
    return [of for what, of in world.writer.requests if what == "pods_covered_by"]


def test_a_pdb_that_lets_a_pod_go_every_second_is_not_investigated(world):
    budgeted(world, ready_after_s=1.0)
    began = world.clock.now()

    world.start(drain("node-1"))

    assert world.clock.now() - began > 6
    assert looked_up(world) == ["default/"]  # only the check of the result


def test_a_pdb_that_lets_none_go_for_some_seconds_is_investigated(world):
    budgeted(world, ready_after_s=8.0, replicas=3)

    world.start(drain("node-1"))

    assert looked_up(world) != []


def test_a_pdb_that_stays_closed_is_investigated_now_and_then(world):
    budgeted(world, ready_after_s=1.0, replicas=3)
    world.cluster.change_budget("default/web", max_unavailable=0)

    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", timeout_s=60.0))

    assert 5 <= looked_up(world).count("default/web") <= 6


def test_how_long_a_pod_has_not_been_ready_is_reported_as_it_is_by_then(world):
    budgeted(world, ready_after_s=1.0, replicas=3)
    world.cluster.change_pod("default/web-3", node="node-2", ready=False, ready_since=world.cluster.wall())

    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", timeout_s=60.0))

    whys = [
        w["why"] for e in world.sink.named("drain.progress") for w in e.fields["waiting"] if "not Ready" in w["why"]
    ]
    times = [parse_duration(re.search(r"for (\d\w+)", why)[1]) for why in whys]
    assert times == sorted(set(times))
    assert times[-1] >= 55


def test_a_pdb_that_waits_for_pods_that_no_node_can_run_says_what_keeps_them_off(world):
    budgeted(world, ready_after_s=1.0, replicas=3)
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.after(
        2, lambda: [world.cluster.change_pod(key, waiting_reason="Unschedulable") for key in pending(world)]
    )

    with pytest.raises(GoalNotReached, match="node-2: cordoned"):
        world.start(drain("node-1", timeout_s=60.0))


SPREAD = (
    "0/2 nodes are available: 1 node(s) didn't match pod topology spread constraints, 1 node(s) were unschedulable."
    " preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."
)


def causes(world):
    return [w["causes"] for e in world.sink.named("drain.progress") for w in e.fields["waiting"] if w["causes"]]


def test_pods_that_the_scheduler_places_nowhere_are_explained_in_its_own_words_with_what_helps(world):
    budgeted(world, ready_after_s=1.0, replicas=3)
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.after(
        2,
        lambda: [
            world.cluster.change_pod(key, waiting_reason="Unschedulable", waiting_message=SPREAD)
            for key in pending(world)
        ],
    )

    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", timeout_s=60.0))

    assert {"of": "web-4", "says": SPREAD} in causes(world)[-1]
    assert f"  web-4: {SPREAD}" in str(raised.value).splitlines()
    assert "nodeTaintsPolicy: Honor" in raised.value.remedy
    assert "--timeout" not in raised.value.remedy


REFUSAL = 'failed calling webhook "policy.example.com": connection refused'


@pytest.mark.parametrize("budget", [{"max_unavailable": 1}, {"min_available": 2}])
def test_pods_that_cannot_be_created_are_explained_in_the_words_of_their_controllers_event(world, budget):
    world.cluster.add_controller("ReplicaSet", "default", "web", 3, on=("node-1",))
    world.cluster.add_budget("default", "web", **budget, app="web")
    world.cluster.pass_time(1)
    world.cluster.refuse_pods("default", REFUSAL)

    with pytest.raises(GoalNotReached) as raised:
        world.start(drain("node-1", timeout_s=60.0))

    assert causes(world)[-1] == [{"of": "ReplicaSet web", "says": f"Error creating: {REFUSAL}"}]
    assert f"ReplicaSet web: Error creating: {REFUSAL}" in str(raised.value)
    assert "never allow" not in str(raised.value)
    assert "--drain-timeout" not in raised.value.remedy
    assert "PDB" not in raised.value.remedy


def test_a_workload_without_a_pdb_goes_with_the_reason_why_it_has_no_replacements(world):
    world.cluster.add_controller("ReplicaSet", "default", "web", 2, on=("node-1",))
    world.cluster.refuse_pods("default", REFUSAL)

    world.start(drain("node-1", timeout_s=60.0, replacement_timeout_s=20.0))

    [given_up] = [e.fields["why"] for e in world.sink.named("drain.degraded")]
    assert given_up.endswith(f"ReplicaSet web: Error creating: {REFUSAL}")


def test_without_access_to_events_the_other_reasons_are_reported(world):
    budgeted(world, ready_after_s=1.0, replicas=3)
    world.cluster.refuse_pods("default", REFUSAL)
    world.cluster.forbidden.add("newest_warning")

    with pytest.raises(GoalNotReached, match="2 of 3 pods healthy"):
        world.start(drain("node-1", timeout_s=60.0))

    assert causes(world) == []


def test_a_drain_that_waits_asks_for_few_events(world):
    budgeted(world, ready_after_s=1.0, replicas=3)
    world.cluster.refuse_pods("default", REFUSAL)

    with pytest.raises(GoalNotReached):
        world.start(drain("node-1", timeout_s=60.0))

    assert len([1 for what, _ in world.writer.requests if what == "newest_warning"]) <= 6


def pending(world):
    return [key for key, pod in world.cluster.pods.items() if not pod.node]
