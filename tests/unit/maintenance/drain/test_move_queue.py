"""The order of moves: never more pods than the Deployment allows, never fewer that serve than before."""

import math
from dataclasses import replace

import pytest

from orchestrator.kube.admission import read_refusal
from orchestrator.kube.model import Deployment, MoveRecord, OwnerRef, Pod, PodChange
from orchestrator.maintenance.drain.delays import DelayReason
from orchestrator.maintenance.drain.moves.queue import MoveQueue, replaced_pods
from orchestrator.maintenance.drain.rules.eviction_strategy import EvictionStrategy

OWNER = OwnerRef("ReplicaSet", "web-5d9c", "apps/v1", "u1")
LABELS = {"app": "web", "pod-template-hash": "5d9c"}


def pod(name, node="node-1", *, ready=True, **facts):
    known = {"controller": OWNER, "labels": LABELS, **facts}
    return Pod("shop", name, f"uid-{name}", node, "Running", ready=ready, **known)


def isolated(old, serving):
    record = MoveRecord("web-5d9c", {"pod-template-hash": "5d9c"}, serving, "run-1", 0.0)
    return replace(old, controller=None, labels={"app": "web"}, move_record=record)


def moves(pods, others=(), *, surge=1, waits_end_at=math.inf, min_ready_s=0.0, unavailable=0, locks=None, **how):
    count = len(pods) + len(others)
    deployment = Deployment("shop", "web", count, count, "RollingUpdate", surge, min_ready_s, unavailable)
    strategy = EvictionStrategy(**{"moves_first": True, "deployment": deployment, **how})
    limits = {
        "max_starting": 16,
        "replacement_timeout_s": 300.0,
        "waits_end_at": waits_end_at,
        "deployment_locks": {} if locks is None else locks,
    }
    return MoveQueue([(each, strategy) for each in pods], [*pods, *others], now=0.0, **limits)


def begin(queue, now=0.0):
    """The pods that leave their ReplicaSets now."""
    begun = list(queue.begin_moves(now))
    for old in begun:
        queue.left_replica_set(isolated(old, queue.serving_before(old)), now)
    return [old.name for old in begun]


def change(queue, changed, now, *, gone=False):
    return queue.pod_changed(PodChange(changed, gone=gone), now)


def replaced(queue, now):
    return [old.name for old in queue.pop_replaced(now)]


def test_max_surge_limits_concurrent_moves():
    queue = moves([pod("a"), pod("b"), pod("c")], surge=2)

    first = begin(queue)
    change(queue, pod("d", "node-2"), 5.0)
    going = replaced(queue, 6.0)
    meanwhile = begin(queue, 6.0)
    change(queue, pod("a"), 8.0, gone=True)

    assert (first, going, meanwhile, begin(queue, 8.0)) == (["a", "b"], ["a"], [], ["c"])


def test_slowest_workloads_move_first():
    pods = []
    for name, startup_s in {"unknown": None, "quick": 5.0, "slow": 30.0}.items():
        deployment = Deployment("shop", name, 1, 1, "RollingUpdate", 1, 0.0, 0)
        old = pod(name, controller=replace(OWNER, name=f"{name}-5d9c"))
        pods.append((old, EvictionStrategy(moves_first=True, deployment=deployment, startup_s=startup_s)))

    queue = MoveQueue(
        pods, [], max_starting=2, replacement_timeout_s=300.0, waits_end_at=math.inf, now=0.0, deployment_locks={}
    )

    assert begin(queue) == ["slow", "quick"]


def test_the_next_pod_moves_as_soon_as_the_one_before_is_terminating():
    queue = moves([pod("a"), pod("b")])
    begin(queue)
    change(queue, pod("c", "node-2"), 5.0)
    [going] = queue.pop_replaced(6.0)

    queue.finish(going, 6.0)

    assert begin(queue, 6.0) == ["b"]


