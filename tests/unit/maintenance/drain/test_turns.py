"""The pods of a StatefulSet without a PDB leave one at a time, as long as they come back."""

from dataclasses import replace

import pytest

from orchestrator.kube.model import OwnerRef, Pod, PodChange
from orchestrator.kube.protocols import Denied, Evicted
from orchestrator.maintenance.drain.accounts import ReplacementWaits
from orchestrator.maintenance.drain.delays import delay_of_pod, max_delay_s
from orchestrator.maintenance.drain.eviction_queue import EvictionQueue
from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

DB = OwnerRef("StatefulSet", "db", "apps/v1")
WALL = 10_000.0
LIMIT_S = 300.0


def old(number, node="n1", **fields):
    return replace(Pod("shop", f"db-{number}", f"old-{number}", node, "Running", ready=True, controller=DB), **fields)


def new(number, **fields):
    return replace(old(number, "n2"), uid=f"new-{number}", created=WALL, **fields)


def start(leaving, *others, evicted=()):
    strategies = {pod.key: EvictionStrategy(takes_turns=True) for pod in leaving}
    waits = ReplacementWaits({pod.uid for pod in leaving}, LIMIT_S, evicted=evicted, strategies=strategies,
                             started_wall=WALL)  # fmt: skip
    queue = EvictionQueue(leaving, budgets=(), parallel=16, replacing=waits, now=0.0)
    list(queue.pop_due_namespaces(0.0))
    queue.namespace_read("shop", [*leaving, *others], 0.0)
    return queue


def due(queue, now=0.0):
    return [pod.name for pod in queue.pop_due(now)]


def see(queue, pod, now=0.0, *, gone=False):
    queue.pod_changed(PodChange(pod, gone=gone), now)


def after_first_eviction(*others):
    queue = start([old(0), old(1), old(2)], *others)
    assert due(queue) == ["db-0"]
    queue.answered("old-0", Evicted(), 0.0)
    assert due(queue) == []
    see(queue, old(0), gone=True)
    return queue


def test_next_pod_leaves_once_the_previous_one_is_ready_again():
    queue = after_first_eviction(old(3, "n2"))
    see(queue, new(0, ready=False))
    assert (due(queue), queue.needs_cluster_wide_watch) == ([], True)

    see(queue, new(0))

    assert due(queue) == ["db-1"]


@pytest.mark.parametrize(
    ("replacement", "wait_s"),
    [
        (None, 60.0),
        ({"node": "", "waiting_reason": "Unschedulable"}, 15.0),
        ({"waiting_reason": "ImagePullBackOff"}, 30.0),
        ({"waiting_reason": "CrashLoopBackOff"}, 60.0),
        ({}, LIMIT_S),
    ],
)
def test_rest_leave_together_if_a_pod_does_not_come_back(replacement, wait_s):
    queue = after_first_eviction(old(3, "n2"))
    if replacement is not None:
        see(queue, new(0, ready=False, **replacement))

    assert (due(queue), queue.next_at(0.0)) == ([], wait_s)
    assert due(queue, wait_s) == ["db-1", "db-2"]
    assert len(list(queue.pop_unreplaced())) == 1


def test_last_ready_pod_still_waits_for_the_replacement_timeout():
    queue = after_first_eviction()

    assert (due(queue), due(queue, 60.0), queue.next_at(60.0)) == ([], ["db-1"], LIMIT_S)


@pytest.mark.parametrize(
    ("other", "waits"),
    [
        (new(2, ready=False, waiting_reason="ContainerCreating"), True),
        (new(2, ready=False, waiting_reason="CrashLoopBackOff"), False),
        (old(2, "n2", ready=False, waiting_reason="ContainersNotReady"), False),
        (old(2, "n2", deleting_since=1.0), False),
    ],
    ids=["starting", "crashing", "never ready", "stuck terminating"],
)
def test_only_pods_that_are_on_their_way_back_are_waited_for(other, waits):
    assert due(start([old(0)], old(1, "n2"), other)) == ([] if waits else ["db-0"])


def test_drains_of_several_nodes_take_turns_too():
    queue = start([old(0)], old(1, "n2"), old(2, "n3"), evicted={"old-2"})
    assert due(queue) == []

    see(queue, new(2))
    see(queue, old(2, "n3"))  # a watch repeats an old event

    assert due(queue) == ["db-0"]


def test_pod_whose_eviction_is_denied_does_not_hold_up_the_next():
    queue = start([old(0), old(1)], old(2, "n2"))
    assert due(queue) == ["db-0"]

    queue.answered("old-0", Denied("a webhook", "ask"), 0.0)

    assert due(queue) == ["db-1"]


def test_autoscaler_does_not_extend_the_wait_for_a_gated_pod():
    gated = new(0, node="", ready=False, waiting_reason="SchedulingGated", gates=("queue",))

    assert max_delay_s(delay_of_pod(gated), EvictionStrategy(autoscaled=True), rollout_may_stop_all=False) == 15.0
