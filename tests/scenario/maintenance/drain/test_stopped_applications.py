"""After a drain, workloads with fewer ready pods or fewer zones are reported."""

import pytest

from tests.fakes.world import drain

WEBHOOK = 'failed calling webhook "policy.example.com": connection refused'


def named(world):
    return [event.fields["why"] for event in world.sink.named("drain.stopped")]


@pytest.mark.parametrize("kind", ["ReplicaSet", "StatefulSet"])
def test_a_workload_whose_pods_find_no_node_is_down(world, kind):
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.add_controller(kind, "shop", "web", 2, on=("node-1",))

    world.start(drain("node-1"))

    [why] = named(world)
    assert all(part in why for part in ("shop/web is down", "2 pods", "2 node(s) were unschedulable"))


def test_a_workload_whose_pods_cannot_be_created_is_down(world):
    world.cluster.add_controller("ReplicaSet", "shop", "web", 1, on=("node-1",))
    world.cluster.refuse_pods("shop", WEBHOOK)

    world.start(drain("node-1"))

    [why] = named(world)
    assert all(part in why for part in ("shop/web is down", WEBHOOK))


def test_a_workload_that_starts_elsewhere_is_not_down(world):
    world.cluster.add_controller("ReplicaSet", "shop", "web", 1, on=("node-1",), ready_after_s=60.0)
    world.cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",), ready_after_s=60.0)

    world.start(drain("node-1"))

    assert named(world) == []


def test_a_workload_whose_new_pod_cannot_pull_its_image_is_down(world):
    world.cluster.add_controller(
        "StatefulSet", "shop", "db", 1, on=("node-1",), ready_after_s=1e6, waiting_reason="ImagePullBackOff"
    )

    world.start(drain("node-1"))

    [why] = named(world)
    assert all(part in why for part in ("shop/db is down", "ImagePullBackOff"))


def test_a_workload_that_keeps_a_ready_pod_but_cannot_replace_the_other_is_reported(world):
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.add_controller("ReplicaSet", "shop", "web", 2, on=("node-1", "node-2"))

    world.start(drain("node-1"))

    [event] = world.sink.named("drain.reduced")
    assert (event.fields["workload"], event.level) == ("shop/web", "warning")
    assert "1 of 2" in event.fields["why"]


def test_a_pod_that_the_scheduler_will_retry_is_not_reported_as_unschedulable(world):
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.add_controller(
        "ReplicaSet", "shop", "web", 2, on=("node-1", "node-2"), waiting_reason="SchedulerError"
    )

    world.start(drain("node-1"))

    [event] = world.sink.named("drain.starting")
    assert event.fields["workloads"] == [{"workload": "shop/web", "ready": 1, "before": 2}]
    assert world.sink.named("drain.reduced") == []


def test_the_only_pod_is_reported_as_not_scheduled_yet_if_the_scheduler_will_retry(world):
    world.cluster.change_node("node-2", unschedulable=True)
    world.cluster.add_controller("StatefulSet", "shop", "db", 1, on=("node-1",), waiting_reason="SchedulerError")

    world.start(drain("node-1"))

    [why] = named(world)
    assert all(part in why for part in ("shop/db is down", "has not placed 1 pod yet"))


def test_workloads_whose_new_pods_are_starting_are_listed_without_a_warning(world):
    world.cluster.add_controller("ReplicaSet", "shop", "web", 2, on=("node-1", "node-2"), ready_after_s=60.0)
    world.cluster.add_controller("ReplicaSet", "shop", "quick", 2, on=("node-1", "node-2"), ready_after_s=0.1)

    world.start(drain("node-1"))

    [event] = world.sink.named("drain.starting")
    assert (event.fields["workloads"], event.level) == ([{"workload": "shop/web", "ready": 1, "before": 2}], "info")


def test_a_workload_that_has_lost_a_zone_is_reported(world):
    for node, zone in (("node-1", "a"), ("node-2", "b")):
        world.cluster.change_node(node, labels={"topology.kubernetes.io/zone": zone})
    world.cluster.add_controller("ReplicaSet", "shop", "web", 2, on=("node-1", "node-2"))
    world.cluster.add_controller("ReplicaSet", "shop", "single", 1, on=("node-1",))

    world.start(drain("node-1"))

    [event] = world.sink.named("drain.reduced")
    assert all(part in event.fields["why"] for part in ("shop/web", "1 zone", " in a"))


def test_a_drain_ends_well_though_nobody_may_look_for_what_it_stopped(world):
    world.cluster.add_controller("ReplicaSet", "shop", "web", 1, on=("node-1",))
    world.cluster.forbidden.add("pods_covered_by")

    world.start(drain("node-1"))

    assert named(world) == []