def test_a_new_pod_counts_a_second_after_it_is_ready_or_when_the_deployment_counts_it():
    for min_ready_s, wait_s in ((0.0, 1.0), (10.0, 10.0)):
        queue = moves([pod("a")], min_ready_s=min_ready_s)
        begin(queue)
        change(queue, pod("b", "node-2"), 5.0)
        change(queue, pod("b", "node-2"), 5.5)  # something else of it has changed

        assert queue.next_at(5.0) == 5.0 + wait_s
        assert replaced(queue, 5.0 + wait_s - 0.1) == []
        assert replaced(queue, 5.0 + wait_s) == ["a"]
        assert queue.next_at(5.0 + wait_s) is None


def test_a_pod_stays_while_another_one_elsewhere_is_missed():
    queue = moves([pod("a")], [pod("b", "node-2")])
    begin(queue)
    change(queue, pod("b", "node-2", ready=False), 1.0)
    change(queue, pod("c", "node-3"), 2.0)

    assert replaced(queue, 10.0) == []

    change(queue, pod("b", "node-2"), 10.0)

    assert replaced(queue, 11.0) == ["a"]


def test_pods_that_were_not_ready_before_are_not_waited_for():
    queue = moves([pod("a")], [pod("b", "node-2", ready=False)])
    begin(queue)
    change(queue, pod("b", "node-2", ready=False), 1.0)
    change(queue, pod("c", "node-3"), 2.0)

    assert replaced(queue, 3.0) == ["a"]


def test_pods_of_other_workloads_do_not_count():
    queue = moves([pod("a")])
    begin(queue)

    change(queue, pod("b", "node-2", labels={"app": "web"}), 1.0)

    assert replaced(queue, 9.0) == []


@pytest.mark.parametrize(
    ("node", "reason", "autoscaled", "until"),
    [
        pytest.param("", "Unschedulable", False, 16.0, id="no node fits"),
        pytest.param("", "", False, 61.0, id="the scheduler is busy"),
        pytest.param("", "SchedulerError", False, 61.0, id="the scheduler will retry"),
        pytest.param("", "", True, 300.0, id="an autoscaler may add a node"),
        pytest.param("node-2", "", False, 300.0, id="scheduled"),
    ],
)
def test_the_wait_for_a_replacement_depends_on_what_the_scheduler_has_decided(node, reason, autoscaled, until):
    queue = moves([pod("a")], autoscaled=autoscaled)
    begin(queue)
    new = pod("b", node, ready=False, waiting_reason=reason)
    change(queue, new, 1.0)

    assert queue.next_at(1.0) == until
    assert list(queue.pop_overdue(until - 1)) == []
    [late] = queue.pop_overdue(until)
    assert ([old.name for old in late.pods], late.new, late.deployment.name) == (["a"], (new,), "web")


def test_nobody_waits_longer_than_the_drain_has_time_unless_always():
    short, always = moves([pod("a")], waits_end_at=5.0), moves([pod("a")], waits_end_at=5.0, move_required=True)
    begin(short)
    begin(always)

    assert len(list(short.pop_overdue(5.0))) == 1
    assert list(always.pop_overdue(1e9)) == []
    assert always.next_at(0.0) is None


def test_all_pods_of_a_workload_are_given_up_together():
    queue = moves([pod("a"), pod("b")])
    begin(queue)

    [late] = queue.pop_overdue(60.0)
    assert [old.name for old in late.pods] == ["a", "b"]
    assert list(queue.begin_moves(60.0)) == []


def test_a_move_waits_for_a_busy_controller_manager_to_create_the_replacement():
    queue = moves([pod("a")])
    begin(queue)

    assert list(queue.pop_overdue(45.0)) == []


def test_a_refused_move_ends_those_that_have_not_begun():
    queue = moves([pod("a"), pod("b"), pod("c")], surge=2)
    a, b = queue.begin_moves(0.0)

    assert [old.name for old in queue.abandon(b)] == ["c"]

    queue.left_replica_set(isolated(a, 3), 0.0)
    change(queue, pod("d", "node-2"), 1.0)
    assert replaced(queue, 2.0) == ["a"]


def test_a_pod_that_fails_or_goes_is_reported_and_one_that_changes_otherwise_is_not():
    a, b = pod("a"), pod("b")
    queue = moves([a, b], surge=2)
    begin(queue)

    assert not change(queue, isolated(a, 2), 1.0)
    assert change(queue, replace(isolated(a, 2), ready=False), 2.0)
    assert change(queue, isolated(b, 2), 3.0, gone=True)
    queue.left_replica_set(isolated(b, 2), 4.0)  # the answer comes after the news
    assert list(queue.pop_overdue(1e9)) == []


def test_a_pod_that_went_before_the_answer_came_is_not_waited_for():
    queue = moves([pod("a")])
    [a] = queue.begin_moves(0.0)
    change(queue, a, 1.0, gone=True)

    queue.left_replica_set(isolated(a, 1), 2.0)

    assert queue.next_at(2.0) is None


def test_a_new_pod_that_goes_again_counts_no_more():
    queue = moves([pod("a")])
    begin(queue)
    change(queue, pod("b", "node-2"), 1.0)
    change(queue, pod("b", "node-2"), 2.0, gone=True)

    assert replaced(queue, 9.0) == []


def test_a_move_of_an_earlier_run_continues_with_what_that_run_found():
    old = isolated(pod("a"), 2)
    others = [pod("b", "node-2"), pod("c", "node-3", ready=False)]
    queue = moves([old], others)

    assert replaced(queue, 0.0) == []

    change(queue, pod("c", "node-3"), 1.0)

    assert replaced(queue, 2.0) == ["a"]


def test_a_deployment_that_wants_fewer_pods_now_lets_the_old_one_go():
    deployment = Deployment("shop", "web", 1, 1, max_surge=1)
    a, b = pod("a"), pod("b", "node-2")
    queue = moves([a], [b])
    begin(queue)

    queue.update_deployment(("shop", "web"), deployment, None, 1.0)

    assert queue.serving_before(a) == 1
    assert replaced(queue, 1.0) == ["a"]


def test_the_pods_that_stay_and_those_that_start_are_known():
    a, b, new = pod("a"), pod("b", "node-2"), pod("c", "node-3", ready=False)
    queue = moves([a], [b])
    begin(queue)
    change(queue, new, 1.0)

    assert (queue.ready_siblings(a), queue.unready_replacements()) == ((b,), (new,))


@pytest.mark.parametrize(
    ("new", "how", "until", "keep"),
    [
        ({"waiting_reason": "ImagePullBackOff"}, {}, 30.0, True),
        ({"waiting_reason": "ImagePullBackOff"}, {"accepts_outage": True}, 30.0, False),
        ({"waiting_reason": "ImagePullBackOff"}, {"accepts_outage": True, "move_required": True}, 30.0, True),
        ({"waiting_reason": "CreateContainerConfigError"}, {}, 30.0, True),
        ({"waiting_reason": "CrashLoopBackOff"}, {}, 60.0, True),
        ({"restarts": 2}, {"unavailable": 1}, 60.0, True),
        ({"node": ""}, {"autoscaled": True}, 300.0, False),
        ({}, {"unavailable": 1}, 10.0, False),
        ({}, {"unavailable": 1, "startup_s": 20.0}, 60.0, False),
        ({"phase": "Pending", "waiting_reason": "ContainerCreating"}, {"unavailable": 1}, 300.0, False),
    ],
)
def test_the_cause_of_a_delay_decides_how_long_it_may_last_and_whether_the_pod_is_kept(new, how, until, keep):
    queue = moves([pod("a")], **how)
    begin(queue)

    change(queue, replace(pod("b", "node-2", ready=False), **new), 0.0)

    assert list(queue.pop_overdue(until - 1)) == []
    assert [late.keep for late in queue.pop_overdue(until)] == [keep]


def test_the_failing_pod_of_a_bad_rollout_does_not_count_while_the_replacement_starts():
    queue = moves([pod("a")])
    begin(queue)

    change(queue, pod("bad", "node-2", ready=False, waiting_reason="ImagePullBackOff"), 0.0)
    change(queue, pod("b", "node-2", ready=False), 0.0)

    assert list(queue.pop_overdue(299.0)) == []
    assert list(queue.deployments_awaiting_pods()) == [(("shop", "web"), None)]


@pytest.mark.parametrize(
    ("message", "delay", "until", "keep"),
    [
        ("exceeded quota: pods", DelayReason.QUOTA, 17.0, False),
        ("violates PodSecurity", DelayReason.NOT_ADMITTED, 12.0, True),
        ("failed calling webhook", DelayReason.WEBHOOK_DOWN, 300.0, True),
    ],
)
def test_a_replica_set_that_cannot_create_the_replacement_says_why(message, delay, until, keep):
    queue = moves([pod("a")])
    begin(queue)
    assert list(queue.deployments_awaiting_pods()) == [(("shop", "web"), "web-5d9c")]

    queue.update_deployment(("shop", "web"), Deployment("shop", "web", 1, 0), read_refusal(message), 2.0)

    assert queue.next_at(2.0) == until
    assert [(late.delay, late.keep) for late in queue.pop_overdue(until)] == [(delay, keep)]


def test_a_move_waits_for_a_quota_again_when_another_pod_of_the_namespace_goes():
    queue = moves([pod("a"), pod("b")], surge=2)
    begin(queue)
    queue.update_deployment(("shop", "web"), Deployment("shop", "web", 2, 0), read_refusal("exceeded quota"), 2.0)

    queue.finish(pod("a"), 10.0)

    assert queue.next_at(10.0) == 25.0


@pytest.mark.parametrize("deployment", [None, Deployment("shop", "web", 2, 2, "Recreate", 0)])
def test_pods_stop_moving_if_their_deployment_is_gone_or_allows_no_extra_pod(deployment):
    queue = moves([pod("a"), pod("b")])
    begin(queue)

    assert [old.name for old in queue.update_deployment(("shop", "web"), deployment, None, 2.0)] == ["a", "b"]


def test_pods_that_only_leave_their_services_take_turns_by_max_surge():
    queue = moves([pod("a"), pod("b"), pod("c")], [pod("d", "node-2")], surge=2, moves_first=False, waits_end_at=9.0)

    first = [old.name for old in queue.begin_disconnects(0.0)]

    assert (first, begin(queue), queue.surge_rounds(pod("a")), queue.next_at(0.0)) == (["a", "b"], [], 2, 9.0)
    assert (
        list(queue.pop_unstarted_after_deadline(8.0)),
        [old.name for old in queue.pop_unstarted_after_deadline(9.0)],
    ) == ([], ["c"])


def test_time_is_never_up_for_a_pod_that_must_move():
    queue = moves([pod("a")], waits_end_at=1.0, move_required=True)

    assert (list(queue.pop_unstarted_after_deadline(2.0)), begin(queue, 2.0)) == ([], ["a"])


def test_the_drains_of_two_nodes_work_on_a_deployment_in_turn():
    a, b, locks = pod("a"), pod("b", "node-2"), {}
    first, second = moves([a], [b], locks=locks), moves([b], [a], locks=locks)

    together = begin(first), begin(second)
    first.close()

    assert (together, begin(second)) == ((["a"], []), ["b"])


def test_an_unready_pod_keeps_moving_only_while_its_replacement_fails():
    queue = moves([pod("a")])
    begin(queue)
    change(queue, pod("b", "node-2", ready=False, waiting_reason="ImagePullBackOff"), 1.0)

    assert not change(queue, replace(isolated(pod("a"), 1), ready=False), 2.0)


def test_no_replacement_is_awaited_before_the_first_move():
    queue = moves([pod("a")], [pod("b", "node-2", ready=False)])

    assert list(queue.deployments_awaiting_pods()) == []
    assert queue.unready_replacements() == ()


def test_overdue_move_reports_the_new_pod_or_why_there_is_none():
    queue = moves([pod("a")])
    begin(queue)
    change(queue, pod("b", "node-2", ready=False, waiting_reason="ErrImagePull"), 1.0)

    [overdue] = queue.pop_overdue(1000.0)

    assert overdue.message == "ErrImagePull"
    assert replace(overdue, new=(), refusal=read_refusal("exceeded quota")).message == "exceeded quota"


def test_no_pod_is_replaced_if_none_is_detached():
    assert replaced_pods([], [pod("a")]) == {}
